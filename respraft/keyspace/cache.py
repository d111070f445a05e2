"""The memory of all row caches of a keyspace. Nothing here changes a result.

The caches may have gigabytes, so work on them comes in short steps, one in each turn (`step`): written rows
return to them, dropped caches are freed, and absent keys age.
"""

from collections import deque
from collections.abc import Iterator
from typing import Final

from respraft.keyspace.database import Database
from respraft.keyspace.rows.budget import RowBudget
from respraft.keyspace.rows.ordered_map import (
    ROW_OVERHEAD_BYTES,
    Rows,
    Tally,
)
from respraft.keyspace.rows.record import (
    DATABASES,
)
from respraft.keyspace.rows.row_cache import EVICTED_AT_ONCE
from respraft.storage.pacing import FlushPace

CACHE_BYTES_MAX: Final = 32 << 20
"""Memory for rows that were read from the store: 100,000 keys of 100 bytes."""

IDLE_MAPS_MAX: Final = 32_000
"""Open maps without changes, however large the row cache is. The garbage collector visits each of them, and
so does FLUSHALL."""

ROWS_AT_ONCE: Final = 256
"""Rows whose store keys the thread builds at once, or that return to the row cache in a turn without writes.
Clients wait meanwhile."""

STALE_BYTES_MAX: Final = 4 << 20
"""If a long write has changed records with more memory in their keys, about 20,000, their row cache is
dropped. To take them out one by one would stop the event loop."""


class Cache:
    def __init__(
        self,
        tally: Tally,
        databases: list[Database],
        budget: RowBudget,
        pace: FlushPace,
        *,
        read_bytes_max: int,
        vector_bytes: int,
    ) -> None:
        """`databases` are in the order of their numbers in store keys. `Keyspace` describes the sizes."""
        self._tally = tally
        self._databases = databases
        self._budget = budget
        self._pace = pace
        self._read_bytes_max = read_bytes_max
        self._vector_bytes = vector_bytes
        self.evicted_bytes = 0
        """How much `trim` has evicted for lack of memory."""
        self._aging: Iterator[bool] | None = None  # The steps that `age` has begun.
        self._written: dict[Rows, None] = {}  # Maps that may still have changes which the store has.
        self._returning: deque[Rows] = deque()  # Those whose written rows return to the row cache now.

    @property
    def read_bytes(self) -> int:
        """Return about how much memory the row cache takes."""
        return self._tally.read_bytes

    def admit_rows(self, *, admits: bool) -> None:
        """Let further rows enter the row cache, or not. A load needs each small value only once."""
        self._tally.caches_rows = admits

    def has_steps(self) -> bool:
        """Tell whether the next calls of `step` have something to do."""
        return bool(self._returning or self._tally.dropped) or self._aging is not None

    def step(self) -> None:
        """Do a little of the work that waits. Call this between two commands."""
        tally = self._tally
        if self._returning:
            self.return_written(self._pace.rows_to_return(ROWS_AT_ONCE, ROW_OVERHEAD_BYTES))
        if tally.dropped:
            tally.free_dropped(EVICTED_AT_ONCE)
        elif self._aging is not None and not next(self._aging, False):
            self._aging = None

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
                self._databases[rows.prefix[1]].evict(rows)
            else:
                busy.append(rows)
            if before > bytes_max:
                self.evicted_bytes += before - tally.read_bytes
        for rows in busy:
            reading[rows] = None

    def unpin(self) -> None:
        """Let the read cache evict the large rows that commands have read. Call this between commands."""
        self._budget.unpin()
        if self._tally.read_bytes > self._tally.read_bytes_max:
            self.trim()

    def age(self) -> None:
        """Begin to free what no data needs: some absent keys, and places and maps without a cached row."""
        if self._aging is None:
            self._aging = self._age(list(self._tally.reading))

    def _age(self, maps: list[Rows]) -> Iterator[bool]:
        for number, rows in enumerate(maps, 1):
            yield from rows.age()
            if rows.is_empty:
                self._databases[rows.prefix[1]].evict(rows)
            if number % ROWS_AT_ONCE == 0:
                yield True

    def retire_written(self) -> None:
        """Let the rows of earlier writes return to the row cache, because another write begins."""
        self._pace.begin_buffer(is_late=bool(self._returning))
        self._returning = deque([rows for rows in self._written if rows.retire_written()])

    def note_written(self, maps: list[Rows]) -> None:
        """Note the maps that have handed their changes to that write."""
        self._written = {rows: None for rows in [*self._written, *maps] if rows.has_handed_over}

    def return_written(self, rows_max: int) -> None:
        """Move so many written rows to the row cache. Those of system tables are rarely read again."""
        returning = self._returning
        while returning and rows_max > 0:
            rows = returning[0]
            taken = rows.return_written(rows_max, keep=rows.prefix[1] < DATABASES)
            if taken < rows_max:
                returning.popleft()
            rows_max -= max(taken, 1)
        self.trim()

    def changed_records(self) -> dict[int, list[bytes]]:
        """Return the keys of the buffered records, by the database's number in store keys.

        A database is left out if it was cleared, or has too many changes.
        """
        changed: dict[int, list[bytes]] = {}
        bytes_left = STALE_BYTES_MAX
        for database in self._databases[:DATABASES]:
            keys = database.records.recent_keys(bytes_left)
            if keys is not None:
                changed[database.number] = keys
                bytes_left -= ROW_OVERHEAD_BYTES * len(keys) + sum(map(len, keys))
        return changed

    def succeed(self, earlier: Cache, changed: dict[int, list[bytes]] | None = None) -> None:
        """Take the row cache of a keyspace that is not used again. It counts here until it is freed.

        Args:
            earlier: That of the other keyspace.
            changed: The `changed_records` of a worker, if the states differ only by its write. The other
                records of these databases stay cached.
        """
        for number, keys in (changed or {}).items():
            self._databases[number].records.inherit_cache(earlier._databases[number].records, keys)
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
        for database in self._databases:
            database.collections.clear()
