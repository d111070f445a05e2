"""What a command function sees: the keys, the time, and its budget.

A command function is `fn(context, args) -> reply`. args[0] is its name. It is synchronous and deterministic.
To refuse a command it raises ReplyError, and everything that it wrote is undone. All commands use one
Context, one after the other, so a function must not keep it. It must not write while it iterates.

* `now_ms` is the log's time for writes, and the read's own time for reads. A key has expired exactly when its
  expire time is at or before `now_ms`. No method here shows an expired key. Nothing expires for the
  commands of an importer, so ask `has_passed` about an expire time.
* A write is in memory only. Reads see the writes before them in the same log entry.
* Keys are in the order of their places (`keyspace/rows/record.py`), which is the same on every node.
"""

import random
from collections.abc import Iterator, Sequence
from typing import Final, TypeVar, cast

from respraft.compat import NEW_CLUSTER
from respraft.engine.budget import Budget
from respraft.engine.effect_types import KeyEffect, Message
from respraft.engine.effects import (
    EXPIRED_EVENT,
    GENERIC_EVENT,
    HASH_EVENT,
    KEEPING_CHANGED,
    NEW_EVENT,
    SHARD_MESSAGE,
    Effects,
)
from respraft.engine.key_stats import LargeCollections, Lookups
from respraft.engine.scripts.subscriber_counts import EntryCounts
from respraft.keyspace.database import Database
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.ordered_map import undo
from respraft.keyspace.rows.record import (
    ELEMENTS,
    EXPIRES,
    INLINE_BYTES_MAX,
    NO_EXPIRE_TIME,
    PARTS_EXPIRE,
    STRING,
    VALUE_AT,
    Record,
    decode_record,
    encode_length,
    encode_record,
    end_of_life,
    expiry_of,
    has_lost_all_parts,
    number_of,
    refer,
    type_of,
    value_start,
)
from respraft.keyspace.types import strings
from respraft.keyspace.types.collection import Value
from respraft.keyspace.types.hashes import Hash
from respraft.keyspace.types.lists import List
from respraft.keyspace.types.sets import Set
from respraft.keyspace.types.sorted_sets import SortedSet
from respraft.keyspace.types.streams import Stream
from respraft.keyspace.unix_time import Moment
from respraft.resp.errors import no_such_key, string_too_long, wrong_type


class ExpiryAhead(Exception):
    """A key has expired by the read's clock, and not by the log's time. Command functions let it pass."""


class CannotUndo(Exception):
    """A worker must undo changes that its journal no longer has. Its keyspace is of no more use.

    Its argument is the error with which the whole command has failed. None: the command must run again, and
    keep its journal.
    """


V = TypeVar("V", bound=Value)

_WITH_ROW_FOR_EACH: Final[dict[int, type[Value]]] = {kind.TYPE: kind for kind in (Hash, Set, SortedSet)}


def _opened[V: Value](kind: type[V], data: Database, number: int, value: bytes) -> V:
    """Return `kind(data, number, value)`. Compiled code calls a class faster if it is named."""
    opened: Value
    if kind is Hash:
        opened = Hash(data, number, value)
    elif kind is List:
        opened = List(data, number, value)
    elif kind is SortedSet:
        opened = SortedSet(data, number, value)
    elif kind is Stream:
        opened = Stream(data, number, value)
    elif kind is Set:
        opened = Set(data, number, value)
    else:
        opened = kind(data, number, value)
    return cast(V, opened)


