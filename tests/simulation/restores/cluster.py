"""One Raft group that saves to a store. Its nodes, network and faults are those of `simulation.py`.

The checkers of Raft are left out. They take most of the time, and expect a log that begins with entry 1.
"""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final
from unittest.mock import patch

from respraft.backup import new_cluster
from respraft.backup.points import history_of
from respraft.config import Config, RaftConfig
from respraft.config.schema import BackupConfig
from respraft.node.driver import REST_TICKS_MAX
from respraft.raft.configuration import Configuration
from respraft.raft.message import KIND_CONFIGURATION, HardState, Index, NodeId
from respraft.raft.ready import Ready
from respraft.replica.answer import Answer
from respraft.replica.bundle import Bundle
from respraft.replica.state_machine import LongWrite, Verdict
from respraft.replica.status import ReplicaMessage
from respraft.services.backups.archiver import Confirmed
from respraft.status.node_view import BackupStatus
from tests.simulation.clock import Schedule
from tests.simulation.faults import BASIC, RIGHT_CLOCKS
from tests.simulation.log_disk import open_disk_log
from tests.simulation.machine import DROPPED, Batch, encoded
from tests.simulation.node import SimulatedNode
from tests.simulation.restores.host import SimulatedHost
from tests.simulation.restores.machine import Machine
from tests.simulation.restores.model import Log
from tests.simulation.restores.store import Store
from tests.simulation.sharded import THINNED
from tests.simulation.simulation import Simulation
from tests.simulation.state_disk import StateDisk

CALM: Final[Mapping[str, Any]] = {
    **BASIC,
    **RIGHT_CLOCKS,
    **dict.fromkeys((*THINNED, "repeat", "flushes", "broken_transfers", "garbled"), 0.0),
    **dict.fromkeys(("long_faults", "worker_failures"), 0.0),
    "nodes": 1,
    "raft": RaftConfig(),
    "rest_ticks_max": REST_TICKS_MAX,
    "clients": 0,
    "in_order": True,
    "delay_us": 500,
    "write_us": 300,
    "transfer_us": 5000,
    "worker_us": 100_000,
    "down_ms": 300,
    "park_ms": 400,
    "request_timeout_ms": 600,
}
"""The fields of `Faults` for a cluster without faults."""


