"""Hashes: fields with values. Each field may have a TTL.

A small hash is packed into the record of its key (`packed_pairs.py`). A large one has rows for its fields
(`member_rows.py`) and for their expire times (`hash_expiry.py`).

    packed    flags (1) [| times (16)] | fields. With times, each value begins with its expire time (8).
    large     flags (1) [| times (16)] | head of the fields [| head of the expire times]

The record has the parts in brackets if some field has a TTL. The times are the first expire time, and the
*end*: when the last field expires, and the key with it. `keyspace/rows/record.py` reads them, because the
keyspace removes expired fields.

A listpack keeps the order in which its fields were added, also in rows. In Redis, a field that gets a TTL
moves in front of all that expire at the same time or later, and one that loses it moves to the end. Here they
move to the front or to the end, and a read sorts the fields by their expire times.

An expired field is invisible even before it is removed: `hide` sets the current time.
"""

import struct
from collections.abc import Iterable
from functools import partial
from typing import ClassVar, Final

from respraft.byte_strings import BYTE, longest_length
from respraft.keyspace.database import Database
from respraft.keyspace.rows.ranks import are_many
from respraft.keyspace.rows.record import (
    ELEMENTS,
    HASH,
    NEVER,
    NO_EXPIRE_TIME,
    PARTS_EXPIRE,
    PLACE_BYTES,
    all_placed,
    decode_record,
    encode_record,
    placed,
    refer,
)
from respraft.keyspace.types import packed_pairs
from respraft.keyspace.types.collection import Value
from respraft.keyspace.types.hash_expiry import FieldExpiry, shifted_head
from respraft.keyspace.types.member_rows import AT_ONCE_BYTES_MAX, HEAD_BYTES, LISTPACK_MAX, MemberRows
from respraft.keyspace.types.packed_pairs import ABSENT, EMPTY, PAIR_BYTES
from respraft.keyspace.unix_time import shifted
from respraft.keyspace.upkeep import FirstTry, within

PACKED_FIELDS_MAX: Final = 128
"""A hash with more fields has rows."""

PACKED_BYTES_MAX: Final = 4 << 10
"""A hash that would take more bytes than this in its record has rows."""

PACKED_AGAIN_MAX: Final = 32
"""A hash that has shrunk to this many fields moves back into its record, if they are small."""

_HASHTABLE: Final = 1
"""Flag: Redis would not keep the hash as a listpack. It is never cleared."""

_LISTPACKEX: Final = 2
"""Flag: it is a listpack in which some field has had a TTL."""

_ORDERED: Final = 4
"""Flag: the fields are in the order of a listpack. Feature levels below 3 do not set it, and keep no order in
rows."""

_TELLING_FIELDS: Final = 5
"""A packed hash of those levels has had rows if so many of its first fields are in the order of their places.
One in 120 others looks the same."""

_EXPIRY_BYTES: Final = 8
_TIMES_END: Final = 17

_times: Final = struct.Struct(">BQQ")
_long: Final = struct.Struct(">Q").pack


