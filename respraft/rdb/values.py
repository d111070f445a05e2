"""Values in Redis's format: a byte that says the form, then the value. Streams are in `streams.py`."""

import math
import struct
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, TypeAlias

from respraft.byte_strings import BYTE
from respraft.rdb.file_format import Code
from respraft.rdb.foreign import module_type, skip_key_metadata
from respraft.rdb.listpack import (
    OVERHEAD_BYTES,
    decode_intset,
    decode_ziplist,
    decode_zipmap,
    encode_element,
    encode_intset,
    encode_listpack,
    join_elements,
    read_listpack,
)
from respraft.rdb.primitives import (
    BadValue,
    EmptyValue,
    ForeignValue,
    Reader,
    Spend,
    as_integer,
    encode_length,
    encode_string,
)
from respraft.rdb.streams import FORM, FORM_7_2, FORM_8_6, FORM_8_8, FORMS, StreamValue, decode_stream
from respraft.rdb.versions import REDIS_7_0, REDIS_7_2, REDIS_7_4, REDIS_8_6, REDIS_8_8, VALKEY_9, is_valkey
from respraft.resp.doubles import format_double

_OF_VALKEY: Final = 256
"""Added to the forms that only Valkey has, because Redis uses their bytes for others."""


class Form:
    """The first byte of a value. It is no enum, so that compiled code compares integers."""

    STRING: Final = 0
    LIST: Final = 1
    SET: Final = 2
    SORTED_SET_TEXT: Final = 3
    HASH: Final = 4
    SORTED_SET: Final = 5
    MODULE: Final = 7
    HASH_ZIPMAP: Final = 9
    LIST_ZIPLIST: Final = 10
    SET_INTSET: Final = 11
    SORTED_SET_ZIPLIST: Final = 12
    HASH_ZIPLIST: Final = 13
    LIST_QUICKLIST_ZIPLISTS: Final = 14
    HASH_LISTPACK: Final = 16
    SORTED_SET_LISTPACK: Final = 17
    LIST_QUICKLIST: Final = 18
    SET_LISTPACK: Final = 20
    HASH_TTLS_EARLY: Final = 22
    HASH_LISTPACK_TTLS_EARLY: Final = 23
    """Release candidates of Redis 7.4 write these two. They lack the first expire time of the next two."""
    HASH_TTLS: Final = 24
    """first expire time (8) | count | for each: 0, or 1 + its distance from that time; field; value"""
    HASH_LISTPACK_TTLS: Final = 25
    """first expire time (8) | a listpack of field, value, and expire time or 0"""
    ARRAY: Final = 28
    HASH_TTLS_VALKEY: Final = _OF_VALKEY + 22
    """count | for each: field, value, expire time or -1 (8)"""


TTL_FORMS: Final = frozenset(
    {
        Form.HASH_TTLS_EARLY,
        Form.HASH_LISTPACK_TTLS_EARLY,
        Form.HASH_TTLS,
        Form.HASH_LISTPACK_TTLS,
        Form.HASH_TTLS_VALKEY,
    }
)
"""Hashes whose fields may have TTLs."""

FIELD_EXPIRE_AT_MAX: Final = (1 << 48) - 1
"""Redis loads no later expire time of a field. It is in the year 10889."""

_VERSIONS: Final[dict[int, int]] = {
    Form.HASH_TTLS: REDIS_7_4,
    Form.HASH_LISTPACK_TTLS: REDIS_7_4,
    FORM_7_2: REDIS_7_2,
    FORM_8_6: REDIS_8_6,
    FORM_8_8: REDIS_8_8,
    Form.HASH_TTLS_VALKEY - _OF_VALKEY: VALKEY_9,
}
"""The forms that are written and that Redis 7.0 lacks."""

Field: TypeAlias = tuple[bytes, bytes, int]
"""A field of a hash, its value, and its expire time: Unix ms, or 0."""


class Kind(IntEnum):
    """What a value is."""

    STRING = 0
    LIST = 1
    SET = 2
    SORTED_SET = 3
    HASH = 4


