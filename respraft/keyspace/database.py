"""One database of the keyspace: records with their expire times and counts, and the rows of large values.

`put` and `set_strings` are the only ways to change a record. Both keep the counts and the indexes
exact, and delete the rows of a large value that is replaced.

A database owns its maps. It has at most one open map for a prefix, and the map of a collection leaves memory
through `_close_collection` alone: when it is evicted, deleted or cleared, and when its creation is undone.

Keys are those of clients here; `rows/record.py` builds the store keys.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Final, Protocol

from respraft.byte_strings import BYTE, longest_length, total_length
from respraft.keyspace.imports import Imports
from respraft.keyspace.removals import Removals
from respraft.keyspace.rows.budget import SMALL_ROW_BYTES, RowBudget
from respraft.keyspace.rows.ordered_map import Journal, Rows, Tally
from respraft.keyspace.rows.record import (
    ELEMENTS,
    EXPIRES,
    EXPIRY,
    HAS_REFERENCE,
    HAS_TTL,
    IMPORT_MARK,
    IMPORTED,
    INLINE_BYTES_MAX,
    NEVER,
    NO_EXPIRE_TIME,
    ORDERS,
    PARTS,
    RECORDS,
    SLOT_INDEX,
    STRING,
    VALUES,
    count_key,
    decode_counts,
    encode_counts,
    encode_length,
    encode_number,
    encode_record,
    encode_strings,
    end_of_life,
    expire_alike,
    expiry_of,
    imported_at,
    index_expiry,
    index_key,
    index_name,
    index_reference,
    index_rows,
    is_document,
    place_of_key,
    place_start,
    placed,
    prefix_of,
    refer,
    reference_of,
    without_place,
)
from respraft.keyspace.rows.write_buffer import StoreWrite
from respraft.keyspace.settings import Settings
from respraft.keyspace.slots import by_slot
from respraft.keyspace.upkeep import Upkeep
from respraft.search.matrix import Matrices
from respraft.storage.state_interface import StateStore

PREFETCH_KEYS: Final = 256
"""Records that are fetched at a time."""

PREFETCH_BYTES: Final = 4 << 20
"""When a slice has more than this, later records are read one by one, when they are needed."""

SORTED_KEYS_MIN: Final = 10_000
"""So many records are fetched in the store's order, because neighbours share its blocks."""

_SPECIAL: Final = EXPIRES | HAS_REFERENCE


class SearchIndexes(Protocol):
    """What a database and the executor need of `indexes.Indexes`."""

    is_building: bool
    waiting: list[bytes]

    def update(self, key: bytes, old: bytes | None, record: bytes | None) -> None: ...
    def has_documents(self, keys: list[bytes]) -> bool: ...
    def may_expire(self, keys: list[bytes], keys_max: int) -> int: ...
    def forget(self, keys: list[bytes]) -> None: ...
    def build(self, keys_max: int) -> None: ...


class _Indexed:
    """The search indexes of a database before a change."""

    __slots__ = ("_database", "_indexes")

    def __init__(self, database: Database) -> None:
        self._database = database
        self._indexes = database.indexes

    def undo(self) -> None:
        self._database.indexes = self._indexes


class _Counts:
    """The counts of a database, and where its expiry index begins, before a change."""

    __slots__ = ("_counts", "_database", "_first")

    def __init__(self, database: Database) -> None:
        self._database = database
        self._counts = database.count, database.expiring
        self._first = database.first_entry, database.first_expiry

    def undo(self) -> None:
        database = self._database
        database.count, database.expiring = self._counts
        database.first_entry, database.first_expiry = self._first


class _Created:
    """A new collection."""

    __slots__ = ("_database", "_number")

    def __init__(self, database: Database, number: int) -> None:
        self._database = database
        self._number = number

    def undo(self) -> None:
        self._database.undo_create(self._number)


class _Dropped:
    """A map of a deleted collection."""

    __slots__ = ("_database", "_prefix", "_rows")

    def __init__(self, database: Database, prefix: bytes, rows: Rows | None) -> None:
        self._database = database
        self._prefix = prefix
        self._rows = rows

    def undo(self) -> None:
        self._database.undo_drop(self._prefix, self._rows)


