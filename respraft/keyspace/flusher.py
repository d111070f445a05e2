"""Buffers the changes of a keyspace, and writes them to the store.

A *run* is what log entries changed since the last `commit`. Changes are buffered in memory over many runs.
From time to time all of them go to the store in one atomic write, together with the values that the replica
keeps beside them. So the store always has the state at the end of a run: the applied index in it says which
entries the log must replay after a crash. Half a run would make an INCR count twice.

A thread does the writing. Writes are made in order.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from hashlib import blake2b
from itertools import islice
from typing import Any, Final
from zlib import crc32

from respraft.keyspace.cache import ROWS_AT_ONCE, Cache
from respraft.keyspace.database import Database
from respraft.keyspace.rows.ordered_map import (
    RANGE_ROWS_MIN,
    Tally,
    end_of,
)
from respraft.keyspace.rows.record import (
    ELEMENTS,
    META,
    ORDERS,
    PLACES,
    count_key,
    encode_counts,
    place_of_key,
    prefix_of,
)
from respraft.keyspace.rows.write_buffer import StoreWrite, WriteBuffer
from respraft.storage.pacing import FlushPace, give_way, is_awaited
from respraft.storage.state_batches import Block, Step, in_order
from respraft.storage.state_interface import END, StateStore

CHANGED_BYTES_MAX: Final = 128 << 20
"""Memory for changes: half for those that are buffered, half for those being written to the store. A key that
changes again while it is buffered is written once, so a smaller buffer costs processor time for hot keys.
"""

AWAITED_READ_BYTES_MAX: Final = 64 << 10
"""While a long write waits for a flush, so much of a deleted collection is read. A larger one is deleted as a
range. Otherwise only its number of rows decides, because the dead rows of a range are harder to weigh."""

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

SORTED_ROWS_MIN: Final = 10_000
"""So many rows of a map go to the store in its order. In random order, a large memtable misses the
processor's cache at each step of a search."""