class Hash(Value):
    TYPE: ClassVar[int] = HASH

    __slots__ = (
        "_elements",
        "_expiries",
        "_flags",
        "_may_lack_order",
        "_now_ms",
        "_packed",
        "first_expiry",
        "lost_fields",
    )

    def __init__(self, database: Database, collection: int, value: bytes) -> None:
        super().__init__(database, collection, value)
        self.first_expiry = NEVER
        """When the next field expires."""
        self.lost_fields = False
        """True: a change has removed fields because they had expired. The keyspace will not find them."""
        self._flags = 0
        self._may_lack_order = False
        self._now_ms = 0
        self._packed = EMPTY
        if not value:
            return
        flags = value[0]
        self._flags = flags & (_HASHTABLE | _LISTPACKEX)
        start = 1
        if flags & PARTS_EXPIRE:
            self.first_expiry = _times.unpack_from(value)[1]
            start = _TIMES_END
            self.expect_ttls()
        if collection:
            ordered = flags & _ORDERED != 0
            self._open_rows(value[start : start + HEAD_BYTES], value[start + HEAD_BYTES :], ordered=ordered)
            if not ordered and database.settings.listpacks:
                self._flags = _HASHTABLE
        else:
            self._packed = value[start:]
            self._may_lack_order = flags & (_ORDERED | _HASHTABLE) == 0

    @property
    def value(self) -> bytes:
        """Return what the record must have. Every change of the hash changes this."""
        content = self._elements.head() if self.collection else self._packed
        if self._may_lack_order:
            self._check_order()
        flags = self._flags
        if flags != _HASHTABLE and self._database.settings.listpacks:
            flags |= _ORDERED
        if self.first_expiry == NEVER:
            return BYTE[flags] + content
        if self.collection:
            content += self._expiries.head()
            end = self._expiries.last if self._expiries.count == self._elements.count else NEVER
        else:
            expiries = self._packed_expiries()
            end = max(expiries.values()) if len(expiries) == self._packed[0] else NEVER
        return _times.pack(flags | PARTS_EXPIRE, self.first_expiry, end) + content

    def __len__(self) -> int:
        if self.collection:
            return self._elements.count - self._expiries.due(self._now_ms)
        return self._packed[0]

    @property
    def empty(self) -> bool:
        """Whether it has no fields, so that its key must be deleted."""
        return len(self) == 0

    @property
    def encoding(self) -> bytes:
        """Return what OBJECT ENCODING answers."""
        self._check_order()
        if self._flags == _HASHTABLE:
            return b"hashtable"
        return b"listpack" if self.first_expiry == NEVER and self._flags != _LISTPACKEX else b"listpackex"

    @property
    def size(self) -> int:
        """Return the bytes of all fields and values."""
        return self._elements.size if self.collection else len(self._packed)

    @property
    def extent(self) -> tuple[int, int]:
        """Return the number of fields, expired ones included, and their bytes."""
        return self._elements.count if self.collection else self._packed[0], self.size

    # One field.

    def get(self, field: bytes) -> bytes | None:
        """Return the value of a field; None if it is not there."""
        if self.collection:
            return None if self._is_hidden(field) else self._elements.get(field)
        at = packed_pairs.find(self._packed, field)
        if at == ABSENT:
            return None
        value = packed_pairs.value_at(self._packed, at)
        return value if self.first_expiry == NEVER else value[_EXPIRY_BYTES:]

    def get_many(self, fields: list[bytes]) -> list[bytes | None]:
        """Return the value of each field, in order."""
        if self.collection and self.first_expiry > self._now_ms:
            return self._elements.get_many(fields)
        return [self.hold(field) for field in fields]

    def hold(self, field: bytes) -> bytes | None:
        """Return what `get` returns, for a command that keeps many values."""
        value = self.get(field)
        self._database.budget.hold(0 if value is None else len(value))
        return value

    def put(self, field: bytes, value: bytes, *, keep_ttl: bool = False) -> bool:
        """Add a field or change its value; return whether it is new. Clear its TTL unless `keep_ttl`."""
        if self.collection:
            new = self._put_row(field, value, keep_ttl=keep_ttl)
        else:
            new = self._put_packed(field, value, keep_ttl=keep_ttl)
        self._choose_encoding(max(len(field), len(value)), self.places)
        return new

    def put_all(self, flat: list[bytes]) -> int:
        """Put alternating fields and values; return how many fields are new."""
        new = 0
        if len(flat) > 2 and self._database.settings.listpacks:
            self._choose_encoding(0, len(flat) // 2)  # Redis takes all fields for different ones.
        for at in range(0, len(flat), 2):
            if self.collection and self.first_expiry == NEVER and at + 2 < len(flat):
                new += self._elements.put_many(dict(zip(flat[at::2], flat[at + 1 :: 2], strict=True)))
                self._choose_encoding(max(map(len, flat[at:])), self.places)
                break
            new += self.put(flat[at], flat[at + 1])
        return new

    def fill(self, flat: list[bytes]) -> None:
        """Give a new hash alternating fields and values. Each field comes once."""
        self._choose_encoding(longest_length(flat), len(flat) // 2)
        self._fill({flat[at]: flat[at + 1] for at in range(0, len(flat), 2)}, {})

    def fill_with_ttls(self, fields: dict[bytes, bytes], expiries: dict[bytes, int]) -> None:
        """Give a new hash its fields, and the expire times of some of them."""
        self.expect_ttls()
        self._choose_encoding(max(map(len, [*fields, *fields.values()])), len(fields))
        self._fill(fields, expiries)

    def remove(self, field: bytes) -> bool:
        """Remove a field; tell whether it was there."""
        if self.collection:
            if self._is_hidden(field) or self._elements.remove(field) is None:
                return False
            self._set_row_expiry(placed(field), NO_EXPIRE_TIME)
            self._shrink()
            return True
        at = packed_pairs.find(self._packed, field)
        if at == ABSENT:
            return False
        if self.first_expiry == NEVER:
            self._packed = packed_pairs.remove(self._packed, at)
        else:
            fields, expiries = dict(self.items()), self._packed_expiries()
            del fields[field]
            expiries.pop(field, None)
            self._fill(fields, expiries)
        return True

    def remove_many(self, fields: list[bytes]) -> int:
        """Do what `remove` does for each field; return how many were there. That gives other rows."""
        if not (self.collection and self.first_expiry == NEVER and are_many(len(fields), self.places)):
            return sum([self.remove(field) for field in fields])
        removed = self._elements.remove_many(fields)
        if not self._elements.count:
            self._fill({}, {})
        else:
            self._shrink()
        return removed

    # All fields.

    def items(self) -> Iterable[tuple[bytes, bytes]]:
        """Return the fields with their values. The hash must not change meanwhile."""
        if not self.collection:
            flat = self.flat()
            return zip(flat[::2], flat[1::2], strict=True)
        items = self._shown(self._elements.items())
        if self._flags == _LISTPACKEX and self.first_expiry != NEVER:
            expiries = self._expiries.by_field()
            return sorted(items, key=lambda item: expiries.get(item[0], NEVER))
        return items

    def flat(self) -> list[bytes]:
        """Return the first field, its value, the second field, its value, and so on."""
        if self.collection:
            return [part for item in self.items() for part in item]
        flat = packed_pairs.flat(self._packed)
        if self.first_expiry != NEVER:
            self._database.budget.step(len(flat) // 2)
            if self._flags == _LISTPACKEX:
                flat = _by_expire_time(flat)
            flat[1::2] = [value[_EXPIRY_BYTES:] for value in flat[1::2]]
        return flat

    @property
    def places(self) -> int:
        """Return the number of positions for `items_at`, including those of expired fields."""
        return self._elements.count if self.collection else self._packed[0]

    def items_at(self, positions: list[int]) -> list[tuple[bytes, bytes]]:
        """Return the fields at some positions, with their values. Expired fields are left out.

        The positions are in ascending order and may repeat.
        """
        if self.collection:
            return list(self._shown(self._elements.items_at(positions)))
        flat = self.flat()
        return [(flat[2 * position], flat[2 * position + 1]) for position in positions]

    def flat_between(self, start: int, stop: int) -> list[bytes]:
        """Return a part of `flat`: that between two of the positions that `places` counts."""
        if not self.collection or self._elements.ordered:
            return self.flat()[2 * start : 2 * stop]
        return [part for item in self.items_at(list(range(start, stop))) for part in item]

    def scan(self, cursor: int, count: int, *, short: bool = False) -> tuple[int, list[tuple[bytes, bytes]]]:
        """Return the next cursor, and about `count` fields from `cursor` on (`keyspace/rows/cursors.py`).

        A packed hash is returned whole, and so is a listpack.
        """
        if not self.collection or (self._elements.ordered and self.size <= AT_ONCE_BYTES_MAX):
            return 0, list(self.items())
        cursor, found = self._elements.scan(cursor, count, short=short)
        return cursor, list(self._shown(found))

    # Field expiry.

    def expire_at(self, field: bytes) -> int:
        """Return the expire time of an existing field, or NO_EXPIRE_TIME."""
        if self.first_expiry == NEVER:
            return NO_EXPIRE_TIME
        if self.collection:
            return self._expiries.get(placed(field))
        at = packed_pairs.find(self._packed, field)
        return int.from_bytes(packed_pairs.value_at(self._packed, at)[:_EXPIRY_BYTES], "big")

    def expect_ttls(self) -> None:
        """Let a listpack become a `listpackex`, which it stays without TTLs."""
        if not self._flags and self._database.settings.listpacks:
            self._flags = _LISTPACKEX

    def set_expiry(self, field: bytes, expire_at: int) -> None:
        """Set the expire time of an existing field; NO_EXPIRE_TIME removes it."""
        if expire_at:
            self.expect_ttls()
        moves = self._flags == _LISTPACKEX and (expire_at != 0 or self.expire_at(field) != 0)
        self._set_expiry(field, expire_at)
        if moves and self.collection:
            self._elements.move(field, front=expire_at != 0)
        elif moves:
            at = packed_pairs.find(self._packed, field)
            self._packed = packed_pairs.move(self._packed, at, front=expire_at != 0)

    def _set_expiry(self, field: bytes, expire_at: int) -> None:
        if self.collection:
            self._set_row_expiry(placed(field), expire_at)
            return
        before = self.expire_at(field)
        if before == expire_at:
            return
        if expire_at and self.first_expiry != NEVER:  # Each value has room for an expire time.
            at = packed_pairs.find(self._packed, field)
            self._packed = packed_pairs.replace_start(self._packed, at, _long(expire_at))
            if expire_at < self.first_expiry:
                self.first_expiry = expire_at
            elif before == self.first_expiry:
                self.first_expiry = min(self._packed_expiries().values())
            return
        expiries = self._packed_expiries()
        if expire_at:
            expiries[field] = expire_at
        else:
            del expiries[field]
        self._fill(dict(self.items()), expiries)

    def hide(self, now_ms: int) -> None:
        """Hide all fields that expire at or before a time."""
        self._now_ms = now_ms
        if self.first_expiry <= now_ms and not self.collection:
            expiries = self._packed_expiries()
            fields = {field: value for field, value in self.items() if expiries.get(field, NEVER) > now_ms}
            self._fill(fields, {field: expiries[field] for field in fields if field in expiries})
            self.lost_fields = True

    def remove_expired(self, now_ms: int, most: int) -> int:
        """Delete fields that expire at or before a time, about `most` of them; return how many."""
        before = self.places
        self.hide(now_ms)
        if self.collection:
            upkeep = self._database.upkeep
            for field in self._expiries.due_fields(now_ms, most, upkeep.left()):
                value = self._elements.remove(field[PLACE_BYTES:])
                self._set_row_expiry(field, NO_EXPIRE_TIME)
                if upkeep.left(len(field) + len(value or b"")) <= 0:
                    break
            self._shrink()
        return before - self.places

    def _choose_encoding(self, longest: int, count: int) -> None:
        """Take note of new fields: the length of the longest string, and how many fields there are now."""
        settings = self._database.settings
        if self._flags != _HASHTABLE and (
            longest > settings.hash_max_listpack_value
            or count > settings.hash_max_listpack_entries
            or (count > LISTPACK_MAX and settings.listpacks)
        ):
            self._flags = _HASHTABLE
            if self.collection:
                self._elements.drop_order()

    # Packed.

    def _check_order(self) -> None:
        """Let a packed hash of an earlier feature level be a hash table if it has lost its order."""
        if self._may_lack_order and self._database.settings.listpacks:
            self._may_lack_order = False
            first = all_placed(packed_pairs.names(self._packed)[:_TELLING_FIELDS])
            if len(first) == _TELLING_FIELDS and first == sorted(first):
                self._flags = _HASHTABLE

    def _put_packed(self, field: bytes, value: bytes, *, keep_ttl: bool) -> bool:
        old = self._packed
        at = packed_pairs.find(old, field)
        fits = len(old) + PAIR_BYTES + len(field) + len(value) <= PACKED_BYTES_MAX
        if self.first_expiry == NEVER and fits and (at != ABSENT or old[0] < PACKED_FIELDS_MAX):
            if at == ABSENT:
                self._packed = packed_pairs.append(old, field, value)
            else:
                self._packed = packed_pairs.replace(old, at, value)
        else:
            fields, expiries = dict(self.items()), self._packed_expiries()
            if not keep_ttl and expiries.pop(field, NO_EXPIRE_TIME) and self._flags == _LISTPACKEX:
                del fields[field]  # It moves to the end.
            fields[field] = value
            self._fill(fields, expiries)
        return at == ABSENT

    def _packed_expiries(self) -> dict[bytes, int]:
        """Return the fields that have a TTL."""
        if self.first_expiry == NEVER:
            return {}
        flat = packed_pairs.flat(self._packed)
        self._database.budget.step(len(flat) // 2)
        expiries = {
            field: int.from_bytes(value[:_EXPIRY_BYTES], "big")
            for field, value in zip(flat[::2], flat[1::2], strict=True)
        }
        return {field: expire_at for field, expire_at in expiries.items() if expire_at}

    def _fill(self, fields: dict[bytes, bytes], expiries: dict[bytes, int]) -> None:
        """Replace everything, packed if it is small enough."""
        self._database.budget.step(len(fields))
        self._check_order()
        self.first_expiry = min(expiries.values()) if expiries else NEVER
        pairs = list(fields.items())
        size = sum(len(field) + len(value) for field, value in pairs)
        each = PAIR_BYTES + (_EXPIRY_BYTES if expiries else 0)
        if len(fields) <= PACKED_FIELDS_MAX and size + each * len(fields) < PACKED_BYTES_MAX:
            self.collection = 0
            if expiries:
                pairs = [
                    (field, _long(expiries.get(field, NO_EXPIRE_TIME)) + value) for field, value in pairs
                ]
            self._packed = packed_pairs.pack(pairs)
            return
        self.collection = self._database.create()
        self._open_rows(b"", b"", ordered=self._flags != _HASHTABLE and self._database.settings.listpacks)
        self._elements.fill(pairs)
        for field, expire_at in expiries.items():
            self._expiries.set(placed(field), expire_at)

    # In rows.

    def _open_rows(self, elements: bytes, expiries: bytes, *, ordered: bool) -> None:
        self._elements = MemberRows(self._database, self.collection, elements, ordered=ordered)
        self._expiries = FieldExpiry(self._database.orders(self.collection), expiries)

    def _put_row(self, field: bytes, value: bytes, *, keep_ttl: bool) -> bool:
        hidden = self._is_hidden(field)
        self.lost_fields |= hidden
        if self.first_expiry != NEVER and (hidden or not keep_ttl):
            if self._elements.ordered and self._expiries.get(placed(field)):
                self._elements.move(field, front=False)
            self._set_row_expiry(placed(field), NO_EXPIRE_TIME)
        return self._elements.put(field, value) is None or hidden

    def _set_row_expiry(self, field: bytes, expire_at: int) -> None:
        self._expiries.set(field, expire_at)
        self.first_expiry = self._expiries.first

    def _shrink(self) -> None:
        """Move a hash that has become small back into its record."""
        if self._elements.count <= PACKED_AGAIN_MAX and self._elements.size <= PACKED_BYTES_MAX // 4:
            fields = dict(self.items())
            self.lost_fields |= len(fields) < self._elements.count
            expiries = {field: self._expiries.get(placed(field)) for field in fields}
            self._fill(fields, {field: expire_at for field, expire_at in expiries.items() if expire_at})

    def _is_hidden(self, field: bytes) -> bool:
        """Tell whether a field has expired and is still there."""
        if self.first_expiry > self._now_ms:
            return False
        return NO_EXPIRE_TIME < self._expiries.get(placed(field)) <= self._now_ms

    def _shown(self, items: Iterable[tuple[bytes, bytes]]) -> Iterable[tuple[bytes, bytes]]:
        if self.first_expiry > self._now_ms:
            return items
        return [item for item in items if not self._is_hidden(item[0])]


def _by_expire_time(flat: list[bytes]) -> list[bytes]:
    """Sort alternating fields and values that begin with an expire time. Those without a TTL come last."""
    times = [int.from_bytes(value[:_EXPIRY_BYTES], "big") or NEVER for value in flat[1::2]]
    order = sorted(range(len(times)), key=times.__getitem__)
    return [part for at in order for part in (flat[2 * at], flat[2 * at + 1])]


def remove_expired_fields(
    database: Database, key: bytes, time_ms: int, revision: int, most: int, limit: FirstTry | None
) -> int | None:
    """Delete fields that expire at or before a time. Without its last field, the key is deleted, too.

    Args:
        database: The database of the hash.
        key: The key of the hash.
        time_ms: The log's time.
        revision: The new revision of the record.
        most: About how many fields may be deleted.
        limit: For deleting them.

    Returns:
        How many fields were deleted. None: the limit was reached, and the caller must undo the changes.
    """
    stored = database.get(key)
    assert stored is not None, "the expiry index has a key that is not there"
    record = decode_record(stored)
    fields = Hash(database, int.from_bytes(record.reference[1:], "big"), record.value)
    removed = within(limit, partial(fields.remove_expired, time_ms, most))
    left = within(limit, partial(len, fields))
    if removed is None or left is None:
        return None
    if not left:
        database.put(key, None, stored)
    else:
        reference = refer(ELEMENTS, fields.collection) if fields.collection else b""
        database.put(key, encode_record(HASH, record.expire_at, revision, fields.value, reference), stored)
    return removed


def shifted_value(value: bytes, by_ms: int, *, is_large: bool) -> bytes:
    """Return the value of a hash's record, with TTLs of its fields that end so much later."""
    if not value[0] & PARTS_EXPIRE:
        return value
    flags, first, end = _times.unpack_from(value)
    content = value[_TIMES_END:]
    if is_large:
        content = content[:HEAD_BYTES] + shifted_head(content[HEAD_BYTES:], by_ms)
    else:
        flat = packed_pairs.flat(content)
        times = [_long(shifted(int.from_bytes(each[:_EXPIRY_BYTES], "big"), by_ms)) for each in flat[1::2]]
        pairs = zip(flat[::2], times, flat[1::2], strict=True)
        content = packed_pairs.pack([(field, time + each[_EXPIRY_BYTES:]) for field, time, each in pairs])
    return _times.pack(flags, shifted(first, by_ms), shifted(end, by_ms)) + content
