"""Write an RDB file from the state of a node. Redis 7.0 and later versions load it.

The file has keys, expire times, databases and libraries of functions. An RDB file cannot have users, settings
and scripts. Redis 7.0 has no hash field expiry, so such fields lose their TTL.

A large collection is written element by element. So the memory does not grow with the data.
"""

import random
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final, TypeVar

import msgspec

from respraft import version
from respraft.commands.functions import library_codes
from respraft.commands.objects import encode_value
from respraft.commands.stream_dump import describe_stream
from respraft.engine.context import Context
from respraft.keyspace.hashes import Hash
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.lists import List
from respraft.keyspace.packed_scores import SCORE_BYTES, decode_score
from respraft.keyspace.record import (
    DATABASES,
    HASH,
    LIST,
    META,
    NEVER,
    SET,
    SORTED_SET,
    STREAM,
    STRING,
    Record,
    without_place,
)
from respraft.keyspace.sets import Set
from respraft.keyspace.sorted_sets import SortedSet
from respraft.keyspace.streams import Stream
from respraft.rdb.file_writer import RdbWriter
from respraft.rdb.primitives import encode_length, encode_string
from respraft.rdb.streams import StreamNode, stream_parts
from respraft.rdb.values import Form, encode_score
from respraft.replica.applier import META_APPLIED, decode_applied
from respraft.storage.state_interface import StateStore

WHOLE_MAX: Final = 10_000
"""Elements of a collection that is encoded at once."""

PART_ELEMENTS: Final = 1000
"""Elements of a larger collection that are encoded together."""

TRIM_KEYS: Final = 1000
"""After this many keys, the keyspace trims its read cache."""

_Element = TypeVar("_Element")


class Exported(msgspec.Struct):
    """What was written."""

    keys: int = 0
    hashes_with_ttls: int = 0
    """Hashes whose fields lose their TTL."""


def export(
    store: StateStore, writer: RdbWriter, advance: Callable[[int], object] = lambda _keys: None
) -> Exported:
    """Write all data of a state.

    Args:
        store: The state. Nothing is changed.
        writer: The writer of a new file.
        advance: Called with the number of keys since the last call.

    Raises:
        StorageFailed: The state is damaged.
        OSError: The file cannot be written.
    """
    keyspace = Keyspace(store)
    _, _, time_ms = decode_applied(store.get(META + META_APPLIED))
    ctx = Context(keyspace, random.Random())
    ctx.now_ms = ctx.log_time_ms = time_ms
    writer.field(b"redis-ver", b"7.0.0")
    writer.field(b"respraft-ver", version.VERSION.encode())
    writer.field(b"ctime", b"%d" % (ctx.unix_time.from_log(time_ms) // 1000))
    for code in library_codes(keyspace.libraries):
        writer.library(code)
    exported = Exported()
    for number in range(DATABASES):
        ctx.use(number)
        if ctx.data.count:
            writer.database(number, ctx.data.count, ctx.data.expiring)
            _export_database(ctx, keyspace, writer, exported, advance)
    writer.end()
    return exported


def _export_database(
    ctx: Context,
    keyspace: Keyspace,
    writer: RdbWriter,
    exported: Exported,
    advance: Callable[[int], object],
) -> None:
    keys = map(without_place, ctx.data.records.keys())
    while batch := list(islice(keys, TRIM_KEYS)):
        ctx.data.prefetch(batch)
        for key in batch:
            record = ctx.find(key)
            if record is None:
                continue  # It has expired.
            writer.entry(key, ctx.unix_time.from_log(record.expire_at), _value(ctx, key, record))
            exported.keys += 1
            if record.type == HASH and ctx.open(Hash, key).first_expiry != NEVER:
                exported.hashes_with_ttls += 1
        keyspace.trim()
        advance(len(batch))


def _value(ctx: Context, key: bytes, record: Record) -> Iterator[bytes]:
    """Yield the value of a key in parts."""
    match record.type:
        case kind if kind == STREAM:
            stream = ctx.open(Stream, key)
            nodes = (StreamNode(*run) for run in stream.runs())
            yield from stream_parts(describe_stream(ctx, stream, []), stream.nodes, nodes)
            return
        case kind if kind == STRING or not record.reference:
            pass
        case kind if kind == LIST and len(elements := ctx.open(List, key)) > WHOLE_MAX:
            yield from _large(Form.LIST, len(elements), iter(elements.elements()), encode_string)
            return
        case kind if kind == SET and len(members := ctx.open(Set, key)) > WHOLE_MAX:
            yield from _large(Form.SET, len(members), iter(members.members()), encode_string)
            return
        case kind if kind == HASH and len(fields := ctx.open(Hash, key)) > WHOLE_MAX:
            yield from _large(Form.HASH, len(fields), iter(fields.items()), _encode_pair)
            return
        case kind if kind == SORTED_SET and len(entries := ctx.open(SortedSet, key)) > WHOLE_MAX:
            yield from _large(Form.SORTED_SET, len(entries), iter(entries.entries()), _encode_entry)
            return
    yield encode_value(ctx, key, record)


def _large(
    form: Form, count: int, elements: Iterator[_Element], encode: Callable[[_Element], bytes]
) -> Iterator[bytes]:
    yield bytes((form,)) + encode_length(count)
    while part := b"".join(map(encode, islice(elements, PART_ELEMENTS))):
        yield part


def _encode_pair(pair: tuple[bytes, bytes]) -> bytes:
    return encode_string(pair[0]) + encode_string(pair[1])


def _encode_entry(entry: bytes) -> bytes:
    return encode_string(entry[SCORE_BYTES:]) + encode_score(decode_score(entry))
