"""Iterates over the rows of RocksDB, and passes each long run of deleted rows once.

Until a compaction, a step of an iterator passes all deleted rows between two others. Here an iterator gives
up after a few. A second one then finds the next row, and the range up to it is a *blank*, over which later
iterations jump. A change of the store makes all blanks unknown again.

Three properties of rocksdict 0.3.29 shape this code:

* The iterators that look like Python's (`items`, `keys`) treat a damaged block as the end of the data. So
  this module uses the lower-level iterator, and checks its status.
* An iterator has no lower bound: that option sets the upper one. So a step backwards without a limit is made
  only where a row is known to end it.
* The upper bound is not copied. So a variable keeps it alive as long as its iterator is used.
"""

import threading
from collections.abc import Iterator
from typing import Any, Final, cast

from rocksdict import Rdict, RdictIter, ReadOptions

from respraft.storage.interface import StorageFailed
from respraft.storage.key_ranges import KeyRanges, Row
from respraft.storage.state_interface import END

RUN_VERSIONS: Final = 16
"""So many deletions and dead rows in a row are in the way of iterations."""

BLANK_BYTES_MAX: Final = 16 << 20
"""Memory for blanks: about 100,000, which is more than the rows that a first try reads."""

_BLANK_BYTES: Final = 100
"""Memory of a blank besides its keys."""


class Walker:
    """Any thread may use it. Make a new one after each change of the database."""

    def __init__(self, database: Rdict) -> None:
        self._database = database
        self._lock = threading.Lock()  # For the blanks.
        self._blanks = KeyRanges()
        self._blank_bytes = 0

    def forwards(self, low: bytes, high: bytes, *, values: bool) -> Iterator[Any]:
        """Yield the rows of a range, or without `values` their keys."""
        place = self._open(high, hasty())
        while (gap := self._gap(low, high, reverse=False)) is not None:
            key = None
            place.seek(low := gap[0])
            while place.valid():
                key = place.key()
                yield (key, place.value()) if values else key
                place.next()
            if not has_given_up(place):
                return
            if key is not None:
                low = key + b"\0"
            if not self._blanks.has(low):
                if (row := self._search(low, high, reverse=False, values=values)) is None:
                    return
                yield row if values else row[0]
                low = row[0] + b"\0"

    def backwards(self, low: bytes, high: bytes, *, values: bool) -> Iterator[Any]:
        """Do what `forwards` does, with the largest key first."""
        bound = high
        place = self._open(bound, hasty())
        while (gap := self._gap(low, high, reverse=True)) is not None:
            high = cast(bytes, gap[1])
            place.seek_for_prev(high)
            if place.valid() and place.key() == high:
                place.prev()
            while place.valid():
                high = place.key()
                if high < low:
                    return
                yield (high, place.value()) if values else high
                place.prev()
            if not has_given_up(place):
                return
            if (gap := self._gap(low, high, reverse=True)) is not None and gap[1] == high:
                if (row := self._search(low, high, reverse=True, values=values)) is None:
                    return
                yield row if values else row[0]
                high = row[0]

    def scan(self) -> Iterator[Row]:
        """Yield all rows as they are during this call. They take the place of none in the cache."""
        place = self._open(END, uncached(ReadOptions()))
        place.seek(b"")
        return _rows(place)

    def _search(self, low: bytes, high: bytes, *, reverse: bool, values: bool) -> Row | None:
        """Return the first row of a range, or the last one, and note the blank up to it."""
        while (gap := self._gap(low, high, reverse=reverse)) is not None:
            start, end = gap[0], cast(bytes, gap[1])
            place = self._open(end, ReadOptions())
            place.seek(start)
            self._note(start, place.key() if _is_at_row(place) else end)
            if place.valid():
                if reverse:
                    place.seek_to_last()
                    self._note(place.key() + b"\0" if _is_at_row(place) else start, end)
                return place.key(), place.value() if values else b""
            low, high = (low, start) if reverse else (end, high)
        return None

    def _gap(self, low: bytes, high: bytes, *, reverse: bool) -> tuple[bytes, bytes | None] | None:
        if not self._blank_bytes:
            return (low, high) if low < high else None
        with self._lock:
            return self._blanks.gap(low, high, reverse=reverse)

    def _note(self, low: bytes, high: bytes) -> None:
        with self._lock:
            if self._blank_bytes > BLANK_BYTES_MAX:
                self._blanks, self._blank_bytes = KeyRanges(), 0
            self._blanks.add(low, high)
            self._blank_bytes += _BLANK_BYTES + len(low) + len(high)

    def _open(self, high: bytes, options: ReadOptions) -> RdictIter:
        options.set_iterate_upper_bound(high)
        try:
            return self._database.iter(options)
        except Exception as error:
            raise StorageFailed(f"cannot read from the state database: {error}") from error


def hasty(skipped_max: int = RUN_VERSIONS) -> ReadOptions:
    """Return options for an iterator that gives up when a step passes over so many dead rows."""
    options = ReadOptions()
    options.set_max_skippable_internal_keys(skipped_max)
    return options


def uncached(options: ReadOptions) -> ReadOptions:
    """Return the options, changed so that what is read stays out of the block cache."""
    cast(Any, options).fill_cache(False)  # The type stubs lack the argument.
    return options


def has_given_up(place: RdictIter) -> bool:
    """Tell whether a `hasty` iterator has ended before its range. It may also have met damage."""
    try:
        place.status()
    except Exception:
        return True
    return False


def _rows(place: RdictIter) -> Iterator[Row]:
    while place.valid():
        yield place.key(), place.value()
        place.next()
    _is_at_row(place)


def _is_at_row(place: RdictIter) -> bool:
    """Tell whether an iterator has a row; raise StorageFailed if it has met damage."""
    try:
        place.status()
    except Exception as error:
        raise StorageFailed(f"cannot read from the state database: {error}") from error
    return place.valid()
