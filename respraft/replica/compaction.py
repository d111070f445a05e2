"""Log compaction: decides when the state is flushed, and how much of the log is due to be removed afterwards.

Log entries are needed until the state on disk contains them. A flush writes the state to disk. It is due when
enough has been applied since the last flush, in bytes or in entries. After the flush, the log is compacted up
to the last entry that the flush has covered, but for a *margin* (`keep_bytes`, `keep_entries`), and but for
the entries that somebody is known to need (`retention.py`).

Bytes are counted before compression, because they decide how long a replay takes. `Compaction` remembers the
sum of bytes at some entries only, which are called marks.
"""

from bisect import bisect_right
from collections.abc import Sequence
from typing import Final

from respraft.config import RaftConfig
from respraft.config.values import AUTOMATIC
from respraft.raft.message import Entry, Index
from respraft.replica.payload import size_of

ENTRY_BYTES: Final = 64
"""About what an entry takes on disk in addition to its payload."""

MARGIN_BYTES: Final = 8 << 20
MARGIN_ENTRIES: Final = 10_000
"""The margin unless it is set. It covers what is not known yet, such as a snapshot that has just begun."""

MARK_BYTES: Final = 256 << 10
MARK_ENTRIES: Final = 1000
"""A mark is set after this many bytes or entries. Compaction is as precise as that."""

MARKS_MAX: Final = 8192
"""In a log with more marks, the older ones move further apart."""

INHERITED_MARKS: Final = 256


def margin_bytes(config: RaftConfig) -> int:
    """Return the size of the margin."""
    return MARGIN_BYTES if config.keep_bytes == AUTOMATIC else config.keep_bytes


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
            if len(self._mark_indexes) > MARKS_MAX:
                self._thin_marks()

    def inherit(self, base: Index, last_index: Index, log_bytes: int) -> None:
        """Estimate the entries that an earlier process has applied, from the size of the log on disk."""
        first, total = self._mark_indexes[0], self._mark_bytes[0]
        if base < first:
            indexes = list(range(base, first, 1 + (first - base) // INHERITED_MARKS))
            self._mark_indexes[:0] = indexes
            self._mark_bytes[:0] = [
                total - log_bytes * (first - each) // (last_index - base) for each in indexes
            ]

    @property
    def index(self) -> Index:
        """The last applied entry."""
        return self._index

    def bytes_after(self, index: Index) -> int:
        """Return about the size of the applied entries after `index`."""
        return self._bytes - self._bytes_at(index) if index < self._index else 0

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

    def before_margin(self, flushed_index: Index) -> Index:
        """Return the last entry in front of the margin, if the state on disk ends at `flushed_index`."""
        config = self._config
        entries = MARGIN_ENTRIES if config.keep_entries == AUTOMATIC else config.keep_entries
        far_enough = self._mark_before(self._bytes_at(flushed_index) - margin_bytes(config))
        return min(flushed_index, max(flushed_index - entries, far_enough))

    def compacted(self, index: Index) -> None:
        """Note that the entries up to `index` have left the log."""
        drop = max(bisect_right(self._mark_indexes, index) - 1, 0)
        del self._mark_indexes[:drop], self._mark_bytes[:drop]

    def _mark_before(self, total: int) -> Index:
        """Return the entry of the last mark whose sum of bytes is at most `total`."""
        place = bisect_right(self._mark_bytes, total)
        return self._mark_indexes[place - 1] if place else 0

    def _bytes_at(self, index: Index) -> int:
        """Return the sum of bytes at the last mark up to `index`, or at the first mark."""
        place = bisect_right(self._mark_indexes, index)
        return self._mark_bytes[max(place - 1, 0)]

    def _thin_marks(self) -> None:
        indexes, sums = self._mark_indexes, self._mark_bytes
        gap, recent = (sums[-1] - sums[0]) // (MARKS_MAX // 4), len(sums) - MARKS_MAX // 4
        kept = [0]
        for place in range(1, len(sums)):
            if place >= recent or sums[place] - sums[kept[-1]] > gap:
                kept.append(place)
        self._mark_indexes = [indexes[place] for place in kept]
        self._mark_bytes = [sums[place] for place in kept]
