"""Gives each write of a log entry its revision. The result depends on the log alone.

A revision is the time of its entry in microseconds, or the last revision plus one if that is larger. So it
stays exact as a double until the year 2255, and a restored cluster continues above what the lost one has
given out.

That time is the log's steady time plus an offset that only rises. It is Unix time, unless the wall clocks
were set back, or an upgrade or a move has brought higher revisions. No revision exceeds it by more than
`LEAD_US_MAX`: the offset rises instead. What abandons a history continues at that `ceiling`.

Up to feature level 4, a revision is the log index followed by `PLACE_BITS` for the position in the entry.
"""

import struct
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable
from typing import Final

from respraft.keyspace.unix_time import UnixTime

META_REVISIONS: Final = b"keyspace/revisions"

PLACE_BITS: Final = 20
LAST_PLACE: Final = (1 << PLACE_BITS) - 1

EXACT_MAX: Final = 1 << 53
"""JavaScript and Lua round larger numbers."""

LEAD_US_MAX: Final = 10_000_000
"""Also by how much the clocks of two groups, or of a lost and a restored cluster, may differ."""

ENTRIES_KEPT: Final = 16_384
"""A node knows the revisions of at least so many entries. Their answers and effects may still be queued."""

REVISION_MAX: Final = 1 << 62
"""No clock and no other group raises revisions further. So they always fit a RESP integer."""

_STORED: Final = struct.Struct(">QQQQQq")


class RevisionClock:
    def __init__(self, stored: bytes | None, unix_time: UnixTime, based: Callable[[int], int] = int) -> None:
        """Continue from what `encode` has returned. `based` is `Slots.revision_index`."""
        fields = _STORED.unpack(stored or bytes(_STORED.size))
        self.first: int = fields[0]
        """Of the latest entry."""
        self.last: int = fields[1]
        """The highest one that is used up. 0: revisions still follow the index."""
        self.repair_gap: int = fields[2]
        """The log index at the upgrade of a group, until a repair or a restore (`sharding/repair.py`)."""
        self._index: int = fields[3]  # Of the latest entry.
        self._since: int = fields[4]  # The first entry whose revisions follow the time.
        self._offset_us: int = fields[5]
        self.follows_time = False
        """`Compat.revisions_follow_time`."""
        self._unix_time = unix_time
        self._based = based
        # Recent entries and their first revisions. This is no part of the state.
        self._indexes = array("Q", [self._index] if stored else [])
        self._firsts = array("Q", [self.first] if stored else [])

    def encode(self) -> bytes | None:
        """Return what a state must keep. None: revisions follow the index."""
        if not self.last:
            return None
        return _STORED.pack(self.first, self.last, self.repair_gap, self._index, self._since, self._offset_us)

    def for_writes(self, index: int, time_ms: int, count: int) -> int:
        """Use up a revision for each write of an entry, and return the first one."""
        if not self.follows_time:
            self.first = self._based(index) << PLACE_BITS
            return self.first
        wall_us = self._unix_time.offset_ms * 1000
        if not self.last:
            self.last = (self._based(index) << PLACE_BITS) - 1
            self._since = self.repair_gap = index
            self._offset_us = wall_us
        time_us = time_ms * 1000
        offset_us = min(time_us + max(self._offset_us, wall_us), REVISION_MAX) - time_us
        first = max(self.last + 1, time_us + offset_us)
        self.last = first + count  # One more, for a provisional revision (`engine/revisions.py`).
        self._offset_us = max(offset_us, self.last - LEAD_US_MAX - time_us)
        if index != self._index:
            self._index, self.first = index, first
            self._remember()
        return first

    def for_expiry(self, index: int, time_ms: int) -> int:
        """Use up the revision for what expires after the writes of an entry."""
        if not self.follows_time:
            return self._based(index) << PLACE_BITS | LAST_PLACE
        if index != self._index:
            return self.for_writes(index, time_ms, 1)
        self.last += 2
        return self.last - 1

    def raise_above(self, revision: int, time_ms: int) -> None:
        """Let the next entries have higher revisions than this one. This cannot be undone."""
        self.last = max(self.last, revision)
        self._offset_us = max(self._offset_us, self.last - LEAD_US_MAX - time_ms * 1000)

    def abandon(self, time_ms: int) -> None:
        """Continue above all that another history of this state can have given out by a time of the log."""
        if self.last:
            self.raise_above(self.ceiling(time_ms), time_ms)

    def ceiling(self, time_ms: int) -> int:
        """Return the highest revision that a cluster with this offset can have at a time of the log."""
        return max(self.last, time_ms * 1000 + self._offset_us + LEAD_US_MAX)

    # For the server.

    def newest(self, applied_index: int) -> int:
        """Return a revision that no applied entry exceeds, and all later ones do."""
        return self.last or self._based(applied_index) << PLACE_BITS | LAST_PLACE

    def for_repair(self, time_ms: int) -> tuple[int, int] | None:
        """Return `Description.revisions`."""
        return (self.ceiling(time_ms), self.repair_gap) if self.last else None

    def first_of(self, index: int) -> int:
        """Return the first revision of an entry: a lower bound if it is not applied, 0 if it is forgotten."""
        if not self.last or index < self._since:
            return self._based(index) << PLACE_BITS
        if index > self._index:
            return self.last + 1
        return 0 if index < self._indexes[0] else self._firsts[bisect_left(self._indexes, index)]

    def share_entry(self, one: int, other: int) -> bool:
        """Tell whether two revisions are known to be of the same entry."""
        if not self.last:
            return one >> PLACE_BITS == other >> PLACE_BITS
        return bisect_right(self._firsts, one) == bisect_right(self._firsts, other) > 0

    def succeed(self, earlier: RevisionClock) -> None:
        """Take over the recent entries of the state that a worker or a snapshot has replaced."""
        if earlier._index <= self._index:
            self._indexes, self._firsts = earlier._indexes, earlier._firsts
            if earlier._index < self._index:
                self._remember()

    def _remember(self) -> None:
        if len(self._indexes) >= 2 * ENTRIES_KEPT:
            self._indexes, self._firsts = self._indexes[ENTRIES_KEPT:], self._firsts[ENTRIES_KEPT:]
        self._indexes.append(self._index)
        self._firsts.append(self.first)
