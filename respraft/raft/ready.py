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

from enum import StrEnum

from respraft.raft.message import (
    Entry,
    HardState,
    Index,
    InstallSnapshot,
    Message,
    NodeId,
)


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


class LogWrite:
    """One synced write. It is atomic: after a crash, all of it is there or nothing."""

    def __init__(
        self,
        number: int,
        hard_state: HardState,
        entries: list[Entry],
        messages: list[tuple[NodeId, Message]],
        first_index: Index = 0,
        snapshot: InstallSnapshot | None = None,
        keeps_log: bool = False,
    ) -> None:
        self.number = number
        """Counts the writes of this process from 1. Pass it to `persisted()`."""
        self.hard_state = hard_state
        self.entries = entries
        """Contiguous. They replace everything from `entries[0].index` on. Empty: the log stays as it is."""
        self.messages = messages
        """To send when this write is durable, except messages of an older term."""
        self.first_index = first_index
        """Remove the entries below this index. All of them are applied and flushed. 0: remove none."""
        self.snapshot = snapshot
        """This snapshot replaces the state machine's state and the whole log. `entries` is then empty."""
        self.keeps_log = keeps_log
        """`snapshot` replaces only the state. The write has entries as always."""


class Ready:
    """What the driver has to do now. The module's docstring gives the order."""

    def __init__(
        self,
        messages: list[tuple[NodeId, Message]],
        write: LogWrite | None,
        committed: list[Entry],
        reads: list[tuple[object, Index]],
        reads_refused: list[object],
        snapshots: list[NodeId],
        more: bool,
    ) -> None:
        self.messages = messages
        self.write = write
        self.committed = committed
        self.reads = reads
        """Tokens of `read_index()`, each with the index that must be applied before the read runs."""
        self.reads_refused = reads_refused
        """Tokens of reads that the node could not confirm before it lost leadership. Ask again."""
        self.snapshots = snapshots
        """Peers that need a snapshot. Each is named once. After `snapshot_ended()` it may be named again."""
        self.more = more