class _Cleared:
    """Everything that a database had before it was cleared."""

    __slots__ = ("_collections", "_counts", "_database", "_maps")

    def __init__(self, database: Database) -> None:
        self._database = database
        self._counts = _Counts(database)
        self._maps = database.records, database.expiries, database.values, database.slot_index
        self._collections = dict(database.collections), database.dropped, database.clears

    def undo(self) -> None:
        database = self._database
        database.close_maps()
        database.records, database.expiries, database.values, database.slot_index = self._maps
        database.collections, database.dropped, database.clears = self._collections
        for rows in database.maps():
            rows.open()
        self._counts.undo()


class Database:
    __slots__ = (
        "_elements_prefix",
        "_journal",
        "_last_collection",
        "_last_prefixes",
        "_next_number",
        "_orders_prefix",
        "_store",
        "_stored_counts",
        "_tally",
        "budget",
        "clearing",
        "clears",
        "collections",
        "count",
        "dropped",
        "expiries",
        "expiring",
        "first_entry",
        "first_expiry",
        "imports",
        "indexes",
        "number",
        "on_put",
        "records",
        "removals",
        "settings",
        "slot_index",
        "upkeep",
        "values",
    )

    def __init__(
        self,
        store: StateStore,
        number: int,
        tally: Tally,
        journal: Journal,
        next_number: Callable[[], int],
        settings: Settings,
        budget: RowBudget,
        removals: Removals,
        imports: Imports,
        upkeep: Upkeep,
    ) -> None:
        """Open a database.

        Args:
            store: Holds the rows.
            number: The database's number in store keys.
            tally: Counts the memory of the whole keyspace.
            journal: Gets each change that may have to be undone.
            next_number: Returns a number for the rows of a large value. Numbers are never reused.
            settings: For the values. All databases have the same.
            budget: Gets the charges for rows.
            removals: Gets the keys that `put` deletes. All databases have the same.
            imports: Says which keys do not expire. All databases have the same.
            upkeep: For the search indexes. All databases have the same.
        """
        self._store = store
        self._tally = tally
        self._journal = journal
        self._next_number = next_number
        self._elements_prefix = prefix_of(ELEMENTS, number)
        self._orders_prefix = prefix_of(ORDERS, number)
        self._last_collection, self._last_prefixes = -1, (b"", b"")  # See `_prefixes`.
        self.number = number
        self.settings = settings
        self.budget = budget
        self.removals = removals
        self.imports = imports
        self.upkeep = upkeep
        self.records = self._rows(RECORDS)
        """By key."""
        self.expiries = self._rows(EXPIRY)
        """The expiry index."""
        self.values = self._rows(VALUES)
        """Large strings, by number."""
        self.slot_index: Rows | None = None
        """The keys by their slots, in the only database of a sharded cluster."""
        self.indexes: SearchIndexes | None = None
        """None: it has no search index."""
        self.collections: dict[bytes, Rows] = {}
        """Open maps of collections, by prefix."""
        self.dropped: dict[bytes, None] = {}
        """Prefixes of deleted collections, whose rows the next write to the store deletes."""
        self.clears = False
        """True: the next write to the store deletes the rows of all collections that it has now."""
        self.clearing: StoreWrite | None = None
        """The last write that did so. Scripts use the numbers of their deleted collections again."""
        self.on_put: Callable[[Database, bytes, bytes | None, bytes | None], None] | None = None
        """Called with key, old record and new record when `put` changes a record."""
        self._stored_counts = decode_counts(store.get(count_key(number)))
        self.count, self.expiring = self._stored_counts
        """Number of records, expired ones included, and how many of them have a TTL."""
        self.first_entry = b""
        """The expiry index has no key before this one. Iterations begin here, because the store is slow to
        skip deleted rows.
        """
        self.first_expiry = NEVER
        """A lower bound of all expire times."""
        self._begin_index_at(next(self.expiries.keys(), None))

    # Records.

    def get(self, key: bytes) -> bytes | None:
        """Return the record of a key."""
        return self.records.get(key)

    def prefetch(self, keys: list[bytes]) -> None:
        """Read the records that a series is going to need from the store, in few calls."""
        tally = self._tally
        if len(keys) >= SORTED_KEYS_MIN:
            keys = sorted(keys, key=place_of_key)
        for start in range(0, len(keys), PREFETCH_KEYS):
            before = tally.read_bytes
            self.records.get_many(keys[start : start + PREFETCH_KEYS])
            if tally.read_bytes - before > PREFETCH_BYTES:
                return

    def put(self, key: bytes, record: bytes | None, old: bytes | None, *, moves: bool = False) -> None:
        """Change the record of a key.

        Args:
            key: The key.
            record: The new record; None deletes the key.
            old: What `get` returns for the key.
            moves: True: another record gets the reference of the old one, so its rows stay.
        """
        if record is None:
            if old is None:
                return
            self.records.delete(key)
            self.removals.note(self.number, key, old)
        else:
            if record[0] & EXPIRES and self.imports.is_writing:
                record = BYTE[record[0] | IMPORTED] + record[1:]
            self.records.put(key, record)
            self._tally.written_bytes += len(record)
        if self.on_put is not None:
            self.on_put(self, key, old, record)
        if self.indexes is not None and (is_document(old) or is_document(record)):
            self.indexes.update(key, old, record)
        flags = (0 if old is None else old[0]) | (0 if record is None else record[0])
        changes_index = flags & EXPIRES != 0 and (
            old is None or record is None or bool(self.imports.passed) or not expire_alike(old, record)
        )
        if old is None or record is None or changes_index:
            self._journal.append(_Counts(self))
            self.count += (record is not None) - (old is not None)
            if self.slot_index is not None and (old is None or record is None):
                self.slot_index.put(by_slot(key), None if record is None else b"", new=old is None)
        if changes_index:
            self._replace_expiry(key, old, record)
        if old is not None and old[0] & HAS_REFERENCE and not moves:
            reference = reference_of(old)
            if record is None or reference_of(record) != reference:
                self.drop(reference)

    def put_silently(self, key: bytes, record: bytes | None, old: bytes | None) -> None:
        """Do what `put` does for a key that only changes its group, so that no client is told."""
        on_put, self.on_put = self.on_put, None
        try:
            self.put(key, record, old)
        finally:
            self.on_put = on_put

    def set_strings(
        self, keys: list[bytes], values: list[bytes], expiries: list[int] | None, revisions: Sequence[int]
    ) -> None:
        """Set many strings, with the same result as `put` for each of them. This cannot be undone.

        No key may be in a search index. It works by columns.

        Args:
            keys: One for each command.
            values: The new values.
            expiries: One for each command, later than now, or NO_EXPIRE_TIME. None: no string has one.
            revisions: One for each command.
        """
        self._tally.check_writable()
        mark = len(self._journal)
        records = encode_strings(revisions, values, expiries)
        has_large = longest_length(values) > INLINE_BYTES_MAX
        if has_large:
            self._move_large_values(records, values, expiries, revisions)
        self._tally.written_bytes += total_length(records)
        rows = {key: records[at] for at, key in enumerate(keys)}  # The last command on a key wins.
        if has_large and len(rows) < len(keys):
            self._drop_overwritten(keys, records, rows)
        before = self.records.replace_many(rows)
        if self.slot_index is not None:
            new = [by_slot(key) for key, old in zip(rows, before, strict=True) if old is None]
            if new:
                self.slot_index.create_many(new, [b""] * len(new))
        flags = 0
        for old in before:
            if old is None:
                self.count += 1
            else:
                flags |= old[0]
        if flags & _SPECIAL:
            self._forget_replaced(rows, before)
        if expiries is not None:
            self._add_expiries(rows)
        del self._journal[mark:]

    def keys_from(self, place: int) -> Iterator[bytes]:
        """Yield the keys of all records from a place on, each with its place in front."""
        return self.records.keys(place_start(place))

    # Expiry.

    def next_expiry(self) -> int:
        """Return a lower bound of the times at which `expire` has something to do."""
        return self.imports.due_ms(self.number, self.first_expiry)

    def has_due(self, time_ms: int) -> bool:
        """Tell whether an expire time is at or before a time. `first_expiry` alone differs between nodes."""
        if time_ms < self.first_expiry:
            return False
        return (
            next(self.expiries.keys(self.first_entry, index_key(time_ms + 1, b""), held=False), None)
            is not None
        )

    def ends_to(self, time_ms: int) -> Iterator[tuple[int, bytes]]:
        """Yield the keys that expire up to a time, each with the time at which it does."""
        for entry, reference in self.expiries.items(self.first_entry, index_key(time_ms + 1, b"")):
            end = index_expiry(entry)
            if index_reference(reference) == PARTS:
                end = end_of_life(self.records.get(index_name(entry)) or b"")
            if end <= time_ms:
                yield end, index_name(entry)

    def expire(self, time_ms: int, keys_max: int, revision: int) -> tuple[list[bytes], list[bytes]]:
        """Delete records whose expire time is at or before `time_ms`, after a look at up to `keys_max` keys.

        The index has everything that is needed, so no record is read. Reprieved keys stay.
        This cannot be undone.

        Returns:
            The keys of these records, and keys whose values have expired parts for the caller to remove.
        """
        imports = self.imports
        passed, first_reprieved = imports.passed.get(self.number, b""), imports.first_reprieved()
        seen, following = self._due_entries(max(self.first_entry, passed), time_ms, keys_max)
        if self.indexes is not None:
            count = self.indexes.may_expire([index_name(entry) for entry, _ in seen], keys_max)
            if count < len(seen):
                seen, following = seen[:count], seen[count][0]
        entries: list[bytes] = []
        with_parts: list[bytes] = []
        for entry, value in seen:
            if not value:
                entries.append(entry)
            elif imported_at(value) < first_reprieved:
                reference = index_reference(value)
                (with_parts if reference == PARTS else entries).append(entry)
                if reference not in (b"", PARTS):
                    self.drop(reference)
        has_reprieved = len(entries) + len(with_parts) < len(seen)
        keys = [index_name(entry) for entry in entries]
        if with_parts:
            deleted = set(keys)
            entries += [entry for entry in with_parts if index_name(entry) in deleted]
            with_parts = [entry for entry in with_parts if index_name(entry) not in deleted]
        self.records.delete_many(keys)
        self.removals.note_expired(self.number, entries[: len(keys)], revision)
        if self.indexes is not None:
            self.indexes.forget(keys)
        if self.slot_index is not None:
            self.slot_index.delete_many([by_slot(key) for key in keys])
        self.expiries.delete_many(entries)
        self.count -= len(keys)
        self.expiring -= len(keys)
        if with_parts:
            following = with_parts[0]
        if passed or has_reprieved:
            if seen:
                passed = with_parts[0] if with_parts else seen[-1][0] + b"\0"
            imports.advance(self.number, passed, following)
            following = next(self.expiries.keys(self.first_entry), None)
        self._begin_index_at(following)
        return keys, [index_name(entry) for entry in with_parts]

    def _due_entries(
        self, low: bytes, time_ms: int, most: int
    ) -> tuple[list[tuple[bytes, bytes]], bytes | None]:
        """Return up to `most` rows of the expiry index that are due, from `low` on, and the next entry."""
        due: list[tuple[bytes, bytes]] = []
        end, is_full = index_key(time_ms + 1, b""), False
        for entry, value in self.expiries.items(low):
            if len(due) == most or is_full or entry >= end:
                return due, entry
            due.append((entry, value))
            is_full = len(entry) > SMALL_ROW_BYTES and self.upkeep.left(len(entry)) <= 0
        return due, None

    # Large values.

    def create_value(self, value: bytes) -> bytes:
        """Store a large string in a row of its own; return the reference to it."""
        reference = refer(VALUES, self._next_number())
        self.values.put(reference[1:], value, new=True)
        self._tally.written_bytes += len(value)
        return reference

    def value_of(self, reference: bytes) -> bytes | None:
        """Return a string that `create_value` stored."""
        return self.values.get(reference[1:])

    def create(self) -> int:
        """Return the number of a new collection, which has no rows yet."""
        number = self._next_number()
        for kind in (ELEMENTS, ORDERS):
            self._open_collection(prefix_of(kind, self.number, number), empty=True)
        self._journal.append(_Created(self, number))
        return number

    def undo_create(self, number: int) -> None:
        """Undo `create`."""
        for kind in (ELEMENTS, ORDERS):
            self._close_collection(prefix_of(kind, self.number, number))

    def rows(self, collection: int) -> Rows:
        """Return the rows of a collection."""
        prefix = self._prefixes(collection)[0]
        return self.collections.get(prefix) or self._reopen_collection(prefix)

    def only_stored(self, collection: int, key: bytes) -> list[bytes]:
        """Return `Rows.only_stored` for one row of a collection, which may be deleted. No map is opened."""
        prefix = self._elements_prefix + encode_number(collection)
        rows = self.collections.get(prefix)
        return [prefix + key] if rows is None else rows.only_stored([key])

    def orders(self, collection: int) -> Rows:
        """Return the rows of a collection in its second order."""
        prefix = self._prefixes(collection)[1]
        return self.collections.get(prefix) or self._reopen_collection(prefix)

    def drop(self, reference: bytes) -> None:
        """Delete the rows of a reference. Those of a collection go later, on the store's thread."""
        self._tally.check_writable()
        if not reference:
            return  # A head (`first_release.py`). Its prefix would be that of all collections.
        if reference[:1] == VALUES:
            self.values.delete(reference[1:])
            return
        for kind in (ELEMENTS, ORDERS):
            prefix = kind + BYTE[self.number] + reference[1:]
            if prefix not in self.dropped:
                self.dropped[prefix] = None
                self._journal.append(_Dropped(self, prefix, self._close_collection(prefix)))

    def undo_drop(self, prefix: bytes, rows: Rows | None) -> None:
        """Undo `drop` for one map."""
        del self.dropped[prefix]
        self._close_collection(prefix)
        if rows is not None:
            self.collections[prefix] = rows
            rows.open()

    def evict(self, rows: Rows) -> None:
        """Drop a map from memory if it is that of a collection. The store has all of it."""
        assert rows.idle, "an evicted map would lose its changes"
        if self.collections.get(rows.prefix) is rows:
            self._close_collection(rows.prefix)

    # The whole database.

    def clear(self) -> None:
        """Delete everything, in one step however much it is."""
        self._tally.check_writable()
        if self.indexes is not None:
            self.matrices.forget()
        self.set_indexes(None)
        self._journal.append(_Cleared(self))
        self.close_maps()
        self.records = self._rows(RECORDS, clears=True)
        self.expiries = self._rows(EXPIRY, clears=True)
        self.values = self._rows(VALUES, clears=True)
        if self.slot_index is not None:
            self.slot_index = self._rows(SLOT_INDEX, clears=True)
        self.dropped = {}
        self.clears = True
        self.count = self.expiring = 0
        self._begin_index_at(None)

    def note_flush(self, revision: int) -> None:
        """Tell `removals` of the keys that `clear` is about to delete."""
        self.removals.note_flush(self.number, self.count, self._by_key(), revision)

    def _by_key(self) -> Iterator[tuple[bytes, bytes]]:
        for key, record in self.records.items(held=False):
            yield without_place(key), record

    @property
    def matrices(self) -> Matrices:
        """The cached vectors of all databases."""
        return self._tally.matrices

    def set_indexes(self, indexes: SearchIndexes | None) -> None:
        """Replace the search indexes. The caller has changed their rows."""
        self._journal.append(_Indexed(self))
        self.indexes = indexes

    def open_slot_index(self) -> None:
        """Keep the slot index from now on. `extend_slot_index` adds the keys from before its first time."""
        self.slot_index = self._rows(SLOT_INDEX)

    def extend_slot_index(self, start: bytes, count: int) -> bytes | None:
        """Add so many records from a placed key on. Return the next such key, or None at the end."""
        assert self.slot_index is not None, "the caller has opened it"
        keys = list(islice(self.records.keys(start, held=False), count + 1))
        for key in keys[:count]:
            self.slot_index.put(by_slot(without_place(key)), b"")
        return keys[count] if len(keys) > count else None

    def maps(self) -> list[Rows]:
        """Return all open maps."""
        return [*self._own_maps(), *self.collections.values()]

    def close_maps(self) -> None:
        """Close all maps, because new ones replace them."""
        for rows in self._own_maps():
            rows.close()
        for prefix in list(self.collections):
            self._close_collection(prefix)

    def changed_counts(self) -> dict[bytes, bytes | None]:
        """Return the row with the counts if it must be written."""
        counts = (self.count, self.expiring)
        if counts == self._stored_counts:
            return {}
        self._stored_counts = counts
        return {count_key(self.number): encode_counts(*counts)}

    def _own_maps(self) -> list[Rows]:
        maps = [self.records, self.expiries, self.values]
        return maps if self.slot_index is None else [*maps, self.slot_index]

    def _rows(self, kind: bytes, *, clears: bool = False) -> Rows:
        return Rows(
            self._store,
            prefix_of(kind, self.number),
            self._tally,
            self._journal,
            placed=kind == RECORDS,
            empty=clears,
            clears=clears,
            budget=self.budget,
        )

    def _prefixes(self, collection: int) -> tuple[bytes, bytes]:
        """Return the prefixes of the two maps of a collection.

        Scripts and pipelines use one collection many times in a row, so the last ones are kept.
        """
        if collection != self._last_collection:
            number = encode_number(collection)
            self._last_prefixes = self._elements_prefix + number, self._orders_prefix + number
            self._last_collection = collection
        return self._last_prefixes

    def _reopen_collection(self, prefix: bytes) -> Rows:
        empty = self.clears or (self.clearing is not None and not self.clearing.done)
        return self._open_collection(prefix, empty=empty)

    def _open_collection(self, prefix: bytes, *, empty: bool) -> Rows:
        assert prefix not in self.collections, "a prefix has one open map"
        rows = Rows(
            self._store, prefix, self._tally, self._journal, empty=empty, collection=True, budget=self.budget
        )
        self.collections[prefix] = rows
        return rows

    def _close_collection(self, prefix: bytes) -> Rows | None:
        """Close the map of a prefix, if one is open, and return it."""
        rows = self.collections.pop(prefix, None)
        if rows is not None:
            rows.close()
        return rows

    def _replace_expiry(self, key: bytes, old: bytes | None, record: bytes | None) -> None:
        """Keep the expiry index exact when a record changes."""
        placed_key = placed(key)
        before = index_rows(placed_key, old)
        after = index_rows(placed_key, record)
        for entry in before:
            if entry not in after:
                self.expiries.delete(entry)
        for entry, reference in after.items():
            if entry not in before:
                self.expiries.put(entry, reference, new=True)
                self._index_begins_before(entry)
            elif reference != before[entry]:
                self.expiries.put(entry, reference)
            if self.imports.passed:
                self.imports.note(self.number, entry, is_reprieved=reference.startswith(IMPORT_MARK))
        if old is not None and old[0] & HAS_TTL:
            self.expiring -= 1
        if record is not None and record[0] & HAS_TTL:
            self.expiring += 1

    def _move_large_values(
        self, records: list[bytes], values: list[bytes], expiries: list[int] | None, revisions: Sequence[int]
    ) -> None:
        """Put large values into rows of their own, and references into their records."""
        numbers: list[bytes] = []
        large: list[bytes] = []
        for place, value in enumerate(values):
            if len(value) > INLINE_BYTES_MAX:
                reference = refer(VALUES, self._next_number())
                expire_at = NO_EXPIRE_TIME if expiries is None else expiries[place]
                records[place] = encode_record(
                    STRING, expire_at, revisions[place], encode_length(len(value)), reference
                )
                numbers.append(reference[1:])
                large.append(value)
        self.values.create_many(numbers, large)
        self._tally.written_bytes += sum(map(len, large))

    def _drop_overwritten(self, keys: list[bytes], records: list[bytes], rows: dict[bytes, bytes]) -> None:
        """Delete large values that a later command of the same series overwrites."""
        self.values.delete_many(
            [
                reference_of(record)[1:]
                for key, record in zip(keys, records, strict=True)
                if record[0] & HAS_REFERENCE and rows[key] is not record
            ]
        )

    def _forget_replaced(self, rows: dict[bytes, bytes], before: list[bytes | None]) -> None:
        """Delete what replaced records had besides: entries of the expiry index, and rows of large values."""
        entries: list[bytes] = []
        for key, old in zip(rows, before, strict=True):
            if old is not None and old[0] & _SPECIAL:
                if old[0] & EXPIRES:
                    entries += index_rows(placed(key), old)
                    self.expiring -= old[0] & HAS_TTL != 0
                if old[0] & HAS_REFERENCE:
                    self.drop(reference_of(old))
        if entries:
            self.expiries.delete_many(entries)

    def _add_expiries(self, rows: dict[bytes, bytes]) -> None:
        expiring = [(key, record) for key, record in rows.items() if record[0] & HAS_TTL]
        if not expiring:
            return
        entries = [index_key(expiry_of(record), placed(key)) for key, record in expiring]
        self.expiries.create_many(entries, [reference_of(record) for _, record in expiring])
        self.expiring += len(entries)
        first = min(entries)
        self._index_begins_before(first)
        self.imports.note(self.number, first, is_reprieved=False)

    def _index_begins_before(self, entry: bytes) -> None:
        if entry < self.first_entry or self.first_expiry == NEVER:
            self._begin_index_at(entry)

    def _begin_index_at(self, entry: bytes | None) -> None:
        if entry is None:
            self.first_entry, self.first_expiry = b"", NEVER
        else:
            self.first_entry, self.first_expiry = entry, index_expiry(entry)
