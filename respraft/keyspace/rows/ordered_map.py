"""Rows: an ordered map from bytes to bytes. Recent changes are in memory, the rest is in the state store.

All data of the keyspace is in such maps: the records of a database, its expiry index, and the elements of
each large collection. A map holds the rows of the store whose keys begin with one prefix.

    recent       changes since the last hand-over to the store; only these may grow
    on the way   changes that a thread writes to the store, newest first, and the last written ones
    read         the row cache (`row_cache.py`): rows that were read from the store, or written to it
    the store    everything else

A row is looked up in this order. A change takes its row out of the cache, so the cache is never stale. The
row returns some time after the store has it (`return_written`).

Most maps have the same keys in memory as in the store. The records of a database are sorted by the place of
their key (`record.py`). To compute a place takes longer than to find a row in memory. So such a map is
*placed*: it is used with plain keys, and puts the places in front when rows go to the store or are iterated.

The keyspace writes the recent changes of all its maps to the store in one atomic step
(`keyspace/flusher.py`), so that the store always has the state at the end of a log entry. `hand_over` is this
class's part of that step.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Iterator
from itertools import islice, repeat
from typing import Final, Protocol, TypeAlias
from zlib import crc32

from respraft.byte_strings import total_length
from respraft.costs import SEEK_STEPS, WRITE_STEPS
from respraft.keyspace.rows.budget import LARGE_ROW_BYTES, SMALL_ROW_BYTES, RowBudget
from respraft.keyspace.rows.record import PLACE_BYTES, placed, without_place
from respraft.keyspace.rows.row_cache import RowCache
from respraft.keyspace.rows.write_buffer import UNKNOWN, StoreWrite, WriteBuffer
from respraft.search.matrix import Matrices
from respraft.storage.key_ranges import Row, overlaid
from respraft.storage.state_interface import StateStore

ROW_OVERHEAD_BYTES: Final = 200
"""Memory of a row besides its key and value: two objects and a place in a dictionary."""

MAP_BYTES: Final = 1000
"""Memory of an open map without any row."""

RANGE_ROWS_MIN: Final = 1000
"""So many rows are worth deleting as one range. RocksDB deletes a range quickly, but each one that is not
compacted yet makes reads slower."""

SHORT_JOURNAL: Final = 64
"""A journal with fewer changes takes each copy of a row, unless the row is large."""

FORGOTTEN: Final = -1
"""The mark of a command whose changes the journal no longer has (`Keyspace.forget_journal`)."""

Journal: TypeAlias = list["RowChange | Undo"]
"""What a command has changed, in order. `undo` reverts it."""

RowChange: TypeAlias = tuple["Rows", bytes, bytes | None, bool]
"""A map, a key, and the recent change that the key had before: its value (UNKNOWN: there was none), and
whether the row was created since the last hand-over."""


class Undo(Protocol):
    """A change that is more than one row."""

    def undo(self) -> None:
        """Undo the change. All later changes are undone already."""
        ...


class _Superseded:
    """Replaces a journal entry that is not needed, because undoing an earlier one has the same effect."""

    def undo(self) -> None:
        """Do nothing."""


_SUPERSEDED: Final = _Superseded()


class _Changes:
    """Many rows of a map before one change."""

    __slots__ = ("_before", "_created", "_keys", "_rows")

    def __init__(self, rows: Rows, recent: WriteBuffer, keys: list[bytes]) -> None:
        self._rows = rows
        self._keys = list(keys)
        self._before = {key: recent.rows[key] for key in keys if key in recent.rows} if recent.rows else {}
        self._created = recent.created.intersection(self._before)

    def undo(self) -> None:
        for key in self._keys:
            self._rows.undo_change(key, self._before.get(key, UNKNOWN), created=key in self._created)


class _Range:
    """The last range that a map has deleted."""

    __slots__ = ("_rows",)

    def __init__(self, rows: Rows) -> None:
        self._rows = rows

    def undo(self) -> None:
        self._rows.undo_drop_range()


class ReadOnly(Exception):
    """Something other than a write of a committed entry has tried to change the keyspace."""


def undo(journal: Journal, mark: int = 0) -> None:
    """Undo the journal from position `mark` on, the last change first."""
    while len(journal) > mark:
        change = journal.pop()
        if isinstance(change, tuple):
            rows, key, before, created = change
            rows.undo_change(key, before, created=created)
        else:
            change.undo()


class Tally:
    """What the maps of a keyspace have in memory. They share this object and keep it up to date."""

    __slots__ = (
        "caches_rows",
        "changed",
        "changed_bytes",
        "dropped",
        "marks",
        "matrices",
        "read_bytes",
        "read_bytes_max",
        "reading",
        "writable",
        "written_bytes",
    )

    def __init__(self, read_bytes_max: int = 1 << 62, matrix_bytes_max: int = 0) -> None:
        self.matrices = Matrices(matrix_bytes_max)
        """Cached vectors. The row caches give way to them."""
        self.writable = True
        """False: each change raises ReadOnly."""
        self.marks = [0]
        """Where the running commands have begun in the journal, the outermost one first. Rows are undone to
        these positions only. FORGOTTEN: the command cannot be undone."""
        self.changed: dict[Rows, None] = {}
        """Open maps with changes since the last hand-over."""
        self.changed_bytes = 0
        """Memory of these changes, values included that were overwritten since."""
        self.reading: dict[Rows, None] = {}
        """Open maps that may have memory to give back, all collections among them. The oldest comes first."""
        self.dropped: deque[RowCache] = deque()
        """Caches that no map uses any more. To free one at once would stop the event loop."""
        self.read_bytes = 0
        """The memory of all open maps with their caches, and the size of the dropped caches."""
        self.caches_rows = True
        """False: rows that are written, or read one by one, stay out of the row cache."""
        self.read_bytes_max = read_bytes_max
        """Above this, maps cache only the rows that a budget pins."""
        self.written_bytes = 0
        """See `Keyspace.written_bytes`."""

    def check_writable(self) -> None:
        """Raise ReadOnly unless the keyspace may change. Each way to change it calls this first."""
        if not self.writable:
            raise ReadOnly

    def free_dropped(self, rows_max: int) -> None:
        """Free up to so many rows of the dropped caches."""
        while self.dropped and rows_max > 0:
            cache = self.dropped[0]
            self.read_bytes -= cache.size
            evicted = cache.evict(rows_max)
            assert evicted or not cache.size, "the read cache is miscounted"
            rows_max -= evicted
            self.read_bytes += cache.size
            if not cache.size:
                self.dropped.popleft()


class Rows:
    """Keys are those of the store without the map's prefix."""

    __slots__ = (
        "_below",
        "_collection",
        "_has_missed",
        "_journal",
        "_open",
        "_placed",
        "_read",
        "_recent",
        "_retired",
        "_store",
        "_tally",
        "budget",
        "prefix",
    )

    def __init__(
        self,
        store: StateStore,
        prefix: bytes,
        tally: Tally,
        journal: Journal,
        *,
        placed: bool = False,
        empty: bool = False,
        clears: bool = False,
        collection: bool = False,
        budget: RowBudget | None = None,
    ) -> None:
        """Open the map of a prefix.

        Args:
            store: Where the rows are.
            prefix: What the store's keys of this map begin with. No map's prefix begins with another one's.
            tally: Counts the memory of all maps.
            journal: Gets each change that may have to be undone.
            placed: True: all methods take keys without their place. Only the ranges of an iteration, and the
                keys that it yields, have the place in front.
            empty: True: the store has no row of this prefix that counts, and need not be asked.
            clears: True: the store has such rows, and must delete them.
            collection: True: the map itself counts in the tally, and its writes are charged.
            budget: Gets the charges.
        """
        self.prefix: Final = prefix
        self._store = store
        self._tally = tally
        self._journal = journal
        self._placed = placed
        self._recent = WriteBuffer(placed=placed, hides=empty, clears=clears)
        self._below: list[WriteBuffer] = []
        self._retired = 0  # So many at the end of `_below` are for `return_written`.
        self._read = RowCache(ROW_OVERHEAD_BYTES)
        self._has_missed = False  # Whether a lookup has asked the store. Some maps are only iterated.
        self._collection = collection
        self.budget: Final = budget or RowBudget()
        self._open = False
        self.open()

    def open(self) -> None:
        """Enter the tally. A new map is open; this undoes `close`."""
        assert not self._open, "a map enters the tally once"
        self._open = True
        tally = self._tally
        tally.reading[self] = None
        tally.read_bytes += MAP_BYTES if self._collection else 0
        if self.changed:
            tally.changed[self] = None

    def close(self) -> None:
        """Leave the tally, and drop the row cache. Only the map's owner calls this.

        Recent changes do not go to the store unless the map is opened again. A closed map caches nothing.
        """
        assert self._open, "a map leaves the tally once"
        self._open = False
        tally = self._tally
        tally.reading.pop(self, None)
        tally.changed.pop(self, None)
        tally.read_bytes -= MAP_BYTES if self._collection else 0
        self.drop_cache()

    def drop_cache(self) -> None:
        """Begin with an empty row cache. This takes the same time for every size."""
        if self._read.size:
            self._tally.dropped.append(self._read)
            self._read = RowCache(ROW_OVERHEAD_BYTES)

    def inherit_cache(self, earlier: Rows, stale: list[bytes]) -> None:
        """Take the row cache of a map that had the same rows, except for these keys."""
        assert not (self.changed or self._below), "the cache would have rows that were changed here"
        self.drop_cache()
        earlier._drop_read(stale)
        self._read, earlier._read = earlier._read, self._read
        self._has_missed = earlier._has_missed
        earlier._tally.read_bytes -= self._read.size
        self._tally.read_bytes += self._read.size
        self._tally.reading[self] = None

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a row; None if there is no such row."""
        if self._collection:
            self.budget.step(1)
        value = self._recent.rows.get(key, UNKNOWN)
        if value is UNKNOWN:
            value = self._find_below(key)
            if value is UNKNOWN:
                self._has_missed = True
                value = self._store.get(self.prefix + (placed(key) if self._placed else key))
                has_room = self._tally.caches_rows and self._tally.read_bytes <= self._tally.read_bytes_max
                if self._charge_get(key, value) or has_room:
                    self._keep_one(key, value)
                return value
        if value is not None and len(value) > LARGE_ROW_BYTES:
            self._charge_get(key, value)
        return value

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        """Return the value of each row, in order. The store is asked once for all of them.

        No bytes are charged. The caller knows that the rows are small together.
        """
        if self._collection:
            self.budget.step(len(keys))
        values = self._recent.get_many(keys)
        missing = _unknown(keys, values)
        if not missing:
            return values
        keep = self._tally.read_bytes <= self._tally.read_bytes_max
        if self._collection:  # A large row may be named many times.
            once = list(dict.fromkeys(missing))
            by_key = dict(zip(once, self._find_many_below(once, keep=keep), strict=True))
            return _filled(values, [by_key[key] for key in missing])
        found = self._find_many_below(missing, keep=keep)
        return _filled(values, found)

    def peek(self, key: bytes) -> bytes | None:
        """Do what `get` does, but charge nothing and cache nothing."""
        value = self._recent.rows.get(key, UNKNOWN)
        if value is UNKNOWN:
            value = self._find_below(key)
        if value is UNKNOWN:
            value = self._store.get(self.prefix + (placed(key) if self._placed else key))
        return value

    def only_stored(self, keys: list[bytes]) -> list[bytes]:
        """Return the store's keys of those rows for which `get` would ask the store. This changes nothing."""
        recent = self._recent
        missing = [key for key in keys if key not in recent.rows and self._find_below(key) is UNKNOWN]
        return recent.stored_keys(self.prefix, missing)

    def put(self, key: bytes, value: bytes | None, *, new: bool = False) -> None:
        """Create or overwrite a row.

        Args:
            key: The key of the row.
            value: May be empty. None deletes the row.
            new: True if the caller knows that there is no such row. Then a `delete` soon after costs nothing.
        """
        recent, tally = self._recent, self._tally
        if not (tally.writable and self._open):
            raise ReadOnly
        if self._collection:
            self.budget.write(self.prefix, key, len(key) + (0 if value is None else len(value)), new=new)
        rows = recent.rows
        if not rows:
            tally.changed[self] = None
        before = rows.get(key, UNKNOWN)
        created = before is not UNKNOWN and self._is_created(key)
        if before is None or len(before) <= SMALL_ROW_BYTES or self._needs_copy(key, len(before)):
            self._journal.append((self, key, before, created))
        if before is UNKNOWN:
            read = self._read.take(key)
            if read is not UNKNOWN:
                tally.read_bytes -= _memory(key, read)
            if new or read is None or recent.hides:
                if value is None:
                    return  # There is nothing to delete.
                if not recent.hides:
                    recent.created.add(key)
            recent.size += len(key)
            tally.changed_bytes += ROW_OVERHEAD_BYTES + len(key)
        elif value is None and created:
            recent.remove_row(key)
            if not recent.hides:  # Locks and queues are created and deleted repeatedly, so cache the absence.
                self._keep_one(key, None)
            return
        elif before is not None:
            recent.size -= len(before)
        if recent.is_sorted and (value is None or before is None or before is UNKNOWN):
            recent.sort_in((key,), present=value is not None)
        rows[key] = value
        if value is not None:
            recent.size += len(value)
            tally.changed_bytes += len(value)

    def delete(self, key: bytes) -> None:
        """Delete a row, if it is there."""
        self.put(key, None)

    def jump_over(self, key: bytes) -> None:
        """Keep iterations from loading the earlier value of a row that has just changed. It may be large."""
        assert not self._placed, "records are small"
        if key in self._recent.rows and not self._is_created(key):
            self._recent.hidden.add(key, key + b"\0")

    def delete_range(self, low: bytes = b"", high: bytes | None = None) -> int:
        """Delete all rows with low <= key < high; return how many. Takes as long as that many `delete`."""
        keys = list(self.keys(low, high))
        for key in keys:
            self.put(without_place(key) if self._placed else key, None)
        return len(keys)

    def drop_range(self, low: bytes, high: bytes) -> None:
        """Delete all rows with low <= key < high, and read none. See `RANGE_ROWS_MIN`."""
        assert not self._placed, "a range has plain keys"
        recent = self._recent
        keys = recent.changed_between(low, high)
        self._begin_changes(keys)
        for key in keys:
            recent.remove_row(key)
        recent.add_range(low, high)
        self._journal.append(_Range(self))
        self.drop_cache()

    def undo_drop_range(self) -> None:
        """Undo the last `drop_range` for the rows that had no recent change."""
        self._recent.take_back_range()
        self.drop_cache()

    def put_new(self, keys: list[bytes], values: list[bytes]) -> None:
        """Create rows of a collection that are not there, as the caller knows."""
        if not keys:
            return
        self.budget.step(len(keys))
        self.budget.write(self.prefix, b"", total_length(keys) + total_length(values), new=True)
        self._begin_changes(keys)
        self.create_many(keys, values)

    def delete_all(self, keys: list[bytes]) -> None:
        """Delete rows of a collection that are there, as the caller knows."""
        self.budget.step(WRITE_STEPS * len(keys))
        for key in keys:
            if len(key) > SMALL_ROW_BYTES:
                self.budget.write(self.prefix, key, len(key), new=False)
        self._begin_changes(keys)
        self.delete_many(keys)

    def replace_many(self, rows: dict[bytes, bytes]) -> list[bytes | None]:
        """Create or overwrite many rows; return the value that each had before. This cannot be undone."""
        recent, tally = self._recent, self._tally
        tally.check_writable()
        if not recent.rows:
            tally.changed[self] = None
        keys = list(rows)
        before = recent.get_many(keys)
        for old in before:
            if old is not None and old is not UNKNOWN:
                recent.size -= len(old)
        if recent.is_sorted:
            new = [key for key, value in zip(keys, before, strict=True) if value is None or value is UNKNOWN]
            recent.sort_in(new, present=True)
        if coming := _unknown(keys, before):
            below = self._find_many_below(coming, keep=False, takes=True)
            before = _filled(before, below)
            if not all(below):
                recent.created.update([coming[at] for at in range(len(coming)) if below[at] is None])
            size = total_length(coming)
            recent.size += size
            tally.changed_bytes += ROW_OVERHEAD_BYTES * len(coming) + size
        recent.rows.update(rows)
        size = total_length(list(rows.values()))
        recent.size += size
        tally.changed_bytes += size
        return before

    def create_many(self, keys: list[bytes], values: list[bytes]) -> None:
        """Create rows that are not there, as the caller knows. This cannot be undone."""
        recent, tally = self._recent, self._tally
        tally.check_writable()
        if not recent.rows:
            tally.changed[self] = None
        coming = [key for key in keys if key not in recent.rows] if recent.rows else keys
        self._drop_read(coming)
        recent.sort_in(keys, present=True)
        if not recent.hides:
            recent.created.update(coming)
        recent.rows.update(zip(keys, values, strict=True))
        size = total_length(coming) + total_length(values)
        recent.size += size
        tally.changed_bytes += ROW_OVERHEAD_BYTES * len(coming) + size

    def delete_many(self, keys: list[bytes]) -> None:
        """Delete rows that are there, as the caller knows. This cannot be undone."""
        recent, tally = self._recent, self._tally
        tally.check_writable()
        if not recent.rows:
            tally.changed[self] = None
        kept: list[bytes] = []
        for key in keys:
            if self._is_created(key):
                recent.remove_row(key)
            else:
                recent.set_row(key, None)
                kept.append(key)
        self._drop_read(kept)
        tally.changed_bytes += ROW_OVERHEAD_BYTES * len(keys) + total_length(keys)

    def items(
        self, low: bytes = b"", high: bytes | None = None, *, reverse: bool = False, held: bool = True
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield key and value of the rows with low <= key < high, in the order of their keys.

        Args:
            low: Where the range begins.
            high: Where it ends; None: at the end of the map.
            reverse: True: the largest key first.
            held: False: the caller keeps no row, or charges those that it keeps (`budget.py`).

        The map must not change while this goes on: collect the keys first.
        """
        return _charged_items(self._iterate(low, high, reverse=reverse, values=True), self.budget, held=held)

    def keys(
        self, low: bytes = b"", high: bytes | None = None, *, reverse: bool = False, held: bool = True
    ) -> Iterator[bytes]:
        """Yield the keys that `items` would yield, without reading values."""
        return _charged_keys(self._iterate(low, high, reverse=reverse, values=False), self.budget, held=held)

    def estimate(self, prefix: bytes, count: int, samples: int) -> int:
        """Estimate the memory of the `count` rows with a prefix from the first `samples`. 0: from all."""
        if not count:
            return 0
        first = islice(self.items(prefix, end_of(prefix), held=False), samples or None)
        sizes = [_memory(key, value) for key, value in first]
        return sum(sizes) * count // max(len(sizes), 1)

    def undo_change(self, key: bytes, before: bytes | None, *, created: bool) -> None:
        """Undo one change."""
        recent = self._recent
        if before is UNKNOWN:
            if key in recent.rows:
                recent.take_back(key)
            return
        if key not in recent.rows:
            # The command may have looked for the row that it had deleted, and the store may not have it yet.
            self._drop_read([key])
            self._tally.changed[self] = None
        recent.set_row(key, before)
        if created:
            recent.created.add(key)

    @property
    def changed(self) -> bool:
        """Whether anything changed since the last hand-over."""
        return bool(self._recent.rows) or self._recent.clears or bool(self._recent.ranges)

    @property
    def idle(self) -> bool:
        """Whether the store alone has everything, so that this object can be dropped and made again."""
        return not self.changed and all(changes.write.done for changes in self._below)

    @property
    def is_empty(self) -> bool:
        """Whether it has neither changes nor cached rows in memory."""
        return not (self.changed or self._below or self._read.size)

    @property
    def has_handed_over(self) -> bool:
        """Whether it keeps changes that `return_written` has not taken yet."""
        return bool(self._below)

    def hand_over(self, write: StoreWrite) -> WriteBuffer:
        """Return the recent changes, which become a part of `write`, and begin anew.

        Nobody may change what is returned.
        """
        changes = self._recent
        changes.write = write
        self._below.insert(0, changes)
        self._recent = WriteBuffer(placed=self._placed)
        return changes

    def copy_changes(self) -> WriteBuffer:
        """Return the changes that `hand_over` would return. Later changes do not change the result."""
        copy = WriteBuffer(placed=self._placed, clears=self._recent.clears)
        copy.rows, copy.ranges = self._recent.rows.copy(), self._recent.ranges.copy()
        return copy

    def retire_written(self) -> bool:
        """Leave the changes that the store has to `return_written`. Tell whether there are any."""
        below = self._below
        while self._retired < len(below) and below[-1 - self._retired].write.done:
            self._retired += 1
            below[-self._retired].hides = False
        return self._retired > 0

    def return_written(self, rows_max: int, *, keep: bool) -> int:
        """Take up to so many rows out of the retired changes; return how many. Fewer: no more are left.

        With `keep`, those that have not changed since go to the row cache.
        """
        taken = 0
        while self._retired and taken < rows_max:
            oldest = self._below[-1]
            oldest.ranges = []  # The store answers for the rows that leave.
            count, take = min(rows_max - taken, len(oldest.rows)), oldest.rows.popitem
            taken += count
            newer = [self._recent, *self._below[:-1]]
            is_kept = keep and self._tally.caches_rows and self._has_missed and not _has_ranges(newer)
            keys: list[bytes] = []
            values: list[bytes | None] = []
            for _row in range(count):
                key, value = take()
                if is_kept and value is not None and not any(key in changes.rows for changes in newer):
                    keys.append(key)
                    values.append(value)
            if is_kept:
                self._keep(keys, values)
            if not oldest.rows:
                self._below.pop()
                self._retired -= 1
        return taken

    def recent_keys(self, bytes_max: int) -> list[bytes] | None:
        """Return the keys of the recent changes. None: they need more memory, or whole ranges are deleted."""
        recent = self._recent
        bytes_left = bytes_max - ROW_OVERHEAD_BYTES * len(recent.rows)
        if recent.clears or recent.ranges or bytes_left < 0 or sum(map(len, recent.rows)) > bytes_left:
            return None
        return list(recent.rows)

    def checksum_of_changes(self) -> int:
        """Return a checksum of the recent changes. Their order does not count."""
        changes, start = self._recent, crc32(self.prefix)
        total = start * changes.clears + sum([crc32(low + high, start) for low, high in changes.ranges])
        for key, value in changes.rows.items():
            of_key = crc32(key, start)
            total += of_key if value is None else crc32(value, of_key ^ 1)
        return total

    def release(self) -> list[dict[bytes, bytes | None]]:
        """Return the dictionaries that have the changes of this map. Nobody uses the map any more."""
        return [changes.rows for changes in (self._recent, *self._below)]

    def forget(self, rows_max: int) -> bool:
        """Evict the oldest rows of the read cache. Return whether it is empty."""
        before = self._read.size
        evicted = self._read.evict(rows_max)
        assert evicted or not (before and rows_max), "the read cache is miscounted"
        self._tally.read_bytes -= before - self._read.size
        return not self._read.size

    def age(self) -> Iterator[bool]:
        """Evict some absent keys, and free the places of removed rows. The map may change between steps."""
        before = self._read.size
        self._read.age()
        self._tally.read_bytes -= before - self._read.size
        return self._read.shrink()

    def weigh(self) -> int:
        """Return the memory of the recent changes."""
        return ROW_OVERHEAD_BYTES * len(self._recent.rows) + self._recent.size

    def weigh_present(self) -> int:
        """Return the bytes of the recently written rows that are there. No cache changes this number."""
        return sum([len(key) + len(value) for key, value in self._recent.rows.items() if value is not None])

    def _begin_changes(self, keys: list[bytes]) -> None:
        """Give the journal what it needs to undo a change of many rows."""
        if not (self._tally.writable and self._open):
            raise ReadOnly
        self._tally.changed[self] = None
        self._journal.append(_Changes(self, self._recent, keys))
        self._recent.expect(len(keys))

    def _is_created(self, key: bytes) -> bool:
        """Tell whether no layer below has a row that is there."""
        return self._recent.hides or key in self._recent.created

    def _needs_copy(self, key: bytes, size: int) -> bool:
        """Tell whether the journal must get the old value of a row, as its next change.

        One copy for each running command is enough to undo it. So this frees the copy of a command that has
        ended, and a transaction that changes a row 100,000 times keeps few copies.
        """
        journal, marks, copies = self._journal, self._tally.marks, self._recent.copies
        if len(journal) < SHORT_JOURNAL and size <= LARGE_ROW_BYTES:
            return True
        kept: list[int] = []
        end, last_depth = len(journal), -1
        for position in copies.get(key, ()):
            change = journal[position] if position < end else None
            if not (isinstance(change, tuple) and change[0] is self and change[1] == key):
                continue  # The journal has this copy no more.
            depth = bisect_right(marks, position)
            if depth == last_depth:
                journal[position] = _SUPERSEDED  # No running command began between the two.
            else:
                kept.append(position)
                last_depth = depth
        needed = not kept or kept[-1] < marks[-1]
        if needed:
            kept.append(end)
        copies[key] = kept
        return needed

    def _charge_get(self, key: bytes, value: bytes | None) -> bool:
        """Charge a row if it is large. Return whether the read cache must keep it."""
        if value is None or len(value) <= LARGE_ROW_BYTES or self._placed:
            return False
        return self.budget.get_large(self.prefix, key, len(value))

    def _find_below(self, key: bytes) -> bytes | None:
        """Look in memory for a row that has no recent change. UNKNOWN: only the store can tell."""
        if self._recent.hides or (self._recent.ranges and self._recent.covers(key)):
            return None
        for changes in self._below:
            value = changes.rows.get(key, UNKNOWN)
            if value is not UNKNOWN:
                return value
            if changes.hides or (changes.ranges and changes.covers(key)):
                return None
        return self._read.get(key)

    def _find_many_below(self, keys: list[bytes], *, keep: bool, takes: bool = False) -> list[bytes | None]:
        """Return the values of rows that have no recent change.

        Args:
            keys: The keys of the rows.
            keep: Whether to keep what is read from the store, to be read again.
            takes: Whether the rows leave the cache, because they change. Each key comes once.
        """
        if self._recent.hides:
            return [None] * len(keys)
        if _has_ranges(self._below) or self._recent.ranges:
            values = list(map(self._find_below, keys))
            self._drop_read(keys if takes else [])
        elif takes:
            read, before = self._read, self._read.size
            values = [read.take(key) for key in keys]
            self._tally.read_bytes -= before - read.size
        else:
            values = self._read.get_many(keys)
        for changes in self._below:
            missing = _unknown(keys, values)
            if not missing:
                return values
            values = _filled(values, changes.get_many(missing, None if changes.hides else UNKNOWN))
        missing = _unknown(keys, values)
        if missing:
            self._has_missed = True
            found = self._store.get_many(self._recent.stored_keys(self.prefix, missing))
            if keep:
                self._keep(missing, found)
            values = _filled(values, found)
        return values

    def _keep_one(self, key: bytes, value: bytes | None) -> None:
        """Cache a row of the store, or its absence. The key must not be cached yet."""
        if self._open:
            if not self._read.size:
                self._tally.reading[self] = None
            self._tally.read_bytes += self._read.add(key, value)

    def _keep(self, keys: list[bytes], values: list[bytes | None]) -> None:
        if self._open:
            if not self._read.size:
                self._tally.reading[self] = None
            self._tally.read_bytes += self._read.add_many(keys, values)

    def _drop_read(self, keys: list[bytes]) -> None:
        read, before = self._read, self._read.size
        if before:
            for key in keys:
                read.take(key)
            self._tally.read_bytes -= before - read.size

    def _stored(self, low: bytes, high: bytes | None, *, reverse: bool, values: bool) -> Iterator[Row]:
        """Yield rows of the store, with the prefix in front of their keys."""
        low, high = self.prefix + low, end_of(self.prefix) if high is None else self.prefix + high
        if values:
            return self._store.iterate(low, high, reverse=reverse)
        return zip(self._store.keys(low, high, reverse=reverse), repeat(b""))

    def _iterate(self, low: bytes, high: bytes | None, *, reverse: bool, values: bool) -> Iterator[Row]:
        """Merge the unwritten changes with the rows of the store. Without `values`, these are empty.

        Written changes count too if they are a whole collection: they are faster to iterate than the store.
        """
        if self._collection:  # Nodes differ in when they look into the expiry index.
            self.budget.step(SEEK_STEPS)
        over = [self._recent]
        for changes in self._below:
            if over[-1].hides or (changes.write.done and not (changes.hides and self._collection)):
                break
            over.append(changes)
        return self._merged(over, low, high, reverse=reverse, values=values)

    def _merged(
        self, over: list[WriteBuffer], low: bytes, high: bytes | None, *, reverse: bool, values: bool
    ) -> Iterator[Row]:
        """`over` has the changes, newest first."""
        changes, rest = over[0], over[1:]

        def below(start: bytes, end: bytes | None) -> Iterator[Row]:
            if changes.hides:
                return iter(())
            if rest:
                return self._merged(rest, start, end, reverse=reverse, values=values)
            return self._stored(start, end, reverse=reverse, values=values)

        return overlaid(
            changes.rows,
            changes.present(low, high, reverse=reverse) if changes.rows else iter(()),
            changes.hidden,
            below,
            low,
            high,
            reverse=reverse,
            prefix_bytes=0 if rest else len(self.prefix),
            place_bytes=PLACE_BYTES if self._placed else 0,
        )


def _has_ranges(over: list[WriteBuffer]) -> bool:
    return any(changes.ranges for changes in over)


def _charged_items(
    items: Iterator[tuple[bytes, bytes]], budget: RowBudget, *, held: bool
) -> Iterator[tuple[bytes, bytes]]:
    for item in items:
        budget.step(1 + len(item[0]) // SMALL_ROW_BYTES)
        if held:
            budget.hold(len(item[0]) + len(item[1]))
        else:
            budget.touch(len(item[0]) + len(item[1]))
        yield item


def _charged_keys(items: Iterator[tuple[bytes, bytes]], budget: RowBudget, *, held: bool) -> Iterator[bytes]:
    for key, _ in items:  # Only rows in memory come with their value, so it must not count.
        budget.step(1 + len(key) // SMALL_ROW_BYTES)
        if held:
            budget.hold(len(key))
        else:
            budget.touch(len(key))
        yield key


def end_of(prefix: bytes) -> bytes:
    """Return the first key after all keys that begin with `prefix`."""
    short = prefix.rstrip(b"\xff")
    return short[:-1] + bytes((short[-1] + 1,))


def _unknown(keys: list[bytes], values: list[bytes | None]) -> list[bytes]:
    """Return the keys of the gaps in `values`."""
    return [keys[at] for at, value in enumerate(values) if value is UNKNOWN]


def _filled(values: list[bytes | None], found: list[bytes | None]) -> list[bytes | None]:
    """Put what was found into the gaps of `values`, in order."""
    if len(found) == len(values):
        return found
    rest = iter(found)
    return [next(rest) if value is UNKNOWN else value for value in values]


def _memory(key: bytes, value: bytes | None) -> int:
    return ROW_OVERHEAD_BYTES + len(key) + (0 if value is None else len(value))