KINDS: Final = {
    Form.STRING: Kind.STRING,
    Form.LIST: Kind.LIST,
    Form.SET: Kind.SET,
    Form.SORTED_SET_TEXT: Kind.SORTED_SET,
    Form.HASH: Kind.HASH,
    Form.SORTED_SET: Kind.SORTED_SET,
    Form.HASH_ZIPMAP: Kind.HASH,
    Form.LIST_ZIPLIST: Kind.LIST,
    Form.SET_INTSET: Kind.SET,
    Form.SORTED_SET_ZIPLIST: Kind.SORTED_SET,
    Form.HASH_ZIPLIST: Kind.HASH,
    Form.LIST_QUICKLIST_ZIPLISTS: Kind.LIST,
    Form.HASH_LISTPACK: Kind.HASH,
    Form.SORTED_SET_LISTPACK: Kind.SORTED_SET,
    Form.LIST_QUICKLIST: Kind.LIST,
    Form.SET_LISTPACK: Kind.SET,
    **dict.fromkeys(TTL_FORMS, Kind.HASH),
}
"""What each form is."""


@dataclass(init=False)  # A generated `__init__` would not be compiled.
class Value:
    """A value that was read."""

    kind: Kind
    elements: list[bytes]
    """A string (one element); elements or members; fields and values in turn."""
    scores: Sequence[float]
    """The scores of a sorted set."""
    expire_times: Sequence[int]
    """For each field of a hash: Unix ms, or 0. Empty if its form has none."""

    def __init__(
        self,
        kind: Kind,
        elements: list[bytes],
        scores: Sequence[float] = (),
        expire_times: Sequence[int] = (),
    ) -> None:
        self.kind, self.elements, self.scores, self.expire_times = kind, elements, scores, expire_times


_NODE_BYTES_MAX: Final = (4 << 10, 8 << 10, 16 << 10, 32 << 10, 64 << 10)
"""Length of a node in a list if `list-max-listpack-size` is -1, -2 and so on."""

_COUNTED_NODE_BYTES_MAX: Final = 8 << 10
"""Length of a node if the setting is a number of elements."""

_double: Final = struct.Struct("<d").pack

_time: Final = struct.Struct("<q").pack
_TIME_MAX: Final = (1 << 63) - 1

_PLAIN: Final = 1
_PACKED: Final = 2
_ESTIMATED_OVERHEAD_BYTES: Final = 8
"""What Redis expects a new element to need besides its bytes."""


def form_of(byte: int, version: int) -> int:
    """Return the form that the first byte of a value means in a version."""
    return byte + _OF_VALKEY if is_valkey(version) and byte > FORM_7_2 else byte


def version_for(value: bytes) -> int:
    """Return the oldest version that has the form of a value. An `encode` function has returned it."""
    return _VERSIONS.get(value[0], REDIS_7_0)


def encode_text(value: bytes) -> bytes:
    """Return a string."""
    return BYTE[Form.STRING] + encode_string(value)


def node_bytes_max(node_size: int) -> int:
    """Return the length that a value of `list-max-listpack-size` allows a node of a list."""
    return _COUNTED_NODE_BYTES_MAX if node_size >= 0 else _NODE_BYTES_MAX[min(-node_size, 5) - 1]


def encode_list(elements: Iterable[bytes], node_size: int = -2) -> bytes:
    """Return a list in nodes whose size `list-max-listpack-size` limits."""
    nodes = [
        encode_length(_PACKED) + encode_string(join_elements(node)) for node in _nodes(elements, node_size)
    ]
    return BYTE[Form.LIST_QUICKLIST] + encode_length(len(nodes)) + b"".join(nodes)


def encode_set(members: Sequence[bytes], *, integers: bool) -> bytes:
    """Return a set; `integers`: all members are integers, and it is small."""
    if integers:
        return BYTE[Form.SET_INTSET] + encode_string(encode_intset(map(int, members)))
    return BYTE[Form.SET] + encode_length(len(members)) + b"".join([encode_string(each) for each in members])


