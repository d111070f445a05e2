"""Runs in which a cluster at an old feature level is stopped whole, and starts with the present release.

    forms ... faults at the old level ... all stop ... faults ... a quorum serves ... late members ... calm

The old release is the present code with a lower `level_max`. Its logs differ when it stops, and may end with
uncommitted entries, or with a long one that lacks its verdict. A minority starts late, and may run the old
release until then. All checks of `Simulation` hold throughout.
"""

import random
from collections import Counter
from collections.abc import Mapping
from functools import partial
from math import inf
from typing import Any, Final

from respraft.compat import FEATURE_LEVEL, LIVE_LEVEL_MIN
from respraft.config import TICK_MS
from respraft.raft.clock import PATIENCE_MS
from respraft.raft.message import Entry, Index, NodeId, Term
from respraft.raft.ready import Role
from respraft.replica.payload import KIND_LEVEL, KIND_VERDICT, kind_of, parse_header
from respraft.replica.state_machine import LongWrite, Verdict
from respraft.replica.status import ReplicaMessage
from tests.simulation.chaos import calm
from tests.simulation.faults import LOSSES, Faults
from tests.simulation.machine import Batch
from tests.simulation.node import SimulatedNode
from tests.simulation.simulation import ELECTION_TIMEOUTS, LOOK_MS, TICKS, Result, Simulation

OLD_LEVELS: Final = range(1, LIVE_LEVEL_MIN)

_SETTINGS: Final[Mapping[str, Any]] = {
    # The members and their disks stay, so that any majority is a quorum.
    **dict.fromkeys((*LOSSES, "changes", "half_steps"), 0.0),
    # No message of the old release may reach the new one without a handshake.
    "strays": False,
    "late_requests": 0.0,
    # The present code blocks clients and keeps TTLs exact only at the levels at which it serves.
    "workers": 0,
    "holds": 0.0,
    # These only make the end of a run long.
    "stalls": 0.0,
    "slow_syncs": 0,
}

GATE_MS: Final = 500
"""So long a run waits for a long entry, at which it stops."""


class UpgradedNode(SimulatedNode):
    """Runs the old release until `upgrade()`."""

    world: StoppedSimulation
    _old_lives = inf

    @property
    def level(self) -> int:
        return self.world.old_level if self.lives <= self._old_lives else FEATURE_LEVEL

    def upgrade(self) -> None:
        """The next life has the present release."""
        self._old_lives = self.lives

    def receive(self, sender: NodeId, incarnation: int, message: ReplicaMessage) -> None:
        level = self.world.nodes[sender].level
        assert level == self.level, f"n{self.id} of level {self.level} has a peer of level {level}"
        super().receive(sender, incarnation, message)


