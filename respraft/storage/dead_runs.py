"""Covers long runs of deleted rows with range deletions, over which RocksDB's iterators jump.

A queue leaves such a run in front of its head, and so does the expiry index. A compaction removes it too, but
rewrites hundreds of MB of the data beside it. A range deletion takes a few bytes.

Only a range that was just read and has no row is deleted. So no row changes.
"""

import contextlib
from collections.abc import Iterable
from typing import Final

from rocksdict import Rdict, WriteOptions

from respraft.storage.dead_rows import Span
from respraft.storage.pacing import give_way
from respraft.storage.state_walk import has_given_up, hasty, uncached

VERSIONS_MIN: Final = 1000
"""So many deletions and dead rows are worth a range deletion. Each one makes reads a little slower."""

VERSIONS_MAX: Final = 50_000
"""One look passes at most so many. It holds the GIL."""

READ_BYTES_MAX: Final = 128 << 20
"""A look loads the row that it finds. After so many bytes, the other runs of a change stay as they are."""

ENDS_MAX: Final = 4096
ENDS_BYTES_MAX: Final = 1 << 20
"""The ends of the latest runs are remembered, so that one range covers a run as it grows."""


class DeadRuns:
    """Nothing else may write to the database during a call."""

    def __init__(self, database: Rdict, write_options: WriteOptions) -> None:
        self._database = database
        self._write_options = write_options
        self._ends: dict[bytes, None] = {}  # The oldest first.
        self._read_bytes = 0

    def cover(self, deleted: Iterable[bytes], spans: list[Span]) -> list[Span]:
        """Cover the runs between some keys that were just deleted, and from there to earlier runs.

        Returns:
            The spans. Those within a covered run are no longer in the way.
        """
        new, ends = set(deleted), self._ends
        keys, last = sorted(new.union(ends)), -1
        self._read_bytes = 0
        for at, key in enumerate(keys):
            if at <= last or key not in new:
                continue
            first, floor, last = at, last + 1, at
            while first > floor and self._is_empty(keys[first - 1], keys[first]):
                first -= 1
            while last + 1 < len(keys) and self._is_empty(keys[last], keys[last + 1]):
                last += 1
            low, high = keys[first], keys[last]
            if low < high and not self._is_empty(low, high, VERSIONS_MIN):
                with contextlib.suppress(Exception):  # If the disk has failed, the next write fails as well.
                    self._database.delete_range(low, high, self._write_options)
                    spans = [
                        each._replace(in_the_way=0) if low <= each.low and each.high <= high else each
                        for each in spans
                    ]
            for each in keys[first : last + 1]:
                ends.pop(each, None)
            ends[low] = ends[high] = None
        size = sum(map(len, ends))
        while len(ends) > ENDS_MAX or size > ENDS_BYTES_MAX:
            oldest = next(iter(ends))
            size -= len(oldest)
            del ends[oldest]
        return spans

    def _is_empty(self, low: bytes, high: bytes, versions_max: int = VERSIONS_MAX) -> bool:
        """Tell whether there is surely no row with low <= key < high, without passing more dead versions."""
        if self._read_bytes > READ_BYTES_MAX:
            return False
        give_way()
        options = uncached(hasty(versions_max))
        options.set_iterate_upper_bound(high)
        place = self._database.iter(options)
        place.seek(low)
        if place.valid():
            self._read_bytes += len(place.value())
            return False
        return not has_given_up(place)