def encode_fields(elements: list[bytes], *, packed: bool) -> bytes:
    """Return a hash of alternating fields and values."""
    if packed:
        return BYTE[Form.HASH_LISTPACK] + encode_string(encode_listpack(elements))
    return (
        BYTE[Form.HASH]
        + encode_length(len(elements) // 2)
        + b"".join([encode_string(each) for each in elements])
    )


def encode_packed_fields(fields: Iterable[Field]) -> bytes:
    """Return a hash with TTLs as a listpack, which Redis loads in its order: that of the expire times."""
    capped = [(field, value, min(expire_at, FIELD_EXPIRE_AT_MAX)) for field, value, expire_at in fields]
    capped.sort(key=lambda field: field[2] or _TIME_MAX)
    listpack = encode_listpack([part for field in capped for part in field])
    return BYTE[Form.HASH_LISTPACK_TTLS] + _time(capped[0][2]) + encode_string(listpack)


def hash_parts(fields: Iterable[Field], count: int, first_ms: int, version: int) -> Iterator[bytes]:
    """Yield a hash with TTLs in parts, for Redis or for Valkey. `first_ms` is its first expire time."""
    if is_valkey(version):
        yield BYTE[Form.HASH_TTLS_VALKEY - _OF_VALKEY] + encode_length(count)
        for field, value, expire_at in fields:
            yield encode_string(field) + encode_string(value) + _time(expire_at or -1)
        return
    first_ms = min(first_ms, FIELD_EXPIRE_AT_MAX)
    yield BYTE[Form.HASH_TTLS] + _time(first_ms) + encode_length(count)
    for field, value, expire_at in fields:
        distance = min(expire_at, FIELD_EXPIRE_AT_MAX) - first_ms + 1 if expire_at else 0
        yield encode_length(distance) + encode_string(field) + encode_string(value)


def encode_sorted_set(
    members: Sequence[tuple[bytes, float]], *, packed: bool, shortest: bool = False
) -> bytes:
    """Return a sorted set; its members come in their order. `shortest`: scores as Redis 7.4 spells them."""
    if packed:
        elements: list[bytes | int] = []
        for member, score in members:
            elements.append(member)
            elements.append(format_double(score) if shortest else _score_element(score))
        return BYTE[Form.SORTED_SET_LISTPACK] + encode_string(encode_listpack(elements))
    parts = [encode_string(member) + _double(score) for member, score in reversed(members)]
    return BYTE[Form.SORTED_SET] + encode_length(len(members)) + b"".join(parts)


def encode_score(score: float) -> bytes:
    """Return a score as it follows a member of a large sorted set."""
    return _double(score)


def decode_value(
    data: bytes,
    spend: Spend,
    spend_bytes: Spend | None = None,
    version: int = REDIS_7_0,
    *,
    takes_wrapped: bool = True,
    takes_both_lengths: bool = True,
) -> Value | StreamValue:
    """Return the value that fills all of the bytes. Raises BadValue, and what the two functions raise."""
    reader = Reader(data, spend, spend_bytes)
    reader.takes_wrapped = takes_wrapped
    reader.takes_both_lengths = takes_both_lengths
    form = form_of(reader.byte(), version)
    if version <= REDIS_7_0 and (form > FORM or form == Form.MODULE):
        raise BadValue(f"the form {form} is unknown")
    value = decode_stream(reader, form) if form in FORMS else _decode(reader, form)
    if reader.left:
        raise BadValue("bytes follow the value")
    if isinstance(value, Value):
        _check(value)
    return value


def _check(value: Value) -> None:
    if value.kind is not Kind.STRING and not value.elements:
        raise EmptyValue("a collection has no element")
    if value.kind is not Kind.LIST and len(value.elements) > 1:
        names = value.elements[::2] if value.kind is Kind.HASH else value.elements
        if len(set(names)) != len(names):
            raise BadValue("an element comes twice")
    if value.kind is Kind.SORTED_SET and any(math.isnan(score) for score in value.scores):
        raise BadValue("a score is not a number")


def _decode(reader: Reader, form: int) -> Value:
    match form:
        case Form.STRING:
            return Value(Kind.STRING, [reader.string()])
        case Form.LIST:
            return Value(Kind.LIST, reader.strings(reader.count()))
        case Form.LIST_ZIPLIST:
            return Value(Kind.LIST, decode_ziplist(reader.string(), reader.spend))
        case Form.LIST_QUICKLIST_ZIPLISTS | Form.LIST_QUICKLIST:
            packed = form == Form.LIST_QUICKLIST
            nodes = [decode_node(reader, packed=packed) for _ in range(reader.count())]
            return Value(Kind.LIST, [element for node in nodes for element in node])
        case Form.SET:
            return Value(Kind.SET, reader.strings(reader.count()))
        case Form.SET_INTSET:
            return Value(Kind.SET, decode_intset(reader.string(), reader.spend))
        case Form.HASH:
            return Value(Kind.HASH, reader.strings(2 * reader.count(2)))
        case Form.HASH_ZIPMAP | Form.HASH_ZIPLIST | Form.HASH_LISTPACK:
            return Value(Kind.HASH, _decode_pairs(reader, form))
        case Form.SORTED_SET:
            flat = reader.strings(reader.count(2), fixed_bytes=8)
            return Value(
                Kind.SORTED_SET, flat[::2], struct.unpack(f"<{len(flat) // 2}d", b"".join(flat[1::2]))
            )
        case Form.SORTED_SET_TEXT:
            members = [(reader.string(), decode_score(reader, form)) for _ in range(reader.count(2))]
            return Value(Kind.SORTED_SET, [member for member, _ in members], [score for _, score in members])
        case Form.SORTED_SET_ZIPLIST | Form.SORTED_SET_LISTPACK:
            flat = _decode_pairs(reader, form)
            return Value(Kind.SORTED_SET, flat[::2], [_number(score) for score in flat[1::2]])
    return _decode_newer(reader, form)


def _decode_pairs(reader: Reader, form: int) -> list[bytes]:
    """Return the elements of a packed hash or sorted set."""
    if form in (Form.HASH_LISTPACK, Form.SORTED_SET_LISTPACK):
        elements = read_listpack(reader)
    elif form == Form.HASH_ZIPMAP:
        elements = decode_zipmap(reader.string(), reader.spend)
    else:
        elements = decode_ziplist(reader.string(), reader.spend)
    if len(elements) % 2:
        raise BadValue("a list of pairs has an odd number of elements")
    return elements


def _decode_newer(reader: Reader, form: int) -> Value:
    """Return a value of a form that Redis 7.0 lacks."""
    if form in TTL_FORMS:
        fields = list(decode_fields(reader, form))
        elements = [element for field in fields for element in field[:2]]
        return Value(Kind.HASH, elements, (), [field[2] for field in fields])
    match form:
        case Form.SET_LISTPACK:
            return Value(Kind.SET, read_listpack(reader))
        case Form.MODULE:
            raise ForeignValue(module_type(reader))
        case Form.ARRAY:
            raise ForeignValue("array")
        case Code.KEY_METADATA:
            raise ForeignValue(skip_key_metadata(reader))
    raise BadValue(f"the form {form} is unknown")


def decode_fields(reader: Reader, form: int) -> Iterator[Field]:
    """Yield the fields of a hash in one of `TTL_FORMS`."""
    first_ms = 1
    if form in (Form.HASH_TTLS, Form.HASH_LISTPACK_TTLS):
        first_ms = int.from_bytes(reader.take(8), "little")
    if form in (Form.HASH_LISTPACK_TTLS, Form.HASH_LISTPACK_TTLS_EARLY):
        flat = read_listpack(reader)
        if len(flat) % 3:
            raise BadValue("a field has no expire time")
        for at in range(0, len(flat), 3):
            yield flat[at], flat[at + 1], _expire_time(as_integer(flat[at + 2]))
        return
    for _ in range(reader.count(3)):
        if form == Form.HASH_TTLS_VALKEY:
            field, value = reader.string(), reader.string()
            expire_at = int.from_bytes(reader.take(8), "little", signed=True)
            yield field, value, 0 if expire_at == -1 else _expire_time(expire_at or 1)
        else:
            distance = reader.length()
            yield reader.string(), reader.string(), _expire_time(distance and first_ms + distance - 1)


def _expire_time(number: int | None) -> int:
    if number is None or not 0 <= number <= _TIME_MAX:
        raise BadValue("a field has a wrong expire time")
    return number


def decode_node(reader: Reader, *, packed: bool) -> list[bytes]:
    """Return the elements of the next node of a list. `packed`: the node says what it is."""
    container = reader.length() if packed else 0
    if container == _PLAIN:
        return [reader.string()]
    return read_listpack(reader) if container == _PACKED else decode_ziplist(reader.string(), reader.spend)


def decode_score(reader: Reader, form: int) -> float:
    """Return the score that follows a member of a sorted set that is not packed."""
    if form == Form.SORTED_SET:
        score: float = struct.unpack("<d", reader.take(8))[0]
        return score
    length = reader.byte()
    special = {253: math.nan, 254: math.inf, 255: -math.inf}
    return special[length] if length in special else _number(reader.take(length))


def _number(text: bytes) -> float:
    try:
        return float(text)
    except ValueError:
        raise BadValue("a score is not a number") from None


def _score_element(score: float) -> bytes | int:
    """Return a score as an element of a listpack: as an integer if it is one."""
    if score.is_integer() and abs(score) < 1 << 53:
        return int(score)
    return b"%.17g" % score


def _nodes(elements: Iterable[bytes], node_size: int) -> Iterator[list[bytes]]:
    """Yield the encoded elements of each node, as if they were pushed one by one at the end."""
    bytes_max = node_bytes_max(node_size)
    node: list[bytes] = []
    size = OVERHEAD_BYTES
    for element in elements:
        full = 0 <= node_size <= len(node)
        if node and (full or size + len(element) + _ESTIMATED_OVERHEAD_BYTES > bytes_max):
            yield node
            node, size = [], OVERHEAD_BYTES
        node.append(encode_element(element))
        size += len(node[-1])
    if node:
        yield node
