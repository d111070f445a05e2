"""Queues in the rows of a stream: its pending entries by time, and its idempotent ids by age.

Rows come at the end of a queue and go at its front, which leaves deleted rows there. So the owner stores the
place of the first row, and a search begins at that place.

    place    time (8) | serial number (8)
"""

import struct
from collections.abc import Iterator
from typing import Final

from respraft.keyspace.rows.ordered_map import Rows, end_of
from respraft.keyspace.unix_time import shifted

NO_PLACE: Final = b"\xff" * 16
"""The first place of an empty queue."""

_place: Final = struct.Struct(">QQ")


def make_place(time_ms: int, serial: int) -> bytes:
    """Return a place. Rows of the same time are in the order of their serial numbers."""
    return _place.pack(time_ms, serial)


def time_at(place: bytes) -> int:
    """Return the time of a place."""
    return int.from_bytes(place[:8], "big")


def shifted_end(stored: bytes, by_ms: int) -> bytes:
    """Return a key or a value that ends with a place, with a time that is so much later."""
    start = len(stored) - _place.size
    time_ms, serial = _place.unpack_from(stored, start)
    return stored[:start] + _place.pack(shifted(time_ms, by_ms), serial)


class Queue:
    """The rows with one prefix, in the order of their places."""

    __slots__ = ("_first", "_has_lost_first", "_prefix", "_rows")

    def __init__(self, rows: Rows, prefix: bytes, first: bytes = NO_PLACE) -> None:
        """Open a queue. `first` is what `first` has returned after the last change."""
        self._rows = rows
        self._prefix = prefix
        self._first = first
        self._has_lost_first = False

    def first(self) -> bytes:
        """Return the place of the first row, or NO_PLACE."""
        if self._has_lost_first:
            self._has_lost_first = False
            place, _ = next(self.items(), (NO_PLACE, b""))
            self._first = place
        return self._first

    def add(self, place: bytes, value: bytes) -> None:
        """Add a row at a place that no row ever had."""
        self._rows.put(self._prefix + place, value, new=True)
        self._first = min(self._first, place)

    def get(self, place: bytes) -> bytes:
        """Return the value of a row that is there."""
        value = self._rows.get(self._prefix + place)
        assert value is not None, "a queue has lost a row"
        return value

    def remove(self, place: bytes) -> None:
        """Delete a row, if it is there."""
        self._rows.delete(self._prefix + place)
        if place == self._first:
            self._has_lost_first = True

    def keep(self, places: list[bytes]) -> None:
        """Delete all rows as a range, and write those again that are at one of these places."""
        keys = [self._prefix + place for place in places]
        found = self._rows.get_many(keys)
        kept = {key: value for key, value in zip(keys, found, strict=True) if value is not None}
        self._rows.drop_range(self._prefix, end_of(self._prefix))
        self._rows.put_new(list(kept), list(kept.values()))
        self._first, self._has_lost_first = min(kept)[len(self._prefix) :] if kept else NO_PLACE, False

    def items(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield place and value of each row. The queue must not change meanwhile."""
        if self._first != NO_PLACE:
            for key, value in self._rows.items(self._prefix + self._first, end_of(self._prefix)):
                yield key[len(self._prefix) :], value
