"""Nodes of a stream: consecutive entries, packed into bytes.

    node     first id (16) | live entries (2) | entries (2) | size (4) | names | entries
    entry    form (1) | last bytes of the id | [names] | values        a deleted entry ends after its id
    names    length (1 or 5) | strings, each with its length first     values have the same form

The first byte of an entry says how many bytes of its id follow: an id shares the other bytes with the node's
first id. An entry has names only if they differ from those of the node's first entry.

A node ends where Redis's node would end, because XTRIM with `~` deletes whole nodes, and clients can count
what is left. So `size` is the length of the listpack that Redis would have.

An *id* is 16 bytes here: milliseconds and sequence, both big-endian. Ids are in the order of their bytes.
"""

import struct
from collections.abc import Callable, Iterator
from typing import Final

from respraft.byte_strings import BYTE, total_length, uint32_at, uint64_at
from respraft.keyspace.settings import Settings
from respraft.keyspace.types import intset

SIZE_MAX: Final = 64 << 10
"""The highest `stream-node-max-bytes` that counts, because XADD copies the last node."""

ID_BYTES: Final = 16

_DELETED: Final = 0x80
_OTHER_NAMES: Final = 0x40
_ID_LENGTH: Final = 0x1F
"""Bits of the form of an entry."""

_SHARED_LONG: Final = 14
_SHARED_SHORT: Final = 6
"""How many bytes of its id an entry may share with the node's first id: same millisecond, within a minute."""

_ID_LENGTHS: Final = (ID_BYTES - _SHARED_LONG, ID_BYTES - _SHARED_SHORT, ID_BYTES)
"""How much of an id is stored. Otherwise an entry shares nothing."""

_ABOVE_ALL: Final = b"\xff" * (ID_BYTES + 1)
"""Higher than the last bytes of any id."""

_LONG: Final = 0xFF
"""A length byte that says: the length needs 4 more bytes."""

_NAMES_AT: Final = 24

_NINE: Final = 0x39
"""No integer begins with a higher byte."""

_LISTPACK_BYTES: Final = 7
"""Length of an empty listpack."""

_SMALL_INTEGER_BYTES: Final = 2
"""What a number from 0 to 127 takes in a listpack."""

_head: Final = struct.Struct(">16sHHI")


def create(entry_id: bytes, fields: list[bytes]) -> bytes:
    """Return a node with one entry.

    Args:
        entry_id: The id of the entry.
        fields: Its first name, the value of that, the second name, and so on.
    """
    names = fields[::2]
    size = _LISTPACK_BYTES + 3 * _SMALL_INTEGER_BYTES + _integer_size(len(names)) + _fields_size(names)
    return append(_head.pack(entry_id, 0, 0, size) + _pack(names), entry_id, fields)


def append(node: bytes, entry_id: bytes, fields: list[bytes]) -> bytes:
    """Add an entry after all others."""
    first, live, count, size = first_id(node), live_entries(node), _all_entries(node), _size(node)
    names, values = fields[::2], fields[1::2]
    packed_names = _pack(names)
    size += _SMALL_INTEGER_BYTES + _distance_size(first, entry_id) + _fields_size(values)
    form = _stored_id_length(first, entry_id)
    stored_id = entry_id[ID_BYTES - form :]
    if node[_NAMES_AT : _NAMES_AT + len(packed_names)] == packed_names:
        packed_names = b""
        size += _integer_size(len(names) + 3)
    else:
        form |= _OTHER_NAMES
        size += _fields_size(names) + _integer_size(len(names)) + _integer_size(2 * len(names) + 4)
    head = _head.pack(first, live + 1, count + 1, size)
    return b"%b%b%b%b%b%b" % (head, node[_NAMES_AT:], BYTE[form], stored_id, packed_names, _pack(values))


def is_full(node: bytes, settings: Settings, fields: list[bytes]) -> bool:
    """Tell whether an entry with these names and values needs another node."""
    if _size(node) + total_length(fields) >= min(settings.stream_node_max_bytes or SIZE_MAX, SIZE_MAX):
        return True
    return 0 < settings.stream_node_max_entries <= _all_entries(node)


def first_id(node: bytes) -> bytes:
    """Return the id of the first entry that the node ever had."""
    return node[:ID_BYTES]


def first_live_id(node: bytes, low: bytes) -> bytes:
    """Return the id of the first entry that is not deleted and has an id of `low` or higher. There is one.

    A node can begin with many deleted entries.
    """
    return next(entry_id for entry_id, _, live in _walk(node, low) if live)


