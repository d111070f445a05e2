"""Write an RDB file from the state of a node.

The file has keys, expire times, databases and libraries of functions. An RDB file cannot have users, settings
and scripts, and it gets no search indexes. It has the oldest version that holds all values, which is that of
Redis 7.0 for most data.

A large value is written in parts. So the memory does not grow with the data.
"""

import random
from collections.abc import Callable, Iterator, Sequence
from typing import BinaryIO, Final

import msgspec

from respraft.commands.functions import library_codes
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
    STREAM,
    STRING,
    Record,
    decode_record,
    expiry_of,
    reference_of,
    type_of,
    value_start,
    without_place,
)
from respraft.keyspace.slots import slot_of
from respraft.rdb.file_format import SHARD_FIELD
from respraft.rdb.file_writer import RdbWriter
from respraft.rdb.values import encode_text
from respraft.rdb.versions import REDIS_7_0, REDIS_7_4, REDIS_8_6, REDIS_8_8, VALKEY_9, is_valkey
from respraft.replica.applier import META_APPLIED, decode_applied
from respraft.sharding.owners import holders_of
from respraft.storage.state_interface import StateStore
from respraft.version import VERSION

PROGRESS_KEYS: Final = 1000

ROW_CACHE_BYTES: Final = 1 << 20
"""No row is needed again after its key is written."""

_SERVERS: Final = {
    REDIS_7_0: "Redis 7.0",
    REDIS_7_4: "Redis 7.4",
    REDIS_8_6: "Redis 8.6",
    REDIS_8_8: "Redis 8.8",
    VALKEY_9: "Valkey 9",
}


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
    has_json: bool = False
    """Only a server with the module for JSON loads the file."""
    indexes: int = 0
    """Search indexes, which are left out."""
    libraries_differ: bool = False
    """A group has other function libraries than the file."""
    only_group: int = 0
    """The group whose keys it has, if other groups have slots too."""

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
    return export_groups([store], file, advance, newest)


def export_groups(
    stores: Sequence[StateStore], file: BinaryIO, advance: Callable[[int], object], newest: int
) -> Exported:
    """Do what `export` does, for the states of all groups of a cluster. A moving key is written once."""
    exported, states = Exported(), [_opened(store) for store in stores]
    for ctx, keyspace in states:
        _survey(ctx, keyspace, newest, exported)
    exported.time_ms = max([ctx.unix_time.from_log(ctx.now_ms) for ctx, _ in states])
    writer = RdbWriter(file, exported.version)
    if not is_valkey(exported.version):
        writer.field(b"redis-ver", exported.server.removeprefix("Redis ").encode() + b".0")
    writer.field(b"respraft-ver", VERSION.encode())
    writer.field(b"ctime", b"%d" % (exported.time_ms // 1000))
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
            for ctx, keyspace in states:
                for key, stored in _records(ctx, advance):
                    holder = holders[slot_of(key)] if holders else None
                    if holder and keyspace.slots and holder.group != keyspace.slots.group:
                        continue
                    _write(writer, ctx, key, stored, exported.version)
                    exported.keys += 1
    writer.end()
    return exported


def export_libraries(store: StateStore, file: BinaryIO) -> Exported:
    """Write an RDB file that has only the function libraries."""
    writer = RdbWriter(file)
    for code in library_codes(Keyspace(store).libraries):
        writer.library(code)
    writer.end()
    return Exported()


def _opened(store: StateStore) -> tuple[Context, Keyspace]:
    keyspace = Keyspace(store, read_bytes_max=ROW_CACHE_BYTES)
    ctx = Context(keyspace, random.Random())
    ctx.now_ms = ctx.log_time_ms = decode_applied(store.get(META + META_APPLIED))[2]
    return ctx, keyspace


def _survey(ctx: Context, keyspace: Keyspace, newest: int, found: Exported) -> None:
    """Note the version that the file needs, which stands at its beginning, and what it cannot hold."""
    for number in range(DATABASES):
        ctx.use(number)
        if (indexes := indexes_of(ctx.data)) is not None:
            found.indexes += len(indexes.by_name)
        for key, stored in _records(ctx, lambda _keys: None):
            kind = type_of(stored)
            if kind == STRING or (kind == HASH and not stored[0] & PARTS_EXPIRE):
                continue
            version, loses = TYPES[kind].exported_as(ctx, key, newest)
            found.version = max(found.version, version)
            found.hashes_without_ttls += loses and kind == HASH
            found.reduced_streams += loses and kind == STREAM
            found.has_json |= kind == JSON
            _trim(keyspace)


def _records(ctx: Context, advance: Callable[[int], object]) -> Iterator[tuple[bytes, bytes]]:
    """Yield the keys of the selected database that have not expired, with their stored records."""
    count = 0
    for count, (placed, stored) in enumerate(ctx.data.records.items(held=False), 1):
        if ctx.is_live(stored):
            yield without_place(placed), stored
        if not count % PROGRESS_KEYS:
            advance(PROGRESS_KEYS)
    advance(count % PROGRESS_KEYS)


def _write(writer: RdbWriter, ctx: Context, key: bytes, stored: bytes, version: int) -> None:
    expire_at = ctx.unix_time.from_log(expiry_of(stored))
    if type_of(stored) == STRING and not reference_of(stored):
        writer.entry(key, expire_at, (encode_text(stored[value_start(stored) :]),))
    else:
        writer.entry(key, expire_at, _parts(ctx, key, decode_record(stored), version))


def _parts(ctx: Context, key: bytes, record: Record, version: int) -> Iterator[bytes]:
    for part in TYPES[record.type].export(ctx, key, record, version):
        yield part
        _trim(ctx.keyspace)


def _trim(keyspace: Keyspace) -> None:
    keyspace.cache.unpin()
    keyspace.cache.trim()
