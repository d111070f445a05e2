"""Write an RDB file from the state of a node.

The file has keys, expire times, databases and libraries of functions. An RDB file cannot have users, settings
and scripts, and it gets no search indexes. It has the oldest version that holds all values, which is that of
Redis 7.0 for most data.

A large collection is written element by element. So the memory does not grow with the data.
"""

import random
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import BinaryIO, Final

import msgspec

from respraft.commands.functions import library_codes
from respraft.commands.types.table import TYPES
from respraft.engine.context import Context
from respraft.keyspace.indexes import indexes_of
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.record import DATABASES, HASH, JSON, META, STREAM, Record, without_place
from respraft.keyspace.slots import slot_of
from respraft.rdb.file_writer import RdbWriter
from respraft.rdb.versions import REDIS_7_0, REDIS_7_4, REDIS_8_6, REDIS_8_8, VALKEY_9, is_valkey
from respraft.replica.applier import META_APPLIED, decode_applied
from respraft.sharding.owners import holders_of
from respraft.storage.state_interface import StateStore
from respraft.version import VERSION

TRIM_KEYS: Final = 1000
"""After this many keys, the keyspace trims its read cache."""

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
                for key, record in _records(ctx, keyspace, advance):
                    holder = holders[slot_of(key)] if holders else None
                    if holder and keyspace.slots and holder.group != keyspace.slots.group:
                        continue
                    value = TYPES[record.type].export(ctx, key, record, exported.version)
                    writer.entry(key, ctx.unix_time.from_log(record.expire_at), value)
                    exported.keys += 1
    writer.end()
    return exported


def _opened(store: StateStore) -> tuple[Context, Keyspace]:
    keyspace = Keyspace(store)
    ctx = Context(keyspace, random.Random())
    ctx.now_ms = ctx.log_time_ms = decode_applied(store.get(META + META_APPLIED))[2]
    return ctx, keyspace


def _survey(ctx: Context, keyspace: Keyspace, newest: int, found: Exported) -> None:
    """Note the version that the file needs, which stands at its beginning, and what it cannot hold."""
    for number in range(DATABASES):
        ctx.use(number)
        if (indexes := indexes_of(ctx.data)) is not None:
            found.indexes += len(indexes.by_name)
        for key, record in _records(ctx, keyspace, lambda _keys: None):
            version, loses = TYPES[record.type].exported_as(ctx, key, newest)
            found.version = max(found.version, version)
            found.hashes_without_ttls += loses and record.type == HASH
            found.reduced_streams += loses and record.type == STREAM
            found.has_json |= record.type == JSON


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
        keyspace.cache.trim()
        advance(len(batch))
