"""The row cache of one ordered map (`ordered_map.py`): rows of the store, and keys that the store does not
have.

It may have many millions of rows, and no operation may visit them all. A dictionary that grows moves all its
entries at once, so a large cache is split into *shards*. The dictionaries hold only bytes, so they
are hidden from Python's garbage collector, which would visit each row.

The data bounds the cached rows, because a deletion removes its row. Nothing bounds the *absent* keys for
which clients ask. So they have a limit of their own, and only they age.
"""

import ctypes
import sys
from collections.abc import Iterable, Iterator, Sized
from itertools import islice
from typing import Final

from respraft.keyspace.rows.write_buffer import UNKNOWN

EVICTED_AT_ONCE: Final = 1024
"""Rows that are evicted or freed in one step."""

UNSPLIT_ROWS_MAX: Final = 1 << 17
SHARDS: Final = 256
"""A cache with more rows is split into so many dictionaries, once. It is a power of two."""

SHARD_SHARE: Final = 16
"""A shard loses this part of its rows before it is the next shard's turn."""

ABSENT_KEYS_MAX: Final = 100_000

AGED_SHARE: Final = 16
"""`age` evicts this part of the absent keys."""

_untrack: Final = ctypes.PYFUNCTYPE(None, ctypes.py_object)(("PyObject_GC_UnTrack", ctypes.pythonapi))


def _hidden[V](rows: Iterable[tuple[bytes, V]] = ()) -> dict[bytes, V]:
    """Return a dictionary that the garbage collector ignores. Its values must refer to nothing."""
    made = dict(rows)
    _untrack(made)
    return made


class RowCache:
    """One map owns it, until `Tally.dropped` gets it. The oldest rows are evicted first."""

    __slots__ = ("_absent", "_count", "_mask", "_overhead", "_shards", "_turn", "size")

    def __init__(self, overhead: int) -> None:
        """`overhead` is the memory of a row besides its key and value."""
        self.size = 0
        """The memory of all rows and absent keys."""
        self._overhead = overhead
        self._shards: list[dict[bytes, bytes]] = [_hidden()]
        self._mask = 0
        self._count = 0  # Of the rows in all shards.
        self._turn = 0  # The shard that has lost rows last.
        self._absent: dict[bytes, None] = _hidden()

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a row. None: the store has no such row. UNKNOWN: the key is not cached."""
        value = self._shards[hash(key) & self._mask if self._mask else 0].get(key)
        return UNKNOWN if value is None and key not in self._absent else value

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        """Return what `get` returns for each key."""
        return [self.get(key) for key in keys]

    def add_many(self, keys: list[bytes], values: list[bytes | None]) -> int:
        """Cache rows, or with None their absence. Return the change of `size`. A key may come twice."""
        shards, mask, absent, before = self._shards, self._mask, self._absent, self.size
        count, absent_before, size = 0, len(absent), 0
        for at, key in enumerate(keys):
            value = values[at]
            if value is not None:
                shard = shards[hash(key) & mask if mask else 0]
                if key not in shard:
                    shard[key] = value
                    count += 1
                    size += len(key) + len(value)
            elif key not in absent:
                absent[key] = None
                size += len(key)
        self._count += count
        self.size += size + self._overhead * (count + len(absent) - absent_before)
        self._keep_limits()
        return self.size - before

    def add(self, key: bytes, value: bytes | None) -> int:
        """Do what `add_many` does, for a key that is not cached."""
        before = self.size
        if value is None:
            self._absent[key] = None
            self.size += self._overhead + len(key)
        else:
            self._shards[hash(key) & self._mask if self._mask else 0][key] = value
            self._count += 1
            self.size += self._overhead + len(key) + len(value)
        self._keep_limits()
        return self.size - before

    def take(self, key: bytes) -> bytes | None:
        """Remove a key, and return what `get` has returned for it."""
        value = self._shards[hash(key) & self._mask if self._mask else 0].pop(key, None)
        if value is not None:
            self._count -= 1
            self.size -= self._overhead + len(key) + len(value)
        elif key in self._absent:
            del self._absent[key]
            self.size -= self._overhead + len(key)
        else:
            return UNKNOWN
        return value

    def evict(self, rows_max: int) -> int:
        """Evict up to so many old rows and absent keys, in their proportion. Return how many went."""
        total = self._count + len(self._absent)
        wanted = min(rows_max, total)
        if not wanted:
            return 0
        left = wanted - self._evict_absent((wanted * len(self._absent) + total - 1) // total)
        while left:
            self._turn = (self._turn + 1) & self._mask
            shard = self._shards[self._turn]
            assert shard or any(self._shards), "the read cache is miscounted"
            keys = list(islice(shard, min(left, len(shard) // SHARD_SHARE + 1) if self._mask else left))
            self.size -= (
                self._overhead * len(keys) + sum(map(len, keys)) + sum(map(len, map(shard.pop, keys)))
            )
            self._count -= len(keys)
            left -= len(keys)
            self._shrink_shard(self._turn)
        return wanted

    def age(self) -> None:
        """Evict some of the absent keys."""
        self._evict_absent((len(self._absent) + AGED_SHARE - 1) // AGED_SHARE)
        if self._is_sparse(self._absent):
            self._absent = _hidden(self._absent.items())

    def shrink(self) -> Iterator[bool]:
        """Free the places of removed rows, which a dictionary keeps. The cache may change between steps."""
        for number in range(len(self._shards)):
            if self._shrink_shard(number):
                yield True

    def _is_sparse(self, entries: Sized) -> bool:
        return sys.getsizeof(entries) > self._overhead * (len(entries) + 2)

    def _shrink_shard(self, number: int) -> bool:
        is_sparse = self._is_sparse(self._shards[number])
        if is_sparse:
            self._shards[number] = _hidden(self._shards[number].items())
        return is_sparse

    def _keep_limits(self) -> None:
        if len(self._absent) > ABSENT_KEYS_MAX:
            self._evict_absent(len(self._absent) - ABSENT_KEYS_MAX + EVICTED_AT_ONCE)
        if self._count > UNSPLIT_ROWS_MAX and len(self._shards) < SHARDS:
            shards: list[dict[bytes, bytes]] = [_hidden() for _ in range(SHARDS)]
            mask = SHARDS - 1
            for key, value in self._shards[0].items():
                shards[hash(key) & mask][key] = value
            self._shards, self._mask = shards, mask

    def _evict_absent(self, count: int) -> int:
        keys = list(islice(self._absent, count))
        for key in keys:
            del self._absent[key]
        self.size -= self._overhead * len(keys) + sum(map(len, keys))
        return len(keys)
