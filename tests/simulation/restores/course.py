"""What the two kinds of seeds share: `run.py` and `accidents.py`."""

import random
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from functools import partial
from itertools import count
from typing import Any, Final

from msgspec import msgpack

from respraft.keyspace.shard_map import SLOTS, Card, GroupNode, ShardMap, SlotRange
from tests.simulation import sizes
from tests.simulation.clock import Schedule
from tests.simulation.restores.cluster import Cluster
from tests.simulation.restores.store import ROOT, Store
from tests.simulation.simulation import TICKS, Result, failure_of
from tests.simulation.trace import LINES_KEPT, Trace

SIZES: Final[sizes.Table] = {
    "backup.log_archive.FOLDER_FILES": (1, 3, 1000),
    "backup.log_archive.QUIET_MS IDLE_MS": ((400, 1200),),
    "backup.planner.PRESUMED_MS": (1700,),
    "backup.log_reader.FOLDERS_CACHED": (1, 1024),
    "backup.archive.CHUNK_BYTES": (4096, 16384),
    "replica.wall_offset.STAMP_MS": (200,),
    "services.backups.archiver.WATCH_S BARRIER_S STOP_S": ((0.15, 0.1, 0.4),),
    "services.backups.archiver.CHECK_S": (1.0, 3.0),
    "services.backups.archiver.SEGMENT_BYTES": (1, 400, 8 << 20),
    "services.backups.archiver.TURN_ENTRIES": (1, 500),
    "services.backups.archiver.CLOCK_ENTRIES_MAX": (3, 32),
    "services.backups.schedule.TICK_S RETRY_S RETRY_S_MAX SETTLED_S": ((0.15, 0.2, 0.4, 0.3),),
    "services.backups.schedule.LOOK_S": (0.7, 3.0),
    "services.backups.ownership_check.BUCKET_S": (0.45,),
    "services.backups.ownership_check.DIRECTORY_S OBJECTION_S AGREE_S TURN_S": ((0.3, 0.5, 0.4, 0.15),),
}
"""The times are short, so that a few seconds have several backups and quiet times."""

HEAL_MS: Final = 20_000

TAGS: Final = (b"{b}", b"{b}", b"{a}")
"""Of the keys, by group."""


SMALL_LOG: Final = {"compact_entries": 2, "keep_entries": 0, "keep_bytes": 0, "keep_bytes_max": 1024}


class Course(ABC):
    option: str
    """Of the command line."""

    def __init__(
        self,
        seed: int,
        *,
        ticks: int = TICKS,
        keep_trace: int | None = LINES_KEPT,
        overrides: Mapping[str, Any] | None = None,
    ) -> None:
        self.seed, self._ticks = seed, ticks
        self.rng = rng = random.Random(f"{self.option} {seed}")
        self.schedule, self.trace, self.store = Schedule(), Trace(keep=keep_trace), Store()
        self.store.before, self.store.after = self._before, self._after
        self.result = Result(seed, f" --{self.option}")
        self.counts = self.result.restores
        self.clusters: list[Cluster] = []
        self._sizes = sizes.Sizes(SIZES, rng)
        self._tokens = count()
        self._prepare()

    def run(self) -> Result:
        result = self.result
        result.failure = failure_of(self._run, self._sizes)
        result.trace_digest, result.last_events = self.trace.digest(), list(self.trace.lines)
        for cluster in self.clusters:
            cluster.end()
            cluster.count_into(result)
            result.entries += len(cluster.log.states)
        result.commands = next(self._tokens)
        return result

    def settings(self) -> str:
        return "\n".join([*[f"{each.backup} {each.faults}" for each in self.clusters], f"{self._sizes}"])

    def say(self, text: str) -> None:
        self.trace.say(self.schedule.now_us, text)

    def _pass_ms(self, ms: float) -> None:
        self.schedule.run_until(self.schedule.now_us + int(ms * 1000))

    def _create_groups(self, nodes_by_group: Sequence[int]) -> list[Cluster]:
        """Do what `respraft shard create` does. No slot moves afterwards."""
        is_shared, cards = self.rng.random() < 0.5, {}
        for number, nodes in enumerate(nodes_by_group, 1):
            group = self._add(f"g{number}", nodes, ROOT if is_shared else f"{ROOT}/group-{number}")
            group.group = number
            group.boot()
        for group in self.clusters:
            group.wait(HEAL_MS, partial(is_ready, group))
            node = GroupNode(1, *[f"127.0.0.{group.group}:7001"] * 2, True)
            cards[group.group] = Card(group.group, group.nodes[1].replica.membership.origin, 1, 1, (node,))
        ranges = (SlotRange(0, SLOTS // 2 - 1, 1), SlotRange(SLOTS // 2, SLOTS - 1, 2))
        for group in self.clusters:
            group.write(
                [b"SHARD", b"CREATE", msgpack.encode(ShardMap("simulation", ranges, cards, group.group))]
            )
        self._pass_ms(500)
        assert all(each.sharded_index for each in self.clusters), "the groups have no map"
        return list(self.clusters)

    def _append(self, cluster: Cluster) -> list[bytes]:
        return [b"APPEND", TAGS[cluster.group] + b"%d" % self.rng.randrange(2), b"<%d>" % next(self._tokens)]

    @abstractmethod
    def _prepare(self) -> None:
        """Draw the settings."""

    @abstractmethod
    def _run(self) -> None: ...

    @abstractmethod
    def _add(self, cluster_id: str, nodes: int, directory: str = ROOT) -> Cluster: ...

    @abstractmethod
    def _before(self, kind: str, path: str) -> None: ...

    @abstractmethod
    def _after(self, kind: str, path: str) -> None: ...


def is_ready(cluster: Cluster) -> None:
    for node in cluster.present:
        assert node.up and node.replica.leader and node.replica.readiness.is_ready, f"n{node.id} is not ready"
        assert node.replica.status().level == node.level, f"n{node.id} has an old level"
