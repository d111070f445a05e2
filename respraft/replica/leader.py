"""The part of a replica that works only while its node leads.

It appends batches, appends entries that only advance the log's time, and transfers leadership.
"""

import logging
from collections.abc import Sequence
from functools import partial
from typing import Final

from respraft.config import RaftConfig
from respraft.raft.message import Index, NodeId, Term
from respraft.raft.node import RaftNode
from respraft.raft.ready import Role
from respraft.replica.admission import Admission
from respraft.replica.applier import Applier
from respraft.replica.leader_transfer import LeaderTransfer
from respraft.replica.payload import (
    ABANDON_PAYLOAD,
    KIND_OPEN,
    TIME_PAYLOAD,
    UnknownPayload,
    parse_foreign,
    with_commands,
)
from respraft.replica.state_machine import Machine

TIME_ENTRY_MS: Final = 100.0
"""Least time between two entries that only advance the log's time."""

_log: Final = logging.getLogger("respraft.replica")


class Leader:
    def __init__(
        self,
        *,
        core: RaftNode,
        applier: Applier,
        machine: Machine,
        raft: RaftConfig,
    ) -> None:
        """Begin as a node that does not lead.

        Args:
            core: Knows whether this node leads, and appends payloads.
            applier: Has the sessions of the applied state.
            machine: Knows the next expire time.
            raft: Limits the time of a leadership transfer, and the bytes that wait for the disk.
        """
        self.transfer = LeaderTransfer(raft)
        self.followers_with_readers: list[NodeId] = []
        """They serve stale reads, so they get each entry and each commit at once."""
        self._raft = raft
        self._core = core
        self._applier = applier
        self._machine = machine
        self._admission: tuple[Term, Admission] | None = None
        self._reported: set[NodeId] = set()  # Nodes that sent unreadable payloads in this term.
        self._time_entry_ms = 0.0
        self._time_index: Index = 0
        self._abandoned_term: Term = 0

    @property
    def active(self) -> bool:
        """Return whether this node led at the last `refresh`."""
        return self._admission is not None

    def refresh(self) -> None:
        """Create the session table when this node begins to lead a term, and drop it when that ends."""
        core = self._core
        if core.role is not Role.LEADER:
            if self._admission is not None:
                self._admission = None
                self._applier.decoded.clear()
        elif self._admission is None or self._admission[0] != core.term:
            tail = core.log.iterate(self._applier.index + 1)
            admission = Admission(self._applier.sessions, tail, core.configurations)
            self._admission = (core.term, admission)
            self._reported.clear()
            # Followers learn that the inherited entries are committed before this node applies them. If one
            # of them has stopped the previous leader, all nodes then stop in it, and their logs name it.
            for peer in core.peers:
                core.expect_commit(peer, core.last_index)

    def append(
        self, payloads: Sequence[bytes], session: Index, sender: NodeId
    ) -> tuple[int, int, bool] | None:
        """Append each payload that is the next one of its session.

        Payloads of other nodes are decoded first, because an unreadable payload in the log would stop every
        node.

        Returns:
            None if all payloads were appended. Otherwise (offered, expected, unreadable), as in
            `ForwardRefusal`.
        """
        assert self._admission is not None and self._core.transfer is None, "the caller has checked this"
        core, admission = self._core, self._admission[1]
        full = core.log.unwritten_bytes > self._raft.unwritten_bytes_max
        propose = core.propose if sender == core.node_id else partial(self._propose_foreign, sender)
        try:
            answer = admission.append(payloads, session, sender, propose, full=full)
        except UnknownPayload as error:
            if sender not in self._reported:
                self._reported.add(sender)
                _log.error(
                    "refused batches of node %d, because this leader cannot read them: %s. "
                    "Run the same release on all nodes",
                    sender,
                    error,
                )
            expected = admission.expected(sender, session)
            return expected, expected, True
        return None if answer is None else (*answer, False)

    def _propose_foreign(self, sender: NodeId, payload: bytes) -> Index:
        """Append another node's payload. Raises UnknownPayload if it cannot be applied."""
        if payload[0] == KIND_OPEN:
            return self._core.propose(payload)
        decoded = parse_foreign(payload, self._machine.databases)
        commands = (
            decoded[0] if sender in self._core.quorum.voters else self._machine.from_learner(decoded[0])
        )
        if commands is not decoded[0]:
            return self._core.propose(with_commands(payload, commands, decoded[1]))
        index = self._core.propose(payload)
        self._applier.keep_decoded(index, payload, decoded)
        return index

    def append_time(self, now_ms: float) -> None:
        """Append an entry that advances the log's time, if a key has expired and no other entry is coming.

        Every entry advances the log's time. So nothing is done while entries wait to be applied.
        """
        core = self._core
        self._end_abandonment()
        if not core.takes_proposals or core.last_index > self._applier.index:
            return
        upkeep_ms = self._machine.next_upkeep()
        if upkeep_ms is None or upkeep_ms > core.clock.now_ms():
            return
        # If keys were due at the log's time already, the last entry has reached its limit of expired keys.
        # The next entry can follow at once.
        if upkeep_ms <= self._applier.log_time_ms or now_ms - self._time_entry_ms >= TIME_ENTRY_MS:
            self._time_entry_ms = now_ms
            self._time_index = core.propose(TIME_PAYLOAD)

    def _end_abandonment(self) -> None:
        """Append the entry that `Abandonment` waits for, once no earlier leader can have done so."""
        core, applier = self._core, self._applier
        is_due = applier.abandonment.needs_entry and applier.term == core.term != self._abandoned_term
        if is_due and core.takes_proposals:
            self._abandoned_term = core.term
            core.propose(ABANDON_PAYLOAD)

    def continue_expiry(self, now_ms: float) -> bool:
        """Call `append_time` without waiting for a tick, if no client has written since its last entry.

        Returns:
            Whether there is a new entry.
        """
        index = self._time_index
        if index == self._applier.index:
            self.append_time(now_ms)
        return self._time_index != index

    def report_commit(self, peer: NodeId) -> None:
        """Tell a follower of the entries that are committed now, without waiting for the next tick."""
        self._core.expect_commit(peer, self._core.commit_index)

    def heartbeat_now(self) -> None:
        """Tell the followers that this node is alive, if it leads."""
        self._core.heartbeat_now()

    def released(self) -> list[tuple[NodeId, Index]]:
        """Return the nodes and sessions whose payloads arrived during a failed leadership transfer."""
        return self.transfer.release(self._core)
