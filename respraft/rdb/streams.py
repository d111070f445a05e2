"""Streams in Redis's format.

    stream     nodes | entries | last id | [first id | highest deleted id | entries ever added] | groups
               | {producers}
    node       its first id | a listpack
    listpack   live entries | deleted entries | names of the first entry | 0 | entries
    entry      form | distance from the node's first id | [names and] values | number of elements
    group      name | last id | [entries read] | pending entries | consumers | {ids of released entries}
    consumer   name | seen-time | {active-time} | ids of its pending entries
    producers  duration | most iids | for each: name, iids with their entry ids | iids added | duplicates

Redis 7.0 writes form 19. Older versions leave out what is in brackets (form 15). Newer ones add what is in
braces: the active-time (21), the producers (26), and the released entries (27).

An id is 16 bytes: milliseconds and sequence, both big-endian.
"""

import struct
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Final, NamedTuple, TypeAlias

from respraft.byte_strings import BYTE
from respraft.rdb.listpack import BEFORE_LEVEL_7, encode_listpack, read_listpack
from respraft.rdb.primitives import BadValue, Reader, as_integer, encode_length, encode_string
from respraft.rdb.versions import REDIS_8_6, REDIS_8_8, holds

Entry: TypeAlias = tuple[bytes, list[bytes]]
"""Id and fields: the first name, its value, the second name, and so on."""

FORM: Final = 19
FORM_BEFORE_7: Final = 15
FORM_7_2: Final = 21
FORM_8_6: Final = 26
FORM_8_8: Final = 27
FORMS: Final = frozenset({FORM_BEFORE_7, FORM, FORM_7_2, FORM_8_6, FORM_8_8})

UNKNOWN_COUNT: Final = -1
"""A group has read a number of entries that is not known."""

NEVER_ACTIVE: Final = -1
"""The active-time of a consumer that has not got an entry yet."""

_ID_BYTES: Final = 16
_LOWEST_ID: Final = bytes(_ID_BYTES)
_INT64_MAX: Final = (1 << 63) - 1
_UINT64: Final = 1 << 64

_DURATION_MAX_S: Final = 86_400
_IIDS_MAX: Final = 10_000
"""The limits of XCFGSET."""

_DELETED: Final = 1
_SAME_NAMES: Final = 2
"""Bits of the form of an entry."""

_SMALL_NUMBERS: Final = {b"%d" % number: number for number in range(256)}

_pack_id: Final = struct.Struct(">QQ").pack
_unpack_id: Final[Callable[[bytes], tuple[int, int]]] = struct.Struct(">QQ").unpack


class StreamNode(NamedTuple):
    """Neighbouring entries."""

    first_id: bytes
    """The id of the first entry that the node ever had."""
    names: list[bytes]
    """The field names of that entry."""
    entries: list[Entry]
    """Those that are not deleted."""


class Pending(NamedTuple):
    """An entry that was delivered and is not acknowledged."""

    id: bytes
    consumer: bytes
    delivered_ms: int
    deliveries: int


class Released(NamedTuple):
    """A pending entry that XNACK has taken from its consumer."""

    id: bytes
    deliveries: int


class ProducersValue(NamedTuple):
    """What XADD IDMP remembers. The defaults are those of a stream that has never used it."""

    duration_s: int = 100
    size_max: int = 100
    iids: Sequence[tuple[bytes, bytes, bytes]] = ()
    """Producer, idempotent id and entry id. The oldest one of a producer comes first."""
    added: int = 0
    duplicates: int = 0


NO_PRODUCERS: Final = ProducersValue()


class GroupValue(NamedTuple):
    """A consumer group."""

    name: bytes
    last_id: bytes
    entries_read: int | None
    """None: the format does not say it."""
    pending: list[Pending]
    """In the order of their ids."""
    consumers: dict[bytes, int]
    """The seen-time of each one, Unix ms."""
    released: Sequence[Released] = ()
    """In the order of their release. They are not among `pending`."""
    active: Mapping[bytes, int] = MappingProxyType({})
    """The active-time of the consumers for which it is not the seen-time."""


class StreamValue(NamedTuple):
    """A stream."""

    nodes: list[StreamNode]
    length: int
    last_id: bytes
    first_id: bytes
    max_deleted_id: bytes
    added: int
    groups: list[GroupValue]
    producers: ProducersValue = NO_PRODUCERS


