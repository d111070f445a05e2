"""Values in Redis's format: a byte that says the form, then the value. Streams are in `streams.py`."""

import math
import struct
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from itertools import chain
from typing import Final, NamedTuple

from respraft.rdb.listpack import (
    OVERHEAD_BYTES,
    decode_intset,
    decode_listpack,
    decode_ziplist,
    decode_zipmap,
    encode_element,
    encode_intset,
    encode_listpack,
    join_elements,
    pairs_of,
)
from respraft.rdb.primitives import BadValue, Reader, Spend, encode_length, encode_string
from respraft.rdb.streams import FORM, FORM_BEFORE_7, StreamValue, decode_stream


class Form(IntEnum):
    """The first byte of a value."""

    STRING = 0
    LIST = 1
    SET = 2
    SORTED_SET_TEXT = 3
    HASH = 4
    SORTED_SET = 5
    HASH_ZIPMAP = 9
    LIST_ZIPLIST = 10
    SET_INTSET = 11
    SORTED_SET_ZIPLIST = 12
    HASH_ZIPLIST = 13
    LIST_QUICKLIST_ZIPLISTS = 14
    HASH_LISTPACK = 16
    SORTED_SET_LISTPACK = 17
    LIST_QUICKLIST = 18


class Kind(IntEnum):
    """What a value is."""

    STRING = 0
    LIST = 1
    SET = 2
    SORTED_SET = 3
    HASH = 4


class Value(NamedTuple):
    """A value that was read."""

    kind: Kind
    elements: Sequence[bytes]
    """A string (one element); elements or members; fields and values in turn."""
    scores: Sequence[float] = ()
    """The scores of a sorted set."""


_NODE_BYTES_MAX: Final = (4 << 10, 8 << 10, 16 << 10, 32 << 10, 64 << 10)
"""Length of a node in a list if `list-max-listpack-size` is -1, -2 and so on."""

_COUNTED_NODE_BYTES_MAX: Final = 8 << 10
"""Length of a node if the setting is a number of elements."""

_double: Final = struct.Struct("<d").pack

_PLAIN: Final = 1
_PACKED: Final = 2
_ESTIMATED_OVERHEAD_BYTES: Final = 8
"""What Redis expects a new element to need besides its bytes."""


def encode_text(value: bytes) -> bytes:
    """Return a string."""
    return bytes((Form.STRING,)) + encode_string(value)


def encode_list(elements: Iterable[bytes], node_size: int = -2) -> bytes:
    """Return a list in nodes whose size `list-max-listpack-size` limits."""
    nodes = [
        encode_length(_PACKED) + encode_string(join_elements(node)) for node in _nodes(elements, node_size)
    ]
    return bytes((Form.LIST_QUICKLIST,)) + encode_length(len(nodes)) + b"".join(nodes)


def encode_set(members: Sequence[bytes], *, integers: bool) -> bytes:
    """Return a set; `integers`: all members are integers, and it is small."""
    if integers:
        return bytes((Form.SET_INTSET,)) + encode_string(encode_intset(map(int, members)))
    return bytes((Form.SET,)) + encode_length(len(members)) + b"".join(map(encode_string, members))


def encode_hash(pairs: Sequence[tuple[bytes, bytes]], *, packed: bool) -> bytes:
    """Return a hash."""
    elements = list(chain.from_iterable(pairs))
    if packed:
        return bytes((Form.HASH_LISTPACK,)) + encode_string(encode_listpack(elements))
    return bytes((Form.HASH,)) + encode_length(len(pairs)) + b"".join(map(encode_string, elements))


def encode_sorted_set(members: Sequence[tuple[bytes, float]], *, packed: bool) -> bytes:
    """Return a sorted set; its members come in their order."""
    if packed:
        elements = [element for member, score in members for element in (member, _score_element(score))]
        return bytes((Form.SORTED_SET_LISTPACK,)) + encode_string(encode_listpack(elements))
    parts = [encode_string(member) + _double(score) for member, score in reversed(members)]
    return bytes((Form.SORTED_SET,)) + encode_length(len(members)) + b"".join(parts)


def encode_score(score: float) -> bytes:
    """Return a score as it follows a member of a large sorted set."""
    return _double(score)


def decode_value(data: bytes, spend: Spend, spend_bytes: Spend | None = None) -> Value | StreamValue:
    """Return the value that fills all of the bytes. Raises BadValue, and what the two functions raise."""
    reader = Reader(data, spend, spend_bytes)
    form = reader.byte()
    value = decode_stream(reader, form) if form in (FORM, FORM_BEFORE_7) else _decode(reader, form)
    if reader.left:
        raise BadValue("bytes follow the value")
    if isinstance(value, Value):
        _check(value)
    return value


def _check(value: Value) -> None:
    if value.kind is not Kind.STRING and not value.elements:
        raise BadValue("a collection has no element")
    if value.kind in (Kind.SET, Kind.SORTED_SET, Kind.HASH):
        names = value.elements[::2] if value.kind is Kind.HASH else value.elements
        if len(set(names)) != len(names):
            raise BadValue("an element comes twice")
    if any(map(math.isnan, value.scores)):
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
            return Value(Kind.LIST, list(chain.from_iterable(nodes)))
        case Form.SET:
            return Value(Kind.SET, reader.strings(reader.count()))
        case Form.SET_INTSET:
            return Value(Kind.SET, decode_intset(reader.string(), reader.spend))
        case Form.HASH:
            return Value(Kind.HASH, reader.strings(2 * reader.count(2)))
        case Form.HASH_ZIPMAP | Form.HASH_ZIPLIST | Form.HASH_LISTPACK:
            decode = {Form.HASH_ZIPMAP: decode_zipmap, Form.HASH_ZIPLIST: decode_ziplist}
            elements = decode.get(Form(form), decode_listpack)(reader.string(), reader.spend)
            return Value(Kind.HASH, [element for pair in pairs_of(elements) for element in pair])
        case Form.SORTED_SET:
            flat = reader.strings(reader.count(2), fixed_bytes=8)
            return Value(
                Kind.SORTED_SET, flat[::2], struct.unpack(f"<{len(flat) // 2}d", b"".join(flat[1::2]))
            )
        case Form.SORTED_SET_TEXT:
            members = [(reader.string(), decode_score(reader, form)) for _ in range(reader.count(2))]
            return Value(Kind.SORTED_SET, [member for member, _ in members], [score for _, score in members])
        case Form.SORTED_SET_ZIPLIST | Form.SORTED_SET_LISTPACK:
            decode_pairs = decode_ziplist if form == Form.SORTED_SET_ZIPLIST else decode_listpack
            pairs = list(pairs_of(decode_pairs(reader.string(), reader.spend)))
            scores = [_number(score) for _, score in pairs]
            return Value(Kind.SORTED_SET, [member for member, _ in pairs], scores)
    raise BadValue(f"the form {form} is unknown")


def decode_node(reader: Reader, *, packed: bool) -> list[bytes]:
    """Return the elements of the next node of a list. `packed`: the node says what it is."""
    container = reader.length() if packed else 0
    node = reader.string()
    if container == _PLAIN:
        return [node]
    decode = decode_listpack if container == _PACKED else decode_ziplist
    return decode(node, reader.spend)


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
    bytes_max = _COUNTED_NODE_BYTES_MAX if node_size >= 0 else _NODE_BYTES_MAX[min(-node_size, 5) - 1]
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
