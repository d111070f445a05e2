"""The keyspace: all databases in one store, with the changes that wait in memory to be written.

A *run* is what log entries changed since the last `commit`. Changes are buffered in memory over many runs.
From time to time all of them go to the store in one atomic write, together with the values that the replica
keeps beside them. So the store always has the state at the end of a run: the applied index in it says which
entries the log must replay after a crash. Half a run would make an INCR count twice.

A thread does the writing. Writes are made in order.

The row cache may have gigabytes, so work on it comes in short steps, one in each turn (`takes_more`): written
rows return to it, dropped caches are freed, and absent keys age.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from functools import partial
from hashlib import blake2b
from itertools import islice
from typing import Any, Final, NamedTuple
from zlib import crc32

from respraft.keyspace.budget import PINNED_BYTES_MAX, RowBudget
from respraft.keyspace.database import Database
from respraft.keyspace.flush_pace import FlushPace
from respraft.keyspace.hashes import remove_expired_fields
from respraft.keyspace.imports import META_IMPORTS, Imports
from respraft.keyspace.indexes import drop_worker, expiry_steps, fail_index, indexes_of, open_indexes
from respraft.keyspace.once_replies import OnceReplies
from respraft.keyspace.record import (
    DATABASES,
    ELEMENTS,
    EXECUTED_REQUESTS,
    LIBRARIES,
    META,
    NEVER,
    ORDERS,
    PIECES,
    PLACES,
    SCRIPTS,
    SHORTAGES,
    USERS,
    all_placed,
    count_key,
    encode_counts,
    place_of_key,
    prefix_of,
)
from respraft.keyspace.removals import Removals
from respraft.keyspace.revision_clock import META_REVISIONS, RevisionClock
from respraft.keyspace.row_cache import EVICTED_AT_ONCE
from respraft.keyspace.rows import (
    FORGOTTEN,
    RANGE_ROWS_MIN,
    ROW_OVERHEAD_BYTES,
    Journal,
    Rows,
    Tally,
    end_of,
    undo,
)
from respraft.keyspace.script_cache import Scripts
from respraft.keyspace.settings import Settings
from respraft.keyspace.shard_map import ShardMap
from respraft.keyspace.slots import META_SLOTS, Slots, stored_slots
from respraft.keyspace.system_tables import SystemTable
from respraft.keyspace.unix_time import META_WALL_OFFSET, UnixTime
from respraft.keyspace.upkeep import EXPIRY_PAUSE_MS, META_EXPIRY_PAUSE, FirstTry, Upkeep
from respraft.keyspace.write_buffer import StoreWrite, WriteBuffer
from respraft.storage.read_ahead import KEY_BYTES_MAX, KEYS_MAX
from respraft.storage.state_batches import Block, Step, give_way, in_order
from respraft.storage.state_interface import END, StateStore

CHANGED_BYTES_MAX: Final = 128 << 20
"""Memory for changes: half for those that are buffered, half for those being written to the store. A key that
changes again while it is buffered is written once, so a smaller buffer costs processor time for hot keys.
"""

NEARLY_FULL: Final = 0.9
"""At this share of its size, the buffer asks for a flush. One that the node begins restarts the node's own
time until the next."""

BUFFERED_WHILE_BUSY: Final = 1.25
"""While the store is busy, the buffer may grow to this multiple of its size. Then nothing more is applied
until the store is free.
"""

COPIED_BYTES_MAX: Final = 4 << 20
"""When a long read has copied more changes than this, they go to the store soon. Otherwise each further long
read would copy them again, and keep its copy while it waits for a worker."""

CACHE_BYTES_MAX: Final = 32 << 20
"""Memory for rows that were read from the store: 100,000 keys of 100 bytes."""

IDLE_MAPS_MAX: Final = 32_000
"""Open maps without changes, however large the row cache is. The garbage collector visits each of them, and
so does FLUSHALL."""

ROWS_AT_ONCE: Final = 256
"""Rows whose store keys the thread builds at once, or that return to the row cache in a turn without writes.
Clients wait meanwhile."""

SORTED_ROWS_MIN: Final = 10_000
"""So many rows of a map go to the store in its order. In random order, a large memtable misses the
processor's cache at each step of a search."""

