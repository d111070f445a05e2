"""The contract between the core and its driver.

The driver passes messages, ticks and proposals to a `RaftNode` (`node.py`). Then it calls `take_ready()` and
does what the returned `Ready` says:

1. **Send `messages` at once.** They depend on nothing that is not on disk yet.
2. **Write `write`, if there is one, as one atomic synced write.** It contains the hard state and new entries.
   The new entries replace everything from their first index on. Entries below `first_index` are removed. With
   `snapshot`, the write removes the whole log. It then contains the hard state, the name of the received
   snapshot, and the new base of the log. The driver does not wait for the write: it goes on with messages,
   ticks, proposals and the next `Ready`. At most one write is in flight. Everything that arrives meanwhile
   goes into the next one. Concurrent writes would be smaller, and lower the throughput.
3. **When the write is durable**, call `persisted(write.number)`. Then send `write.messages`, except those
   whose term is no longer the node's. Never send them earlier: each one is a promise about what is on disk.
4. **Apply `committed`** in order, then call `applied()`. Each entry is handed out once in the life of a
   process, and only when the entry and the current term are durable here. So flushed <= applied <= durable
   always holds. When a write with a `snapshot` completes, switch the state machine to that snapshot *before*
   you call `persisted()`. No entries are handed out in between.
5. **Run `reads`** when the state machine has applied their index. Ask again for `reads_refused`.
6. **Send a snapshot to each of `snapshots`.** The log no longer has the entries that these peers need. They
   get no entries until `snapshot_ended()` is called, or until they report that they have what they lacked.
7. If `more` is set, call `take_ready()` again without waiting for input. A size limit cut this `Ready` short.

The driver owns a `Ready` once it has it. Neither side changes the objects in it.
"""

from dataclasses import dataclass
from enum import StrEnum

import msgspec

from respraft.raft.configuration import Configuration
from respraft.raft.message import Entry, Index, InstallSnapshot, Message, NodeId, SnapshotPoint, Term


class NotLeader(Exception):
    """This node is not the leader, and only a leader can do this. Nothing was appended or queued."""


class TransferRefused(Exception):
    """Leadership cannot be transferred in this way. Nothing has changed. The text says why."""


class AlreadyStarted(Exception):
    """This node cannot form a new cluster: it has a log, or has taken part in an election."""


class Role(StrEnum):
    """The role of a node in its current term."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"  # Asks whether it would win an election. Its term is unchanged.
    CANDIDATE = "candidate"
    LEADER = "leader"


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


class LogWrite(msgspec.Struct, frozen=True):
    """One synced write. It is atomic: after a crash, all of it is there or nothing."""

    number: int
    """Counts the writes of this process from 1. Pass it to `persisted()`."""
    hard_state: HardState
    entries: list[Entry]
    """Contiguous. They replace everything from `entries[0].index` on. Empty: the log stays as it is."""
    messages: list[tuple[NodeId, Message]]
    """To send when this write is durable, except messages of an older term."""
    first_index: Index = 0
    """Remove the entries below this index. All of them are applied and flushed. 0: remove none."""
    snapshot: InstallSnapshot | None = None
    """This snapshot replaces the state machine's state and the whole log. `entries` is then empty."""
    keeps_log: bool = False
    """`snapshot` replaces only the state. The write has entries as always."""


class Ready(msgspec.Struct, frozen=True):
    """What the driver has to do now. The module's docstring gives the order."""

    messages: list[tuple[NodeId, Message]]
    write: LogWrite | None
    committed: list[Entry]
    reads: list[tuple[object, Index]]
    """Tokens of `read_index()`, each with the index that must be applied before the read runs."""
    reads_refused: list[object]
    """Tokens of reads that the node could not confirm before it lost leadership. Ask again."""
    snapshots: list[NodeId]
    """Peers that need a snapshot. Each is named once. After `snapshot_ended()` it may be named again."""
    more: bool


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """What a leader knows about one peer."""

    id: NodeId
    match_index: Index
    next_index: Index
    probing: bool
    """The leader looks for the last entry that both logs share. It streams entries after it has found it."""
    snapshot: bool
    """The peer needs entries that the log no longer has, so it gets a snapshot."""
    hint_index: Index
    """For a peer that gets a snapshot: the end of its log in its last answer."""
    in_flight: int
    """Number of unanswered appends."""
    heard_ticks_ago: int
    round_trip_ms: float
    """From the last answered heartbeat to its answer. Infinite: no answer yet."""


@dataclass(frozen=True, slots=True)
class RaftStatus:
    """A copy of one node's state for people, metrics and tests."""

    id: NodeId
    role: Role
    term: Term
    vote: NodeId
    leader: NodeId
    base: SnapshotPoint
    """The last entry that was removed from the log. All zero: none was removed yet."""
    first_index: Index
    last_index: Index
    last_term: Term
    stable_index: Index
    """The last index on disk. 0 while a received snapshot replaces the log."""
    commit_index: Index
    applied_index: Index
    configuration: Configuration | None
    peers: tuple[PeerStatus, ...]
    """Sorted by id. Empty unless this node leads."""
    reads_waiting: int
    transfer_to: NodeId
    """The node that this leader is transferring leadership to, or NOBODY."""
    clock_skew_ms: int
    """Largest distance of a voter's wall clock from the median. 0 unless this node leads."""
