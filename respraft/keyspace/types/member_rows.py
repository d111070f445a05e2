"""The rows of the members of a large hash or set, in the order of their places.

    rows      place | name -> value (of a field), or nothing (for a member of a set)
    orders    "r" ...             the rank index of these rows (`keyspace/rows/ranks.py`)
    orders    "i"                 the order of a listpack (`insertion_order.py`)

The place of a name is its CRC-32 (`keyspace/rows/record.py`), as for keys. So a scan has a numeric cursor
that means the same on every node, and two sets have the same order.
"""

import struct
from collections.abc import Iterable, Iterator
from typing import Final

from respraft.keyspace.database import Database
from respraft.keyspace.rows.budget import LARGE_ROW_BYTES
from respraft.keyspace.rows.cursors import short_page
from respraft.keyspace.rows.ordered_map import Rows
from respraft.keyspace.rows.ranks import Ranks
from respraft.keyspace.rows.record import PLACE_BYTES, PLACES, all_placed, place_of, place_start, placed
from respraft.keyspace.types import insertion_order

HEAD_BYTES: Final = 16
"""Length of `MemberRows.head`."""

_GET_COST: Final = 4
"""One point lookup costs as much as iterating over this many rows."""

_SCANNED_KEYS_MIN: Final = 10_000
"""Fewer rows are looked up, and then stay in the cache for the next command."""

MANY: Final = 16
"""From this many new rows on, the rank index is updated in one batch."""

LISTPACK_MAX: Final = 8192
"""A larger hash, set or sorted set is no listpack, whatever the settings allow: a listpack is read whole."""

AT_ONCE_BYTES_MAX: Final = 64 << 20
"""The values of a larger collection are read one by one, so that each is charged before the next one."""

_RANKS: Final = b"r"

_head: Final = struct.Struct(">QQ")


