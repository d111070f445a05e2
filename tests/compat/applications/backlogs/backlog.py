"""What the tests of backlogs share: planting, a failover in the middle of a call, and comparing the nodes."""

import itertools
import random
import uuid
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from hashlib import blake2b
from pathlib import Path
from typing import Any, Final, TypeVar

from respraft.node.startup import KEY_OF_FORMAT
from respraft.storage.state import RocksStateStore
from tests.chaos.check import divergences, ugly_lines
from tests.compat.applications.trial import Trial
from tests.integration.eventually import eventually
from tests.support.processes import processor_s_of_descendants, workers_of

T = TypeVar("T")

PATIENCE_S: Final = 900
"""The time limit of long commands, and of clients. The workers of three nodes share the cores of one host."""

_PART: Final = 1000
"""Elements of a command, or commands of a pipeline, that plants a backlog or reads it."""


def parts[T](items: Iterable[T]) -> Iterator[list[T]]:
    """Split items into lists that are far below the limits of one command."""
    rest = iter(items)
    while part := list(itertools.islice(rest, _PART)):
        yield part


def uuids(count: int) -> list[str]:
    """Return ids like those of real jobs. They are the same in each run."""
    rng = random.Random(0)
    return [str(uuid.UUID(int=rng.getrandbits(128), version=4)) for _ in range(count)]


class Backlog:
    """Three nodes, and a client of the application's node that sends no command twice."""

    def __init__(self, trial: Trial, scale: int) -> None:
        self.trial: Final = trial
        self.scale: Final = scale
        """Multiplies the size of the backlog."""
        self.client: Final[Any] = trial.cluster.client(trial.node, socket_timeout=PATIENCE_S)
        self.outcome = ""
        """How the failover went, for the summary of the run."""
        self.client.config_set("long-command-timeout", 1000 * PATIENCE_S)

    def pipeline(self, commands: Iterable[tuple[Any, ...]]) -> list[Any]:
        """Run commands, and return their replies."""
        replies = []
        for part in parts(commands):
            with self.client.pipeline(transaction=False) as pipeline:
                for command in part:
                    pipeline.execute_command(*command)
                replies += pipeline.execute()
        return replies

    def add(self, command: str, key: str, elements: Iterable[Any]) -> None:
        """Add elements with RPUSH, ZADD or the like. A tuple is an element of several arguments."""
        for part in parts(elements):
            arguments = itertools.chain.from_iterable(part) if isinstance(part[0], tuple) else part
            self.client.execute_command(command, key, *arguments)

    def add_strings(self, prefix: str, count: int) -> None:
        """Add keys whose names end with the numbers from 0."""
        for part in parts(range(count)):
            self.client.mset({f"{prefix}{number}": number for number in part})

    def copy_hash(self, key: str, copies: Iterable[str]) -> None:
        """Store the fields of a hash under other keys, too."""
        fields = list(itertools.chain.from_iterable(self.client.hgetall(key).items()))
        self.pipeline(("HSET", copy, *fields) for copy in copies)

    def count_existing(self, keys: Iterable[str]) -> int:
        """Return how many of these keys exist."""
        return sum(self.client.exists(*part) for part in parts(keys))

    def with_failover(self, call: Callable[[], T], *, short: bool = False) -> T:
        """Make a call of the application, and kill the leader when a worker runs on its node.

        Args:
            call: It runs on a thread.
            short: The call needs no long command. So the leader hangs before it begins, and is killed then.
        """
        cluster = self.trial.cluster
        leader, pid = cluster.leader(), cluster.pid(self.trial.node)
        before_s = processor_s_of_descendants(pid)
        if short:
            cluster.pause(leader)
        threads = ThreadPoolExecutor(1)
        result = threads.submit(call)
        threads.shutdown(wait=False)
        if not short:
            eventually(lambda: result.done() or workers_of(pid), PATIENCE_S, what="a worker")
        moment = "after" if result.done() else "during"
        cluster.kill(leader)
        try:
            return result.result(PATIENCE_S)
        finally:
            spent_s = processor_s_of_descendants(pid) - before_s
            self.outcome = f"{spent_s:6.1f} s in workers, leader killed {moment} the call"

    def compare_nodes(self) -> None:
        """Start the killed node. Then end all nodes after the same entry, and compare their rows."""
        cluster = self.trial.cluster
        for node_id in cluster.others(*cluster.living()):
            cluster.launch(node_id)
        cluster.wait_ready(timeout_s=PATIENCE_S)
        eventually(self._saved_the_same_entry, PATIENCE_S, what="all nodes apply the same entries")
        cluster.kill(*cluster.nodes)
        for node_id in cluster.nodes:
            log = cluster.log_text(node_id)
            assert ugly_lines(log) + divergences(log, (), ()) == []
        digests = {node_id: _digest(node.data) for node_id, node in cluster.nodes.items()}
        assert len(set(digests.values())) == 1, f"the nodes have different rows: {digests}"

    def _saved_the_same_entry(self) -> bool:
        cluster = self.trial.cluster

        def applied() -> set[int]:
            return {cluster.status(node_id)["applied_index"] for node_id in cluster.nodes}

        if len(before := applied()) > 1:
            return False
        for node_id in cluster.nodes:
            with cluster.client(node_id, socket_timeout=PATIENCE_S) as client:
                client.execute_command("RAFT.SNAPSHOT", "NOW")
        return applied() == before


def _digest(data: Path) -> str:
    """Return a digest of the rows of a node that does not run."""
    (path,) = (data / "state").iterdir()
    store = RocksStateStore(path, write_buffer_bytes=8 << 20, block_cache_bytes=8 << 20)
    try:
        digest = blake2b(digest_size=16)
        for key, value in store.begin_scan().result():
            if key != KEY_OF_FORMAT:
                digest.update(b"%d %d %b%b" % (len(key), len(value), key, value))
        return digest.hexdigest()
    finally:
        store.close()
