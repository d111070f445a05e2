"""Write an RDB file from the state of a node.

The file has keys, expire times, databases and libraries of functions. An RDB file cannot have users, settings
and scripts. It gets the oldest version that holds all values, which is that of Redis 7.0 for most data.

A large collection is written element by element. So the memory does not grow with the data.
"""

import random
from collections.abc import Callable, Iterator
from itertools import islice
from typing import BinaryIO, Final, TypeVar

import msgspec

from respraft.commands.functions import library_codes
from respraft.commands.objects import encode_value, parts_with_ttls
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
from respraft.rdb.streams import FORM_8_6, FORM_8_8, StreamNode, form_of_stream, reduce_stream, stream_parts
from respraft.rdb.values import Form, encode_score
from respraft.rdb.versions import REDIS_7_0, REDIS_7_4, REDIS_8_6, REDIS_8_8, VALKEY_9, holds, is_valkey
from respraft.replica.applier import META_APPLIED, decode_applied
from respraft.storage.state_interface import StateStore
from respraft.version import VERSION

WHOLE_MAX: Final = 10_000
"""Elements of a collection that is encoded at once."""

PART_ELEMENTS: Final = 1000
"""Elements of a larger collection that are encoded together."""

TRIM_KEYS: Final = 1000
"""After this many keys, the keyspace trims its read cache."""

_SERVERS: Final = {
    REDIS_7_0: "Redis 7.0",
    REDIS_7_4: "Redis 7.4",
    REDIS_8_6: "Redis 8.6",
    REDIS_8_8: "Redis 8.8",
    VALKEY_9: "Valkey 9",
}
_STREAM_VERSIONS: Final = {FORM_8_6: REDIS_8_6, FORM_8_8: REDIS_8_8}

_Element = TypeVar("_Element")


class Exported(msgspec.Struct):
    """What was written."""

    version: int = REDIS_7_0
    time_ms: int = 0
    """The Unix time of the state. What has expired by then is left out."""
    keys: int = 0
    hashes_without_ttls: int = 0
    """Hashes whose fields have lost their TTLs."""
    reduced_streams: int = 0
    """Streams that have lost their idempotent ids, or whose released entries got a consumer."""

    @property
    def server(self) -> str:
        """Return the first server that loads the file."""
        return _SERVERS[self.version]


def export(
    store: StateStore,
    file: BinaryIO,
    advance: Callable[[int], object] = lambda _keys: None,
    newest: int = REDIS_8_8,
) -> Exported:
    """Write all data of a state.

    Args:
        store: The state. Nothing is changed.
        file: A new file.
        advance: Called with the number of keys since the last call.
        newest: The version of the server that is to load the file. What it cannot hold is left out.

    Raises:
        StorageFailed: The state is damaged.
        OSError: The file cannot be written.
    """
    keyspace = Keyspace(store)
    _, _, time_ms = decode_applied(store.get(META + META_APPLIED))
    ctx = Context(keyspace, random.Random())
    ctx.now_ms = ctx.log_time_ms = time_ms
    exported = _survey(ctx, keyspace, newest)
    exported.time_ms = ctx.unix_time.from_log(time_ms)
    writer = RdbWriter(file, exported.version)
    if not is_valkey(exported.version):
        writer.field(b"redis-ver", exported.server.removeprefix("Redis ").encode() + b".0")
    writer.field(b"respraft-ver", VERSION.encode())
    writer.field(b"ctime", b"%d" % (exported.time_ms // 1000))
    for code in library_codes(keyspace.libraries):
        writer.library(code)
    for number in range(DATABASES):
        ctx.use(number)
        if ctx.data.count:
            writer.database(number, ctx.data.count, ctx.data.expiring)
            for key, record in _records(ctx, keyspace, advance):
                value = _value(ctx, key, record, exported.version)
                writer.entry(key, ctx.unix_time.from_log(record.expire_at), value)
                exported.keys += 1
    writer.end()
    return exported


def _survey(ctx: Context, keyspace: Keyspace, newest: int) -> Exported:
    """Return the version that the file needs, which stands at its beginning, and what it cannot hold."""
    found = Exported()
    for number in range(DATABASES):
        ctx.use(number)
        for key, record in _records(ctx, keyspace, lambda _keys: None):
            if record.type == HASH and ctx.open(Hash, key).first_expiry != NEVER:
                if newest < REDIS_7_4:
                    found.hashes_without_ttls += 1
                else:
                    found.version = max(found.version, VALKEY_9 if is_valkey(newest) else REDIS_7_4)
            elif record.type == STREAM:
                stream = describe_stream(ctx, ctx.open(Stream, key), [])
                found.reduced_streams += not holds(newest, _STREAM_VERSIONS.get(form_of_stream(stream), 0))
                kept = form_of_stream(reduce_stream(stream, newest))
                found.version = max(found.version, _STREAM_VERSIONS.get(kept, 0))
    return found


def _records(
    ctx: Context, keyspace: Keyspace, advance: Callable[[int], object]
) -> Iterator[tuple[bytes, Record]]:
    """Yield the keys of the selected database that have not expired."""
    keys = map(without_place, ctx.data.records.keys())
    while batch := list(islice(keys, TRIM_KEYS)):
        ctx.data.prefetch(batch)
        for key in batch:
            if (record := ctx.find(key)) is not None:
                yield key, record
        keyspace.trim()
        advance(len(batch))


def _value(ctx: Context, key: bytes, record: Record, version: int) -> Iterator[bytes]:
    """Yield the value of a key in parts."""
    match record.type:
        case kind if kind == STREAM:
            stream = ctx.open(Stream, key)
            nodes = (StreamNode(*run) for run in stream.runs())
            rest = reduce_stream(describe_stream(ctx, stream, []), version)
            yield from stream_parts(rest, stream.nodes, nodes, keeps_active=version > REDIS_7_0)
            return
        case kind if kind == HASH and version >= REDIS_7_4 and ctx.open(Hash, key).first_expiry != NEVER:
            yield from parts_with_ttls(ctx, ctx.open(Hash, key), version)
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
    yield encode_value(ctx, key, record, version)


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
