"""Iterates over the rows of RocksDB, and passes each long run of deleted rows once.

Until a compaction, a step of an iterator passes all deleted rows between two others. Here an iterator gives
up after a few. A second one then finds the next row, and the range up to it is a *blank*, over which later
iterations jump. A change of the store makes all blanks unknown again.

An iterator loads the value of each row that it stops at, also from a blob file. Nobody is charged for rows
outside the range, so RocksDB gets the bound at which an iteration ends. It still looks at one key beyond the
bound in each file, and backwards it passes the deleted ranges up to that key. A key may be a member of many
megabytes. So the result of a slow step is kept until the next change, too.

Three properties of rocksdict 0.3.29 shape this code:

* The iterators that look like Python's (`items`, `keys`) treat a damaged block as the end of the data. So
  this module uses the lower-level iterator, and checks its status.
* Its option for the lower bound sets the upper one. `rocksdb.set_bounds` corrects that.
* A bound is not copied. So a variable keeps it alive as long as its iterator is used.
"""

import threading
from collections.abc import Iterator
from time import perf_counter
from typing import Any, Final, cast

from rocksdict import Rdict, RdictIter, ReadOptions

from respraft.storage.interface import StorageFailed
from respraft.storage.key_ranges import KeyRanges, Row
from respraft.storage.rocksdb import set_bounds
from respraft.storage.state_interface import END

RUN_VERSIONS: Final = 16
"""So many deletions and dead rows in a row are in the way of iterations."""

BLANK_BYTES_MAX: Final = 16 << 20
"""Memory for blanks: about 100,000, which is more than the rows that a first try reads."""

_BLANK_BYTES: Final = 100
"""Memory of a blank besides its keys."""

SLOW_S: Final = 0.001
KEPT_STEPS: Final = 256
"""A step that takes so long is kept, and so many after it: they would need a seek, which may be as slow."""

STEP_BYTES_MAX: Final = 128 << 10
STEPS_BYTES_MAX: Final = 4 << 20
"""Memory for one kept step, and for all."""

_STEP_BYTES: Final = 600
"""Memory of a step besides its keys and its value, if it is the only one of its iteration."""

_NOT_KEPT: Final = object()


class Walker:
    """Any thread may use it. Make a new one after each change of the database."""

    def __init__(self, database: Rdict, slow_s: float = SLOW_S) -> None:
        self._database = database
        self._lock = threading.Lock()  # For the blanks and the steps.
        self._blanks = KeyRanges()
        self._blank_bytes = 0
        self._slow_s = slow_s
        # By the arguments of `walk`, and the key before the step: what it yields. None: the start, the end.
        self._steps: dict[tuple[bytes, bytes, bool, bool], dict[bytes | None, Any]] = {}
        self._step_bytes = 0

    def walk(self, low: bytes, high: bytes, *, reverse: bool, values: bool) -> Iterator[Any]:
        """Do what `forwards` or `backwards` does, without the slow steps of an equal, earlier call."""
        call, slow_s, to_keep = (low, high, reverse, values), self._slow_s, 0
        kept = self._steps.get(call)
        rows: Iterator[Any] | None = None
        key: bytes | None = None
        while True:
            row: Any = _NOT_KEPT if kept is None else kept.get(key, _NOT_KEPT)
            if row is not _NOT_KEPT:
                rows = None
            else:
                if rows is None and reverse:
                    rows = self.backwards(low, high if key is None else key, values=values)
                elif rows is None:
                    rows = self.forwards(low if key is None else key + b"\0", high, values=values)
                start_s = perf_counter()
                row = next(rows, None)
                if perf_counter() - start_s >= slow_s:
                    to_keep = KEPT_STEPS
                if to_keep:
                    to_keep -= 1
                    self._keep(call, key, row)
            if row is None:
                return
            yield row
            key = row[0] if values else row

    def forwards(self, low: bytes, high: bytes, *, values: bool) -> Iterator[Any]:
        """Yield the rows of a range, or without `values` their keys."""
        place = self._open(None, high, hasty())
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
        while (gap := self._gap(low, high, reverse=True)) is not None:
            key, high = None, cast(bytes, gap[1])
            place = self._open(low, high, hasty())
            place.seek_to_last()
            while place.valid():
                key = place.key()
                yield (key, place.value()) if values else key
                place.prev()
            if not has_given_up(place):
                return
            if key is not None:
                high = key
            if (gap := self._gap(low, high, reverse=True)) is not None and gap[1] == high:
                if (row := self._search(low, high, reverse=True, values=values)) is None:
                    return
                yield row if values else row[0]
                high = row[0]

    def scan(self, low: bytes = b"") -> Iterator[Row]:
        """Yield the rows from `low` on as they are during this call. They stay out of the cache."""
        place = self._open(None, END, uncached(ReadOptions()))
        place.seek(low)
        return _rows(place)

    def _search(self, low: bytes, high: bytes, *, reverse: bool, values: bool) -> Row | None:
        """Return the first row of a range, or the last one, and note the blank up to it."""
        while (gap := self._gap(low, high, reverse=reverse)) is not None:
            start, end = gap[0], cast(bytes, gap[1])
            place = self._open(start, end, ReadOptions())
            if reverse:
                place.seek_to_last()
                self._note(place.key() + b"\0" if _is_at_row(place) else start, end)
            else:
                place.seek(start)
                self._note(start, place.key() if _is_at_row(place) else end)
            if place.valid():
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

    def _keep(self, call: tuple[bytes, bytes, bool, bool], key: bytes | None, row: Any) -> None:
        size = _STEP_BYTES + len(call[0]) + len(call[1]) + len(key or b"")
        if row is not None:
            size += len(row[0]) + len(row[1]) if call[3] else len(row)
        if size <= STEP_BYTES_MAX:
            with self._lock:
                if self._step_bytes > STEPS_BYTES_MAX:
                    for steps in self._steps.values():
                        steps.clear()  # Open iterations, also of other threads, still refer to them.
                    self._steps, self._step_bytes = {}, 0
                self._steps.setdefault(call, {})[key] = row
                self._step_bytes += size

    def _open(self, low: bytes | None, high: bytes, options: ReadOptions) -> RdictIter:
        if low is None:
            options.set_iterate_upper_bound(high)
        else:
            set_bounds(options, low, high)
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
    valid, key, value, step = place.valid, place.key, place.value, place.next
    while valid():
        yield key(), value()
        step()
    _is_at_row(place)


def _is_at_row(place: RdictIter) -> bool:
    """Tell whether an iterator has a row; raise StorageFailed if it has met damage."""
    try:
        place.status()
    except Exception as error:
        raise StorageFailed(f"cannot read from the state database: {error}") from error
    return place.valid()
