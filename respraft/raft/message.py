"""The messages between Raft nodes, and what a node stores: log entries and the hard state.

Each kind of message is a class, and the class defines the wire format: an array-like msgspec struct whose
first element is its tag. `peer/` puts frames around messages and does not look inside.

These rules hold for every message:

* `sender` is the node that built the message. The driver checks that it belongs to the link.
* `term` is the sender's current term. Only in `PreVoteRequest` it is the term that the sender *would*
  campaign in.
* Indexes start at 1. 0 means "none".
* The entries of a message are contiguous and in order.
* Decoding refuses a number outside its range. `violations.py` checks what depends on the receiver's state.

Raft paper: figure 2 (votes, appends). Raft dissertation: sections 3.10 (transfer), 6.4 (read index), 9.6
(pre-vote).
"""

from typing import Annotated, Final, TypeAlias

import msgspec
from msgspec import Meta

from respraft.config import ELECTION_TIMEOUT_MS_MAX, NODE_ID_MAX

COUNT_MAX: Final = 1 << 62
"""The highest term, index or round. The formats on disk can hold twice as much, so the next number always
fits."""

TIME_MS_MAX: Final = 253_402_300_799_999
"""The end of the year 9999, in Unix time."""

NodeId: TypeAlias = Annotated[int, Meta(ge=0, le=NODE_ID_MAX)]
"""An id is given to one node and never used again. 0 means "nobody"."""
Term: TypeAlias = Annotated[int, Meta(ge=0, le=COUNT_MAX)]
"""A Raft term. Only elections increase it. 0 before the first election."""
Index: TypeAlias = Annotated[int, Meta(ge=0, le=COUNT_MAX)]
"""A position in the log, from 1. 0 means "before the first entry"."""
Count: TypeAlias = Annotated[int, Meta(ge=0, le=COUNT_MAX)]
"""Another number that only grows, such as a heartbeat round or a start counter."""
Bits64: TypeAlias = Annotated[int, Meta(ge=0)]
"""64 random bits. MessagePack has no larger integers."""
TimeMs: TypeAlias = Annotated[int, Meta(ge=0, le=TIME_MS_MAX)]
"""Milliseconds: a time since the Unix epoch, or a duration."""
PromiseMs: TypeAlias = Annotated[int, Meta(ge=0, le=ELECTION_TIMEOUT_MS_MAX)]
"""How long a voter promises to elect nobody."""

NOBODY: Final = 0

KIND_NORMAL: Final = 0
"""The payload belongs to `replica/`. It is empty in the no-op of a new leader."""
KIND_CONFIGURATION: Final = 1
"""The payload is a `configuration.Configuration`. It counts as soon as it is appended."""