def form_of_stream(stream: StreamValue, *, keeps_active: bool = False) -> int:
    """Return the oldest form that holds a stream.

    Active-times count only with `keeps_active`. Otherwise Redis 7.0 could load few streams with consumers.
    """
    if any(group.released for group in stream.groups):
        return FORM_8_8
    if stream.producers != NO_PRODUCERS:
        return FORM_8_6
    return FORM_7_2 if keeps_active and any(group.active for group in stream.groups) else FORM


def reduce_stream(stream: StreamValue, version: int) -> StreamValue:
    """Return what a version can hold of a stream. Released entries go to a consumer with an empty name."""
    if not holds(version, REDIS_8_6) and stream.producers is not NO_PRODUCERS:
        stream = stream._replace(producers=NO_PRODUCERS)
    if not holds(version, REDIS_8_8) and stream.groups:
        stream = stream._replace(groups=list(map(_without_released, stream.groups)))
    return stream


def encode_stream(
    stream: StreamValue, *, keeps_active: bool = False, wide_max: int = BEFORE_LEVEL_7
) -> bytes:
    """Return a stream in the form that `form_of_stream` chooses."""
    return b"".join(
        stream_parts(stream, len(stream.nodes), stream.nodes, keeps_active=keeps_active, wide_max=wide_max)
    )


def stream_parts(
    stream: StreamValue,
    nodes_count: int,
    nodes: Iterable[StreamNode],
    *,
    keeps_active: bool = False,
    wide_max: int = BEFORE_LEVEL_7,
) -> Iterator[bytes]:
    """Yield the parts of what `encode_stream` returns. The nodes come one by one, and not from `stream`."""
    form = form_of_stream(stream, keeps_active=keeps_active)
    yield BYTE[form] + encode_length(nodes_count)
    for node in nodes:
        yield encode_string(node.first_id) + encode_string(encode_listpack(_node_elements(node), wide_max))
    ids = _encode_id(stream.last_id) + _encode_id(stream.first_id) + _encode_id(stream.max_deleted_id)
    yield encode_length(stream.length) + ids + encode_length(stream.added) + encode_length(len(stream.groups))
    for group in stream.groups:
        yield from _encode_group(group, form)
    if form >= FORM_8_6:
        yield from _encode_producers(stream.producers)


def decode_stream(reader: Reader, form: int) -> StreamValue:
    """Return the stream that follows the type byte. Raises BadValue."""
    nodes = list(decode_nodes(reader))
    return checked_stream(decode_rest(reader, form, sum(len(node.entries) for node in nodes), nodes))


def checked_stream(stream: StreamValue) -> StreamValue:
    """Return a stream that has all its nodes. Raises BadValue if they do not fit the rest."""
    if stream.nodes and stream.nodes[-1].entries[-1][0] > stream.last_id:
        raise BadValue("a stream has an entry behind its last id")
    return stream


def decode_rest(reader: Reader, form: int, entries: int, nodes: list[StreamNode]) -> StreamValue:
    """Return what follows the nodes of a stream, which have so many entries. `nodes`: all, or none."""
    length = reader.length()
    if length != entries:
        raise BadValue("a stream has another number of entries than it says")
    last_id = _decode_id(reader)
    max_deleted_id, added = _LOWEST_ID, length
    if form != FORM_BEFORE_7:
        _decode_id(reader)  # The id of the first entry.
        max_deleted_id, added = _decode_id(reader), reader.length()
        if not reader.takes_wrapped:
            _not_negative(added)
    groups = [_decode_group(reader, form) for _ in range(reader.count())]
    if len({group.name for group in groups}) != len(groups):
        raise BadValue("a consumer group comes twice")
    producers = _decode_producers(reader) if form >= FORM_8_6 else NO_PRODUCERS
    first_id = nodes[0].entries[0][0] if nodes else _LOWEST_ID
    return StreamValue(nodes, length, last_id, first_id, max_deleted_id, added, groups, producers)


