"""Reduces a key to a few bytes that do not depend on its encoding, so that two copies can be compared."""

import struct
from collections.abc import Iterable
from contextlib import suppress
from typing import Final, NamedTuple

from msgspec import msgpack
from xxhash import xxh3_128_digest, xxh3_128_intdigest

from respraft.json.text import normalized
from respraft.rdb.file_reader import Entry, Json, Parts, StreamParts, Text, Whole
from respraft.rdb.primitives import spend_nothing
from respraft.rdb.streams import GroupValue, StreamNode, StreamValue
from respraft.rdb.values import Kind, Value, decode_value
from respraft.resp.errors import ReplyError

DIGEST_BYTES: Final = 16

STRING: Final = "string"
HASH: Final = "hash"
STREAM: Final = "stream"

_TYPES: Final = {Kind.LIST: "list", Kind.SET: "set", Kind.SORTED_SET: "zset", Kind.HASH: HASH}

_HYPERLOGLOG: Final = (b"\0\0\0\0", b"\1\0\0\0")
"""What follows HYLL in a dense and in a sparse one."""
_CACHED_COUNT: Final = slice(8, 16)
"""The part of a HyperLogLog that a read changes."""

_digest: Final = xxh3_128_digest
_summand: Final = xxh3_128_intdigest
_encode: Final = msgpack.Encoder().encode
_score: Final = struct.Struct(">d").pack


class Summary(NamedTuple):
    """The functions here return it as MessagePack, and only those that differ are decoded."""

    type: str
    expire_at: int
    """Unix ms; 0: none."""
    length: int
    """Bytes of a string, or elements."""
    value: bytes
    """A digest."""
    rest: bytes
    """A digest of the TTLs of a hash's fields, or of a stream's consumer groups."""


def summary_of(entry: Entry, now_ms: int) -> bytes | None:
    """Return the summary of a key, without what has expired at a Unix time. None: nothing is left."""
    expire_at, value = entry.expire_at, entry.value
    if 0 < expire_at <= now_ms:
        return None
    if isinstance(value, Text):
        return summary_of_text(value.value, expire_at)
    if isinstance(value, Whole):
        whole = decode_value(value.value, spend_nothing)
        assert isinstance(whole, Value), "a stream comes decoded"
        return _collection([whole], expire_at, now_ms)
    if isinstance(value, Parts):
        return _collection(value.parts, expire_at, now_ms)
    if isinstance(value, StreamValue):
        return _stream(_entries(value.nodes), value, expire_at)
    if isinstance(value, StreamParts):
        return _stream(_entries(value.nodes), value.rest(), expire_at)
    if isinstance(value, Json):
        text = value.text
        with suppress(ReplyError):  # Servers spell numbers and escapes in different ways.
            text = normalized(text, spend_nothing)
        return _summary("JSON", expire_at, len(text), _digest(text))
    return _summary(value.name, expire_at, 0, b"")


def summary_of_text(text: bytes, expire_at: int = 0) -> bytes:
    length = len(text)
    if text.startswith(b"HYLL") and text[4:8] in _HYPERLOGLOG:
        text = text[: _CACHED_COUNT.start] + text[_CACHED_COUNT.stop :]
    return _summary(STRING, expire_at, length, _digest(text))


def _summary(name: str, expire_at: int, length: int, value: bytes, rest: int = 0) -> bytes:
    return _encode((name, expire_at, length, value, _short(rest)))


def _short(total: int) -> bytes:
    return (total % (1 << 8 * DIGEST_BYTES)).to_bytes(DIGEST_BYTES, "big") if total else b""


def _collection(parts: Iterable[Value], expire_at: int, now_ms: int) -> bytes | None:
    """The digest is a sum over the elements, because only a list has the same order everywhere."""
    kind, length, total, times = Kind.LIST, 0, 0, 0
    for part in parts:
        kind, elements, has_times = part.kind, part.elements, len(part.expire_times) > 0
        for at in range(len(elements) // 2 if kind is Kind.HASH else len(elements)):
            if kind is Kind.HASH:
                field, time_ms = elements[2 * at], part.expire_times[at] if has_times else 0
                if 0 < time_ms <= now_ms:
                    continue
                if time_ms:
                    times += _summand(b"%d %b" % (time_ms, field))
                element = b"%d %b%b" % (len(field), field, elements[2 * at + 1])
            elif kind is Kind.SORTED_SET:  # Adding 0.0 removes the sign of -0.
                element = _score(part.scores[at] + 0.0) + elements[at]
            else:
                element = b"%d %b" % (length, elements[at]) if kind is Kind.LIST else elements[at]
            length += 1
            total += _summand(element)
    return _summary(_TYPES[kind], expire_at, length, _short(total), times) if length else None


def _stream(entries: int, stream: StreamValue, expire_at: int) -> bytes:
    facts, groups = (_short(entries), stream.last_id, stream.max_deleted_id, stream.added), 0
    for group in stream.groups:
        groups += _summand(_group(group))
    return _summary(STREAM, expire_at, stream.length, _digest(_encode(facts)), groups)


def _entries(nodes: Iterable[StreamNode]) -> int:
    """Their ids give the order."""
    entries = 0
    for node in nodes:
        for entry in node.entries:
            entries += _summand(_encode(entry))
    return entries


def _group(group: GroupValue) -> bytes:
    """Leave out what Redis does not replicate exactly: idle times, entries read, and idle consumers."""
    pending = [(each.id, each.consumer, each.deliveries) for each in group.pending]
    return _encode((group.name, group.last_id, pending, sorted(group.released)))
