"""The expire times of the fields of a large hash.

They are stored in the second map of the hash's collection:

    orders    "d" | place | field -> expire time (8)
              "s" ...                                   the rank index of the next rows (`ranks.py`)
              "x" | expire time (8) | place | field     the fields in the order in which they expire

Fields are passed with their place in front.
"""

import struct
from itertools import islice
from typing import Final

from respraft.keyspace.ranks import Ranks
from respraft.keyspace.record import NEVER, NO_EXPIRE_TIME, PLACE_BYTES
from respraft.keyspace.rows import Rows

HEAD_BYTES: Final = 24
"""Length of `FieldExpiry.head`."""

_BY_FIELD: Final = b"d"
_RANKS: Final = b"s"
_BY_TIME: Final = b"x"

_head: Final = struct.Struct(">QQQ")
_long: Final = struct.Struct(">Q").pack


class FieldExpiry:
    __slots__ = ("_ranks", "_rows", "count", "first", "last")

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
        if head:
            self.count, self.first, self.last = _head.unpack(head)

    def head(self) -> bytes:
        """Return what the record must keep about the expire times."""
        return _head.pack(self.count, self.first, self.last)

    def get(self, field: bytes) -> int:
        """Return the expire time of a field, or NO_EXPIRE_TIME."""
        expire_at = self._rows.get(_BY_FIELD + field) if self.count else None
        return NO_EXPIRE_TIME if expire_at is None else int.from_bytes(expire_at, "big")

    def set(self, field: bytes, expire_at: int) -> None:
        """Set the expire time of a field; NO_EXPIRE_TIME removes it."""
        old = self.get(field)
        if old == expire_at:
            return
        if expire_at:
            self._rows.put(_BY_FIELD + field, _long(expire_at), new=not old)
            self._add(expire_at, _BY_TIME + _long(expire_at) + field)
        else:
            self._rows.delete(_BY_FIELD + field)
        if old:
            self._remove(old, _BY_TIME + _long(old) + field)

    def by_field(self) -> dict[bytes, int]:
        """Return all expire times. These fields have no place in front."""
        keys = self._rows.keys(_BY_TIME + _long(self.first), _BY_TIME + _long(self.last + 1))
        return {key[9 + PLACE_BYTES :]: int.from_bytes(key[1:9], "big") for key in keys}

    def due(self, time_ms: int) -> int:
        """Return how many fields expire at or before a time."""
        if self.first > time_ms:
            return 0
        if self.last <= time_ms:
            return self.count
        return self._ranks.rank(_BY_TIME + _long(time_ms + 1))

    def due_fields(self, time_ms: int, most: int) -> list[bytes]:
        """Return fields that expire at or before a time, the earliest first."""
        if self.first > time_ms:
            return []
        keys = self._rows.keys(_BY_TIME + _long(self.first), _BY_TIME + _long(time_ms + 1))
        return [key[9:] for key in islice(keys, most)]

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
        return int.from_bytes(self._ranks.key_at(position)[1:9], "big")
