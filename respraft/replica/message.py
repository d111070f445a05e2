"""Messages between replicas in addition to Raft's own: batches and operators' requests for the leader."""

import msgspec

from respraft.raft.message import Count, Index, NodeId, Term
from respraft.replica.bad_entries.ruling import Blame, Ruling
from respraft.replica.membership.conf_change import Action


class ForwardRequest(msgspec.Struct, tag=32, array_like=True, frozen=True):
    """Proposer to leader: append these payloads, in order.

    Without payloads it asks which sequence of `session` the leader expects. The answer is a `ForwardRefusal`.
    A proposer asks this before it sends batches again that may have been lost. With `padding`, it only tries
    the link (`readiness.py`).
    """

    sender: NodeId
    term: Term
    session: Index  # Session number; 0 if the payload opens a session.
    payloads: list[bytes]
    padding: bytes = b""  # Comes back in the answer.


class ForwardRefusal(msgspec.Struct, tag=33, array_like=True, frozen=True):
    """Leader to proposer: `offered` is not the next sequence of `session`, but `expected` is.

    `offered` is 0 if the request had no payloads. `expected` is 0 if the session is unknown, or if the
    sender does not lead. `unreadable` means that the leader cannot read the batch with the expected
    sequence, so it will never append it.
    """

    sender: NodeId
    term: Term
    session: Index
    offered: Count
    expected: Count
    unreadable: bool = False
    padding: bytes = b""


class AdminRequest(msgspec.Struct, tag=34, array_like=True, frozen=True):
    """Any node to the leader: change the membership.

    A node that does not lead ignores this message. The sender repeats it until it has an answer.
    """

    sender: NodeId
    term: Term
    token: tuple[Count, Count]  # Identifies the request: start counter of the sender, number in that process.
    action: Action


class TransferRequest(msgspec.Struct, tag=36, array_like=True, frozen=True):
    """Any node to the leader of `term`: transfer leadership to `to`, or to the best voter (NOBODY).

    There is no answer, because the sender sees who leads. The message is not repeated.
    """

    sender: NodeId
    term: Term
    to: NodeId


class WorkerReport(msgspec.Struct, tag=38, array_like=True, frozen=True):
    """Follower to leader: the state of its worker for the long entry `index` (`gate.py`).

    There is no answer. The sender repeats the message until it sees the verdict.
    """

    sender: NodeId
    term: Term
    index: Index
    running: bool
    kill: bool  # A client has asked to drop the write.


class SuspectReport(msgspec.Struct, tag=40, array_like=True, frozen=True):
    """A node with a mark to all others, again and again: how far it is with that entry (`bad_entries/`).

    A node that has applied the entry answers with `has_finished`.
    """

    sender: NodeId
    index: Index
    term: Term  # Of the entry.
    has_finished: bool = False
    has_hung: bool = False  # This and the next two: see `Mark`.
    may_have_shown: bool = True
    promise: Blame | None = None
    asked: Ruling | None = None  # By a client of the sender.


class HealthReport(msgspec.Struct, tag=39, array_like=True, frozen=True):
    """Each node to all others, again and again: whether its disk works (`health.py`). There is no answer."""

    sender: NodeId
    problem: str  # Why clients should not use it; "": they may.
    writes_log: bool  # It can vote, and acknowledge entries.
    can_lead: bool
    write_us: Count  # How long a probe of its log's disk usually takes; 0: unknown.
    ready: bool = True  # See `readiness.py`.
    # For `retention.py`.
    log_index: Index = 0  # Up to here, its log is committed and durable.
    snapshot_index: Index = 0  # The snapshot of which it has a part; 0: none.
    is_receiving: bool = False  # That snapshot makes progress.


class BusMessage(msgspec.Struct, tag=37, array_like=True, frozen=True):
    """Server to server: a bus message, which is not part of the replicated state. The replica never sees it.

    A lost message is not sent again, unless the link comes up anew.
    """

    sender: NodeId
    data: bytes


class AdminResponse(msgspec.Struct, tag=35, array_like=True, frozen=True):
    """Leader to the asking node: the change was accepted at `index`, or refused (`code` is set).

    A refused change has changed nothing. An accepted change is complete when a configuration that fulfils it
    is applied, at `index` or later.
    """

    sender: NodeId
    term: Term
    token: tuple[Count, Count]
    index: Index  # 0 if refused.
    node_id: NodeId  # The member that is being added, otherwise 0.
    code: str  # Name of the refusal's class; "" if accepted.
    text: str