class Context(Moment):
    def __init__(
        self,
        keyspace: Keyspace,
        own_draws: random.Random,
        large: LargeCollections | None = None,
        lookups: Lookups | None = None,
    ) -> None:
        """Begin as a read in database 0, without limits."""
        super().__init__(0, keyspace.unix_time)
        self.keyspace: Final = keyspace
        """For the tables of users, scripts and the like. Keys go through the methods here."""
        self.budget: Final = Budget(keyspace)
        self.compat = NEW_CLUSTER
        self.imports: Final = keyspace.imports
        self.log_time_ms = 0
        self.database = 0
        """Number of the selected database, 0 to 15."""
        self.data: Database = keyspace.databases[0]
        """This database. The methods here work on it."""
        self.is_write = False
        """The command is a write of a log entry, or nested in one. So it runs on every node."""
        self.revision = 0
        """Of a write: (log index << 20) | its position in the entry."""
        self.revision_step = 1
        """In a series: how much larger the revision of the next call is. 0 in a transaction."""
        self.read_time_us = 0
        """What TIME has returned to the client's present read. 0: it has not asked."""
        self.wrappers = 0
        """How many commands such as RAFT.ONCE have called the running one, and wait for its reply."""
        self.subscriber_counts: EntryCounts | None = None
        """Of the present entry, for its scripts."""
        self.in_script = False
        self.in_transaction = False
        self.may_pause = False
        """The reads of a turn are running, which can continue in a later turn (`long/sliced_reads.py`)."""
        self.effects: Final = Effects()
        self.lookups: Final = lookups or Lookups()
        self._large: Final = large or LargeCollections()
        self.own_draws = own_draws
        """Randomness for reads."""
        self._draws = own_draws  # Of the write with the revision `_draws_revision`.
        self._draws_revision = 0

    # For the executor.

    def use(self, database: int) -> None:
        """Select a database."""
        self.database = database
        self.data = self.keyspace.databases[database]

    def allow_writes(self, *, allowed: bool) -> None:
        """Begin or end the writes of a log entry."""
        self.is_write, self.revision = allowed, 0
        if allowed:
            self.keyspace.upkeep.now_ms = self.now_ms
        self.keyspace.allow_writes(allowed=allowed)

    def undo(self, mark: int) -> None:
        """Undo the changes since the journal had this length."""
        undo(self.keyspace.journal, mark)
        self.use(self.database)  # SWAPDB may be among them.

    def want_effects(self, kinds: int) -> None:
        """Collect effects of these kinds, and the events that all nodes keep."""
        settings = self.keyspace.settings
        if settings.event_lease:
            kinds |= self.effects.kept_kinds(settings.notify_keyspace_events)
        self.effects.wanted = kinds
        for data in self.keyspace.databases:
            data.on_put = self._notify_change if kinds & (EXPIRED_EVENT | NEW_EVENT) else None

    def report_keeping(self) -> None:
        """Say which events all nodes keep, and collect them from the next command on."""
        settings = self.keyspace.settings
        if settings.event_lease:
            self.notify(KEEPING_CHANGED, "keep", b"%d" % settings.notify_keyspace_events)
            self.want_effects(self.effects.wanted)

    # For all commands.

    def has_passed(self, expire_at: int) -> bool:
        """Tell whether an expire time is over for this command."""
        return expire_at <= self.now_ms and (expire_at <= 0 or not self.imports.is_writing)

    def time_us(self) -> int:
        """Return the Unix time for TIME. As in Redis, it stands still during a script or a transaction."""
        if not self.compat.exact_time:
            return self.unix_time.from_log(self.now_ms) * 1000
        clock = self.keyspace.clock
        if self.is_write:
            return clock.for_write(self.now_ms, self.revision) + self.unix_time.offset_ms * 1000
        if not self.read_time_us:
            self.read_time_us = clock.for_read(self.now_ms)
        return self.read_time_us + self.unix_time.offset_ms * 1000

    def next_revisions(self, count: int) -> Sequence[int]:
        """Return the revisions of the calls of a series. The first one is `revision`."""
        revision = self.revision
        return range(revision, revision + count) if self.revision_step else [revision] * count

    @property
    def random(self) -> random.Random:
        """Return randomness that is the same on every node in writes, and the node's own in reads."""
        if not self.is_write:
            return self.own_draws
        if self._draws_revision != self.revision:
            self._draws, self._draws_revision = random.Random(self.revision), self.revision
        return self._draws

    def mark_random(self) -> tuple[object, ...] | None:
        """Return the state of a write's `random`. None: it has drawn nothing."""
        return self._draws.getstate() if self.is_write and self._draws_revision == self.revision else None

    def rewind_random(self, mark: tuple[object, ...] | None) -> None:
        if mark is None:
            self._draws_revision = 0
        else:
            self._draws.setstate(mark)

    def notify(self, kind: int, event: str, key: bytes, *, database: int | None = None) -> None:
        """Report what the command has done to a key. It costs almost nothing if nobody wants to know.

        Call this after the change, for every key that was changed, in the order in which Redis publishes its
        keyspace notifications: clients that watch, cache or wait for a key rely on it as well.

        Args:
            kind: HASH_EVENT or another constant of `effects.py`.
            event: Redis's name for what has happened, for example "hset".
            key: The key.
            database: Of the key; None: the database that the command was sent to.
        """
        if kind & self.effects.wanted and self.is_write:
            database = self.database if database is None else database
            self.effects.add(KeyEffect(kind, event, key, database, self.revision))
            self.keyspace.journal.append(self.effects)

    def publish(self, kind: int, channel: bytes, text: bytes) -> int:
        """Send a message to subscribers.

        Args:
            kind: MESSAGE or SHARD_MESSAGE of `effects.py`.
            channel: Where to.
            text: The message.

        Returns:
            How many subscribers get it, as far as this node knows. Never store this: other nodes may know
            another number. A script or a wrapper gets the count of its entry, which is the same on all nodes.
        """
        if kind & self.effects.wanted and self.is_write:
            self.effects.add(Message(kind, channel, text, self.revision))
            self.keyspace.journal.append(self.effects)
        counts = self.subscriber_counts
        if not (self.in_script or self.wrappers):
            return self.effects.receivers(kind, channel)
        if counts is None or not (self.in_script or self.compat.wrappers_count_subscribers):
            return 0
        if kind == SHARD_MESSAGE:
            return counts.of_shard_channel(channel)
        return counts.of_channel(channel, self.budget.spend)

    # Strings.

    def get_string(self, key: bytes) -> bytes | None:
        """Return a string's value, or None; raise WRONGTYPE for a key of another type."""
        stored = self.data.get(key)
        if stored is None:
            self.lookups.missing += 1
            return None
        if stored[0] == STRING:  # Neither a TTL nor a reference.
            self.lookups.found += 1
            self.budget.touch(len(stored))
            return stored[VALUE_AT:]
        record = self.find_string(key)
        if record is None:
            return None
        self.budget.touch(strings.length_of(record))
        return strings.read(self.data, record)

    def find_string(self, key: bytes) -> Record | None:
        """Return the record of a string, or None; raise WRONGTYPE for a key of another type."""
        record = self.find(key)
        if record is not None and record.type != STRING:
            raise wrong_type()
        return record

    def string_length(self, key: bytes) -> int:
        """Return the length of a string, 0 for a missing key."""
        record = self.find_string(key)
        return 0 if record is None else strings.length_of(record)

    def string_part(self, key: bytes, start: int, end: int) -> bytes:
        """Return the bytes from `start` to `end` of a string, which is empty for a missing key."""
        record = self.find_string(key)
        if record is None or start >= end:
            return b""
        size = min(end, strings.length_of(record)) - start
        self.budget.touch(max(size, 0) if self.compat.no_negative_charges else size)
        return strings.read(self.data, record, start, end)

    def string_parts(self, key: bytes, start: int, end: int) -> Iterator[tuple[int, bytes]]:
        """Yield the bytes from `start` to `end` of a string in parts, each with its offset.

        Long runs of zero bytes have no part, and cost nothing.
        """
        record = self.find_string(key)
        if record is not None:
            for offset, part in strings.parts(self.data, record, start, end):
                self.budget.touch(len(part))
                yield offset, part

    def set_string(
        self, key: bytes, value: bytes, *, expire_at: int = NO_EXPIRE_TIME, kind: int = STRING
    ) -> None:
        """Create a string, or overwrite a key of any type and its TTL.

        An expire time at or before now deletes the key instead. `kind`: a type that is stored like a string.
        """
        data = self.data
        old = data.get(key)
        if expire_at and self.has_passed(expire_at):
            data.put(key, None, old)
        elif len(value) > INLINE_BYTES_MAX:
            reference = data.create_value(value)
            record = encode_record(kind, expire_at, self.revision, encode_length(len(value)), reference)
            data.put(key, record, old)
        else:
            data.put(key, encode_record(kind, expire_at, self.revision, value), old)

    def write_string(self, key: bytes, offset: int | None, part: bytes, length_max: int) -> int:
        """Overwrite a part of a string, and return the string's length. Its TTL stays.

        Args:
            key: A missing key is an empty string.
            offset: Where the part begins. Zero bytes fill a gap after the old end. None: at the old end.
            part: At least one byte.
            length_max: Of the string.

        Raises:
            ReplyError: The key is of another type, or the string would be too long.
        """
        record = self.find_string(key)
        length = 0 if record is None else strings.length_of(record)
        start = length if offset is None else offset
        if start + len(part) > length_max:
            raise string_too_long()
        if record is None:
            record = Record(STRING, NO_EXPIRE_TIME, 0, b"", b"")
        if record.reference[:1] not in (b"", ELEMENTS):
            self.budget.touch(length)  # It is cut into pieces.
        reference, value = strings.write(self.data, record, start, part)
        self._store(key, STRING, record.expire_at, value, reference)
        return max(length, start + len(part))

    def replace_string(self, key: bytes, value: bytes) -> None:
        """Give a string another value. Its TTL stays."""
        record = self.find(key)
        self.set_string(key, value, expire_at=NO_EXPIRE_TIME if record is None else record.expire_at)

    # Collections.

    def open(self, kind: type[V], key: bytes) -> V:
        """Return the collection of a key, empty for a missing key; raise WRONGTYPE for another type."""
        stored = self.data.get(key)
        if stored is None:
            self.lookups.missing += 1
            return _opened(kind, self.data, 0, b"")
        self.budget.touch(len(stored))
        if stored[0] & EXPIRES and not self.is_live(stored):
            self.lookups.missing += 1
            collection = kind(self.data, 0, b"")
            if isinstance(collection, Hash):
                collection.lost_fields = has_lost_all_parts(stored)
        elif type_of(stored) != kind.TYPE:
            raise wrong_type()
        else:
            self.lookups.found += 1
            number = number_of(stored)
            collection = _opened(kind, self.data, number, stored[value_start(stored) :])
            if number and number not in self._large.seen:
                self._large.look(self.database, key, collection)
            if (
                stored[0] & PARTS_EXPIRE
                and isinstance(collection, Hash)
                and self.has_passed(collection.first_expiry)
            ):
                if self.log_time_ms < self.now_ms:
                    raise ExpiryAhead
                collection.hide(self.now_ms)
        collection.record = stored
        return collection

    def save(self, key: bytes, collection: Value, kind: int = 0, event: str = "") -> None:
        """Store a collection that has changed, and report what has happened to it (`notify`).

        `open` has returned the collection, and nothing else has changed the key since. The key's TTL
        stays. An empty collection deletes the key. Without `kind`, the caller reports.
        """
        if isinstance(collection, Hash) and collection.lost_fields:
            collection.lost_fields = False
            self.notify(HASH_EVENT, "hexpired", key)
        old = collection.record
        record = None
        empty = collection.empty
        if not empty:
            expire_at = NO_EXPIRE_TIME
            if old is not None and old[0] & EXPIRES and self.is_live(old):
                expire_at = expiry_of(old)
            reference = refer(ELEMENTS, collection.collection) if collection.collection else b""
            record = encode_record(collection.TYPE, expire_at, self.revision, collection.value, reference)
        self.data.put(key, record, old)
        collection.record = record
        if kind and self.effects.wanted:
            self.notify(kind, event, key)
            if empty:
                self.notify(GENERIC_EVENT, "del", key)

    def swap(self, first: int, second: int) -> None:
        """Exchange two databases."""
        self.keyspace.swap(first, second, self.revision if self.compat.exact_revisions else 0)
        self.use(self.database)

    def swap_revision(self) -> int:
        """Return the revision of the last SWAPDB of this database, or 0."""
        return self.keyspace.swap_revisions[self.database]

    # Keys of any type.

    def find(self, key: bytes) -> Record | None:
        """Return the record of a key."""
        stored = self._live(self.data, key)
        return None if stored is None else decode_record(stored)

    def exists(self, key: bytes) -> bool:
        """Tell whether there is a key."""
        return self._live(self.data, key) is not None

    def exists_in(self, database: int, key: bytes) -> bool:
        """Tell whether there is a key in another database."""
        return self._live(self.keyspace.databases[database], key) is not None

    def set_expiry(self, key: bytes, expire_at: int) -> None:
        """Set or remove (NO_EXPIRE_TIME) an expire time. A time at or before now deletes the key."""
        record = self._found(key)
        if expire_at and self.has_passed(expire_at):
            self.data.put(key, None, self.data.get(key))
        else:
            self._store(key, record.type, expire_at, record.value, record.reference)

    def delete(self, key: bytes) -> bool:
        """Delete a key; tell whether it was there."""
        stored = self._live(self.data, key)
        if stored is None:
            return False
        self.data.put(key, None, stored)
        return True

    def rename(self, source: bytes, target: bytes) -> None:
        """Give a key another name, which may be taken. Its TTL stays."""
        record = self._found(source)
        if source != target:
            self.data.put(source, None, self.data.get(source), moves=True)
            self._store(target, record.type, record.expire_at, record.value, record.reference)

    def copy(self, source: bytes, target: bytes, *, target_database: int | None = None) -> None:
        """Copy a key and its TTL to another key, which may be taken."""
        record = self._found(source)
        data = self.data if target_database is None else self.keyspace.databases[target_database]
        reference = record.reference
        if reference[:1] == ELEMENTS:
            if self.budget.is_first_try and self._rows_at_least(record) > self.budget.work_max:
                raise self.budget.give_up()  # It would after copying so many.
            reference = self._copy_rows(reference, data)
        elif reference:
            value = strings.read(self.data, record)
            self.budget.touch(len(value))
            reference = data.create_value(value)
        copied = encode_record(record.type, record.expire_at, self.revision, record.value, reference)
        data.put(target, copied, data.get(target))

    # The whole database.

    def count(self) -> int:
        """Return the number of keys (DBSIZE). Expired keys that are not removed yet count, as in Redis."""
        if self.log_time_ms < self.data.next_expiry() <= self.now_ms:
            raise ExpiryAhead
        return self.data.count

    def clear(self, database: int | None = None) -> None:
        """Delete all keys and indexes of a database, or of all databases: one small write for each."""
        databases = self.keyspace.databases
        for data in databases if database is None else (databases[database],):
            if data.count or data.indexes is not None:
                data.note_flush(self.revision)
                data.clear()

    def _store(self, key: bytes, kind: int, expire_at: int, value: bytes, reference: bytes) -> None:
        record = encode_record(kind, expire_at, self.revision, value, reference)
        self.data.put(key, record, self.data.get(key))

    def _rows_at_least(self, record: Record) -> int:
        """Return the elements of a collection that has a row for each, or else 0. This reads no row."""
        kind = _WITH_ROW_FOR_EACH.get(record.type)
        number = int.from_bytes(record.reference[1:], "big")
        return 0 if kind is None else kind(self.data, number, record.value).extent[0]

    def _copy_rows(self, reference: bytes, target: Database) -> bytes:
        """Copy the rows of a collection; return the reference to the copy."""
        number = int.from_bytes(reference[1:], "big")
        copy = target.create()
        for rows, copies in (
            (self.data.rows(number), target.rows(copy)),
            (self.data.orders(number), target.orders(copy)),
        ):
            keys: list[bytes] = []
            values: list[bytes] = []
            for key, value in rows.items():
                self.budget.spend(1)
                self.budget.touch(len(key) + len(value))
                keys.append(key)
                values.append(value)
            copies.put_new(keys, values)
        return refer(ELEMENTS, copy)

    def _live(self, data: Database, key: bytes) -> bytes | None:
        """Return the record of a key, unless it has expired."""
        stored = data.get(key)
        if stored is not None:
            # The whole record counts, however little of it the command uses.
            self.budget.touch(len(stored))
            if self.is_live(stored):
                self.lookups.found += 1
                return stored
        self.lookups.missing += 1
        return None

    def is_live(self, stored: bytes) -> bool:
        """Tell whether a record has not expired."""
        if not stored[0] & EXPIRES:
            return True
        end = end_of_life(stored)
        if end > self.now_ms or self.imports.is_writing:
            return True
        if end > self.log_time_ms:
            raise ExpiryAhead
        return False

    def _notify_change(self, data: Database, key: bytes, old: bytes | None, record: bytes | None) -> None:
        """Report that a key had expired before the present command changed it, or that the key is new."""
        if data.upkeep.is_running:  # It reports by itself.
            return
        overdue = old is not None and old[0] & EXPIRES != 0 and NO_EXPIRE_TIME < expiry_of(old) <= self.now_ms
        overdue = overdue and not self.imports.is_writing
        if overdue:
            self.notify(EXPIRED_EVENT, "expired", key, database=self.keyspace.databases.index(data))
        if record is not None and (old is None or overdue):
            self.notify(NEW_EVENT, "new", key, database=self.keyspace.databases.index(data))

    def _found(self, key: bytes) -> Record:
        record = self.find(key)
        if record is None:
            raise no_such_key()
        return record