class Entry(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """One slot of the replicated log. It never changes."""

    index: Index  # Its position in the log.
    term: Term  # The term of the leader that appended it.
    time_ms: TimeMs  # The log time, as Unix time. It never decreases from entry to entry.
    kind: Annotated[int, Meta(ge=0, le=1)]  # 0: KIND_NORMAL. 1: KIND_CONFIGURATION, the members.
    payload: bytes  # Opaque to a log store.


class HeardTime(msgspec.Struct, array_like=True, frozen=True):
    """What a node knows about the log's time: what a leader's clock said last, and how long ago.

    Knowledge from a newer term is better. Within a term, the later time is better.
    """

    term: Term = 0  # Term of that leader. 0: this process has heard no leader.
    said_ms: TimeMs = 0  # The log's time, Unix epoch.
    ago_ms: TimeMs = 0  # Measured by the monotonic clock of the node that heard it.


NO_TIME: Final = HeardTime()


class SnapshotPoint(msgspec.Struct, array_like=True, frozen=True):
    """The last entry that a snapshot contains. All zero for the empty state."""

    index: Index = 0  # Its position in the log.
    term: Term = 0  # Its term.
    time_ms: TimeMs = 0  # Its log time, as Unix time.


class HardState(msgspec.Struct, array_like=True, frozen=True):
    """What must survive a crash, apart from the log."""

    term: Term = 0  # The highest term that this node has seen.
    vote: NodeId = 0  # The node that got this node's vote in `term`. 0: none yet.
    commit: Index = 0  # A lower bound of the commit index. It is written only along with other changes.
    promise_ms: int = 0  # For leases: how long this node elects nobody after a start (`raft/lease.py`).


class Rollback(msgspec.Struct, frozen=True):
    """The proof that this node has lost entries which it had confirmed (`rollback.py`)."""

    leader: NodeId  # Whose heartbeat has proved it.
    term: Term  # The term of that heartbeat.
    index: Index  # The entry that it named.


class InstallSnapshot(msgspec.Struct, frozen=True):
    """A snapshot from another node that has arrived completely (Raft paper, section 7).

    This is not a message. A snapshot travels in many pieces on its own connection. The receiving driver
    builds this object when the last piece is on disk. It knows `term` from the sender's offer, and reads
    everything else from the snapshot. A snapshot contains only committed entries, so every leader of this
    term or a newer one has all of them.
    """

    term: Term  # Term of the leader that offered the snapshot.
    point: SnapshotPoint
    configuration: bytes  # Encoded, as of the point.
    state_number: int  # Names the snapshot in the data directory.
    state: object  # The snapshot, for the state machine.


class PreVoteRequest(msgspec.Struct, tag=1, array_like=True, frozen=True):
    """Would you vote for me in `term`? The receiver changes nothing."""

    sender: NodeId
    term: Term  # The sender's current term + 1.
    last_index: Index
    last_term: Term


class PreVoteResponse(msgspec.Struct, tag=2, array_like=True, frozen=True):
    """If granted, `term` is the one that was asked for. Otherwise it is the responder's current term."""

    sender: NodeId
    term: Term
    granted: bool


class VoteRequest(msgspec.Struct, tag=3, array_like=True, frozen=True):
    """Vote for me in `term`. `transfer` means that the present leader asked for this election."""

    sender: NodeId
    term: Term
    last_index: Index
    last_term: Term
    transfer: bool


class VoteResponse(msgspec.Struct, tag=4, array_like=True, frozen=True):
    """The answer to a `VoteRequest`. A granted vote is on disk before this is sent.

    `wall_ms` is the voter's wall clock, in Unix time. With a granted vote, `log_time` tells the candidate
    what the voter knows about the log's time.
    """

    sender: NodeId
    term: Term
    granted: bool
    wall_ms: TimeMs
    log_time: HeardTime = NO_TIME


class AppendRequest(msgspec.Struct, tag=5, array_like=True, frozen=True, omit_defaults=True):
    """Leader to follower: put `entries` after the entry at `base_index`.

    Without entries it is a probe or a commit notification. It asks whether the follower has the base, and
    reports the commit index.
    """

    sender: NodeId
    term: Term
    base_index: Index
    base_term: Term
    commit_index: Index
    entries: list[Entry]  # Contiguous. The first index is base_index + 1.
    # The leader has its log on disk up to here, and is a quorum together with the receiver (`vouching.py`).
    vouched_index: Index = 0


class AppendResponse(msgspec.Struct, tag=6, array_like=True, frozen=True):
    """Follower to leader: the answer to an append.

    Accepted (`reject_index` is 0): the logs agree up to `match_index`, and the follower has all of it on
    disk. Refused: the leader should try a base at or before `hint_index`. The follower's entry there has
    `hint_term`.
    """

    sender: NodeId
    term: Term
    match_index: Index
    reject_index: Index  # The base that was refused. 0: accepted.
    hint_index: Index
    hint_term: Term


class HeartbeatRequest(msgspec.Struct, tag=7, array_like=True, frozen=True):
    """Leader to follower: I lead `term`. The follower echoes `round`.

    * `commit_index` is at most what the follower has confirmed, so the follower needs no check of its log.
    * `time_ms` is the log's time on the leader. A later leader continues from there.
    * `promise_ms`: with its answer, the follower promises to elect nobody for this long (`lease.py`).
    * `distance_us`: the follower's `RaftState.distance_ms`, which the leader has measured.
    * `silence_ms`: the follower may give up this leader if it hears nothing for this long (`silence.py`).
    """

    sender: NodeId
    term: Term
    commit_index: Index
    round: Count
    time_ms: TimeMs
    promise_ms: PromiseMs = 0  # 0: the leader uses no lease.
    distance_us: Count = 0
    silence_ms: Count = 0  # 0: the election timeout counts.


class HeartbeatResponse(msgspec.Struct, tag=8, array_like=True, frozen=True, omit_defaults=True):
    """Follower to leader: echoes the round of a heartbeat. `wall_ms` is the follower's wall clock."""

    sender: NodeId
    term: Term
    round: Count
    wall_ms: TimeMs
    # The heartbeat has named this entry, which the follower may have lost (`rollback.py`).
    lost_index: Index = 0


class ReadIndexRequest(msgspec.Struct, tag=9, array_like=True, frozen=True):
    """Follower to leader: which index must I apply before I run the reads that wait here?

    `term` is the sender's current term, after these reads arrived. So the leader may count this request as an
    echo.
    """

    sender: NodeId
    term: Term
    # Start counter of the asking process, and number of the request in that process.
    token: tuple[Count, Count]


class ReadIndexResponse(msgspec.Struct, tag=10, array_like=True, frozen=True):
    """Leader to follower: the reads of `token` may run when `index` is applied.

    `index` 0 is a refusal: the sender does not lead, or leads no longer. Ask the leader of a newer term.
    """

    sender: NodeId
    term: Term
    token: tuple[Count, Count]
    index: Index


class TimeoutNow(msgspec.Struct, tag=11, array_like=True, frozen=True):
    """Leader to the voter that takes over leadership: campaign now. That voter has the whole log."""

    sender: NodeId
    term: Term


Message: TypeAlias = (
    PreVoteRequest
    | PreVoteResponse
    | VoteRequest
    | VoteResponse
    | AppendRequest
    | AppendResponse
    | HeartbeatRequest
    | HeartbeatResponse
    | ReadIndexRequest
    | ReadIndexResponse
    | TimeoutNow
)