STALE_BYTES_MAX: Final = 4 << 20
"""If a long write has changed records with more memory in their keys, about 20,000, their row cache is
dropped. To take them out one by one would stop the event loop."""

META_NUMBER: Final = b"keyspace/number"
META_DATABASES: Final = b"keyspace/databases"
META_REMOVALS: Final = b"keyspace/removals"
META_SWAPS: Final = b"keyspace/swaps"
META_SETTINGS: Final = b"keyspace/settings"


class Expired(NamedTuple):
    """What was deleted in a database because it expired."""

    keys: list[bytes]
    hashes: list[bytes]
    """Keys of hashes that have lost fields."""
    emptied: list[bytes]
    """Those hashes that had no other fields. They were deleted, too."""
    fields: list[int]
    """How many fields each of `hashes` has lost."""


_NOTHING_EXPIRED: Final = Expired([], [], [], [])


class Keyspace:
    """One thread owns it."""

    def __init__(
        self,
        store: StateStore,
        *,
        read_bytes_max: int = CACHE_BYTES_MAX,
        changed_bytes_max: int = CHANGED_BYTES_MAX,
        vector_bytes: int = 0,
    ) -> None:
        """Start from what the store holds.

        Args:
            store: Belongs to the keyspace from now on. The caller closes it.
            read_bytes_max: Memory for rows that were read.
            changed_bytes_max: Memory for changes.
            vector_bytes: Memory for cached vectors. Beyond it, they take from that for rows.
        """
        self._vector_bytes = vector_bytes
        self._store = store
        self._read_bytes_max = read_bytes_max
        self._changed_bytes_max = changed_bytes_max // 2
        self._tally = Tally(read_bytes_max + PINNED_BYTES_MAX, vector_bytes + read_bytes_max // 4 * 3)
        self.marks: Final = self._tally.marks
        """See `Tally.marks`."""
        self.budget: Final = RowBudget()
        """For the databases of clients. The others charge nothing, as each node reads them at its own
        times."""
        self.evicted_bytes = 0
        """How much `trim` has evicted for lack of memory."""
        self._aging: Iterator[bool] | None = None  # The steps that `age` has begun.
        self.journal: Journal = []
        """What the present command has changed. The executor empties it after each command."""
        self._meta: dict[bytes, bytes] = {}  # What this object has stored there; the store has the rest.
        self.number = int.from_bytes(self.meta(META_NUMBER) or b"", "big")
        """The number of the last large value. It is a part of the state."""
        self.settings = Settings(self.meta(META_SETTINGS) or b"", self.journal, self._tally)
        self.unix_time: Final = UnixTime(self.meta(META_WALL_OFFSET))
        self.revisions: Final = RevisionClock(self.meta(META_REVISIONS), self.unix_time, self._revision_index)
        self.removals = Removals(self.meta(META_REMOVALS) or b"", self.journal)
        self.imports: Final = Imports(self.meta(META_IMPORTS), self.journal, self._tally)
        self.upkeep: Final = Upkeep(self.meta(META_EXPIRY_PAUSE), self.budget)
        self.show_upkeep: Callable[[int, bytes, bytes], None] | None = None
        """Gets the database as clients number it, an index, and a key or b"", before upkeep works on that
        index. It gets an empty name when that work has ended without an exception."""
        numbers = (*range(DATABASES), EXECUTED_REQUESTS, SCRIPTS, LIBRARIES, USERS, SHORTAGES, PIECES)
        self._by_number = [self._open_database(number) for number in numbers]
        order = self.meta(META_DATABASES) or bytes(range(DATABASES))
        self.databases = [self._by_number[number] for number in order]
        """By the number that clients use."""
        for database in self.databases:
            open_indexes(database, store)
        self.slots = stored_slots(self.meta(META_SLOTS))
        """None: the cluster is not sharded."""
        if self.slots is not None:
            self.databases[0].open_slot_index()
        swaps = self.meta(META_SWAPS) or bytes(8 * DATABASES)
        self.swap_revisions = [int.from_bytes(swaps[at : at + 8], "big") for at in range(0, len(swaps), 8)]
        """For each of these numbers the revision of its last SWAPDB, or 0."""
        self.executed = OnceReplies(self._by_number[EXECUTED_REQUESTS])
        self.scripts = Scripts(self._by_number[SCRIPTS])
        self.libraries = SystemTable(self._by_number[LIBRARIES])
        """Libraries of functions, by name."""
        self.users = SystemTable(self._by_number[USERS])
        """Access rules, by the name of the user."""
        self.shortages = SystemTable(self._by_number[SHORTAGES])
        """Nodes whose disk is nearly full, by their id."""
        self.pieces = SystemTable(self._by_number[PIECES])
        """Of the slots that this group is getting, by their position (`pieces.py`)."""
        self._uncommitted = False
        self._written: dict[Rows, None] = {}  # Maps that may still have changes which the store has.
        self._returning: deque[Rows] = deque()  # Those whose written rows return to the row cache now.
        self._pace = FlushPace(self._tally, self._changed_bytes_max)
        self._on_way: deque[Future[None]] = deque()  # Writes to the store, the first one first.
        self._due = False  # The buffered changes should go to the store as soon as it is free.
        self._full = False  # The buffer takes nothing more until then.

    def _open_database(self, number: int) -> Database:
        return Database(
            self._store,
            number,
            self._tally,
            self.journal,
            self._next_number,
            self.settings,
            self.budget if number < DATABASES else RowBudget(),
            self.removals,
            self.imports,
            self.upkeep,
        )

    def allow_writes(self, *, allowed: bool) -> None:
        """Let changes happen, or let them raise ReadOnly before they change anything."""
        self._tally.writable = allowed

    def begin(self) -> None:
        """Begin a run, unless one has begun. `commit` ends it."""
        self._uncommitted = True

    def expire(self, time_ms: int, revision: int, most: int, *, in_worker: bool = False) -> list["Expired"]:
        """Delete about `most` records and fields of hashes that expire at or before a time.

        Args:
            time_ms: The log's time.
            revision: The new revision of the records of hashes that have lost fields.
            most: The limit for records and fields together.
            in_worker: There is no limit for a single hash.

        Returns:
            What was deleted in each database, by the number that clients use.
        """
        if self.imports.end_lapsed(time_ms):
            self._uncommitted = True
        expired = [_NOTHING_EXPIRED] * len(self.databases)
        upkeep, steps = self.upkeep, expiry_steps(most)
        if 0 < upkeep.paused_until_ms <= time_ms:
            self._uncommitted = True
            upkeep.pause_until(NEVER)
        for number, database in enumerate(self.databases):
            if database.next_expiry() <= time_ms and most > 0 and steps > 0 and not upkeep.paused_until_ms:
                self._begin_upkeep(number)
                upkeep.allow(steps)
                keys, hashes = database.expire(time_ms, most)
                self.removals.note_many(database.number, keys, revision)  # Their own ones were not read.
                part = expired[number] = Expired(keys, hashes, [], [])
                most -= len(keys)
                self._expire_fields(database, part, time_ms, revision, most, in_worker=in_worker)
                most -= sum(part.fields)
                if keys or hashes:  # Otherwise another node may not have looked at this database.
                    steps = upkeep.left()
        self._end_upkeep()
        return expired

    def _expire_fields(
        self, database: Database, part: Expired, time_ms: int, revision: int, most: int, *, in_worker: bool
    ) -> None:
        """Delete expired fields of the first of `part.hashes`. The others stay in the expiry index."""
        upkeep, end = self.upkeep, self.budget.steps + expiry_steps(max(1, most))
        is_first_try = upkeep.is_bounded and not in_worker
        for key in part.hashes:
            self.journal.clear()
            limit = FirstTry(self.budget, max(0, upkeep.left())) if is_first_try else None
            removed = remove_expired_fields(database, key, time_ms, revision, max(1, most), limit)
            if removed is None:
                undo(self.journal, 0)
                upkeep.pause_until(NEVER)
                break
            part.fields.append(removed)
            most -= removed
            if database.get(key) is None:
                part.emptied.append(key)
            if upkeep.left() <= 0 or (database.indexes is not None and self.budget.steps > end):
                break
        del part.hashes[len(part.fields) :]

    def build_indexes(self, keys_max: int) -> None:
        """Go on with one search index that has work left. The work grows with the limit of `expire`."""
        for number, database in enumerate(self.databases):
            if database.indexes is not None and database.indexes.is_building:
                self._begin_upkeep(number)
                database.indexes.build(keys_max)
                self._end_upkeep()
                return

    def _begin_upkeep(self, database: int) -> None:
        self._uncommitted = self.upkeep.is_running = True
        if self.show_upkeep is not None:
            self.upkeep.watcher = partial(self.show_upkeep, database)

    def _end_upkeep(self) -> None:
        self.upkeep.watcher, self.upkeep.is_running = None, False
        self.journal.clear()

    def long_upkeep(self) -> list[tuple[int, bytes]]:
        """Return the database and the name of each index that waits for a worker. No name: expiry does."""
        waiting: list[tuple[int, bytes]] = []
        if self.upkeep.paused_until_ms == NEVER and not (self.slots is not None and self.slots.is_frozen):
            waiting.append((0, b""))
        for number, database in enumerate(self.databases):
            if database.indexes is not None:
                waiting += [(number, name) for name in database.indexes.waiting]
        return waiting

    def drop_long_upkeep(self, database: int, name: bytes, reason: str, time_ms: int) -> None:
        """Record that the worker for an item of `long_upkeep` was stopped, outside any command."""
        if (database, name) in self.long_upkeep():
            self._record_failure(drop_worker, database, name, reason, time_ms)

    def fail_upkeep(self, database: int, name: bytes, reason: str, time_ms: int) -> None:
        """Mark an index as failed, outside any command. Without a name, pause active expiry."""
        self._record_failure(fail_index, database, name, reason, time_ms)

    def _record_failure(
        self,
        record: Callable[[Database, bytes, str], None],
        database: int,
        name: bytes,
        reason: str,
        time_ms: int,
    ) -> None:
        self._uncommitted = True
        if not name:
            self.upkeep.pause_until(time_ms + EXPIRY_PAUSE_MS)
            return
        self.allow_writes(allowed=True)
        record(self.databases[database], name, reason)
        self.allow_writes(allowed=False)
        self.journal.clear()

    def failed_indexes(self) -> list[tuple[int, bytes]]:
        """Return the database and the name of each index that has failed."""
        failed: list[tuple[int, bytes]] = []
        for number, database in enumerate(self.databases):
            indexes = indexes_of(database)
            if indexes is not None:
                failed += [(number, name) for name in indexes.failed]
        return failed

    def has_indexes(self, *, building: bool = False) -> bool:
        """Tell whether there is a search index, or one for which `build_indexes` has work."""
        for database in self.databases:
            if database.indexes is not None and (database.indexes.is_building or not building):
                return True
        return False

    def swap(self, first: int, second: int, revision: int) -> None:
        """Exchange two databases. `revision` is their entry in `swap_revisions`."""
        self._tally.check_writable()
        self.journal.append(_Swapped(self, first, second))
        databases = self.databases
        databases[first], databases[second] = databases[second], databases[first]
        if first != second:
            self.swap_revisions[first] = self.swap_revisions[second] = revision

    def set_map(self, shard_map: ShardMap) -> None:
        """Replace the map. This cannot be undone."""
        self._tally.check_writable()
        if self.slots is None:
            self.databases[0].open_slot_index()
        self.slots = Slots(shard_map, self.slots)

    def _revision_index(self, index: int) -> int:
        return index if self.slots is None else self.slots.revision_index(index)

    def commit(self, meta: Mapping[bytes, bytes]) -> None:
        """End a run. `meta` belongs to it: values that `meta()` returns from now on."""
        self._meta.update(meta)
        self._uncommitted = False
        tally, most = self._tally, self._changed_bytes_max
        if tally.changed_bytes >= (BUFFERED_WHILE_BUSY * most if self._due else most):
            self._due = self._weighs_enough() or self._due
        self._full = self._due and self.is_overfull()
        self.takes_more()
        self.trim()

    def wants_flush(self) -> bool:
        """Tell whether the buffer is about to go to the store by itself, unknown to the log."""
        is_near = self._tally.changed_bytes >= NEARLY_FULL * self._changed_bytes_max
        return is_near and not self._on_way and self._weighs_enough()

    def _weighs_enough(self) -> bool:
        """Weigh the changes: overwritten values count until then. This visits each changed map, so a buffer
        that is almost full counts as full, and is not weighed again and again."""
        tally = self._tally
        tally.changed_bytes = sum([rows.weigh() for rows in tally.changed])
        return tally.changed_bytes >= self._changed_bytes_max * 3 // 4

    def is_overfull(self) -> bool:
        """Tell whether more changes are buffered than may wait for a busy store."""
        return self._tally.changed_bytes >= BUFFERED_WHILE_BUSY * self._changed_bytes_max

    def takes_more(self) -> bool:
        """Tell whether more may be changed now. False: the buffer is full, and the store is still busy.

        Each call also does a step of the work on the row cache. Call it between two commands.
        """
        tally = self._tally
        if self._returning:
            self._return_written(self._pace.rows_to_return(ROWS_AT_ONCE))
        if tally.dropped:
            tally.free_dropped(EVICTED_AT_ONCE)
        elif self._aging is not None and not next(self._aging, False):
            self._aging = None
        while self._on_way and self._on_way[0].done():
            self._on_way.popleft().result()  # Raises what went wrong.
        if self._due and not self._on_way:
            self._hand_over()
        return not self._full

    def has_background_work(self) -> bool:
        """Tell whether the next calls of `takes_more` have something to do."""
        return bool(self._returning or self._tally.dropped) or self._aging is not None or self._due

    def read_ahead(self, database: int, keys: list[bytes]) -> None:
        """Tell the store of the records that commands will need, unless they are in memory."""
        short = [key for key in keys[:KEYS_MAX] if len(key) <= KEY_BYTES_MAX]
        missing = self.databases[database].records.only_stored(short)
        if missing:
            self._store.read_ahead(missing)

    def meta(self, key: bytes) -> bytes | None:
        """Return what the last `commit` that named `key` stored under it."""
        value = self._meta.get(key)
        return self._store.get(META + key) if value is None else value

    def next_expiry(self) -> int | None:
        """Return a lower bound of the times at which `expire` or `build_indexes` has something to do."""
        if self.has_indexes(building=True):
            return 0
        if self.slots is not None and self.slots.is_frozen:
            return None
        leases = self.imports.leases
        if self.upkeep.paused_until_ms:
            first = min([*leases.values(), self.upkeep.paused_until_ms])
        elif leases:
            return min([*leases.values(), *[database.next_expiry() for database in self.databases]])
        else:
            first = NEVER
            for database in self.databases:
                first = min(first, database.first_expiry)
        return None if first == NEVER else first

    def sizes(self) -> dict[int, tuple[int, int]]:
        """Return the number of keys, and of keys with a TTL, for each database that is not empty."""
        return {
            number: (database.count, database.expiring)
            for number, database in enumerate(self.databases)
            if database.count
        }

    @property
    def read_bytes(self) -> int:
        """Return about how much memory the row cache takes."""
        return self._tally.read_bytes

    @property
    def changed_bytes(self) -> int:
        """Return about how much memory the buffered changes take."""
        return self._tally.changed_bytes

    def weigh_changes(self) -> int:
        """Return the bytes of all rows that were written since the last flush, and are still there."""
        return sum([rows.weigh_present() for rows in self._tally.changed])

    def forget_journal(self) -> None:
        """Free the journal in a worker, as a nested command begins. Its callers cannot be undone any more."""
        self.journal.clear()
        self.marks[1:] = [FORGOTTEN] * (len(self.marks) - 2) + [0]
        self.trim()

    @property
    def written_bytes(self) -> int:
        """Return the bytes of values put in the present entry, including overwritten and undone ones.

        It is a counter of `Budget` (`engine/budget.py`).
        """
        return self._tally.written_bytes

    @written_bytes.setter
    def written_bytes(self, size: int) -> None:
        self._tally.written_bytes = size

    def begin_flush(self) -> Callable[[], None]:
        """Begin to write all ended runs to the store.

        Returns:
            A function that waits, on any thread, until they are durable.
        """
        return self._hand_over().result

    def begin_scan(self) -> "Future[Iterator[tuple[bytes, bytes]]]":
        """Begin to read all rows of the committed state. Later changes do not change the result."""
        self._hand_over()
        return self._store.begin_scan()

    def copy_changes(self) -> Callable[[], Step]:
        """Copy the buffered changes, between two commands. With them, a copy of the store has this state.

        The rows of deleted collections stay in such a store. No record refers to them.

        Returns:
            A function that builds the write, on any thread and any number of times.
        """
        besides: dict[bytes, bytes | None] = {META + name: value for name, value in self._own_meta().items()}
        cleared: list[tuple[bytes, bytes]] = []
        for database in self._by_number:
            besides[count_key(database.number)] = encode_counts(database.count, database.expiring)
            if database.clears:
                cleared += _collections_of(database)
        parts = [(rows.prefix, rows.copy_changes()) for rows in self._tally.changed]
        store, size = self._store, self._tally.changed_bytes
        self._due = self._due or size > COPIED_BYTES_MAX
        return lambda: _step(store, besides, parts, cleared, [], size)

    def digest(self) -> bytes:
        """Return a hash over everything that is committed."""
        self.begin_flush()()
        digest = blake2b(digest_size=16)
        for key, value in self._store.iterate(b"", END):
            digest.update(b"%d %d %b%b" % (len(key), len(value), key, value))
        return digest.digest()

    def checksum_of_changes(self) -> int:
        """Return 32 bits for the buffered rows. Compare only keyspaces that began with the same store."""
        dropped = [crc32(prefix) for database in self._by_number for prefix in database.dropped]
        return sum([rows.checksum_of_changes() for rows in self._tally.changed]) + sum(dropped) & 0xFFFFFFFF

    def changed_records(self) -> dict[int, list[bytes]]:
        """Return the keys of the buffered records, by the database's number in store keys.

        A database is left out if it was cleared, or has too many changes.
        """
        changed: dict[int, list[bytes]] = {}
        bytes_left = STALE_BYTES_MAX
        for database in self._by_number[:DATABASES]:
            keys = database.records.recent_keys(bytes_left)
            if keys is not None:
                changed[database.number] = keys
                bytes_left -= ROW_OVERHEAD_BYTES * len(keys) + sum(map(len, keys))
        return changed

    def succeed(self, earlier: "Keyspace", changed: dict[int, list[bytes]] | None = None) -> None:
        """Take the row cache of a keyspace that is not used again. It counts here until it is freed.

        Args:
            earlier: The other keyspace.
            changed: The `changed_records` of a worker, if the states differ only by its write. The other
                records of these databases stay cached.
        """
        self.revisions.succeed(earlier.revisions)
        for number, keys in (changed or {}).items():
            self._by_number[number].records.inherit_cache(earlier._by_number[number].records, keys)
        for rows in earlier._tally.reading:
            rows.drop_cache()
        dropped = earlier._tally.dropped
        size = sum([cache.size for cache in dropped])
        earlier._tally.read_bytes -= size
        self._tally.read_bytes += size
        self._tally.dropped.extend(dropped)
        dropped.clear()

    def release(self) -> Iterator[bool]:
        """Free the changes in short steps. The store has them all, and the keyspace is not used again."""
        freed = 0
        for rows in [*self._written, *self._tally.reading]:
            for entries in rows.release():
                freed += 1
                while entries or freed >= EVICTED_AT_ONCE:
                    count = min(len(entries), EVICTED_AT_ONCE - freed)
                    for _ in range(count):
                        entries.popitem()
                    freed += count
                    if freed >= EVICTED_AT_ONCE:
                        freed = 0
                        yield True
        self._written.clear()
        self._returning.clear()
        self._aging = None
        self._tally.reading.clear()
        for database in self._by_number:
            database.collections.clear()

    def trim(self) -> None:
        """Evict rows from the read cache until it is within its limits."""
        tally = self._tally
        bytes_max = self._read_bytes_max - max(0, tally.matrices.bytes - self._vector_bytes)
        while tally.dropped and tally.read_bytes > bytes_max:
            tally.free_dropped(EVICTED_AT_ONCE)
        reading = tally.reading
        maps_max = IDLE_MAPS_MAX + len(tally.changed) + len(self._written)
        busy: list[Rows] = []  # Maps that stay, but have nothing more to evict.
        while reading and (tally.read_bytes > bytes_max or len(reading) + len(busy) > maps_max):
            rows = next(iter(reading))
            del reading[rows]
            before = tally.read_bytes
            if not rows.forget(EVICTED_AT_ONCE):
                reading[rows] = None
            elif rows.idle:
                self._by_number[rows.prefix[1]].evict(rows)
            else:
                busy.append(rows)
            if before > bytes_max:
                self.evicted_bytes += before - tally.read_bytes
        for rows in busy:
            reading[rows] = None

    def age(self) -> None:
        """Begin to free what no data needs: some absent keys, and places and maps without a cached row."""
        if self._aging is None:
            self._aging = self._age(list(self._tally.reading))

    def _age(self, maps: list[Rows]) -> Iterator[bool]:
        for number, rows in enumerate(maps, 1):
            yield from rows.age()
            if rows.is_empty:
                self._by_number[rows.prefix[1]].evict(rows)
            if number % ROWS_AT_ONCE == 0:
                yield True

    def _return_written(self, rows_max: int) -> None:
        """Move so many written rows to the row cache. Those of system tables are rarely read again."""
        returning = self._returning
        while returning and rows_max > 0:
            rows = returning[0]
            taken = rows.return_written(rows_max, keep=rows.prefix[1] < DATABASES)
            if taken < rows_max:
                returning.popleft()
            rows_max -= max(taken, 1)
        self.trim()

    def unpin(self) -> None:
        """Let the read cache evict the large rows that commands have read. Call this between commands."""
        self.budget.unpin()
        if self._tally.read_bytes > self._tally.read_bytes_max:
            self.trim()

    def _next_number(self) -> int:
        self._tally.check_writable()
        self.number += 1
        return self.number

    def _own_meta(self) -> dict[bytes, bytes]:
        """Return the parts of the state that are in no map."""
        meta = {
            META_NUMBER: self.number.to_bytes(8, "big"),
            META_DATABASES: bytes([database.number for database in self.databases]),
            META_SETTINGS: self.settings.encode(),
        }
        if any(self.swap_revisions):  # Earlier feature levels have no such row.
            meta[META_SWAPS] = b"".join([each.to_bytes(8, "big") for each in self.swap_revisions])
        if removals := self.removals.encode():
            meta[META_REMOVALS] = removals
        if offset := self.unix_time.encode():
            meta[META_WALL_OFFSET] = offset
        if revisions := self.revisions.encode():
            meta[META_REVISIONS] = revisions
        if imports := self.imports.encode():
            meta[META_IMPORTS] = imports
        if pause := self.upkeep.encode():
            meta[META_EXPIRY_PAUSE] = pause
        if self.slots is not None:
            meta[META_SLOTS] = self.slots.encode()
        return meta

    def _hand_over(self) -> "Future[None]":
        """Hand the changes of all ended runs to the store's thread, which writes them in order."""
        assert not self._uncommitted, "a run is written whole or not at all"
        self._due = self._full = False
        self._meta.update(self._own_meta())
        besides: dict[bytes, bytes | None] = {META + name: value for name, value in self._meta.items()}
        cleared: list[tuple[bytes, bytes]] = []
        dropped: list[bytes] = []
        write = StoreWrite()
        for database in self._by_number:
            besides |= database.changed_counts()
            if database.clears:
                cleared += _collections_of(database)
                database.clearing = write
            dropped += database.dropped
            database.clears, database.dropped = False, {}
        self._pace.begin(is_late=bool(self._returning))
        self._returning = deque([rows for rows in self._written if rows.retire_written()])
        changed = list(self._tally.changed)
        parts = [(rows.prefix, rows.hand_over(write)) for rows in changed]
        self._written = {rows: None for rows in [*self._written, *changed] if rows.has_handed_over}
        size = self._tally.changed_bytes
        self._tally.changed.clear()
        self._tally.changed_bytes = 0
        future = self._store.begin_write_down(
            lambda: _step(self._store, besides, parts, cleared, dropped, size, self._pace.has_time)
        )
        future.add_done_callback(lambda future: _mark(write, future))
        self._on_way.append(future)
        self._return_written(ROWS_AT_ONCE)
        return future


class _Swapped:
    """Two databases that were exchanged."""

    __slots__ = ("_first", "_keyspace", "_revisions", "_second")

    def __init__(self, keyspace: Keyspace, first: int, second: int) -> None:
        self._keyspace = keyspace
        self._first = first
        self._second = second
        self._revisions = keyspace.swap_revisions[first], keyspace.swap_revisions[second]

    def undo(self) -> None:
        databases = self._keyspace.databases
        databases[self._first], databases[self._second] = databases[self._second], databases[self._first]
        revisions = self._keyspace.swap_revisions
        revisions[self._first], revisions[self._second] = self._revisions


def _range(prefix: bytes) -> tuple[bytes, bytes]:
    return prefix, end_of(prefix)


def _collections_of(database: Database) -> list[tuple[bytes, bytes]]:
    return [_range(prefix_of(kind, database.number)) for kind in (ELEMENTS, ORDERS)]


def _step(
    store: StateStore,
    besides: dict[bytes, bytes | None],
    parts: list[tuple[bytes, WriteBuffer]],
    cleared: list[tuple[bytes, bytes]],
    dropped: list[bytes],
    size: int,
    has_time: Callable[[float], bool] | None = None,
) -> Step:
    """Build the write. This runs on the store's thread."""
    cleared = cleared + [_range(prefix) for prefix, changes in parts if changes.clears]
    cleared += [(prefix + low, prefix + high) for prefix, changes in parts for low, high in changes.ranges]
    deleted: list[bytes] = []
    for prefix in dropped:
        low, high = _range(prefix)
        keys = list(islice(store.keys(low, high), RANGE_ROWS_MIN + 1))
        if len(keys) > RANGE_ROWS_MIN:
            cleared.append((low, high))
        else:
            deleted += keys
    return Step(
        _blocks(besides, parts, deleted),
        cleared,
        len(besides) + len(deleted) + sum([len(changes.rows) for _, changes in parts]),
        size,
        has_time,
    )


def _blocks(
    besides: dict[bytes, bytes | None], parts: list[tuple[bytes, WriteBuffer]], deleted: list[bytes]
) -> Iterator[Block]:
    yield list(besides), list(besides.values())
    for start in range(0, len(deleted), ROWS_AT_ONCE):
        keys = deleted[start : start + ROWS_AT_ONCE]
        yield keys, [None] * len(keys)
    for prefix, changes in parts:
        if len(changes.rows) >= SORTED_ROWS_MIN:
            sample = list(islice(changes.rows, len(changes.rows) // ROWS_AT_ONCE))
            bounds = sorted(sample)
            if changes.placed or bounds != sample:  # Lists, streams and copies grow in order.
                yield from _sorted_blocks(prefix, changes, bounds)
                continue
        names, values = iter(changes.rows), iter(changes.rows.values())
        while keys := list(islice(names, ROWS_AT_ONCE)):
            yield _stored_keys(prefix, keys, placed=changes.placed), list(islice(values, ROWS_AT_ONCE))


def _sorted_blocks(prefix: bytes, changes: WriteBuffer, bounds: list[bytes]) -> Iterator[Block]:
    """Yield rows in the store's order. One sort of all would hold the GIL, so each range is sorted alone.

    Places divide a placed map evenly. `bounds`, a sorted sample of the keys, may leave a range very large.
    """
    count, placed = len(bounds) + 1, changes.placed
    keys: list[list[bytes]] = [[] for _ in range(count)]
    values: list[list[bytes | None]] = [[] for _ in range(count)]
    for number, (key, value) in enumerate(changes.rows.items(), 1):
        at = place_of_key(key) // (PLACES // count + 1) if placed else bisect_right(bounds, key)
        keys[at].append(key)
        values[at].append(value)
        if number % (4 * ROWS_AT_ONCE) == 0:
            give_way()
            yield (), ()  # The write may rest.
    keys.reverse()
    values.reverse()
    while keys:
        names, rows = keys.pop(), values.pop()
        for start in range(0, len(names), SORTED_ROWS_MIN):
            end = start + SORTED_ROWS_MIN
            yield in_order(_stored_keys(prefix, names[start:end], placed=placed), rows[start:end])


def _stored_keys(prefix: bytes, keys: list[bytes], *, placed: bool) -> list[bytes]:
    return all_placed(keys, prefix) if placed else [prefix + key for key in keys]


def _mark(write: StoreWrite, future: "Future[Any]") -> None:
    if future.exception() is None:
        write.done = True
