"""Nodes are set back to snapshots of their running disks, beside the other faults of a seed.

Raft cannot survive every rollback (docs/recovery-reference.md). So a node is set back only if it loses no
vote, and only entries that both other nodes have. It must heal, whether a heartbeat proves the loss or not.
"""

from collections.abc import Callable
from typing import Any, Final

import pytest

from respraft.config import TICK_MS
from respraft.raft.message import HardState, NodeId, Rollback
from respraft.raft.ready import Role
from respraft.replica.status import ReplicaMessage
from tests.simulation.faults import BASIC
from tests.simulation.node import DiskCopy, SimulatedNode
from tests.simulation.search import run_until
from tests.simulation.simulation import Result, Simulation

OVERRIDES: Final[dict[str, Any]] = {
    "nodes": 3,
    "down_ms": 20,
    "crashes": 0.5,
    **dict.fromkeys(("wipes", "copies", "rejoins", "changes", "half_steps"), 0.0),
}
"""No other fault loses a disk, and nodes come back while their leader leads."""

FEW_FAULTS: Final[dict[str, Any]] = {
    **BASIC,
    **dict.fromkeys(("loss", "cuts", "partitions", "fences", "pauses", "transfers", "restarts"), 0.0),
    "think_ms": 20,
    "clients": 2,
}

STEP_US: Final = 5000
AGE_US_MAX: Final = 100_000


class Rollbacks(Simulation):
    """A run with rollbacks."""

    def __init__(self, seed: int, overrides: dict[str, Any]) -> None:
        super().__init__(seed, ticks=300, overrides=overrides | OVERRIDES)
        self.proofs: set[Rollback] = set()
        self._notes: dict[NodeId, Rollback | None] = {}  # What `node/rollback_note.py` keeps on disk.

    def send(self, node: SimulatedNode, to: NodeId, message: ReplicaMessage) -> None:
        self._notes[node.id] = lost = node.core.rollback
        if lost is not None:
            self.proofs.add(lost)
            assert node.core.role is Role.FOLLOWER, f"n{node.id} campaigns although it has lost entries"
        super().send(node, to, message)

    def booted(self, node: SimulatedNode, hard_state: HardState) -> None:
        node.core.rollback = self._notes.get(node.id)
        super().booted(node, hard_state)

    def _run(self) -> None:
        self._take_snapshot()
        super()._run()
        self.wait(1000, self._all_vote)

    def _all_vote(self) -> None:
        assert not any(node.core.rollback for node in self.nodes.values()), "a node has not healed"

    def _later(self, step: Callable[[], None]) -> None:
        if self.schedule.now_us < self._ticks * TICK_MS * 1000:
            self.schedule.after(STEP_US, step)

    def _take_snapshot(self) -> None:
        node = self.rng.choice(list(self.nodes.values()))
        if not node.up or node.write is not None or node.state.half_way or node.core.role is Role.LEADER:
            self._later(self._take_snapshot)
            return
        copy = DiskCopy(bytes(node.disk.content), node.disk.mark, node.state_number, node._state_on_disk())
        promises = node.lives, node.log.hard_state().term, node.log.hard_state().vote
        last_index = node.log.last_index()

        def set_back() -> None:
            if not node.up or (node.lives, node.core.term, node.core.vote) != promises:
                self._later(self._take_snapshot)
            elif node.log.last_index() == last_index or not self._others_have_all_of(node):
                self._later(set_back)
            else:
                node.die("to be set back")
                node.copy, incarnation = copy, node.incarnation
                node.set_back()
                node.incarnation = incarnation  # It stays the same member.
                self.state_never_goes_back._flushed.pop((node.id, incarnation), None)
                self._later(self._take_snapshot)

        self.schedule.after(self.rng.randrange(AGE_US_MAX), lambda: self._later(set_back))

    def _others_have_all_of(self, node: SimulatedNode) -> bool:
        index, term = node.core.last_index, node.core.log.last_term
        return all(
            other.up
            and other.core.rollback is None
            and other.core.log.base.index <= index <= other.core.log.stable_index
            and other.core.log.matches(index, term)
            for other in self.nodes.values()
            if other is not node
        )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("overrides", "wanted"),
    [(FEW_FAULTS, 1), pytest.param({}, 3, marks=pytest.mark.release)],
    ids=["among few faults", "among all faults"],
)
def test_nodes_that_are_set_back_heal(overrides: dict[str, Any], wanted: int) -> None:
    proofs: dict[int, int] = {}

    def run(seed: int) -> Result:
        rollbacks = Rollbacks(seed, overrides)
        result = rollbacks.run()
        proofs[seed] = len(rollbacks.proofs)
        return result

    run_until({"proofs": wanted}, run, lambda result: {"proofs": proofs[result.seed]})
