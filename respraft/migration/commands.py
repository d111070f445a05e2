"""Turns the entries of an RDB file into commands. They are idempotent: each entry replaces its key."""

import struct
from collections.abc import Iterator
from typing import Final, TypeAlias

from respraft.rdb.dump import seal
from respraft.rdb.file_reader import Entry, Parts, StreamParts, Text, Whole
from respraft.rdb.streams import GroupValue
from respraft.rdb.values import Kind, Value

Command: TypeAlias = list[bytes | int]

TEXT_BYTES_MAX: Final = 16 << 20
"""A longer string is sent in pieces."""

_ADD: Final = {Kind.LIST: b"RPUSH", Kind.SET: b"SADD", Kind.HASH: b"HSET", Kind.SORTED_SET: b"ZADD"}

_two_longs: Final = struct.Struct(">QQ")


def commands_of(entry: Entry) -> Iterator[Command]:
    """Yield the commands that create a key with its value."""
    key, expire_at, value = entry.key, entry.expire_at, entry.value
    match value:
        case Text(text) if len(text) <= TEXT_BYTES_MAX:
            yield [b"SET", key, text, b"PXAT", expire_at] if expire_at else [b"SET", key, text]
            return
        case Text(text):
            yield [b"SET", key, text[:TEXT_BYTES_MAX]]
            for start in range(TEXT_BYTES_MAX, len(text), TEXT_BYTES_MAX):
                yield [b"APPEND", key, text[start : start + TEXT_BYTES_MAX]]
        case Whole(payload):
            yield [b"RESTORE", key, expire_at, seal(payload), b"REPLACE", b"ABSTTL"]
            return
        case Parts(parts):
            yield [b"DEL", key]
            for part in parts:
                yield [_ADD[part.kind], key, *_arguments(part)]
        case StreamParts():
            yield [b"DEL", key]
            yield from _stream(key, value)
    if expire_at:
        yield [b"PEXPIREAT", key, expire_at]


def _arguments(part: Value) -> list[bytes]:
    if part.kind is not Kind.SORTED_SET:
        return list(part.elements)
    pairs = zip(part.scores, part.elements, strict=True)
    return [arg for score, member in pairs for arg in (b"%r" % score, member)]


def _stream(key: bytes, value: StreamParts) -> Iterator[Command]:
    for node in value.nodes:
        for entry_id, fields in node.entries:
            yield [b"XADD", key, _id(entry_id), *fields]
    stream = value.rest()
    facts: Command = [b"ENTRIESADDED", stream.added, b"MAXDELETEDID", _id(stream.max_deleted_id)]
    yield [b"XSETID", key, _id(stream.last_id), *facts]
    for group in stream.groups:
        yield from _group(key, group)


def _group(key: bytes, group: GroupValue) -> Iterator[Command]:
    read: Command = [] if group.entries_read is None else [b"ENTRIESREAD", group.entries_read]
    yield [b"XGROUP", b"CREATE", key, group.name, _id(group.last_id), *read]
    for consumer in group.consumers:
        yield [b"XGROUP", b"CREATECONSUMER", key, group.name, consumer]
    for pending in group.pending:
        times: Command = [b"TIME", pending.delivered_ms, b"RETRYCOUNT", pending.deliveries]
        claim: Command = [b"XCLAIM", key, group.name, pending.consumer, 0, _id(pending.id)]
        yield [*claim, *times, b"FORCE", b"JUSTID"]


def _id(entry_id: bytes) -> bytes:
    return b"%d-%d" % _two_longs.unpack(entry_id)