class Flusher:
    def __init__(
        self,
        store: StateStore,
        tally: Tally,
        databases: list[Database],
        cache: Cache,
        pace: FlushPace,
        own_meta: Callable[[], dict[bytes, bytes]],
    ) -> None:
        """`own_meta` returns the parts of the state that are in no map."""
        self._store = store
        self._tally = tally
        self._databases = databases
        self._cache = cache
        self._pace = pace
        self._own_meta = own_meta
        self._changed_bytes_max = pace.buffer_bytes
        self._meta: dict[bytes, bytes] = {}  # What this object has stored there; the store has the rest.
        self._former_bytes = 0  # What `Tally.changed_bytes` no longer counts.
        self._uncommitted = False
        self._on_way: deque[Future[None]] = deque()  # Writes to the store, the first one first.
        self._due = False  # The buffered changes should go to the store as soon as it is free.
        self._full = False  # The buffer takes nothing more until then.

    def begin(self) -> None:
        """Begin a run, unless one has begun. `commit` ends it."""
        self._uncommitted = True

    def commit(self, meta: Mapping[bytes, bytes]) -> None:
        """End a run. `meta` belongs to it: values that `meta()` returns from now on."""
        self._meta.update(meta)
        self._uncommitted = False
        tally, most = self._tally, self._changed_bytes_max
        if tally.changed_bytes >= most and (not self._due or self.is_overfull()):
            self._due = self._weighs_enough() or self._due
        self._full = self._due and self.is_overfull()
        self.takes_more()
        self._cache.trim()

    def meta(self, key: bytes) -> bytes | None:
        """Return what the last `commit` that named `key` stored under it."""
        value = self._meta.get(key)
        return self._store.get(META + key) if value is None else value

    @property
    def changed_bytes(self) -> int:
        """Return about how much memory the buffered changes take."""
        return self._tally.changed_bytes

    @property
    def all_changed_bytes(self) -> int:
        """The same for all changes so far."""
        return self._former_bytes + self._tally.changed_bytes

    def weigh_changes(self) -> int:
        """Return the bytes of all rows that were written since the last flush, and are still there."""
        return sum([rows.weigh_present() for rows in self._tally.changed])

    def wants_flush(self) -> bool:
        """Tell whether the buffer is about to go to the store by itself, unknown to the log."""
        is_near = self._tally.changed_bytes >= NEARLY_FULL * self._changed_bytes_max
        return is_near and not self._on_way and self._weighs_enough()

    def _weighs_enough(self) -> bool:
        """Weigh the changes: overwritten values count until then. This visits each changed map, so a buffer
        that is almost full counts as full, and is not weighed again and again."""
        tally = self._tally
        before, tally.changed_bytes = tally.changed_bytes, sum([rows.weigh() for rows in tally.changed])
        self._former_bytes += before - tally.changed_bytes
        return tally.changed_bytes >= self._changed_bytes_max * 3 // 4

    def is_overfull(self) -> bool:
        """Tell whether more changes are buffered than may wait for a busy store."""
        return self._tally.changed_bytes >= BUFFERED_WHILE_BUSY * self._changed_bytes_max

    def takes_more(self) -> bool:
        """Tell whether more may be changed now. False: the buffer is full, and the store is still busy.

        Each call also does a step of the work on the row cache. Call it between two commands.
        """
        self._cache.step()
        while self._on_way and self._on_way[0].done():
            self._on_way.popleft().result()  # Raises what went wrong.
        if self._due and not self._on_way:
            self._hand_over()
        return not self._full

    def has_background_work(self) -> bool:
        """Tell whether the next calls of `takes_more` have something to do."""
        return self._cache.has_steps() or self._due

    def begin_flush(self) -> Callable[[], None]:
        """Begin to write all ended runs to the store.

        Returns:
            A function that waits, on any thread, until they are durable.
        """
        return self._hand_over().result

    def begin_scan(self, low: bytes = b"") -> Future[Iterator[tuple[bytes, bytes]]]:
        """Begin to read the committed rows from `low` on. Later changes do not change the result."""
        self._hand_over()
        return self._store.begin_scan(low)

    def copy_changes(self) -> Callable[[], Step]:
        """Copy the buffered changes, between two commands. With them, a copy of the store has this state.

        The rows of deleted collections stay in such a store. No record refers to them.

        Returns:
            A function that builds the write, on any thread and any number of times.
        """
        besides: dict[bytes, bytes | None] = {META + name: value for name, value in self._own_meta().items()}
        cleared: list[tuple[bytes, bytes]] = []
        for database in self._databases:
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
        dropped = [crc32(prefix) for database in self._databases for prefix in database.dropped]
        return sum([rows.checksum_of_changes() for rows in self._tally.changed]) + sum(dropped) & 0xFFFFFFFF

    def _hand_over(self) -> Future[None]:
        """Hand the changes of all ended runs to the store's thread, which writes them in order."""
        assert not self._uncommitted, "a run is written whole or not at all"
        self._due = self._full = False
        self._meta.update(self._own_meta())
        besides: dict[bytes, bytes | None] = {META + name: value for name, value in self._meta.items()}
        cleared: list[tuple[bytes, bytes]] = []
        dropped: list[bytes] = []
        write = StoreWrite()
        for database in self._databases:
            besides |= database.changed_counts()
            if database.clears:
                cleared += _collections_of(database)
                database.clearing = write
            dropped += database.dropped
            database.clears, database.dropped = False, {}
        self._cache.retire_written()
        changed = list(self._tally.changed)
        parts = [(rows.prefix, rows.hand_over(write)) for rows in changed]
        self._cache.note_written(changed)
        size = self._tally.changed_bytes
        self._tally.changed.clear()
        self._tally.changed_bytes = 0
        self._former_bytes += size
        future = self._store.begin_write_down(
            lambda: _step(self._store, besides, parts, cleared, dropped, size, self._pace)
        )
        future.add_done_callback(lambda future: _mark(write, future))
        self._on_way.append(future)
        self._cache.return_written(ROWS_AT_ONCE)
        return future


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
    pace: FlushPace | None = None,
) -> Step:
    """Build the write. This runs on the store's thread."""
    cleared = cleared + [_range(prefix) for prefix, changes in parts if changes.clears]
    cleared += [(prefix + low, prefix + high) for prefix, changes in parts for low, high in changes.ranges]
    deleted: list[bytes] = []
    for prefix in dropped:
        low, high = _range(prefix)
        keys = _few_keys(store, low, high)
        if keys is None:
            cleared.append((low, high))
        else:
            deleted += keys
    return Step(
        _blocks(besides, parts, deleted),
        cleared,
        len(besides) + len(deleted) + sum([len(changes.rows) for _, changes in parts]),
        size,
        pace,
    )


def _few_keys(store: StateStore, low: bytes, high: bytes) -> list[bytes] | None:
    """Return the keys of a deleted collection. None: it is too large. RocksDB loads each value anyway."""
    keys: list[bytes] = []
    size = 0
    for key, value in store.iterate(low, high):
        keys.append(key)
        size += len(key) + len(value)
        if len(keys) > RANGE_ROWS_MIN or (size > AWAITED_READ_BYTES_MAX and is_awaited()):
            return None
    return keys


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
            yield changes.stored_keys(prefix, keys), list(islice(values, ROWS_AT_ONCE))


def _sorted_blocks(prefix: bytes, changes: WriteBuffer, bounds: list[bytes]) -> Iterator[Block]:
    """Yield rows in the store's order. One sort of all would hold the GIL, so each range is sorted alone.

    Places divide a placed map evenly. `bounds`, a sorted sample of the keys, may leave a range very large.
    """
    count, placed = len(bounds) + 1, changes.placed
    keys: list[list[bytes]] = [[] for _ in range(count)]
    values: list[list[bytes | None]] = [[] for _ in range(count)]
    number, places_each = 0, PLACES // count + 1
    for key, value in changes.rows.items():
        number += 1  # noqa: SIM113 - `enumerate` with a start is not compiled.
        at = place_of_key(key) // places_each if placed else bisect_right(bounds, key)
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
            yield in_order(changes.stored_keys(prefix, names[start:end]), rows[start:end])


def _mark(write: StoreWrite, future: Future[Any]) -> None:
    if future.exception() is None:
        write.done = True
