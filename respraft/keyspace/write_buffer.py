"""The write buffer: changes of one ordered map (`rows.py`) that the store does not have yet."""

import heapq
from collections.abc import Iterable, Iterator
from typing import Final

from respraft.keyspace.record import all_placed, placed, without_place
from respraft.keyspace.sorted_keys import PIECE_KEYS, SortedKeys

UNKNOWN: Final = bytes(bytearray(b"\xffunknown"))
"""What a lookup returns where a layer has no row of that key. Compare by identity (`is`)."""


class StoreWrite:
    """One atomic write to the store. All maps that take part in it share this object."""

    __slots__ = ("done",)

    def __init__(self) -> None:
        self.done = False
        """True when the store has everything: iterations need the changes in memory no more."""


class WriteBuffer:
    """What one write changes in one map."""

    __slots__ = (
        "_order",
        "blanks",
        "clears",
        "copies",
        "created",
        "hides",
        "placed",
        "ranges",
        "rows",
        "size",
        "write",
    )

    def __init__(self, *, placed: bool, hides: bool = False, clears: bool = False) -> None:
        self.placed = placed
        """Whether the map is placed."""
        self.rows: dict[bytes, bytes | None] = {}
        """New values. None: the row is deleted."""
        self.size = 0
        """The bytes of the keys and values in `rows`, until the hand-over."""
        self.created: set[bytes] = set()
        """Keys of rows that no layer below has. Deleting such a row leaves nothing to be written."""
        self.ranges: list[tuple[bytes, bytes]] = []
        """No row below counts with low <= key < high. The store deletes these before it gets `rows`."""
        self.copies: dict[bytes, list[int]] = {}
        """Where the journal may have old values of a row (`Rows._needs_copy`)."""
        self.blanks: dict[bool, tuple[bytes, bytes | None]] = {}
        """Ranges in which the map has no row, with low <= key < high: the deleted rows at which the last
        iteration has begun, forwards (False) and backwards. So a queue passes over each of them once."""
        self.hides = hides
        """True: no row below counts."""
        self.clears = clears
        """True: the store must delete the rows that it has of this map, before it gets these."""
        self.write = StoreWrite()
        self._order: SortedKeys | None = None  # Made for the first iteration.

    def order(self) -> SortedKeys:
        """Return the keys of all changed rows, deleted ones included, each with its place."""
        if self._order is None:
            self._order = SortedKeys(self.in_order(list(self.rows)))
        return self._order

    def in_order(self, keys: list[bytes]) -> list[bytes]:
        """Return keys in the form that decides their order, in the store and in iterations."""
        return all_placed(keys) if self.placed else keys

    def covers(self, key: bytes) -> bool:
        """Tell whether a key lies in one of the deleted ranges."""
        return any(low <= key < high for low, high in self.ranges)

    def set_row(self, key: bytes, value: bytes | None) -> None:
        """Note the new value of a row. None: it is deleted."""
        before = self.rows.get(key, UNKNOWN)
        if before is UNKNOWN:
            self.size += len(key)
            if self._order is not None:
                self.add_keys((key,))
        elif before is not None:
            self.size -= len(before)
        self.rows[key] = value
        self.size += 0 if value is None else len(value)

    def remove_row(self, key: bytes) -> None:
        """Forget the change of a row."""
        before = self.rows.pop(key)
        self.size -= len(key) + (0 if before is None else len(before))
        self.created.discard(key)
        if self._order is not None:
            self._order.discard(placed(key) if self.placed else key)

    def add_keys(self, keys: Iterable[bytes]) -> None:
        """Note that `rows` gets new keys."""
        if self._order is not None:
            for key in keys:
                self._order.add(placed(key) if self.placed else key)

    def note_row(self, key: bytes) -> None:
        """Note that a row may have come into being."""
        key = placed(key) if self.placed else key
        for reverse, (low, high) in list(self.blanks.items()):
            if low <= key and (high is None or key < high):
                self.blanks[reverse] = (key + b"\0", high) if reverse else (low, key)

    def skip_blank(self, low: bytes, high: bytes | None, *, reverse: bool) -> tuple[bytes, bytes | None]:
        """Return a range without the blank at which an iteration over it begins."""
        start, end = self.blanks.get(reverse, (b"", b""))
        if reverse:
            begins_inside = end is None or (high is not None and high <= end)
            return low, start if begins_inside and (high is None or start < high) else high
        return end if end is not None and start <= low < end else low, high

    def expect(self, count: int) -> None:
        """Note that `rows` gets or loses so many keys. Sorting all keys again may be cheaper then."""
        if count > max(PIECE_KEYS, len(self.rows) // 4):
            self._order = None


def newest(key: bytes, over: list[WriteBuffer]) -> bytes | None:
    """Return the value of a row that some of the changes have; None: it is deleted.

    Args:
        key: As `WriteBuffer.order` has it.
        over: The changes of one map, newest first.
    """
    if over[0].placed:
        key = without_place(key)
    for changes in over:
        value = changes.rows.get(key, UNKNOWN)
        if value is not UNKNOWN:
            return value
        if changes.ranges and changes.covers(key):
            break
    return None


def gaps(over: list[WriteBuffer], low: bytes, high: bytes | None) -> list[tuple[bytes, bytes | None]]:
    """Return the parts of a range that lie in no deleted range of the changes, in order."""
    found: list[tuple[bytes, bytes | None]] = []
    for start, end in sorted([each for changes in over for each in changes.ranges]):
        if high is not None and high <= start:
            break
        if low < start:
            found.append((low, start))
        low = max(low, end)
    return [*found, (low, high)] if high is None or low < high else found


def changed_keys(
    over: list[WriteBuffer], low: bytes, high: bytes | None, *, reverse: bool
) -> Iterator[bytes]:
    """Yield the changed keys of a range in order, each once."""
    orders = [changes.order() for changes in over if changes.rows]
    runs = [order.backwards(low, high) if reverse else order.between(low, high) for order in orders]
    return runs[0] if len(runs) == 1 else _each_once(heapq.merge(*runs, reverse=reverse))


def _each_once(keys: Iterator[bytes]) -> Iterator[bytes]:
    previous = None
    for key in keys:
        if key != previous:
            yield key
        previous = key