def names_of(node: bytes) -> list[bytes]:
    """Return the names of the first entry that the node ever had."""
    return _unpack(node, _NAMES_AT)


def last_id(node: bytes) -> bytes:
    """Return the id of the last entry, which may be deleted."""
    return list(_walk(node))[-1][0]


def live_entries(node: bytes) -> int:
    """Return how many entries are not deleted."""
    return node[16] << 8 | node[17]


def _all_entries(node: bytes) -> int:
    """Return how many entries there are, deleted ones included."""
    return node[18] << 8 | node[19]


def _size(node: bytes) -> int:
    return uint32_at(node, 20)


def entries(node: bytes, low: bytes, high: bytes, *, reverse: bool) -> Iterator[tuple[bytes, list[bytes]]]:
    """Yield id and fields of the live entries with low <= id <= high."""
    names = names_of(node)
    found = _live_between(node, low, high)
    for entry_id, at in reversed(list(found)) if reverse else found:
        yield entry_id, _fields_at(node, at, names)


def delete(node: bytes, entry_id: bytes) -> bytes | None:
    """Delete an entry, and keep its id. Return None if there is no such live entry."""
    for _, at in _live_between(node, entry_id, entry_id):
        first, live, count, size = _head.unpack_from(node)
        id_end = at + 1 + (node[at] & _ID_LENGTH)
        head = _head.pack(first, live - 1, count, size)
        form = bytes((node[at] | _DELETED,))
        return b"".join((head, node[_NAMES_AT:at], form, node[at + 1 : id_end], node[_entry_end(node, at) :]))
    return None


def delete_chosen(node: bytes, high: bytes, most: int, chooses: Callable[[bytes], bool]) -> bytes:
    """Delete up to `most` entries with id <= high, the first ones for whose id `chooses` is true."""
    first, live, count, size = _head.unpack_from(node)
    parts: list[bytes] = []
    kept = _NAMES_AT
    for entry_id, at in _live_between(node, b"", high):
        if len(parts) == most:
            break
        if chooses(entry_id):
            id_end = at + 1 + (node[at] & _ID_LENGTH)
            parts.append(node[kept:at] + BYTE[node[at] | _DELETED] + node[at + 1 : id_end])
            kept = _entry_end(node, at)
    return _head.pack(first, live - len(parts), count, size) + b"".join(parts) + node[kept:]


def drop_oldest(node: bytes, count: int) -> bytes:
    """Remove the first `count` live entries; there are more than that."""
    removed = 0
    for _, at, live in _walk(node):
        if removed == count:
            return _cut(node, at, removed)
        removed += live
    raise AssertionError("a node keeps at least one entry")


def drop_before(node: bytes, entry_id: bytes) -> bytes:
    """Remove all entries before an id; the last entry is not before it."""
    removed = 0
    for found, at, live in _walk(node):
        if found >= entry_id:
            return _cut(node, at, removed)
        removed += live
    raise AssertionError("a node keeps at least one entry")


def _fields_at(node: bytes, at: int, names: list[bytes]) -> list[bytes]:
    """Return the fields of the live entry at an offset. `names` are those of the node's first entry."""
    form = node[at]
    at += 1 + (form & _ID_LENGTH)
    if form & _OTHER_NAMES:
        names = _unpack(node, at)
        at = _end_of(node, at)
    fields = names * 2
    fields[::2] = names
    fields[1::2] = _unpack(node, at)
    return fields


def _cut(node: bytes, at: int, removed: int) -> bytes:
    """Remove all entries in front of an offset. `removed` of them are live."""
    first, live, count, size = _head.unpack_from(node)
    head = _head.pack(first, live - removed, count, size)
    return b"".join((head, node[_NAMES_AT : _end_of(node, _NAMES_AT)], node[at:]))


def _seek(node: bytes, low: bytes) -> int:
    """Return the offset of the first entry with an id of `low` or higher, or the end of the node.

    Most reads begin in the middle of a node, so this loop calls no function for a usual entry.
    """
    first = node[:ID_BYTES]
    at = _end_of(node, _NAMES_AT)
    end = len(node)
    if low <= first:
        return at
    least = {length: _least_stored(first, low, length) for length in _ID_LENGTHS}
    while at < end:
        form = node[at]
        length = form & _ID_LENGTH
        id_end = at + 1 + length
        if node[at + 1 : id_end] >= least[length]:
            return at
        length = _LONG if form >= _OTHER_NAMES else node[id_end]
        at = id_end + 1 + length if length < _LONG else _entry_end(node, at)
    return end


