"""Log compaction: decides when the state is flushed, and how much of the log is removed afterwards.

Log entries are needed until the state on disk contains them. A flush writes the state to disk. It is due when
enough has been applied since the last flush, in bytes or in entries. After the flush, the log is compacted up
to the last entry that the flush has covered, but these entries stay:

* some more (`keep_bytes`, `keep_entries`), so that a node that was away for a moment needs no snapshot;
* entries that connected followers, running transfers and the archive need, up to `keep_bytes_max`. If more is
  needed, the log is compacted anyway. These nodes then get a new snapshot, and the archive has a gap.

So the size of the log is limited whatever the followers do.

Bytes are counted before compression, because they decide how long a replay takes. `Compaction` remembers the
sum of bytes at some entries only, which are called marks.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from typing import Final

from respraft.config import RaftConfig
from respraft.raft.message import Entry, Index, NodeId
from respraft.replica.payload import size_of

ENTRY_BYTES: Final = 64
"""About what an entry takes on disk in addition to its payload."""

MARK_BYTES: Final = 256 << 10
MARK_ENTRIES: Final = 1000
"""A mark is set after this many bytes or entries. Compaction is as precise as that. A log of 1 GiB has some
thousands of marks.
"""


class Compaction:
    """`Snapshots` carries out what this class decides."""

    def __init__(self, config: RaftConfig, applied_index: Index) -> None:
        """Begin with a state on disk that contains the entries up to `applied_index`."""
        self._config = config
        self._bytes = 0  # Applied since the start.
        self._index = applied_index
        self._flushed_bytes = 0  # `_bytes` when the last flush began.
        self._flushed_index = applied_index
        self._mark_indexes: list[Index] = [applied_index]
        self._mark_bytes: list[int] = [0]
        self._transfers: dict[NodeId, Index] = {}

    def applied(self, entries: Sequence[Entry]) -> None:
        """Count entries that have been applied."""
        for entry in entries:
            self._bytes += size_of(entry.payload) + ENTRY_BYTES
        self._index = entries[-1].index
        if (
            self._bytes - self._mark_bytes[-1] >= MARK_BYTES
            or self._index - self._mark_indexes[-1] >= MARK_ENTRIES
        ):
            self._mark_indexes.append(self._index)
            self._mark_bytes.append(self._bytes)

    @property
    def due(self) -> bool:
        """Return whether enough has been applied since the last flush began."""
        return (
            self._bytes - self._flushed_bytes >= self._config.compact_bytes
            or self._index - self._flushed_index >= self._config.compact_entries
        )

    def flush_begun(self) -> Index:
        """Note that a flush begins. Return the last entry that it covers."""
        self._flushed_bytes = self._bytes
        self._flushed_index = self._index
        return self._index

    def transfer_begun(self, peer: NodeId, index: Index) -> None:
        """Keep the log after `index` for `peer`, which is being sent a snapshot up to there."""
        self._transfers[peer] = index

    def transfer_ended(self, peer: NodeId) -> None:
        """Note that the transfer to `peer` has ended."""
        self._transfers.pop(peer, None)

    def compactable_index(self, flushed_index: Index, needed: Iterable[Index], *, margin: bool) -> Index:
        """Return the last entry that can be removed from the log now.

        Args:
            flushed_index: The last entry that the state on disk contains.
            needed: The last entry of each connected follower. It needs the entries after it.
            margin: Whether to keep some entries for nodes that are not connected.
        """
        index = flushed_index
        if margin:
            far_enough = self._mark_before(self._bytes_at(flushed_index) - self._config.keep_bytes)
            index = min(index, max(flushed_index - self._config.keep_entries, far_enough))
        for each in (*needed, *self._transfers.values()):
            if each < index and self._bytes - self._bytes_at(each) <= self._config.keep_bytes_max:
                index = each
        self._forget_marks(index)
        return index

    def _mark_before(self, total: int) -> Index:
        """Return the entry of the last mark whose sum of bytes is at most `total`."""
        place = bisect_right(self._mark_bytes, total)
        return self._mark_indexes[place - 1] if place else 0

    def _bytes_at(self, index: Index) -> int:
        """Return the sum of bytes at the last mark up to `index`, or at the first mark."""
        place = bisect_right(self._mark_indexes, index)
        return self._mark_bytes[max(place - 1, 0)]

    def _forget_marks(self, index: Index) -> None:
        drop = max(bisect_right(self._mark_indexes, index) - 1, 0)
        del self._mark_indexes[:drop], self._mark_bytes[:drop]