class StoppedSimulation(Simulation):
    node_type = UpgradedNode
    nodes: dict[NodeId, UpgradedNode]

    def __init__(
        self, seed: int, *, ticks: int = TICKS, overrides: Mapping[str, Any] | None = None, **options: Any
    ) -> None:
        self.old_level = OLD_LEVELS[-1 - seed % len(OLD_LEVELS)]
        super().__init__(seed, ticks=ticks // 4, overrides={**(overrides or {}), **_SETTINGS}, **options)
        self.counts: Counter[str] = Counter({f"level {self.old_level}": 1})
        self._own_rng = rng = random.Random(f"stopped {seed}")
        minority = (len(self.nodes) - 1) // 2
        self._late = rng.sample(list(self.nodes.values()), rng.choice((0, minority, minority)))
        self._old_terms: set[Term] = set()
        self._has_stopped = False
        self._installed: set[NodeId] = set()  # Since the stop.

    def run(self) -> Result:
        result = super().run()
        result.options, result.stopped = " --stopped", self.counts
        return result

    # -- The course of a run ---------------------------------------------------------------------------

    def boot(self) -> None:
        """Form the cluster without faults, so that each run has old data."""
        drawn, self.faults = self.faults, calm(self.faults)
        super().boot()
        self.wait(self._election_ms(), self._has_formed)
        self.faults = drawn

    def start_faults(self) -> None:
        """Let the old release run among faults, and stop it. The faults go on."""
        super().start_faults()
        rng, half_ms = self._own_rng, self._ticks * TICK_MS / 2
        self._pass_ms(half_ms)
        if rng.random() < 0.3:  # They miss entries that the others may compact.
            for node in self._late:
                self._switch_off(node)
        self._pass_ms(half_ms)
        if self.faults.long_writes:
            self._reach_long_entry()
        if rng.random() < 0.5:
            self._grow_tail()
        self._stop_all()

    def stop_faults(self) -> Faults:
        """Require that the quorum serves, and then start the late members."""
        before = super().stop_faults()
        quorum = [node for node in self.nodes.values() if node not in self._late]
        self.wait(before.down_ms + LOOK_MS, partial(self.liveness.up, quorum))
        most_ms = self._election_ms() + self._catch_up_ms() + before.park_ms + before.request_timeout_ms
        self.wait(most_ms, partial(self._has_raised, quorum))
        self.wait(most_ms, partial(self._served, [self._ask(node, 0) for node in quorum]))
        if self._late:
            levels = {node.replica.compat.level for node in quorum}
            assert levels == {LIVE_LEVEL_MIN}, f"a quorum alone has gone to the levels {levels}"
            self.counts["quorums alone"] += 1
        for node in self._late:
            self._switch_off(node)
            node.upgrade()
            node.gone = False
            self.chaos.boot(node)
        return before

    def check_states(self) -> None:
        super().check_states()
        for node in self._late:
            self.counts["late by snapshot" if node.id in self._installed else "late by log"] += 1

    def _election_ms(self) -> int:
        return ELECTION_TIMEOUTS * self.faults.raft.election_timeout_ms + 2 * int(PATIENCE_MS)

    def _has_formed(self) -> None:
        for node in self.nodes.values():
            assert node.up and node.replica.applied_index, f"n{node.id} has not joined"
            assert node.replica.compat.level == self.old_level, f"n{node.id} lacks the old level"

    def _has_raised(self, quorum: list[UpgradedNode]) -> None:
        levels = {node.id: node.replica.compat.level for node in quorum if node.up}
        assert len(levels) == len(quorum) and min(levels.values()) >= LIVE_LEVEL_MIN, (
            f"a quorum does not raise the level: {levels}"
        )

    def _reach_long_entry(self) -> None:
        for _ in range(GATE_MS):
            if any(node.up and node.replica.gate.is_closed for node in self.nodes.values()):
                return
            self._pass_ms(1)

    def _grow_tail(self) -> None:
        """Let a leader append entries that no other node gets."""
        for node in self.nodes.values():
            if node.up and node.core.role is Role.LEADER:
                self.chaos.isolate(node)
                self._ask(node, 1)
        self._pass_ms(self._own_rng.choice((1, 30)))

    def _stop_all(self) -> None:
        """Stop the old release. The operator may forget the late members, which then run on."""
        rng = self._own_rng
        self.say("the old release stops")
        self._has_stopped = True
        forgets, killed = rng.random() < 0.4, rng.random() < 0.7
        for node in self.nodes.values():
            if node not in self._late:
                if node.up:
                    node.die("with all others", killed=killed)
                node.upgrade()
            elif not forgets:
                self._switch_off(node)
            elif not node.gone:
                self.counts["old peers"] += 1

    def _switch_off(self, node: UpgradedNode) -> None:
        node.gone = True
        if node.up:
            node.die("and stays down", killed=True)

    # -- Events ----------------------------------------------------------------------------------------

    def appended(self, node: SimulatedNode, entry: Entry) -> None:
        super().appended(node, entry)
        if node.level == self.old_level:
            self._old_terms.add(entry.term)
        elif kind_of(entry) == KIND_VERDICT and self._is_old(parse_header(entry.payload)[1]):
            self.counts["verdicts on old entries"] += 1

    def applied(self, node: SimulatedNode, index: Index, time_ms: int, batch: Batch | None) -> None:
        if batch is not None:
            self._check_level(node, index)
        super().applied(node, index, time_ms, batch)

    def applied_long(self, node: SimulatedNode, write: LongWrite, verdict: Verdict) -> bytes:
        self._check_level(node, write.index)
        return super().applied_long(node, write, verdict)

    def installed(self, node: SimulatedNode) -> None:
        super().installed(node)
        if node.level == FEATURE_LEVEL:
            self._installed.add(node.id)

    def _is_old(self, index: Index) -> bool:
        """Tell whether the old release has created a committed entry."""
        return self.state_machine_safety.entries[index - 1].term in self._old_terms

    def _check_level(self, node: SimulatedNode, index: Index) -> None:
        """An old entry keeps its result: it runs at the level that the log has in front of it."""
        if not self._is_old(index):
            return
        raises = [each for each in self.state_machine_safety.entries[:index] if kind_of(each) == KIND_LEVEL]
        level = parse_header(raises[-1].payload)[1] if raises else 1
        assert node.machine.level == level == self.old_level, (
            f"n{node.id} applies the old entry {index} at level {node.machine.level}"
        )
        if self._has_stopped and index > self.reference.index:
            self.counts["old entries applied after the stop"] += 1
