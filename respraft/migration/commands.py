"""Turns the entries of an RDB file into commands, and divides large commands.

The commands of an entry are idempotent: they replace its key.
"""

import struct
import tempfile
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from typing import IO, Final, TypeAlias

from msgspec import msgpack

from respraft.byte_strings import total_length
from respraft.commands.registry import KEYSPACE
from respraft.commands.streams import iid_of
from respraft.engine.catalog.definition import keys_of
from respraft.rdb.dump import seal
from respraft.rdb.file_reader import (
    PART_ELEMENTS,
    WHOLE_BYTES_MAX,
    WHOLE_STREAM_ELEMENTS_MAX,
    Entry,
    Json,
    Parts,
    StreamParts,
    Text,
    Whole,
)
from respraft.rdb.foreign import encode_json
from respraft.rdb.primitives import as_integer
from respraft.rdb.streams import GroupValue, StreamValue, encode_stream
from respraft.rdb.values import Form, Kind, Value, version_for
from respraft.resp.errors import ReplyError

Command: TypeAlias = list[bytes | int]

TEXT_BYTES_MAX: Final = 4 << 20
"""A longer string is sent in pieces."""

_ADD: Final = {Kind.LIST: b"RPUSH", Kind.SET: b"SADD", Kind.HASH: b"HSET", Kind.SORTED_SET: b"ZADD"}

_REPEATS: Final = {
    **dict.fromkeys((b"DEL", b"UNLINK"), (1, 1)),
    **dict.fromkeys((b"RPUSH", b"LPUSH", b"RPUSHX", b"LPUSHX", b"SADD", b"SREM", b"HDEL"), (2, 1)),
    **dict.fromkeys((b"ZREM", b"XDEL", b"PFADD"), (2, 1)),
    **dict.fromkeys((b"HSET", b"HMSET", b"ZADD"), (2, 2)),
    b"XACK": (3, 1),
}
"""Commands that do the same in parts: where their repeated arguments begin, and how many belong together."""

_WITH_FIELDS: Final = {b"HPEXPIREAT": 1, b"HGETEX": 1, b"HSETEX": 2}
"""Commands that have FIELDS and options, each with the number of arguments for a field."""