def _node_elements(node: StreamNode) -> list[bytes | int]:
    """Return the elements of a node's listpack."""
    elements: list[bytes | int] = [len(node.entries), 0, len(node.names), *node.names, 0]
    first_ms, first_sequence = _unpack_id(node.first_id)
    for entry_id, fields in node.entries:
        ms, sequence = _unpack_id(entry_id)
        same = fields[::2] == node.names
        elements += [_SAME_NAMES if same else 0, _signed(ms - first_ms), _signed(sequence - first_sequence)]
        if same:
            elements += [*fields[1::2], len(node.names) + 3]
        else:
            elements += [len(fields) // 2, *fields, len(fields) + 4]
    return elements


def decode_nodes(reader: Reader) -> Iterator[StreamNode]:
    """Yield the nodes that have live entries. Raises BadValue."""
    last_id = _LOWEST_ID
    for _ in range(reader.count(2)):
        node_id = reader.string()
        if len(node_id) != _ID_BYTES:
            raise BadValue("a node has no id")
        node = _decode_node(node_id, read_listpack(reader))
        for entry_id, _ in node.entries:
            if entry_id <= last_id:
                raise BadValue("the entries of a stream are not in the order of their ids")
            last_id = entry_id
        if node.entries:
            yield node


def _decode_node(node_id: bytes, elements: list[bytes]) -> StreamNode:
    if len(elements) <= 3:
        raise BadValue("an element is no number")
    live, deleted, names_count = _number(elements[0]), _number(elements[1]), _number(elements[2])
    at = 3 + names_count
    if not 3 <= at < len(elements) or elements[at] != b"0":
        raise BadValue("a node has no names")
    names = elements[3:at]
    entries: list[Entry] = []
    count = 0
    at += 1
    while at < len(elements):
        form = _number(elements[at])
        end = _entry_end(elements, at, names_count, same=form & _SAME_NAMES)
        if not form & _DELETED:
            entry_id = _distant_id(node_id, elements[at + 1], elements[at + 2])
            entries.append((entry_id, _fields(names, elements[at + 3 : end - 1], same=form & _SAME_NAMES)))
        count += 1
        at = end
    if (live, deleted) != (len(entries), count - len(entries)):
        raise BadValue("a node has another number of entries than it says")
    return StreamNode(node_id, names, entries)


def _entry_end(elements: list[bytes], at: int, names_count: int, *, same: int) -> int:
    """Return where the entry at a position ends. Its last element says how many others it has."""
    if at + 4 >= len(elements):
        raise BadValue("an entry ends too early")
    size = names_count + 3 if same else 2 * _number(elements[at + 3]) + 4
    end = at + size + 1
    if not at + 4 < end <= len(elements) or _number(elements[end - 1]) != size:
        raise BadValue("an entry has another length than it says")
    return end


def _fields(names: list[bytes], elements: list[bytes], *, same: int) -> list[bytes]:
    """Return names and values of an entry, whose elements are values only, or their number and both."""
    if same:
        fields = names * 2
        fields[::2], fields[1::2] = names, elements
    else:
        fields = elements[1:]
    if not fields:
        raise BadValue("an entry has no names")
    return fields


def _distant_id(first: bytes, ms: bytes, sequence: bytes) -> bytes:
    first_ms, first_sequence = _unpack_id(first)
    return _pack_id((first_ms + _number(ms)) % _UINT64, (first_sequence + _number(sequence)) % _UINT64)


def _without_released(group: GroupValue) -> GroupValue:
    if not group.released:
        return group
    pending = sorted(
        [*group.pending, *[Pending(each.id, b"", 0, each.deliveries) for each in group.released]]
    )
    return group._replace(pending=pending, consumers={b"": 0} | group.consumers, released=())


def _encode_group(group: GroupValue, form: int) -> Iterator[bytes]:
    own: dict[bytes, list[bytes]] = {name: [] for name in group.consumers}
    for pending in group.pending:
        own[pending.consumer].append(pending.id)
    entries_read = UNKNOWN_COUNT if group.entries_read is None else group.entries_read
    yield encode_string(group.name) + _encode_id(group.last_id) + encode_length(entries_read % _UINT64)
    yield encode_length(len(group.pending) + len(group.released))
    for pending in _without_released(group).pending:
        yield pending.id + pending.delivered_ms.to_bytes(8, "little") + encode_length(pending.deliveries)
    yield encode_length(len(group.consumers))
    for name, seen_ms in group.consumers.items():
        times = seen_ms.to_bytes(8, "little")
        if form >= FORM_7_2:
            times += group.active.get(name, seen_ms).to_bytes(8, "little", signed=True)
        yield encode_string(name) + times + encode_length(len(own[name]))
        yield from own[name]
    if form >= FORM_8_8:
        yield encode_length(len(group.released))
        yield from [each.id for each in group.released]


def _decode_group(reader: Reader, form: int) -> GroupValue:
    name, last_id = reader.string(), _decode_id(reader)
    entries_read = None if form == FORM_BEFORE_7 else _signed(reader.length())
    if entries_read is not None and entries_read < UNKNOWN_COUNT and not reader.takes_wrapped:
        raise BadValue("a consumer group has read a negative number of entries")
    deliveries: dict[bytes, tuple[int, int]] = {}
    pending_count = reader.count(_ID_BYTES)
    for _ in range(pending_count):
        entry_id = reader.take(_ID_BYTES)
        deliveries[entry_id] = (_decode_time(reader), _decode_count(reader))
    owners: dict[bytes, bytes] = {}
    consumers: dict[bytes, int] = {}
    active: dict[bytes, int] = {}
    owned = 0
    consumers_count = reader.count()
    for _ in range(consumers_count):
        consumer = reader.string()
        consumers[consumer] = _decode_time(reader)
        if form >= FORM_7_2:
            active_ms = max(int.from_bytes(reader.take(8), "little", signed=True), NEVER_ACTIVE)
            if active_ms != consumers[consumer]:
                active[consumer] = active_ms
        own = [reader.take(_ID_BYTES) for _ in range(reader.count(_ID_BYTES))]
        owners |= dict.fromkeys(own, consumer)
        owned += len(own)
    released = []
    for _ in range(reader.count(_ID_BYTES) if form >= FORM_8_8 else 0):
        entry_id = reader.take(_ID_BYTES)
        if entry_id not in deliveries:
            raise BadValue("a released entry is not pending")
        released.append(Released(entry_id, deliveries.pop(entry_id)[1]))
        pending_count -= 1
    if not pending_count == owned == len(deliveries) == len(owners) or deliveries.keys() != owners.keys():
        raise BadValue("not each pending entry has one consumer")
    if len(consumers) != consumers_count:
        raise BadValue("a consumer comes twice")
    pending = [Pending(entry_id, owners[entry_id], *deliveries[entry_id]) for entry_id in sorted(deliveries)]
    return GroupValue(name, last_id, entries_read, pending, consumers, tuple(released), active)


def _encode_producers(producers: ProducersValue) -> Iterator[bytes]:
    own: dict[bytes, list[bytes]] = {}
    for name, iid, entry_id in producers.iids:
        own.setdefault(name, []).append(encode_string(iid) + _encode_id(entry_id))
    yield from map(encode_length, (producers.duration_s, producers.size_max, len(own)))
    for name, iids in own.items():
        yield encode_string(name) + encode_length(len(iids))
        yield from iids
    yield from map(encode_length, (producers.added, producers.duplicates))


def _decode_producers(reader: Reader) -> ProducersValue:
    duration_s, size_max = reader.length(), reader.length()
    if not (0 < duration_s <= _DURATION_MAX_S and 0 < size_max <= _IIDS_MAX):
        raise BadValue("a stream has wrong settings for idempotent ids")
    iids = []
    for _ in range(reader.count(2)):
        name = reader.string()
        iids += [(name, reader.string(), _decode_id(reader)) for _ in range(reader.count(3))]
    if len({iid[:2] for iid in iids}) != len(iids):
        raise BadValue("an idempotent id comes twice")
    return ProducersValue(duration_s, size_max, tuple(iids), _decode_count(reader), _decode_count(reader))


def _encode_id(entry_id: bytes) -> bytes:
    ms, sequence = _unpack_id(entry_id)
    return encode_length(ms) + encode_length(sequence)


def _decode_id(reader: Reader) -> bytes:
    return _pack_id(reader.length(), reader.length())


def _decode_time(reader: Reader) -> int:
    """Return a time, Unix ms."""
    return _not_negative(int.from_bytes(reader.take(8), "little"))


def _decode_count(reader: Reader) -> int:
    return _not_negative(reader.length())


def _not_negative(number: int) -> int:
    if number > _INT64_MAX:
        raise BadValue("a number is negative")
    return number


def _number(element: bytes) -> int:
    number = _SMALL_NUMBERS.get(element)
    if number is not None:
        return number
    number = as_integer(element)
    if number is None:
        raise BadValue("an element is no number")
    return number


def _signed(number: int) -> int:
    """Return what a 64-bit integer holds of a number."""
    return number if number.bit_length() < 64 else (number + (1 << 63)) % _UINT64 - (1 << 63)
