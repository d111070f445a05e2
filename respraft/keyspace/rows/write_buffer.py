"""The write buffer: changes of one ordered map (`ordered_map.py`) that the store does not have yet."""

from collections.abc import Iterable, Iterator
from typing import Final

from respraft.keyspace.rows.record import all_placed, placed
from respraft.keyspace.rows.sorted_keys import PIECE_KEYS, SortedKeys
from respraft.storage.key_ranges import KeyRanges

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
        "_deleted",
        "_present",
        "clears",
        "copies",
        "created",
        "hidden",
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
        """Keys of rows that no layer below has. Deleting such a row leaves nothing to be written. With
        `hides`, this holds for all rows, and they need not be here."""
        self.ranges: list[tuple[bytes, bytes]] = []
        """No row below counts with low <= key < high. The store deletes these before it gets `rows`."""
        self.copies: dict[bytes, list[int]] = {}
        """Where the journal may have old values of a row (`Rows._needs_copy`)."""
        self.hidden = KeyRanges()
        """Where no row below counts: `ranges`, and runs of changed rows that iterations have passed."""
        self.hides = hides
        """True: no row below counts."""
        self.clears = clears
        """True: the store must delete the rows that it has of this map, before it gets these."""
        self.write = StoreWrite()
        self._present: SortedKeys | None = None  # The keys with a value. Made for the first iteration.
        self._deleted: SortedKeys | None = None  # The other keys. Made for the first deleted range.

    @property
    def is_sorted(self) -> bool:
        """Whether `sort_in` has something to do."""
        return self._present is not None

    def present(self, low: bytes, high: bytes | None, *, reverse: bool = False) -> Iterator[bytes]:
        """Yield the keys of a range whose change is a value, in order, each with its place."""
        if self._present is None:
            keys = [key for key, value in self.rows.items() if value is not None]
            self._present = SortedKeys(self.in_order(keys))
        return self._present.backwards(low, high) if reverse else self._present.between(low, high)

    def changed_between(self, low: bytes, high: bytes) -> list[bytes]:
        """Return the keys of all changes in a range. The map is not placed."""
        if self._deleted is None:
            self._deleted = SortedKeys([key for key, value in self.rows.items() if value is None])
        return [*self.present(low, high), *self._deleted.between(low, high)]

    def in_order(self, keys: list[bytes]) -> list[bytes]:
        """Return keys in the form that decides their order, in the store and in iterations."""
        return all_placed(keys) if self.placed else keys

    def stored_keys(self, prefix: bytes, keys: list[bytes]) -> list[bytes]:
        """Return keys as the store has them, for the map with this prefix."""
        return all_placed(keys, prefix) if self.placed else [prefix + key for key in keys]

    def get_many(self, keys: list[bytes], unchanged: bytes | None = UNKNOWN) -> list[bytes | None]:
        """Return the new value of each row, or `unchanged`."""
        rows = self.rows
        return [rows.get(key, unchanged) for key in keys] if rows else [unchanged] * len(keys)

    def covers(self, key: bytes) -> bool:
        """Tell whether a key lies in one of the deleted ranges."""
        return self.hidden.has(key) and any(low <= key < high for low, high in self.ranges)

    def set_row(self, key: bytes, value: bytes | None) -> None:
        """Note the new value of a row. None: it is deleted."""
        before = self.rows.get(key, UNKNOWN)
        if before is UNKNOWN:
            self.size += len(key)
        elif before is not None:
            self.size -= len(before)
        if self._present is not None:
            self.sort_in((key,), present=value is not None)
        self.rows[key] = value
        self.size += 0 if value is None else len(value)

    def remove_row(self, key: bytes) -> None:
        """Forget the change of a row."""
        before = self.rows.pop(key)
        self.size -= len(key) + (0 if before is None else len(before))
        self.created.discard(key)
        order = self._deleted if before is None else self._present
        if order is not None:
            order.discard(placed(key) if self.placed else key)

    def take_back(self, key: bytes) -> None:
        """Forget the change of a row, so that the row below counts again."""
        if self.hidden and key not in self.created and not self.covers(key):
            low = placed(key) if self.placed else key
            self.hidden.remove(low, low + b"\0")
        self.remove_row(key)

    def add_range(self, low: bytes, high: bytes) -> None:
        """Delete the rows below in a range."""
        self.ranges.append((low, high))
        self.hidden.add(low, high)

    def take_back_range(self) -> None:
        """Undo the last `add_range`."""
        self.hidden.remove(*self.ranges.pop())
        for low, high in self.ranges:
            self.hidden.add(low, high)

    def sort_in(self, keys: Iterable[bytes], *, present: bool) -> None:
        """Note that `rows` gets a value for these keys, or else None."""
        if self._present is None:
            return
        gains, loses = (self._present, self._deleted) if present else (self._deleted, self._present)
        for key in keys:
            placed_key = placed(key) if self.placed else key
            if gains is not None:
                gains.add(placed_key)
            if loses is not None:
                loses.discard(placed_key)

    def expect(self, count: int) -> None:
        """Note that `rows` gets or loses so many keys. Sorting all keys again may be cheaper then."""
        if count > max(PIECE_KEYS, len(self.rows) // 4):
            self._present = self._deleted = None