class MemberRows:
    """The names that come in and go out have no place in front."""

    __slots__ = ("_orders", "_ranks", "_rows", "count", "ordered", "size")

    def __init__(
        self, database: Database, collection: int, head: bytes = b"", *, ordered: bool = False
    ) -> None:
        """Open the elements of a collection.

        Args:
            database: Has the rows.
            collection: Number of the rows.
            head: What `head` returned; b"" for a new collection.
            ordered: Whether the elements keep the order in which they were added.
        """
        self._rows: Rows = database.rows(collection)
        self._orders = database.orders(collection)
        self._ranks = Ranks(self._rows, self._orders, _RANKS)
        self.ordered = ordered
        self.count = 0
        self.size = 0
        """Bytes of all names and values."""
        if head:
            self.count, self.size = _head.unpack(head)

    def head(self) -> bytes:
        """Return what the record must keep about the elements."""
        return _head.pack(self.count, self.size)

    def fill(self, pairs: list[tuple[bytes, bytes]]) -> None:
        """Add the first elements. Each name comes once, and there is at least one."""
        keys, values = all_placed([name for name, _ in pairs]), [value for _, value in pairs]
        self._rows.put_new(keys, values)
        self.size += sum(map(len, keys)) - PLACE_BYTES * len(keys) + sum(map(len, values))
        self.count = len(keys)
        self._ranks.create(sorted(keys))
        if self.ordered:
            insertion_order.create(self._orders, [name for name, _ in pairs])

    def move(self, name: bytes, *, front: bool) -> None:
        """Move an element that is there to the front of the order, or to its end."""
        insertion_order.move(self._orders, name, front=front)

    def drop_order(self) -> None:
        """Let the elements be in the order of their places from now on."""
        if self.ordered:
            self.ordered = False
            insertion_order.drop(self._orders)

    def get(self, name: bytes) -> bytes | None:
        """Return a value; None if there is no such element."""
        return self._rows.get(placed(name))

    def get_many(self, names: list[bytes]) -> list[bytes | None]:
        """Return the value of each name, in order."""
        values: list[bytes | None] = []
        for value in self._values(all_placed(names)):
            self._rows.budget.hold(0 if value is None else len(value))
            values.append(value)
        return values

    def contains_each(self, names: list[bytes]) -> list[bool]:
        """Tell for each name whether it is there."""
        self._rows.budget.touch(sum(map(len, names)))
        keys = all_placed(names)
        if len(keys) * _GET_COST < self.count:
            return [value is not None for value in self._rows.get_many(keys)]
        there = set(keys).intersection(self._rows.keys(held=False))
        return [key in there for key in keys]

    def put(self, name: bytes, value: bytes) -> bytes | None:
        """Add an element or change its value. Return the old value; None for a new element."""
        key = placed(name)
        old = self._rows.get(key)
        if old is None:
            self._rows.put(key, value, new=True)
            self._ranks.add(key)
            self.count += 1
            self.size += len(name) + len(value)
            if self.ordered:
                insertion_order.append(self._orders, [name])
        elif old != value:
            self._replace(key, old, value)
            self.size += len(value) - len(old)
        return old

    def put_many(self, pairs: dict[bytes, bytes]) -> int:
        """Add elements or change their values; return how many are new."""
        if len(pairs) < MANY:
            return sum([self.put(name, value) is None for name, value in pairs.items()])
        keys = all_placed(list(pairs))
        new: list[bytes] = []
        new_values: list[bytes] = []
        for key, value, old in zip(keys, pairs.values(), self._values(keys), strict=True):
            if old is None:
                new.append(key)
                new_values.append(value)
                self.size += len(key) - PLACE_BYTES + len(value)
            elif old != value:
                self.size += len(value) - len(old)
                self._replace(key, old, value)
        self._rows.put_new(new, new_values)
        self._ranks.add_many(sorted(new))
        self.count += len(new)
        if self.ordered and new:
            insertion_order.append(self._orders, [key[PLACE_BYTES:] for key in new])
        return len(new)

    def remove(self, name: bytes) -> bytes | None:
        """Remove an element and return its value; None if it was not there."""
        key = placed(name)
        old = self._rows.get(key)
        if old is not None:
            self._replace(key, old, None)
            self._ranks.discard(key)
            self.count -= 1
            self.size -= len(name) + len(old)
            if self.ordered:
                insertion_order.remove(self._orders, [name])
        return old

    def remove_many(self, names: list[bytes]) -> int:
        """Remove elements; return how many were there. If none is left, the rows must not be used again."""
        sought = sorted(set(all_placed(names)))
        keys: list[bytes] = []
        large: list[bytes] = []
        for key, value in zip(sought, self._values(sought), strict=True):
            if value is not None:
                keys.append(key)
                if len(value) > LARGE_ROW_BYTES:
                    large.append(key)
                self.size -= len(key) - PLACE_BYTES + len(value)
        self.count -= len(keys)
        if keys and self.count:
            self._rows.delete_all(keys)
            for key in large:
                self._rows.jump_over(key)
            self._ranks.discard_many(keys)
            if self.ordered:
                insertion_order.remove(self._orders, [key[PLACE_BYTES:] for key in keys])
        return len(keys)

    def items(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield name and value of each element, in order. Nothing may change meanwhile."""
        if not self.ordered:
            return self._items()
        values = dict(self._items())
        names = sorted(values, key=insertion_order.position_of(self._orders))
        return iter([(name, values[name]) for name in names])

    def names(self) -> Iterator[bytes]:
        """Yield all names in order, without reading values. Nothing may change meanwhile."""
        if not self.ordered:
            return self._names()
        return iter(sorted(self._names(), key=insertion_order.position_of(self._orders)))

    def _items(self) -> Iterator[tuple[bytes, bytes]]:
        for key, value in self._rows.items(place_start(0)):
            yield key[PLACE_BYTES:], value

    def _names(self) -> Iterator[bytes]:
        # No generator expression: mypyc would read all rows at once, and charge them.
        for key in self._rows.keys():  # noqa: SIM118 - not a dictionary
            yield key[PLACE_BYTES:]

    def items_at(self, positions: list[int]) -> list[tuple[bytes, bytes]]:
        """Return name and value of the elements at ascending positions of their places, which may repeat."""
        return [(key[PLACE_BYTES:], value) for key, value in self._ranks.items_at(positions)]

    def scan(self, cursor: int, count: int, *, short: bool) -> tuple[int, list[tuple[bytes, bytes]]]:
        """Return the next cursor, and about `count` elements from `cursor` on."""
        return scan_rows(self._rows, cursor, count, short=short)

    def _replace(self, key: bytes, old: bytes, value: bytes | None) -> None:
        self._rows.put(key, value)
        if len(old) > LARGE_ROW_BYTES:
            self._rows.jump_over(key)

    def _values(self, keys: list[bytes]) -> Iterable[bytes | None]:
        if self.size > AT_ONCE_BYTES_MAX:
            return map(self._rows.get, keys)
        return values_of(self._rows, keys, self.count)


def values_of(rows: Rows, keys: list[bytes], count: int) -> list[bytes | None]:
    """Return the values of some of `count` rows, which are small together. It may read all rows."""
    if len(keys) * _GET_COST < count or len(keys) < _SCANNED_KEYS_MIN:
        return rows.get_many(keys)
    found: dict[bytes, bytes | None] = dict.fromkeys(keys)
    for key, value in rows.items(held=False):
        if key in found:
            found[key] = value
    return [found[key] for key in keys]


def scan_rows(rows: Rows, cursor: int, count: int, *, short: bool) -> tuple[int, list[tuple[bytes, bytes]]]:
    """Return the next cursor, and about `count` names with their values from `cursor` on
    (`keyspace/rows/cursors.py`)."""
    if not short:
        return _page(rows, cursor, count, 1)
    return short_page(rows, cursor, count, lambda place, wanted, bucket: _page(rows, place, wanted, bucket))


def _page(rows: Rows, start: int, count: int, bucket: int) -> tuple[int, list[tuple[bytes, bytes]]]:
    """Return about `count` rows from a place on, and where the next bucket of so many places begins."""
    found: list[tuple[bytes, bytes]] = []
    if not 0 <= start < PLACES:
        return 0, found
    last = -1
    for key, value in rows.items(place_start(start)):
        place = place_of(key) & -bucket
        if len(found) >= count and place != last:
            return place, found
        last = place
        found.append((key[PLACE_BYTES:], value))
    return 0, found
