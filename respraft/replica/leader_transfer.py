"""Transfers leadership to another node, and answers the clients that asked for it.

During a leadership transfer the leader appends nothing. Batches of its own clients wait. If batches of other
nodes arrive, their proposers are remembered. If the leadership transfer fails, they are told which sequence
this leader expects. If it succeeds, they send their batches to the new leader.

A client can ask any node. A follower sends the request to the leader, and then observes who leads (`ask`).

Each client gets one answer: the id of the new leader, or a refusal if the wanted node does not lead in time.
If this node's disk shows that the election is slow, the client waits for its outcome.
"""

import contextlib
from collections.abc import Callable
from math import inf

from respraft.config import RaftConfig
from respraft.raft.backoff import CAMPAIGN_MS_MAX
from respraft.raft.message import NOBODY, Index, NodeId, Term
from respraft.raft.node import RaftNode
from respraft.raft.ready import NotLeader, Role, TransferRefused
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Client
from respraft.replica.message import TransferRequest


class _PassedOn:
    """A client of this node whose request was sent to the leader."""

    def __init__(self, client: Client, to: NodeId, leader: NodeId, end_ms: float) -> None:
        self.client = client
        self.to = to
        self.leader = leader  # The node that got the request.
        self.end_ms = end_ms


class LeaderTransfer:
    def __init__(self, raft: RaftConfig) -> None:
        """Begin without a leadership transfer. The election timeout in `raft` limits how long one takes."""
        self.begun_total = 0
        self.done_total = 0  # Those that ended with another leader.
        self.on_begin: Callable[[], None] | None = None
        """Called before another node hears of a transfer."""
        self._patience_ms = 2 * raft.election_timeout_ms  # For catching up, and for the election.
        self._term: Term = 0  # The term of the transfer in progress; 0: none.
        self._end_ms = 0.0
        self._voting_ms = -inf  # When this node was last writing its vote while a client waited.
        self._waiting: list[tuple[Client, NodeId]] = []  # Clients, and the node that each one wants.
        self._passed_on: list[_PassedOn] = []  # Clients that asked while another node led.
        self._held: dict[NodeId, Index] = {}  # Nodes that sent batches meanwhile, and their sessions.

    @property
    def is_open(self) -> bool:
        """Whether this node has begun a transfer, and does not know its outcome."""
        return self._term != 0

    def begin(self, core: RaftNode, to: NodeId, client: Client, now_ms: float) -> None:
        """Begin a transfer, or join the one that is under way. `client` is answered in a later turn.

        Raises:
            NotLeader: This node does not lead.
            TransferRefused: `to` cannot become leader. Nothing has changed.
        """
        self.start(core, to, now_ms)
        self._waiting.append((client, to))

    def start(self, core: RaftNode, to: NodeId, now_ms: float) -> None:
        """Do the same as `begin`, without a client."""
        core.transfer_leadership(to)
        self.notice(core, now_ms)

    def notice(self, core: RaftNode, now_ms: float) -> None:
        """Follow a transfer that has just begun. A leader that has lost its vote begins one by itself."""
        if core.transfer is not None and self._term != core.term:
            self.begun_total += 1
            self._term = core.term
            self._end_ms = now_ms + self._patience_ms
            if self.on_begin is not None:
                self.on_begin()

    def ask(
        self, core: RaftNode, to: NodeId, client: Client, now_ms: float
    ) -> list[tuple[NodeId, TransferRequest]]:
        """Begin a transfer, or return the request to send to the leader. `client` is answered later.

        Raises:
            NotLeader: No leader is known.
            TransferRefused: `to` cannot become leader. Nothing has changed.
        """
        if core.role is Role.LEADER:
            self.begin(core, to, client, now_ms)
            return []
        core.check_transfer(to)
        self._passed_on.append(_PassedOn(client, to, core.leader, now_ms + self._patience_ms))
        return [(core.leader, TransferRequest(core.node_id, core.term, to))]

    def on_request(self, core: RaftNode, request: TransferRequest, now_ms: float) -> None:
        """Begin a transfer for a client of another node, unless the request is from an earlier term."""
        if request.term == core.term:
            with contextlib.suppress(NotLeader, TransferRefused):
                self.start(core, request.to, now_ms)

    def hold(self, proposer: NodeId, session: Index) -> None:
        """Remember that batches of this node arrived during a leadership transfer."""
        self._held[proposer] = session

    def look(self, core: RaftNode, now_ms: float) -> list[Answer]:
        """Answer the clients whose leadership transfer has ended. Call this once per turn."""
        answers = self._seen(core, now_ms) if self._passed_on else []
        if self._waiting or self._term:
            answers += self._ended(core, now_ms)
        return answers

    def _seen(self, core: RaftNode, now_ms: float) -> list[Answer]:
        """Answer clients whose request was sent to the leader: the wanted node leads, or time is up."""
        answers, waiting = [], []
        for each in self._passed_on:
            leader = core.leader
            wanted = leader != each.leader if each.to == NOBODY else leader == each.to
            done = wanted and leader != NOBODY
            if done:
                answers.append(Answer(each.client, 1, (leader,)))
            elif self._is_overdue(core, each.end_ms, now_ms):
                answers.append(Answer(each.client, 1, (), Refusal.NOT_HANDED_OVER))
            else:
                waiting.append(each)
        self._passed_on = waiting
        return answers

    def _ended(self, core: RaftNode, now_ms: float) -> list[Answer]:
        if core.role is Role.LEADER:
            if core.transfer is not None:
                return []
            leader = core.node_id  # The transfer has failed, or its target was this node.
        elif core.leader == NOBODY and not self._is_overdue(core, self._end_ms, now_ms):
            return []
        else:
            leader = core.leader
        self._term = 0
        self.done_total += leader not in (NOBODY, core.node_id)
        waiting, self._waiting = self._waiting, []
        return [_answer(client, to, leader) for client, to in waiting]

    def _is_overdue(self, core: RaftNode, end_ms: float, now_ms: float) -> bool:
        """Whether time is up. It goes on while this node writes its vote, and until that can have counted."""
        if now_ms < end_ms:
            return False
        if core.is_writing_vote():
            self._voting_ms = now_ms
        return now_ms >= min(self._voting_ms + self._patience_ms, end_ms + CAMPAIGN_MS_MAX)

    def release(self, core: RaftNode) -> list[tuple[NodeId, Index]]:
        """Return the nodes and sessions whose batches arrived during a failed transfer."""
        if not self._held or core.transfer is not None:
            return []
        held, self._held = self._held, {}
        return list(held.items()) if core.role is Role.LEADER else []


def _answer(client: Client, to: NodeId, leader: NodeId) -> Answer:
    done = leader == to or (to == NOBODY and leader != NOBODY)
    if done:
        return Answer(client, 1, (leader,))
    return Answer(client, 1, (), Refusal.NOT_HANDED_OVER)
