"""Write an RDB file from the state of a node.

The file has keys, expire times, databases and libraries of functions. An RDB file cannot have users, settings
and scripts, and it gets no search indexes. It has the oldest version that holds all values, which is that of
Redis 7.0 for most data.

A large value is written in parts. So the memory does not grow with the data.
"""

import random
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import BinaryIO, Final

from respraft.commands.functions import library_codes
from respraft.commands.types.of_redis import StreamType
from respraft.commands.types.table import TYPES
from respraft.engine.context import Context
from respraft.keyspace.indexes import indexes_of
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.record import (
    DATABASES,
    HASH,
    JSON,
    META,
    PARTS_EXPIRE,
    PLACE_BYTES,
    STREAM,
    STRING,
    Record,
    decode_record,
    type_of,
)
from respraft.keyspace.slots import slot_of
from respraft.migration.exported import Exported
from respraft.rdb.file_format import NARROW_FIELD, SHARD_FIELD
from respraft.rdb.file_writer import RdbWriter
from respraft.rdb.listpack import NARROW, WIDE
from respraft.rdb.versions import REDIS_7_0, REDIS_8_8, is_valkey
from respraft.replica.applier import META_APPLIED, decode_applied
from respraft.sharding.owners import holders_of
from respraft.storage.state_interface import StateStore
from respraft.version import VERSION

PROGRESS_KEYS: Final = 1000

ROW_CACHE_BYTES: Final = 1 << 20
"""No row is needed again after its key is written."""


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
    return export_groups([store], file, advance, newest)


def export_groups(
    stores: Sequence[StateStore], file: BinaryIO, advance: Callable[[int], object], newest: int
) -> Exported:
    """Do what `export` does, for the states of all groups of a cluster. A moving key is written once."""
    exported, states = Exported(), [_opened(store) for store in stores]
    for store, (ctx, _) in zip(stores, states, strict=True):
        _survey(store, ctx, newest, exported)
    exported.time_ms = max([ctx.unix_time.from_log(ctx.now_ms) for ctx, _ in states])
    version, keys = exported.version, 0
    writer = RdbWriter(file, version)
    if not is_valkey(exported.version):
        writer.field(b"redis-ver", exported.server.removeprefix("Redis ").encode() + b".0")
    writer.field(b"respraft-ver", VERSION.encode())
    writer.field(b"ctime", b"%d" % (exported.time_ms // 1000))
    exported.is_narrow = _is_narrow(stores[0], version, newest)
    if exported.is_narrow:
        writer.field(NARROW_FIELD, b"1")
    streams = StreamType(NARROW if exported.is_narrow else WIDE)
    slots = states[0][1].slots
    if len(states) == 1 and slots and any(each.group != slots.group for each in slots.map.ranges):
        exported.only_group = slots.group
        writer.field(SHARD_FIELD, b"%d" % slots.group)
    # Redis loads no file in which two libraries have the same function, so those of groups are not merged.
    serving = [each for _, each in states if each.slots is None or each.slots.group in each.slots.owners]
    codes, *others = [list(library_codes(each.libraries)) for each in serving or [states[0][1]]]
    exported.libraries_differ = any(set(other) != set(codes) for other in others)
    for code in codes:
        writer.library(code)
    holders = holders_of([each.slots.map for _, each in states if each.slots]) if len(states) > 1 else []
    for number in range(DATABASES):
        for ctx, _ in states:
            ctx.use(number)
        if count := sum([ctx.data.count for ctx, _ in states]):
            writer.database(number, count, sum([ctx.data.expiring for ctx, _ in states]))
            for store, (ctx, keyspace) in zip(stores, states, strict=True):
                key_at = len(ctx.data.records.prefix) + PLACE_BYTES
                for row, stored in _records(store, ctx, advance):
                    key = row[key_at:]
                    holder = holders[slot_of(key)] if holders else None
                    if holder is None or keyspace.slots is None or holder.group == keyspace.slots.group:
                        _write(writer, ctx, key, decode_record(stored), version, streams)
                        keys += 1
    exported.keys, exported.disputed_stream = keys, streams.disputed_key
    writer.end()
    return exported


def export_libraries(store: StateStore, file: BinaryIO) -> Exported:
    """Write an RDB file that has only the function libraries."""
    writer = RdbWriter(file)
    for code in library_codes(Keyspace(store).libraries):
        writer.library(code)
    writer.end()
    return Exported()


def _is_narrow(store: StateStore, version: int, newest: int) -> bool:
    """Choose the back-lengths for the server that is named, or else for the one that was replaced."""
    if newest != REDIS_8_8:
        return is_valkey(newest)
    return version == REDIS_8_8 or store.get(META + NARROW_FIELD) is not None


def _opened(store: StateStore) -> tuple[Context, Keyspace]:
    keyspace = Keyspace(store, read_bytes_max=ROW_CACHE_BYTES)
    ctx = Context(keyspace, random.Random())
    ctx.now_ms = ctx.log_time_ms = decode_applied(store.get(META + META_APPLIED))[2]
    return ctx, keyspace


def _survey(store: StateStore, ctx: Context, newest: int, found: Exported) -> None:
    """Note the version that the file needs, which stands at its beginning, and what it cannot hold."""
    for number in range(DATABASES):
        ctx.use(number)
        if (indexes := indexes_of(ctx.data)) is not None:
            found.indexes += len(indexes.by_name)
        for _, stored in _records(store, ctx, lambda _keys: None):
            kind = type_of(stored)
            if kind == STRING or (kind == HASH and not stored[0] & PARTS_EXPIRE):
                continue
            if kind == JSON:
                found.has_json = True
            version, loses = TYPES[kind].exported_as(ctx, decode_record(stored), newest)
            if version > REDIS_7_0 or loses:
                found.version = max(found.version, version)
                found.hashes_without_ttls += loses and kind == HASH
                found.reduced_streams += loses and kind == STREAM
            _trim(ctx.keyspace)


def _records(
    store: StateStore, ctx: Context, advance: Callable[[int], object]
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the store's rows of the selected database's keys that have not expired."""
    if not ctx.data.count:
        return
    prefix, count = ctx.data.records.prefix, 0
    for row, stored in store.begin_scan(prefix).result():
        if not row.startswith(prefix):
            break
        if ctx.is_live(stored):
            yield row, stored
        count += 1
        if count == PROGRESS_KEYS:
            _trim(ctx.keyspace)
            advance(count)
            count = 0
    advance(count)


def _write(
    writer: RdbWriter, ctx: Context, key: bytes, record: Record, version: int, streams: StreamType
) -> None:
    parts = (streams if record.type == STREAM else TYPES[record.type]).export(ctx, key, record, version)
    if len(record.reference):
        parts = _trimming(parts, ctx.keyspace)
    writer.entry(key, ctx.unix_time.from_log(record.expire_at), parts)


def _trimming(parts: Iterable[bytes], keyspace: Keyspace) -> Iterator[bytes]:
    for part in parts:
        yield part
        _trim(keyspace)


def _trim(keyspace: Keyspace) -> None:
    keyspace.cache.unpin()
    keyspace.cache.trim()
