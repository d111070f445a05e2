"""The expire times of the fields of a large hash.

They are stored in the second map of the hash's collection:

    orders    "d" | place | field -> expire time (8)
              "s" ...                                   the rank index of the next rows
              (`keyspace/rows/ranks.py`) "x" | expire time (8) | place | field     the fields in the order in
              which they expire

Fields are passed with their place in front. A hash that comes from another group keeps its rows as they are:
its head says how much later all times are.
"""

import struct
from itertools import islice
from typing import Final

from respraft.keyspace.rows.ordered_map import Rows
from respraft.keyspace.rows.ranks import Ranks
from respraft.keyspace.rows.record import NEVER, NO_EXPIRE_TIME, PLACE_BYTES

HEAD_BYTES: Final = 24
"""Length of `FieldExpiry.head`, without a shift."""

_BY_FIELD: Final = b"d"
_RANKS: Final = b"s"
_BY_TIME: Final = b"x"

_head: Final = struct.Struct(">QQQ")
_long: Final = struct.Struct(">Q").pack


class FieldExpiry:
    __slots__ = ("_ranks", "_rows", "_shift_ms", "count", "first", "last")

    def __init__(self, rows: Rows, head: bytes = b"") -> None:
        """Open the expire times.

        Args:
            rows: The map that has them.
            head: What `head` returned; b"" if there are none yet.
        """
        self._rows = rows
        self._ranks = Ranks(rows, rows, _RANKS)
        self.count = 0
        """Number of fields with a TTL."""
        self.first = self.last = NEVER
        """The earliest and the latest expire time."""
        self._shift_ms = int.from_bytes(head[HEAD_BYTES:], "big", signed=True)
        if head:
            self.count, self.first, self.last = _head.unpack_from(head)

    def head(self) -> bytes:
        """Return what the record must keep about the expire times."""
        return _encode_head(self.count, self.first, self.last, self._shift_ms)

    def get(self, field: bytes) -> int:
        """Return the expire time of a field, or NO_EXPIRE_TIME."""
        expire_at = self._rows.get(_BY_FIELD + field) if self.count else None
        return NO_EXPIRE_TIME if expire_at is None else self._time(expire_at)

    def set(self, field: bytes, expire_at: int) -> None:
        """Set the expire time of a field; NO_EXPIRE_TIME removes it."""
        old = self.get(field)
        if old == expire_at:
            return
        if expire_at:
            self._rows.put(_BY_FIELD + field, self._stored(expire_at), new=not old)
            self._add(expire_at, _BY_TIME + self._stored(expire_at) + field)
        else:
            self._rows.delete(_BY_FIELD + field)
        if old:
            self._remove(old, _BY_TIME + self._stored(old) + field)

    def by_field(self) -> dict[bytes, int]:
        """Return all expire times. These fields have no place in front."""
        keys = self._rows.keys(_BY_TIME + self._stored(self.first), _BY_TIME + self._stored(self.last + 1))
        return {key[9 + PLACE_BYTES :]: self._time(key[1:9]) for key in keys}

    def due(self, time_ms: int) -> int:
        """Return how many fields expire at or before a time."""
        if self.first > time_ms:
            return 0
        if self.last <= time_ms:
            return self.count
        return self._ranks.rank(_BY_TIME + self._stored(time_ms + 1))

    def due_fields(self, time_ms: int, most: int, steps: int) -> list[bytes]:
        """Return fields that expire at or before a time, the earliest first. Read them for some steps."""
        if self.first > time_ms:
            return []
        keys = self._rows.keys(_BY_TIME + self._stored(self.first), _BY_TIME + self._stored(time_ms + 1))
        budget = self._rows.budget
        end = budget.steps + steps
        fields: list[bytes] = []
        for key in islice(keys, most):
            fields.append(key[9:])
            if budget.steps >= end:
                break
        return fields

    def _add(self, expire_at: int, key: bytes) -> None:
        self._rows.put(key, b"", new=True)
        if self.count:
            self._ranks.add(key)
            self.first = min(self.first, expire_at)
            self.last = max(self.last, expire_at)
        else:
            self._ranks.create([key])
            self.first = self.last = expire_at
        self.count += 1

    def _remove(self, expire_at: int, key: bytes) -> None:
        self._rows.delete(key)
        self._ranks.discard(key)
        self.count -= 1
        if not self.count:
            self.first = self.last = NEVER
            return
        if expire_at == self.first:
            self.first = self._expiry_at(0)
        if expire_at == self.last:
            self.last = self._expiry_at(self.count - 1)

    def _expiry_at(self, position: int) -> int:
        return self._time(self._ranks.key_at(position)[1:9])

    def _stored(self, time_ms: int) -> bytes:
        return _long(min(max(time_ms - self._shift_ms, 0), NEVER))

    def _time(self, stored: bytes) -> int:
        return int.from_bytes(stored, "big") + self._shift_ms


def shifted_head(head: bytes, by_ms: int) -> bytes:
    """Return the head of a hash with TTLs, all of which end so much later."""
    count, first, last = _head.unpack_from(head)
    shift_ms = int.from_bytes(head[HEAD_BYTES:], "big", signed=True)
    return _encode_head(count, first + by_ms, last + by_ms, shift_ms + by_ms)


def _encode_head(count: int, first: int, last: int, shift_ms: int) -> bytes:
    head = _head.pack(count, first, last)
    return head + shift_ms.to_bytes(8, "big", signed=True) if shift_ms else head
