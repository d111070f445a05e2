"""A Raft log in memory: an example of a `LogStore`, and a fast log for tests.

A process that ends loses the log, and the promises that its node has made to the cluster. Such a node must
not come back under the same id.
"""

from threading import Lock

from respraft.raft.message import Entry, HardState, Index, SnapshotPoint, Term
from respraft.storage.interface import LogStatus, LogStore, NodeIdentity
from respraft.storage.log_head import Head, after_append, after_cut, after_install


class MemoryLog(LogStore):
    """A `LogStore` that keeps all entries in a list. It is not durable: use it only in tests."""

    def __init__(self) -> None:
        self._head = Head()
        self._entries: list[Entry] = []  # The first one has index `self._head.first_index`.
        self._identity = NodeIdentity()
        self._lock = Lock()  # Reads run on one thread, writes on another.

    # Writing

    def append(
        self,
        hard_state: HardState,
        entries: list[Entry],
        *,
        first_index: Index = 0,
        state_number: int = 0,
    ) -> None:
        head = after_append(self._head, hard_state, entries, state_number)
        with self._lock:
            if entries:
                del self._entries[entries[0].index - head.first_index :]
                self._entries += entries
            if first_index > head.first_index:
                removed = first_index - head.first_index
                last = self._entries[removed - 1]
                head = after_cut(head, SnapshotPoint(last.index, last.term, last.time_ms))
                del self._entries[:removed]
            self._head = head

    def install(self, hard_state: HardState, point: SnapshotPoint, state_number: int) -> None:
        head = after_install(self._head, hard_state, point, state_number)
        with self._lock:
            self._entries.clear()
            self._head = head

    def set_identity(self, identity: NodeIdentity) -> None:
        self._identity = identity

    # Reading

    def first_index(self) -> Index:
        return self._head.first_index

    def last_index(self) -> Index:
        return self._head.last_index

    def base(self) -> SnapshotPoint:
        return self._head.base()

    def term(self, index: Index) -> Term:
        with self._lock:
            if index == self._head.first_index - 1:
                return self._head.base_term
            return self._entries[index - self._head.first_index].term

    def entries(self, low: Index, high: Index, bytes_max: int) -> list[Entry]:
        with self._lock:
            first_index, last_index = self._head.first_index, self._head.last_index
            assert first_index <= low < high <= last_index + 1, (
                f"entries {low} to {high - 1} are not in the log"
            )
            found = self._entries[low - first_index : high - first_index]
        size = 0
        for count, entry in enumerate(found):
            size += len(entry.payload)
            if count and size > bytes_max:
                return found[:count]
        return found

    def state_number(self) -> int:
        return self._head.state_number

    def hard_state(self) -> HardState:
        return self._head.hard_state()

    def identity(self) -> NodeIdentity:
        return self._identity

    def status(self) -> LogStatus:
        return LogStatus()
