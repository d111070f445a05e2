"""Encodes a large reply where it is made: in a worker, or in the turns of a sliced read.

Unpickling, measuring, encoding or freeing a million objects would each hold up the event loop. So it gets a
few hundred strings of bytes instead. The client's protocol is not known here. Both protocols share the bytes
where they do not differ.
"""

from collections.abc import Sequence
from typing import Any, Final, TypeAlias

from respraft.resp.replies import (
    RESP2,
    RESP3,
    ByProtocol,
    EncodedParts,
    FlatMap,
    PairMap,
    Pairs,
    Reply,
    SetReply,
    SimpleString,
    digits_of,
    encode,
    encode_all,
    size_of,
)

LARGE_ELEMENTS: Final = 20_000
"""Replies with fewer elements together stay objects. They are encoded in about 10 ms."""

FEW_ELEMENTS: Final = 8
"""A reply with fewer elements takes longer as `EncodedParts`."""

PART_ELEMENTS: Final = 4096
"""Elements that are encoded at once. A join needs 80 bytes for each of its parts."""

Array: TypeAlias = list[Any] | tuple[Any, ...] | SetReply | FlatMap | Pairs | PairMap

_WRAPPERS: Final = (SetReply, FlatMap, Pairs, PairMap)

_SINGLE: Final = frozenset([bytes, int, SimpleString, type(None)])
_PLAIN: Final = frozenset([bytes, int, list, tuple])


class ArrayEncoder:
    """Encodes one array, set or map, whose elements come in several replies of that type."""

    def __init__(self) -> None:
        self._kind: type = list
        self._count = 0
        self._size = 0
        self._resp2: list[bytes] = []
        self._resp3: list[bytes] = []

    def add(self, part: Array) -> None:
        items = _items_of(part)
        self._kind = type(part)
        self._count += len(items)
        for start in range(0, len(items), PART_ELEMENTS):
            resp2, resp3 = self._encode(items[start : start + PART_ELEMENTS])
            self._resp2.append(resp2)
            self._resp3.append(resp3)

    def reply(self) -> EncodedParts:
        kind, count = self._kind, self._count
        resp2 = b"*%d\r\n" % (2 * count if kind is Pairs else count)
        mark = b"~" if kind is SetReply else b"%" if kind in (FlatMap, PairMap) else b"*"
        resp3 = b"%b%d\r\n" % (mark, count // 2 if kind is FlatMap else count)
        return EncodedParts([resp2, *self._resp2], [resp3, *self._resp3], self._size)

    def _encode(self, items: Sequence[Any]) -> tuple[bytes, bytes]:
        """Return some elements in RESP2 and in RESP3."""
        if self._kind is Pairs and all(type(name) is bytes and type(score) is float for name, score in items):
            self._size += sum([len(name) for name, _ in items])
            scored = [(len(name), name, digits_of(score)) for name, score in items]
            return (
                b"".join([b"$%d\r\n%b\r\n$%d\r\n%b\r\n" % (n, name, len(s), s) for n, name, s in scored]),
                b"".join([b"*2\r\n$%d\r\n%b\r\n,%b\r\n" % each for each in scored]),
            )
        self._size += size_of(list(items))
        if self._kind in (Pairs, PairMap):
            pairs = self._kind(items)
            return encode(pairs, RESP2).partition(b"\n")[2], encode(pairs, RESP3).partition(b"\n")[2]
        resp2 = encode_all(items, RESP2)
        return resp2, resp2 if _is_plain(items) else encode_all(items, RESP3)


def is_large(replies: Sequence[Reply]) -> bool:
    """Tell whether replies have so many elements together that a worker must encode them."""
    return _left_after(replies, LARGE_ELEMENTS) <= 0


def encode_ahead(reply: Reply, *, is_transaction: bool) -> Reply:
    """Return an array, set or map as `EncodedParts`, unless it is small. Return any other reply as it is.

    The reply of a transaction stays a list, because the server adds the replies of local commands to it.
    """
    if is_transaction and type(reply) is list:
        return [each if type(each) in _SINGLE else encode_ahead(each, is_transaction=False) for each in reply]
    if _left_after((reply,), FEW_ELEMENTS) > 0:
        return reply
    if isinstance(reply, ByProtocol):
        return EncodedParts([encode(reply, RESP2)], [encode(reply, RESP3)], size_of(reply))
    if isinstance(reply, dict):
        reply = FlatMap([each for item in reply.items() for each in item])
    assert isinstance(reply, (list, tuple, *_WRAPPERS)), "other replies have no elements"
    encoder = ArrayEncoder()
    encoder.add(reply)
    return encoder.reply()


def _items_of(reply: Any) -> Sequence[Any]:
    """Return the elements of a reply, if it has any."""
    if isinstance(reply, (list, tuple)):
        return reply
    if isinstance(reply, dict):
        return list(reply.items())
    if isinstance(reply, ByProtocol):
        return [reply.resp3]
    return reply.items if isinstance(reply, _WRAPPERS) else ()


def _left_after(replies: Sequence[Any], left: int) -> int:
    """Subtract the replies and all their elements from a number, until nothing is left."""
    left -= len(replies)
    for reply in replies:
        if left <= 0:
            break
        if type(reply) not in _SINGLE:
            left = _left_after(_items_of(reply), left)
    return left


def _is_plain(replies: Sequence[Any]) -> bool:
    """Tell whether replies are the same in both protocols: strings, integers and arrays of them."""
    kinds = set(map(type, replies))
    if not kinds <= _PLAIN:
        return False
    if kinds.isdisjoint((list, tuple)):
        return True
    return _is_plain([item for each in replies if type(each) in (list, tuple) for item in each])