class Cluster(Simulation):
    def __init__(
        self,
        seed: int,
        schedule: Schedule,
        store: Store,
        cluster_id: str,
        backup: BackupConfig,
        **faults: Any,
    ) -> None:
        """Clusters with different seeds have different histories."""
        super().__init__(seed, overrides={**CALM, **faults}, schedule=schedule)
        self.store, self.cluster_id, self.backup = store, cluster_id, backup
        self.group = 0
        self.sharded_index: Index = 0
        """The entry that has given it a map."""
        self.latency_s = 0.01
        self.log = Log()
        self.history = ""
        self.hosts: dict[NodeId, SimulatedHost] = {}
        """Of the nodes that are up."""
        self.machines: defaultdict[NodeId, Machine] = defaultdict(lambda: Machine(str(seed)))
        self.name = cluster_id
        self.site = [self]
        """The groups that learn of its branches."""
        self.parent: Cluster | None = None
        self.parted_us = 0
        """Whose disks it has started from, and when they were copied."""
        self.allowed: set[str] = set()
        """The alarms for which there is a reason. See `check_alarms`."""
        self.answered_history = ""
        """Its history at the operator's last answer."""
        for node in self.nodes.values():
            node.incarnation += 1000 * seed

    @property
    def present(self) -> list[SimulatedNode]:
        """The nodes that are not switched off."""
        return [node for node in self.nodes.values() if not node.gone]

    def check_alarms(self, status: BackupStatus) -> None:
        """Without an accident, no node reports a conflict or begins a branch."""
        has_branched = status.branchings and status.history != self.answered_history
        alarms = {"history": has_branched, "unanswered": status.unanswered, "missing": status.missing}
        for name, alarm in {**alarms, "moved": status.moved}.items():
            assert not alarm or name in self.allowed, f"a false alarm ({name}) of {self.name}: {status}"

    def config_of(self, node: SimulatedNode) -> Config:
        config = node._config
        return replace(
            config, backup=self.backup, peer=replace(config.peer, snapshot_bytes_per_second=1 << 34)
        )

    def found_on(self, state: StateDisk, values: Mapping[bytes, bytes]) -> None:
        """Give the only node a restored state, which has these values."""
        [node] = self.nodes.values()
        log = open_disk_log(node.disk, node.id, "simulation", incarnation=node.incarnation)
        with patch.object(new_cluster, "time") as time:
            time.time.return_value = node.clock.wall_ms() / 1000
            new_cluster.refound(log, state, 2, new_cluster.founder(node._config))
        log.close()
        node.states, self.log = {2: state}, Log(values)

    def boot(self) -> None:
        for node in self.nodes.values():
            self.chaos.boot(node)

    def end(self) -> None:
        """Lose all nodes."""
        self.chaos.stop()
        for node in self.nodes.values():
            node.gone = True
            if node.up:
                node.die("for good")

    def write(self, *commands: list[bytes]) -> None:
        """Send writes to any node. The log tells what became of them."""
        node = self.rng.choice(self.present or list(self.nodes.values()))
        node.give(lambda: node.room.submit(Bundle(object(), 0, list(commands), [], 1)))

    # -- node.World ----------------------------------------------------------------------------------

    def _unchecked(self, *_: Any) -> None:
        pass

    appended = committed = durable = flushed = turned = compare = wiped = _unchecked

    def say(self, text: str) -> None:
        super().say(f"{self.name} {text}")

    def send(self, node: SimulatedNode, to: NodeId, message: ReplicaMessage) -> None:
        self.network.send(node, to, message)

    def booted(self, node: SimulatedNode, hard_state: HardState) -> None:
        self.network.booted(node)
        node.replica.readiness.start()
        self.hosts[node.id] = SimulatedHost(self, node)

    def died(self, node: SimulatedNode) -> None:
        self.hosts.pop(node.id).loop.close()
        super().died(node)

    def answered(self, node: SimulatedNode, answer: Answer) -> None:
        if isinstance(answer.client, Confirmed):
            answer.client.answer(answer)
        elif hasattr(answer.client, "answered"):
            answer.client.answered(answer)

    def ready(self, node: SimulatedNode, ready: Ready) -> None:
        for entry in ready.committed:
            self.log.entries[entry.index] = entry
            if entry.kind == KIND_CONFIGURATION and entry.index == max(self.log.entries):
                self.configuration = Configuration.decode(entry.payload)

    def applied(self, node: SimulatedNode, index: Index, time_ms: int, batch: Batch | None) -> None:
        self._note(node, index, time_ms, list(batch.commands)[: len(batch.replies)] if batch else [])

    def applied_long(self, node: SimulatedNode, write: LongWrite, verdict: Verdict) -> bytes:
        self.long_commands.verdicts[write.index] = verdict
        self._note(node, write.index, write.time_ms, [write.command] if verdict is Verdict.KEEP else [])
        return self.long_reply(write, verdict)

    def long_reply(self, write: LongWrite, verdict: Verdict) -> bytes:
        if verdict is not Verdict.KEEP:
            return encoded([DROPPED])[0]
        name, *words = write.command
        return (
            b":%d\r\n" % len(self.log.states[write.index].values[words[0]])
            if name == b"APPEND"
            else b"+OK\r\n"
        )

    def _note(self, node: SimulatedNode, index: Index, time_ms: int, commands: list[list[bytes]]) -> None:
        self.history = history_of(node.replica.membership.origin)
        if node.machine.slots and not self.sharded_index:
            self.sharded_index = index
        self.log.saw(node.replica.next_log_time_ms)
        self.log.applied(index, time_ms, node.machine.wall_offset_ms or 0, commands)
