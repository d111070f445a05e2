"""Forwards batches from their proposer to the leader.

If this node leads, its own payloads go to its own log. Otherwise they are sent to the leader. If the leader
does not append a payload, it answers with the sequence that it expects, and the proposer sends its batches
again from there (`admission.py`, `proposer.py`).
"""

import logging
from collections.abc import Callable
from typing import Final

from respraft.raft.message import NOBODY, Index, NodeId, Term
from respraft.raft.node import RaftNode
from respraft.replica.leader import Leader
from respraft.replica.message import ForwardRefusal, ForwardRequest
from respraft.replica.proposer import Proposer
from respraft.replica.status import ReplicaMessage
from respraft.replica.turn import ReplicaCounters

_log: Final = logging.getLogger("respraft.replica")


class Forwarding:
    """Both sides of forwarding: the proposer's and the leader's."""

    def __init__(
        self,
        *,
        core: RaftNode,
        proposer: Proposer,
        leading: Leader,
        send: Callable[[NodeId, ReplicaMessage], None],
        counters: ReplicaCounters,
    ) -> None:
        """Connect the parts.

        Args:
            core: Knows the leader and this node's id.
            proposer: Has this node's own batches. It is told which of them are refused.
            leading: Appends payloads if this node leads.
            send: Sends a message to another node.
            counters: Increased here.
        """
        self._core = core
        self._proposer = proposer
        self._leading = leading
        self._send = send
        self._counters = counters
        self._reported: tuple[NodeId, Term] = (NOBODY, 0)  # The last leader that could not read the batches.
        self._all_told_tick = -1

    def deliver(self, session: Index, payloads: list[bytes]) -> None:
        """Append this node's own payloads, or send them to the leader; see `proposer.Deliver`."""
        core = self._core
        if core.transfer is not None:
            return  # Nothing is appended during a leadership transfer. The proposer asks again afterwards.
        if self._leading.active:
            answer = self._leading.append(payloads, session, core.node_id)
            if answer is not None:
                offered, expected, _ = answer
                self._proposer.refused(core.node_id, core.term, session, offered, expected)
            return
        if core.leader == NOBODY:
            return  # The leader was lost in this tick. The next `Proposer.flush` takes that into account.
        self._counters.forwards_sent += len(payloads)
        self._send(core.leader, ForwardRequest(core.node_id, core.term, session, payloads))

    def on_request(self, request: ForwardRequest) -> None:
        """Append the payloads of another node, or answer with the expected sequence."""
        core = self._core
        if request.padding:
            answered = ForwardRefusal(core.node_id, core.term, 0, 0, 0, padding=request.padding)
            self._send(request.sender, answered)
            return
        self._leading.refresh()
        if core.transfer is not None:
            self._leading.transfer.hold(request.sender, request.session)
            return
        if not self._leading.active:
            answer: tuple[int, int, bool] | None = (0, 0, False)
        else:
            answer = self._leading.append(request.payloads, request.session, request.sender)
            # Clients of that node wait for these entries, or for earlier entries that were sent twice.
            core.expect_commit(request.sender, core.last_index)
            if self._all_told_tick != core.ticks:
                # If an entry halts both the leader and its proposer, the other nodes may have no quorum to
                # learn of the commit. If they are told together with the proposer, they halt at it too, and
                # their logs name it. Doing so once a tick costs little, because each tick reports the commit
                # index anyway.
                self._all_told_tick = core.ticks
                for peer in core.peers:
                    core.expect_commit(peer, core.last_index)
        if answer is not None:
            refusal = ForwardRefusal(core.node_id, core.term, request.session, *answer)
            self._send(request.sender, refusal)

    def on_refusal(self, refusal: ForwardRefusal) -> None:
        """Tell the proposer that the leader did not append its payloads."""
        self._counters.forwards_refused += 1
        sender, term = refusal.sender, refusal.term
        if refusal.unreadable and self._reported != (sender, term):
            self._reported = (sender, term)
            _log.error(
                "node %d, the leader, cannot read batches of this node, maybe because this node runs a newer "
                "release. Clients of this node are told that the outcome of their writes is unknown. "
                "Run the same release on all nodes",
                sender,
            )
        self._proposer.refused(
            sender, term, refusal.session, refusal.offered, refusal.expected, unreadable=refusal.unreadable
        )

    def release(self) -> None:
        """Answer the nodes whose payloads arrived during a leadership transfer that has failed."""
        for proposer, session in self._leading.released():
            self.on_request(ForwardRequest(proposer, self._core.term, session, []))