def _least_stored(first: bytes, low: bytes, length: int) -> bytes:
    """Return the last bytes that an id of `low` or higher has at least, if it shares the others with `first`.

    `low` is higher than `first`.
    """
    shared = ID_BYTES - length
    return low[shared:] if low[:shared] == first[:shared] else _ABOVE_ALL


def _walk(node: bytes, low: bytes = b"") -> Iterator[tuple[bytes, int, bool]]:
    """Yield id and offset of each entry with an id of `low` or higher, and whether it is live."""
    first = node[:ID_BYTES]
    at = _seek(node, low)
    end = len(node)
    while at < end:
        form = node[at]
        length = form & _ID_LENGTH
        yield first[: ID_BYTES - length] + node[at + 1 : at + 1 + length], at, not form & _DELETED
        at = _entry_end(node, at)


def _live_between(node: bytes, low: bytes, high: bytes) -> Iterator[tuple[bytes, int]]:
    """Yield id and offset of the live entries with low <= id <= high."""
    for entry_id, at, live in _walk(node, low):
        if entry_id > high:
            return
        if live:
            yield entry_id, at


def _entry_end(node: bytes, at: int) -> int:
    """Return where the entry at an offset ends."""
    form = node[at]
    at += 1 + (form & _ID_LENGTH)
    if form & _DELETED:
        return at
    if form & _OTHER_NAMES:
        at = _end_of(node, at)
    return _end_of(node, at)


def _end_of(node: bytes, at: int) -> int:
    """Return the end of what has its length in front, at an offset."""
    length = node[at]
    if length == _LONG:
        return at + 5 + int.from_bytes(node[at + 1 : at + 5], "big")
    return at + 1 + length


def _pack(fields: list[bytes]) -> bytes:
    """Join strings, and put the length of the whole in front."""
    parts = [b""]
    size = 0
    for string in fields:
        length = _length(len(string))
        size += len(length) + len(string)
        parts.append(length)
        parts.append(string)
    parts[0] = _length(size)
    return b"".join(parts)


def _length(length: int) -> bytes:
    return BYTE[length] if length < _LONG else b"\xff" + length.to_bytes(4, "big")


def _unpack(node: bytes, at: int) -> list[bytes]:
    """Return the strings that `_pack` joined."""
    fields: list[bytes] = []
    end = _end_of(node, at)
    at += 5 if node[at] == _LONG else 1
    while at < end:
        start = at + 5 if node[at] == _LONG else at + 1
        at = _end_of(node, at)
        fields.append(node[start:at])
    return fields


def _stored_id_length(first: bytes, entry_id: bytes) -> int:
    if entry_id.startswith(first[:_SHARED_LONG]):
        return ID_BYTES - _SHARED_LONG
    return ID_BYTES - _SHARED_SHORT if entry_id.startswith(first[:_SHARED_SHORT]) else ID_BYTES


def _distance_size(first: bytes, entry_id: bytes) -> int:
    """Return what the distance of an entry from the node's first id takes in a listpack."""
    ms, sequence = uint64_at(entry_id, 0) - uint64_at(first, 0), uint64_at(entry_id, 8) - uint64_at(first, 8)
    return _integer_size(ms) + _integer_size(sequence)


def _integer_size(number: int) -> int:
    """Return what an integer takes in a listpack, which has 64 bits of it."""
    if 0 <= number <= 127:
        return _SMALL_INTEGER_BYTES
    magnitude = number if number >= 0 else -1 - number
    if magnitude < 1 << 12:
        return 3
    if magnitude < 1 << 15:
        return 4
    if magnitude < 1 << 23:
        return 5
    if magnitude < 1 << 31:
        return 6
    if magnitude < 1 << 63:
        return 10
    return _integer_size((number + (1 << 63)) % (1 << 64) - (1 << 63))


def _fields_size(fields: list[bytes]) -> int:
    """Return what strings take in a listpack, which stores the digits of an integer as a number."""
    total = 0
    for string in fields:
        number = intset.integer_of(string) if len(string) and string[0] <= _NINE else None
        if number is not None:
            total += _integer_size(number)
        else:
            size = len(string)
            size += 1 if size < 64 else 2 if size < 4096 else 5
            total += size + _length_behind_size(size)
    return total


def _length_behind_size(size: int) -> int:
    """Return what the length takes that follows an element of this size."""
    if size <= 127:
        return 1
    if size <= 16382:
        return 2
    if size <= 2097150:
        return 3
    return 4 if size <= 268435454 else 5
