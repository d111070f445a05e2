"""The keyspace: all databases in one store, and their upkeep.

Its flusher writes the changes to the store (`flusher.py`), and its cache bounds the rows that stay in memory
(`cache.py`).
"""

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from respraft.keyspace.cache import CACHE_BYTES_MAX, Cache
from respraft.keyspace.command_clock import META_COMMAND_CLOCK, CommandClock
from respraft.keyspace.connection_records import META_CONNECTIONS, ConnectionRecords
from respraft.keyspace.database import Database
from respraft.keyspace.deletions import META_DELETIONS, Deletions
from respraft.keyspace.flusher import CHANGED_BYTES_MAX, Flusher
from respraft.keyspace.imports import META_IMPORTS, Imports
from respraft.keyspace.indexes import drop_worker, expiry_steps, fail_index, indexes_of, open_indexes
from respraft.keyspace.once_replies import OnceReplies
from respraft.keyspace.removals import Removals
from respraft.keyspace.revision_clock import META_REVISIONS, RevisionClock
from respraft.keyspace.rows.budget import PINNED_BYTES_MAX, RowBudget
from respraft.keyspace.rows.ordered_map import (
    FORGOTTEN,
    Journal,
    Rows,
    Tally,
    undo,
)
from respraft.keyspace.rows.record import (
    CONNECTIONS,
    DATABASES,
    DELETIONS,
    EXECUTED_REQUESTS,
    LIBRARIES,
    META,
    NEVER,
    PIECES,
    SCRIPTS,
    SHORTAGES,
    USERS,
)
from respraft.keyspace.script_cache import Scripts
from respraft.keyspace.settings import Settings
from respraft.keyspace.shard_map import ShardMap
from respraft.keyspace.slots import META_SLOTS, Slots, stored_slots
from respraft.keyspace.system_tables import SystemTable
from respraft.keyspace.types.hashes import remove_expired_fields
from respraft.keyspace.unix_time import META_WALL_OFFSET, UnixTime
from respraft.keyspace.upkeep import EXPIRY_PAUSE_MS, META_EXPIRY_PAUSE, FirstTry, Upkeep
from respraft.storage.pacing import FlushPace
from respraft.storage.read_ahead import KEY_BYTES_MAX, KEYS_MAX
from respraft.storage.state_interface import StateStore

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
        self._store = store
        self.disk_waits: Final = store.disk_waits()
        self._tally = Tally(read_bytes_max + PINNED_BYTES_MAX, vector_bytes + read_bytes_max // 4 * 3)
        self.marks: Final = self._tally.marks
        """See `Tally.marks`."""
        self.budget: Final = RowBudget()
        """For the databases of clients. The others charge nothing, as each node reads them at its own
        times."""
        self.journal: Journal = []
        """What the present command has changed. The executor empties it after each command."""
        self.number = int.from_bytes(store.get(META + META_NUMBER) or b"", "big")
        """The number of the last large value. It is a part of the state."""
        self.settings = Settings(store.get(META + META_SETTINGS) or b"", self.journal, self._tally)
        self.unix_time: Final = UnixTime(store.get(META + META_WALL_OFFSET))
        self.revisions: Final = RevisionClock(
            store.get(META + META_REVISIONS), self.unix_time, self._revision_index
        )
        self.clock: Final = CommandClock(store.get(META + META_COMMAND_CLOCK), self.unix_time, self.journal)
        deletions = Deletions(
            store.get(META + META_DELETIONS), self._ring_of_deletions, self.revisions, self.journal
        )
        self.removals = Removals(store.get(META + META_REMOVALS) or b"", deletions, self.journal)
        self.imports: Final = Imports(store.get(META + META_IMPORTS), self.journal, self._tally)
        self.upkeep: Final = Upkeep(store.get(META + META_EXPIRY_PAUSE), self.budget)
        self.show_upkeep: Callable[[int, bytes, bytes], None] | None = None
        """Gets the database as clients number it, an index, and a key or b"", before upkeep works on that
        index. It gets an empty name when that work has ended without an exception."""
        self._by_number = [self._open_database(number) for number in range(DELETIONS + 1)]
        order = store.get(META + META_DATABASES) or bytes(range(DATABASES))
        self.databases = [self._by_number[number] for number in order]
        """By the number that clients use."""
        for database in self.databases:
            open_indexes(database, store)
        self.slots = stored_slots(store.get(META + META_SLOTS))
        """None: the cluster is not sharded."""
        if self.slots is not None:
            self.databases[0].open_slot_index()
        swaps = store.get(META + META_SWAPS) or bytes(8 * DATABASES)
        self.swap_revisions = [int.from_bytes(swaps[at : at + 8], "big") for at in range(0, len(swaps), 8)]
        """For each of these numbers the revision of its last SWAPDB, or 0."""
        self.executed = OnceReplies(self._by_number[EXECUTED_REQUESTS])
        self.connections: Final = ConnectionRecords(
            self._by_number[CONNECTIONS], store.get(META + META_CONNECTIONS)
        )
        self.scripts = Scripts(self._by_number[SCRIPTS])
        self.libraries = SystemTable(self._by_number[LIBRARIES])
        """Libraries of functions, by name."""
        self.users = SystemTable(self._by_number[USERS])
        """Access rules, by the name of the user."""
        self.shortages = SystemTable(self._by_number[SHORTAGES])
        """Nodes whose disk is nearly full, by their id."""
        self.pieces = SystemTable(self._by_number[PIECES])
        """Of the slots that this group is getting, by their position (`pieces.py`)."""
        tally = self._tally
        pace = FlushPace(lambda: tally.changed_bytes, changed_bytes_max // 2)
        self.cache: Final = Cache(
            tally,
            self._by_number,
            self.budget,
            pace,
            read_bytes_max=read_bytes_max,
            vector_bytes=vector_bytes,
        )
        self.flusher: Final = Flusher(store, tally, self._by_number, self.cache, pace, self._own_meta)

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

    def _ring_of_deletions(self) -> Rows:
        return self._by_number[DELETIONS].rows(1)

    def allow_writes(self, *, allowed: bool) -> None:
        """Let changes happen, or let them raise ReadOnly before they change anything."""
        self._tally.writable = allowed

    def expire(self, time_ms: int, revision: int, most: int, *, in_worker: bool = False) -> list[Expired]:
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
            self.flusher.begin()
        expired = [_NOTHING_EXPIRED] * len(self.databases)
        upkeep, steps = self.upkeep, expiry_steps(most)
        if 0 < upkeep.paused_until_ms <= time_ms:
            self.flusher.begin()
            upkeep.pause_until(NEVER)
        for number, database in enumerate(self.databases):
            if database.next_expiry() <= time_ms and most > 0 and steps > 0 and not upkeep.paused_until_ms:
                self._begin_upkeep(number)
                upkeep.allow(steps)
                keys, hashes = database.expire(time_ms, most, revision)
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

    def expire_connections(self, time_ms: int, revision: int) -> None:
        """Delete old records of connections, outside any command. Their `due_ms` has come."""
        self.flusher.begin()
        self.allow_writes(allowed=True)
        self.connections.rotate(time_ms, revision)
        self.allow_writes(allowed=False)
        self.journal.clear()

    def build_indexes(self, keys_max: int) -> None:
        """Go on with one search index that has work left. The work grows with the limit of `expire`."""
        for number, database in enumerate(self.databases):
            if database.indexes is not None and database.indexes.is_building:
                self._begin_upkeep(number)
                database.indexes.build(keys_max)
                self._end_upkeep()
                return

    def _begin_upkeep(self, database: int) -> None:
        self.flusher.begin()
        self.upkeep.is_running = True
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
        self.flusher.begin()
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

    def read_ahead(self, database: int, keys: list[bytes]) -> None:
        """Tell the store of the records that commands will need, unless they are in memory."""
        short = [key for key in keys[:KEYS_MAX] if len(key) <= KEY_BYTES_MAX]
        missing = self.databases[database].records.only_stored(short)
        if missing:
            self._store.read_ahead(missing)

    def next_upkeep(self) -> int | None:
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
                if len(database.first_entry):  # Otherwise it has NEVER, which is slow to compare.
                    first = min(first, database.first_expiry)
        return None if first == NEVER else first

    def sizes(self) -> dict[int, tuple[int, int]]:
        """Return the number of keys, and of keys with a TTL, for each database that is not empty."""
        return {
            number: (database.count, database.expiring)
            for number, database in enumerate(self.databases)
            if database.count
        }

    def forget_journal(self) -> None:
        """Free the journal in a worker, as a nested command begins. Its callers cannot be undone any more."""
        self.journal.clear()
        self.marks[1:] = [FORGOTTEN] * (len(self.marks) - 2) + [0]
        self.cache.trim()

    @property
    def written_bytes(self) -> int:
        """Return the bytes of values put in the present entry, including overwritten and undone ones.

        It is a counter of `Budget` (`engine/budget.py`).
        """
        return self._tally.written_bytes

    @written_bytes.setter
    def written_bytes(self, size: int) -> None:
        self._tally.written_bytes = size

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
        if deletions := self.removals.deletions.encode():
            meta[META_DELETIONS] = deletions
        if offset := self.unix_time.encode():
            meta[META_WALL_OFFSET] = offset
        if revisions := self.revisions.encode():
            meta[META_REVISIONS] = revisions
        if clock := self.clock.encode():
            meta[META_COMMAND_CLOCK] = clock
        if imports := self.imports.encode():
            meta[META_IMPORTS] = imports
        if connections := self.connections.encode():
            meta[META_CONNECTIONS] = connections
        if pause := self.upkeep.encode():
            meta[META_EXPIRY_PAUSE] = pause
        if self.slots is not None:
            meta[META_SLOTS] = self.slots.encode()
        return meta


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
