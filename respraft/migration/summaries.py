"""Reduces a key to a few bytes that do not depend on its encoding, so that two copies can be compared."""

import struct
from collections.abc import Iterable
from contextlib import suppress
from hashlib import blake2b
from typing import Final, NamedTuple

from msgspec import msgpack

from respraft.json.text import normalized
from respraft.rdb.file_reader import Entry, Json, Parts, StreamParts, Text, Unknown, Whole
from respraft.rdb.streams import GroupValue, StreamNode, StreamValue
from respraft.rdb.values import Kind, Value, decode_value, version_for
from respraft.resp.errors import ReplyError

DIGEST_BYTES: Final = 16

STRING: Final = "string"
HASH: Final = "hash"
STREAM: Final = "stream"

_TYPES: Final = {Kind.LIST: "list", Kind.SET: "set", Kind.SORTED_SET: "zset", Kind.HASH: HASH}

_HYPERLOGLOG: Final = (b"HYLL\0\0\0\0", b"HYLL\1\0\0\0")
"""How a dense and a sparse one begin."""
_CACHED_COUNT: Final = slice(8, 16)
"""The part of a HyperLogLog that a read changes."""

_encode: Final = msgpack.Encoder().encode
_score: Final = struct.Struct(">d").pack


class Summary(NamedTuple):
    type: str
    expire_at: int
    """Unix ms; 0: none."""
    length: int
    """Bytes of a string, or elements."""
    value: bytes
    """A digest."""
    rest: bytes = b""
    """A digest of the TTLs of a hash's fields, or of a stream's consumer groups."""


def summary_of(entry: Entry, now_ms: int) -> Summary | None:
    """Return the summary of a key, without what has expired at a Unix time. None: nothing is left."""
    expire_at, value = entry.expire_at, entry.value
    if 0 < expire_at <= now_ms:
        return None
    match value:
        case Text(text):
            length = len(text)
            if text.startswith(_HYPERLOGLOG):
                text = text[: _CACHED_COUNT.start] + text[_CACHED_COUNT.stop :]
            return Summary(STRING, expire_at, length, digest(text))
        case Json(text):
            with suppress(ReplyError):  # Servers spell numbers and escapes in different ways.
                text = normalized(text, lambda _elements: None)
            return Summary("JSON", expire_at, len(text), digest(text))
        case Whole(data):
            whole = decode_value(data, lambda _elements: None, None, version_for(data))
            assert isinstance(whole, Value), "a stream comes decoded"
            return _collection([whole], expire_at, now_ms)
        case StreamValue():
            return _stream(StreamParts(iter(value.nodes), lambda: value), expire_at)
        case Parts(parts):
            return _collection(parts, expire_at, now_ms)
        case StreamParts():
            return _stream(value, expire_at)
        case Unknown(name):
            return Summary(name, expire_at, 0, b"")


def digest(data: bytes) -> bytes:
    return blake2b(data, digest_size=DIGEST_BYTES).digest()


def _collection(parts: Iterable[Value], expire_at: int, now_ms: int) -> Summary | None:
    """The digest is a sum over the elements, because only a list has the same order everywhere."""
    kind, length, total, times = Kind.LIST, 0, 0, 0
    for part in parts:
        kind, elements = part.kind, part.elements
        if kind is Kind.LIST:
            elements = [b"%d %b" % pair for pair in enumerate(elements, length)]
        elif kind is Kind.SORTED_SET:  # Adding 0.0 removes the sign of -0.
            elements = [_score(score + 0.0) + name for name, score in zip(elements, part.scores, strict=True)]
        elif kind is Kind.HASH:
            timed = zip(elements[::2], elements[1::2], part.expire_times or [0] * len(elements), strict=False)
            live = [field for field in timed if not 0 < field[2] <= now_ms]
            elements = [_encode((field, text)) for field, text, _ in live]
            times += _sum([b"%d %b" % (time_ms, field) for field, _, time_ms in live if time_ms])
        length += len(elements)
        total += _sum(elements)
    return Summary(_TYPES[kind], expire_at, length, _short(total), _short(times)) if length else None


def _sum(elements: Iterable[bytes]) -> int:
    return sum([int.from_bytes(digest(element), "big") for element in elements])


def _short(total: int) -> bytes:
    return (total % (1 << 8 * DIGEST_BYTES)).to_bytes(DIGEST_BYTES, "big") if total else b""


def _stream(value: StreamParts, expire_at: int) -> Summary:
    entries = _entries(value.nodes)
    stream: StreamValue = value.rest()
    facts = entries, stream.last_id, stream.max_deleted_id, stream.added
    groups = _short(_sum(map(_group, stream.groups)))
    return Summary(STREAM, expire_at, stream.length, digest(_encode(facts)), groups)


def _entries(nodes: Iterable[StreamNode]) -> bytes:
    entries = blake2b(digest_size=DIGEST_BYTES)
    for node in nodes:
        for entry in node.entries:
            entries.update(_encode(entry))
    return entries.digest()


def _group(group: GroupValue) -> bytes:
    """Leave out what Redis does not replicate exactly: idle times, entries read, and idle consumers."""
    pending = [(each.id, each.consumer, each.deliveries) for each in group.pending]
    return _encode((group.name, group.last_id, pending, sorted(group.released)))
