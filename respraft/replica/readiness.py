"""Whether a client's command would work on this node. /readyz, SENTINEL, CLUSTER and the status ask here.

A node does not conclude that from its role or its indexes, which say nothing about what it has missed. Once a
second it tries what a command needs. This *trial* has passed when

* a read barrier has passed that was requested after the trial began,
* the leader has answered a `ForwardRequest` without batches, which queues behind the batches of this node,
* the entries and own batches that were under way at the beginning are applied, or wait for a long write.
  So are the batches that have waited for the present leader, which may hardly last longer than the barrier.

The request and its answer are padded to more than one packet, so they fail on a link that carries only small
ones. A trial appends no entry.

A node is ready if its last trial has passed in time, and the present one is not late. The time suffices for
an election, during which commands wait and do not fail. A node that refuses all commands anyway, or that
wants its clients to leave, does not wait for a trial to fail.
"""

import math
from collections.abc import Callable
from typing import Final

from respraft.config import TICK_MS, ClientConfig
from respraft.raft.message import NOBODY, Index, NodeId, Term
from respraft.raft.node import RaftNode
from respraft.replica.gate import Gate
from respraft.replica.message import ForwardRequest
from respraft.replica.proposer import Proposer
from respraft.replica.reads.read_barrier import ReadBarrier
from respraft.replica.status import ReplicaStatus

TRIAL_INTERVAL_MS: Final = 1000

REPEAT_MS: Final = 500
"""A request without an answer is sent again after this time."""

MARGIN_MS: Final = 2000
"""A trial may take this long, and two election timeouts if a command would wait so long."""

PADDING: Final = bytes(2048)
"""More than the MTU of Ethernet."""


class Readiness:
    def __init__(
        self,
        *,
        core: RaftNode,
        client: ClientConfig,
        barrier: ReadBarrier,
        proposer: Proposer,
        gate: Gate,
        obstacle: Callable[[], str],
        status: Callable[[], ReplicaStatus],
        send: Callable[[NodeId, ForwardRequest], None],
    ) -> None:
        """Begin unready.

        Args:
            core: Knows the leader, and the end of the log.
            client: How long a command may wait.
            barrier: Passes read barriers.
            proposer: Has the session and the batches of this node.
            gate: Knows up to which index the state can be read.
            obstacle: Returns why the replica serves no clients whatever the leader does, or "".
            status: Returns the status of the replica.
            send: Sends a message to another node.
        """
        self.active = False
        """Whether trials run. A node without a client port needs none."""
        self.draining = False
        """Set this when the node is about to stop. It is unready from then on, and serves as before."""
        self._unready: Callable[[], str] = lambda: ""
        self._core = core
        self._barrier = barrier
        self._proposer = proposer
        self._gate = gate
        self._obstacle = obstacle
        self._status = status
        self._send = send
        self._limit_ms = min(
            MARGIN_MS + 2 * core.config.election_timeout_ms, max(MARGIN_MS, client.request_timeout_ms)
        )
        self._is_proven = False
        self._proven_tick = core.ticks  # The last tick in which it was.
        self._is_trying = False
        self._began_ms = -math.inf  # Of the present or the last trial.
        self._last_index: Index = 0  # At that time.
        self._led: tuple[NodeId, Term] = (NOBODY, 0)
        self._led_ms = -math.inf  # When that last changed.
        self._asked: tuple[NodeId, Term] = (NOBODY, 0)
        self._asked_ms = 0.0
        self._is_answered = False

    def start(self, unready: Callable[[], str] = lambda: "") -> None:
        """Begin the trials. `unready` returns why the server wants no clients, or ""."""
        self.active = True
        self._unready = unready

    @property
    def is_ready(self) -> bool:
        """Whether clients should use this node."""
        return self._is_proven and not (self.draining or self._obstacle() or self._unready())

    @property
    def cut_off_ms(self) -> int:
        """For how long the trials have been failing, without pauses of this process. 0: they pass.

        This begins to count when a trial is late, some seconds after the fault. Draining does not count.
        """
        return 0 if self._is_proven else (self._core.ticks - self._proven_tick) * TICK_MS

    @property
    def is_trying(self) -> bool:
        """Whether a trial is under way."""
        return self._is_trying

    def check(self) -> tuple[bool, str]:
        """Return `is_ready`, and the reason in one line."""
        core = self._core
        if self.is_ready:
            return True, f"ready: node {core.node_id} is {core.role} in term {core.term}"
        if self.draining:
            return False, "is stopping"
        return False, self._unready() or self._obstacle() or self._what_is_missing()

    def tick(self, now_ms: float) -> None:
        """End a trial that has passed, begin one that is due, and send what it needs."""
        if self._is_proven:
            self._proven_tick = self._core.ticks
        if (led := (self._core.leader, self._core.term)) != self._led:
            self._led, self._led_ms = led, now_ms
        if self._is_trying:
            in_time = now_ms - self._began_ms <= self._limit_ms
            self._is_trying = not self._has_passed()
            self._is_proven = in_time and (self._is_proven or not self._is_trying)
        if not self._is_trying and now_ms - self._began_ms >= TRIAL_INTERVAL_MS:
            self._is_trying, self._began_ms, self._last_index = True, now_ms, self._core.last_index
            self._asked, self._is_answered = (NOBODY, 0), False
        # The entry that opens the session may lie behind a long write. KILL needs no session.
        if self._is_trying and (self._proposer.session or self._gate.is_closed):
            self._ask(now_ms)

    def on_answer(self, sender: NodeId) -> None:
        """Note that a node has answered the request of a trial."""
        self._is_answered |= sender == self._asked[0]

    def _ask(self, now_ms: float) -> None:
        core = self._core
        if self._barrier.fresh_ms < self._began_ms:
            self._barrier.refresh()
        if self._is_answered or core.leader == NOBODY:
            return
        target = (core.leader, core.term)
        if core.leader == core.node_id:
            self._is_answered = True
        elif target != self._asked or now_ms - self._asked_ms >= REPEAT_MS:
            self._asked, self._asked_ms = target, now_ms
            self._send(core.leader, ForwardRequest(core.node_id, core.term, 0, [], PADDING))

    def _has_passed(self) -> bool:
        return (
            self._is_answered
            and self._barrier.fresh_ms >= self._began_ms
            and self._gate.readable_index >= min(self._last_index, self._core.last_index)
            and (self._gate.is_closed or self._has_applied_own())
        )

    def _has_applied_own(self) -> bool:
        proposer = self._proposer
        return proposer.oldest_sent_ms >= self._began_ms and proposer.oldest_created_ms >= self._led_ms

    def _what_is_missing(self) -> str:
        """Say why the trial does not pass."""
        state = self._status()
        raft = state.raft
        if raft.leader == NOBODY:
            return "no leader is known"
        if raft.leader == raft.id and raft.commit_index < raft.last_index:
            return "leads, but no quorum confirms its entries"
        committed = max(raft.commit_index, self._barrier.awaited_index)
        if state.applied_index < committed:
            return f"behind: {state.applied_index} of {committed} entries applied"
        if not state.session:
            return f"waits for the log or a snapshot of the leader, node {raft.leader}"
        if raft.leader == raft.id:
            return "leads, but no quorum confirms that"
        return f"its commands do not get through to the leader, node {raft.leader}, or are not committed"
