"""The interface of a Raft log on durable storage, and the errors of everything that is stored.

`LogStore` keeps the log. The respraft server uses `log.py`, which writes to RocksDB. `log_memory.py` is the
shortest implementation, and an example for your own. `respraft.testing` checks an implementation.

The state that the log leads to has an interface of its own: `state_interface.py`.

There are two groups of errors, because they call for different reactions:

* `StartRefused`: the data directory must not be used. The message tells the operator what is wrong, where,
  and what to do. Nothing on disk was changed.
* `StorageFailed`: a disk or a database failed while the node was running. What is on disk is unknown, so the
  process stops. The next start checks the disk.
"""

from dataclasses import dataclass
from typing import Protocol

import msgspec

from respraft.raft.log_reader import LogReader
from respraft.raft.message import Entry, HardState, Index, SnapshotPoint


class StorageFailed(Exception):
    """A disk or a database failed. Stop the process. Do not retry: a failed fsync may have dropped data."""


class StartRefused(Exception):
    """The node must not start with this data directory. The message is for the operator."""


class LogDamaged(StartRefused):
    """The log cannot be read, or an acknowledged write is missing from it."""


class WrongDirectory(StartRefused):
    """The data directory belongs to another node or cluster, or a newer respraft wrote it."""


class DirectoryInUse(StartRefused):
    """Another process uses the data directory."""


class NodeIdentity(msgspec.Struct, array_like=True, frozen=True):
    """The node that a log belongs to. It is durable before the node introduces itself to any peer."""

    node_id: int = 0
    """0: none yet. A cluster assigns one when the node joins."""
    cluster_id: str = ""
    """Empty: none yet."""
    incarnation: int = 0
    """A random number of 63 bits that names this log. A node that lost its log has another one. 0: new
    log."""
    start_counter: int = 0
    """How many times a node has started with this log."""
    replaces: int = 0
    """The id that this node had before it joined with a new log. The configuration may still name that id.
    0: none."""


@dataclass(frozen=True, slots=True)
class LogStatus:
    """Figures for metrics and INFO. The counters start at 0 with the process."""

    size_bytes: int = 0
    """Approximate size of the log on disk."""
    fsync_count: int = 0
    """Number of synced writes."""
    fsync_us_total: int = 0
    """Their total duration, in microseconds."""
    fsync_us_max: int = 0
    """The duration of the slowest one."""
    fsync_us_recent: int = 0
    """Median of the last writes, or the age of the present write if that is higher. 0: no recent write."""
    written_bytes: int = 0
    """Size of all entries that were written."""


class LogStore(LogReader, Protocol):
    """Stores the log of one node, its hard state and its identity.

    Name this class as the base of an implementation: type checkers then report missing methods.

    Threads: one thread calls the writing methods (`append`, `install`, `set_identity`), one at a time. Other
    threads call the reading methods during a write. They do not ask for entries that the write replaces or
    removes.

    Errors: a method that cannot read or write raises StorageFailed. From then on every method but `status`
    raises StorageFailed, because nobody knows what is on disk.
    """

    def append(
        self,
        hard_state: HardState,
        entries: list[Entry],
        *,
        first_index: Index = 0,
        state_number: int = 0,
    ) -> None:
        """Store the hard state and append entries, in one atomic and durable write.

        When this method returns, the write survives a power failure. Until then, readers must not see the
        new entries. After a crash during the write, the log holds all of the write or nothing of it.

        Args:
            hard_state: Replaces the stored hard state.
            entries: Their indexes are contiguous. The first one follows the log, or replaces an entry. Then
                the same write removes all entries from that index on. Empty: the entries stay as they are.
            first_index: Remove the entries below this index. They are committed, and the durable state
                contains them. A value at or below the log's first index removes nothing.
            state_number: If not 0: the number of another state, which belongs to the log from now on. The
                state itself is already durable. It is higher than the stored number.

        Raises:
            StorageFailed: The write failed.
        """
        ...

    def install(self, hard_state: HardState, point: SnapshotPoint, state_number: int) -> None:
        """Replace the whole log by the state of another node, in one atomic and durable write.

        The state itself is already durable. Afterwards the log is empty, `base()` returns `point`, and
        `state_number()` returns `state_number`.

        Args:
            hard_state: Replaces the stored hard state. Its commit index is that of `point`.
            point: The last entry that the state contains. It is not below the log's first index.
            state_number: The number of the new state. It is higher than the stored one.

        Raises:
            StorageFailed: The write failed.
        """
        ...

    def set_identity(self, identity: NodeIdentity) -> None:
        """Store the identity, in one atomic and durable write.

        The node does this at each start, and when it joins a cluster.

        Raises:
            StorageFailed: The write failed.
        """
        ...

    def state_number(self) -> int:
        """Return the number of the state that belongs to the log: 1 until a write sets another one."""
        ...

    def hard_state(self) -> HardState:
        """Return the stored hard state: `HardState()` in a new log."""
        ...

    def identity(self) -> NodeIdentity:
        """Return the stored identity: `NodeIdentity()` in a new log."""
        ...

    def status(self) -> LogStatus:
        """Return figures for metrics. An implementation without figures returns `LogStatus()`."""
        ...