_ZADD_OPTIONS: Final = frozenset({b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR"})
_XADD_OPTIONS: Final = {
    **dict.fromkeys((b"NOMKSTREAM", b"KEEPREF", b"DELREF", b"ACKED"), 0),
    **dict.fromkeys((b"MAXLEN", b"MINID", b"LIMIT", b"IDMPAUTO"), 1),
    b"IDMP": 2,
}
"""Each with the number of its values."""
_XADD_OPTIONS_END: Final = 14
_REWRITTEN: Final = frozenset({b"LIMIT", b"IDMP", b"IDMPAUTO"})
"""An XADD without these options passes as it is."""

_UNIT_MS: Final = {b"EXPIRE": 1000, b"SETEX": 1000, b"EX": 1000, b"PEXPIRE": 1, b"PSETEX": 1, b"PX": 1}
_TIME_MS_MAX: Final = (1 << 63) - 1

_NO_ID: Final = bytes(16)

_two_longs: Final = struct.Struct(">QQ")


def commands_of(entry: Entry, scratch: Path | None = None) -> Iterator[Command]:
    """Yield the commands that create a key with its value. A large stream waits in `scratch`."""
    key, expire_at, value = entry.key, entry.expire_at, entry.value
    match value:
        case Text(text) if len(text) <= TEXT_BYTES_MAX:
            yield [b"SET", key, text, b"PXAT", expire_at] if expire_at else [b"SET", key, text]
            return
        case Text(text):
            yield from _long_text([b"SET", key, text])
        case Whole(payload):
            yield _restore(key, expire_at, payload)
            return
        case StreamValue():
            yield _restore(key, expire_at, encode_stream(_with_entries_read(value), keeps_active=True))
            return
        case Json(text):
            yield _restore(key, expire_at, bytes((Form.MODULE,)) + encode_json(text))
            return
        case Parts(parts):
            yield [b"DEL", key]
            for part in parts:
                yield [_ADD[part.kind], key, *_arguments(part)]
                yield from _field_ttls(key, part)
        case StreamParts():
            with tempfile.SpooledTemporaryFile(
                TEXT_BYTES_MAX, dir=str(scratch) if scratch else None
            ) as spool:
                yield from _stream(key, value, spool)
    if expire_at:
        yield [b"PEXPIREAT", key, expire_at]


def divided(args: list[bytes]) -> Iterator[Command]:
    """Yield commands that do what one of the source has done, in a form and size that a node takes."""
    name = args[0].upper()
    if name == b"XADD":
        for arg in args[2 : min(len(args) - 3, _XADD_OPTIONS_END)]:
            if arg[:9].upper() in _REWRITTEN:
                yield from _xadd(args)
                return
        yield [*args]
    elif name == b"XTRIM":
        options, at = _stream_options(args)
        yield [*args[:2], *chain(*options.values()), *args[at:]]
    elif name in _WITH_FIELDS:
        yield _fields_last(args, _WITH_FIELDS[name])
    elif len(args) <= PART_ELEMENTS and total_length(args) <= TEXT_BYTES_MAX:
        yield [*args]
    elif name in (b"MSET", b"MSETNX"):  # The source passes MSETNX on only if it has set the keys.
        for key, text in zip(args[1::2], args[2::2], strict=False):
            yield from _long_text([b"SET", key, text])
    elif name in (b"SET", b"SETNX", b"GETSET", b"APPEND") and len(args) > 2:
        yield from _long_text(args)
    elif name == b"SETRANGE" and len(args) == 4 and (offset := as_integer(args[2])) is not None:
        for start in range(0, len(args[3]), TEXT_BYTES_MAX):
            yield [name, args[1], offset + start, args[3][start : start + TEXT_BYTES_MAX]]
    elif name in _REPEATS:
        start, step = _REPEATS[name]
        while name == b"ZADD" and start < len(args) and args[start].upper() in _ZADD_OPTIONS:
            start += 1
        yield from _in_parts(args, start, step)
    else:
        yield [*args]


def with_expire_time(args: list[bytes], executed_ms: int) -> list[bytes]:
    """Return a command of Redis before 7 with an expire time for its TTL, which began at a Unix time."""
    name, words = args[0].upper(), [arg[:10].upper() for arg in args[3:]]

    def end(ttl: bytes, unit: bytes) -> bytes:
        return b"%d" % min(executed_ms + (as_integer(ttl) or 0) * _UNIT_MS[unit], _TIME_MS_MAX)

    if name in (b"EXPIRE", b"PEXPIRE") and len(args) == 3:
        return [b"PEXPIREAT", args[1], end(args[2], name)]
    if name in (b"SETEX", b"PSETEX") and len(args) == 4:
        return [b"SET", args[1], args[3], b"PXAT", end(args[2], name)]
    if name == b"RESTORE" and len(args) > 3 and args[2] != b"0" and b"ABSTTL" not in words[1:]:
        return [*args[:2], end(args[2], b"PX"), *args[3:], b"ABSTTL"]
    for at, word in enumerate(words[:-1] if name == b"SET" else (), 3):
        if word in (b"EX", b"PX"):
            return [*args[:at], b"PXAT", end(args[at + 1], word), *args[at + 2 :]]
    return args


def name_of(command: Command) -> str:
    """Return the name of a command, for messages."""
    name = command[0]
    assert isinstance(name, bytes), "a command begins with its name"
    return repr(name[:50].upper())[2:-1]


def keys_named(database: int, args: list[bytes]) -> list[tuple[int | None, bytes]]:
    """Return the keys of a command, with their databases."""
    name = args[0].upper()
    definition = KEYSPACE.find(args)
    if definition is None or len(args) < definition.args_min:
        return []
    if name == b"MOVE":
        return [(database, args[1]), (as_integer(args[2]), args[1])]
    if name == b"COPY" and b"DB" in (options := [arg.upper() for arg in args[3:-1]]):
        return [(database, args[1]), (as_integer(args[4 + options.index(b"DB")]), args[2])]
    try:
        return [(database, key) for key in keys_of(definition, args)]
    except ReplyError:
        return []  # The cluster refuses the command, too.


def _fields_last(args: list[bytes], step: int) -> Command:
    """Redis 8 takes options after the fields, and passes them on there."""
    at = next((at for at in range(2, len(args) - 1) if args[at].upper() == b"FIELDS"), 0)
    count = as_integer(args[at + 1]) if at else None
    if count is None or count < 1:
        return [*args]
    end = at + 2 + count * step
    return [*args[:at], *args[end:], *args[at:end]]


def _stream_options(args: list[bytes]) -> tuple[dict[bytes, list[bytes]], int]:
    """Return the options of XADD or XTRIM, and where they end.

    Redis passes a trim with `~` on as an exact one. Its LIMIT stays, and a replica ignores it.
    """
    options: dict[bytes, list[bytes]] = {}
    at = 2
    while at < len(args) and (word := args[at].upper()) in _XADD_OPTIONS:
        end = at + 1 + _XADD_OPTIONS[word]
        end += word in (b"MAXLEN", b"MINID") and args[at + 1 : at + 2] in ([b"="], [b"~"])
        options[word], at = args[at:end], end
    options.pop(b"LIMIT", None)
    return options, at


def _xadd(args: list[bytes]) -> Iterator[Command]:
    """Redis passes IDMP on with the id that it has chosen. A client may not send both.

    It passes on a duplicate too, with `*`. That has changed nothing, but a copy that lags would add it.
    """
    options, at = _stream_options(args)
    idempotent = options.pop(b"IDMP", None) or options.pop(b"IDMPAUTO", None)
    if idempotent is None:
        yield [*args[:2], *chain(*options.values()), *args[at:]]
        return
    if len(args) < at + 3 or (len(args) - at) % 2 == 0:
        yield [*args]
        return
    if args[at] == b"*":
        return
    key, entry_id, fields = args[1], args[at], args[at + 1 :]
    yield [b"XADD", key, *options.pop(b"NOMKSTREAM", []), entry_id, *fields]
    yield [b"XIDMPRECORD", key, idempotent[1], *(idempotent[2:] or [iid_of(fields)]), entry_id]
    if b"MAXLEN" in options or b"MINID" in options:  # This may remove the new entry, so it comes last.
        yield [b"XTRIM", key, *chain(*options.values())]


def _in_parts(args: list[bytes], start: int, step: int) -> Iterator[Command]:
    begin, size = start, 0
    for end in range(start + step, len(args), step):
        size += sum(map(len, args[end - step : end]))
        if end - begin >= PART_ELEMENTS or size > WHOLE_BYTES_MAX:
            yield [*args[:start], *args[begin:end]]
            begin, size = end, 0
    yield [*args[:start], *args[begin:]]


def _long_text(args: list[bytes]) -> Iterator[Command]:
    """Yield a command with the beginning of its string, and then the rest. The TTL comes last."""
    name, key, text, *options = args
    if options[:1] and options[0].upper().startswith(b"IF"):  # The condition has held, and may be as long.
        options = options[2:]
    timed = next((at for at, option in enumerate(options[:-1]) if option.upper() == b"PXAT"), None)
    kept = options if timed is None else options[:timed] + options[timed + 2 :]
    yield [name, key, text[:TEXT_BYTES_MAX], *kept]
    for start in range(TEXT_BYTES_MAX, len(text), TEXT_BYTES_MAX):
        yield [b"APPEND", key, text[start : start + TEXT_BYTES_MAX]]
    if timed is not None:
        yield [b"PEXPIREAT", key, options[timed + 1]]


def _restore(key: bytes, expire_at: int, value: bytes) -> Command:
    return [b"RESTORE", key, expire_at, seal(value, version_for(value)), b"REPLACE", b"ABSTTL"]


def _field_ttls(key: bytes, part: Value) -> Iterator[Command]:
    fields: dict[int, list[bytes]] = {}
    for at, expire_at in enumerate(part.expire_times):
        if expire_at:
            fields.setdefault(expire_at, []).append(part.elements[2 * at])
    for expire_at, names in fields.items():  # In a listpack, each one moves in front of those before it.
        yield [b"HPEXPIREAT", key, expire_at, b"FIELDS", len(names), *reversed(names)]


def _arguments(part: Value) -> list[bytes]:
    if part.kind is not Kind.SORTED_SET:
        return list(part.elements)
    pairs = zip(part.scores, part.elements, strict=True)
    return [arg for score, member in pairs for arg in (b"%r" % score, member)]


def _stream(key: bytes, value: StreamParts, spool: IO[bytes]) -> Iterator[Command]:
    """Restore the stream without its entries, and add them then.

    Only RESTORE can make an entry pending that was deleted. But the groups follow the entries in the file, so
    the entries wait in `spool`.
    """
    nodes, first_id = 0, b""
    for node in value.nodes:
        first_id = first_id or node.entries[0][0]
        data = msgpack.encode(node.entries)
        spool.write(len(data).to_bytes(8, "big") + data)
        nodes += 1
    stream = _with_entries_read(value.rest()._replace(first_id=first_id or _NO_ID))
    claimed: set[bytes] = set()  # Pending entries that are too many for one RESTORE.
    if sum([len(group.pending) for group in stream.groups]) > WHOLE_STREAM_ELEMENTS_MAX:
        pending = {each.id for group in stream.groups for each in group.pending}
        claimed = {entry_id for entry_id, _ in _spooled(spool, nodes) if entry_id in pending}
    groups = [
        group._replace(pending=[each for each in group.pending if each.id not in claimed])
        for group in stream.groups
    ]
    removed = max(0, stream.added - stream.length)  # XSETID would refuse a count that has wrapped around.
    empty = StreamValue([], 0, _NO_ID, _NO_ID, _NO_ID, removed, groups, stream.producers)
    yield _restore(key, 0, encode_stream(empty, keeps_active=True))
    for entry_id, fields in _spooled(spool, nodes):
        yield [b"XADD", key, _id(entry_id), *fields]
    yield [b"XSETID", key, _id(stream.last_id), b"MAXDELETEDID", _id(stream.max_deleted_id)]
    for group in stream.groups:
        yield from _claims(key, group, claimed)


def _with_entries_read(stream: StreamValue) -> StreamValue:
    """Give the groups of Redis 6 the count that a newer Redis derives when it loads them."""
    groups = []
    for group in stream.groups:
        read = group.entries_read
        if read is None and (not stream.length or group.last_id == stream.last_id):
            read = stream.length
        elif read is None and group.last_id <= stream.first_id:
            read = int(group.last_id == stream.first_id)
        groups.append(group._replace(entries_read=read))
    return stream._replace(groups=groups) if groups else stream


def _spooled(spool: IO[bytes], nodes: int) -> Iterator[tuple[bytes, list[bytes]]]:
    spool.seek(0)
    for _ in range(nodes):
        yield from msgpack.decode(spool.read(int.from_bytes(spool.read(8), "big")))


def _claims(key: bytes, group: GroupValue, claimed: set[bytes]) -> Iterator[Command]:
    for pending in group.pending:
        if pending.id in claimed:
            times: Command = [b"TIME", pending.delivered_ms, b"RETRYCOUNT", pending.deliveries]
            claim: Command = [b"XCLAIM", key, group.name, pending.consumer, 0, _id(pending.id)]
            yield [*claim, *times, b"FORCE", b"JUSTID"]


def _id(entry_id: bytes) -> bytes:
    return b"%d-%d" % _two_longs.unpack(entry_id)
