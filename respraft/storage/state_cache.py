"""The block cache of the state, and the memory of the indexes and filters of its table files.

While indexes and filters are small for the node's memory, each is one block that stays with its open file.
That is fastest. Beyond that, the state is *large*: they lie in the block cache, which grows for them up to a
limit, and new files have them in partitions. So a lookup that misses the cache reads a few KiB of them, not
megabytes. If the cache cannot keep the unpartitioned ones, `reclaimer.py` rewrites their files.

Releases up to 0.5.0 read both kinds of files, and write only unpartitioned ones.

rocksdict does not give the properties of a single file, so `read_metadata` takes them from the file's end.
"""

import os
import threading
from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple

from rocksdict import BlockBasedOptions, Cache, Rdict

from respraft.storage.rocksdb import PARTITION_BYTES, PARTITIONED, partitioned_tables
from respraft.storage.state_options import syncs_fast

LARGE_SHARE: Final = 4
"""A state is large when its indexes and filters take this part of their limit."""

ROOM_PER_BYTE: Final = 2
"""The cache grows by this multiple of the indexes and filters, because data blocks compete with them."""

GROWTH_MAX: Final = 8
"""RocksDB's cache has addresses for so many times its first capacity, with blocks of 4 KiB."""

_TAIL_BYTES: Final = 4 << 10
"""Contains the properties of a table file, the list of its metadata blocks, and its footer."""

_PROPERTIES: Final = b"rocksdb.properties"


class Metadata(NamedTuple):
    """The index and the filter of a table file."""

    size: int = 0
    is_partitioned: bool = False


class BlockCache:
    """Any thread may use it."""

    def __init__(self, path: Path, data_bytes: int, index_bytes_max: int) -> None:
        """Make a cache of `data_bytes` for the database in `path`. It grows by up to `index_bytes_max`."""
        # RocksDB's default cache has shards of half a MiB, and keeps no block that is larger than a shard.
        # This kind has one for each 32 MiB of its first capacity. With the 0, its table grows as it fills.
        first_bytes = max(data_bytes, (data_bytes + index_bytes_max) // GROWTH_MAX)
        self.cache: Final = Cache.new_hyper_clock_cache(first_bytes, 0)
        self.cache.set_capacity(data_bytes)
        self.to_partition: frozenset[int] = frozenset()
        """The numbers of the unpartitioned files, if the cache is too small to keep their blocks."""
        self._path = path
        self._data_bytes = data_bytes
        self._index_bytes_max = index_bytes_max
        self._files: dict[int, Metadata] = {}
        self._is_large = self._is_full = self._partitions = False
        self._outside: frozenset[int] = frozenset()  # The files from before `_partitions` was set.
        self._lock = threading.Lock()

    def table_options(self) -> BlockBasedOptions:
        """Return the options with which to open the database."""
        if self._is_large:
            self._partitions = True
            self.fit(self._files)
            return partitioned_tables(self.cache)
        tables = BlockBasedOptions()
        tables.set_block_cache(self.cache)
        return tables

    def adapt(self, database: Rdict) -> None:
        """Change the options of a database that has become large. Raises what rocksdict raises.

        On a slow disk, this waits until the indexes and filters have reached their limit.
        """
        if self._is_large and not self._partitions and (self._is_full or syncs_fast(self._path)):
            database.set_options(PARTITIONED)
            self._outside, self._partitions = frozenset(self._files), True

    def fit(self, numbers: Iterable[int]) -> None:
        """Size the cache for the table files with these numbers. It reads once from each new file."""
        with self._lock:
            self._files = files = {
                number: self._files.get(number) or read_metadata(self._path / f"{number:06}.sst")
                for number in numbers
            }
            total = sum(each.size for each in files.values())
            self._is_large = total > self._index_bytes_max // LARGE_SHARE
            self._is_full = total >= self._index_bytes_max
            unpartitioned = frozenset(number for number, each in files.items() if not each.is_partitioned)
            outside = unpartitioned & self._outside if self._partitions else unpartitioned
            outside_bytes = sum(files[number].size for number in outside)
            wanted = ROOM_PER_BYTE * (total - outside_bytes)
            capacity = self._data_bytes + max(0, min(wanted, self._index_bytes_max - outside_bytes))
            self.cache.set_capacity(capacity)
            costly = (number for number in unpartitioned if files[number].size > 2 * PARTITION_BYTES)
            self.to_partition = frozenset(costly if self._partitions and wanted > capacity else ())


def read_metadata(path: Path) -> Metadata:
    """Describe a table file. One that is gone or damaged has nothing: RocksDB reports damage itself."""
    try:
        with path.open("rb", buffering=0) as file:
            start = max(0, os.fstat(file.fileno()).st_size - _TAIL_BYTES)
            tail = os.pread(file.fileno(), _TAIL_BYTES, start)
        (offset, length), _ = _varints(tail, tail.rindex(_PROPERTIES) + len(_PROPERTIES), 2)
        found = _entries(tail[offset - start : offset - start + length])
        size = sum(_varints(found[b"rocksdb.%b.size" % name], 0, 1)[0][0] for name in (b"index", b"filter"))
    except OSError, ValueError, LookupError:
        return Metadata()
    return Metadata(size, b"rocksdb.index.partitions" in found)


def _entries(block: bytes) -> dict[bytes, bytes]:
    """Return the entries of a block. Each key shares a prefix with the one before.

    A block ends with the offsets of its restart points and their number, in four bytes each.
    """
    end = len(block) - 4 * (1 + int.from_bytes(block[-4:], "little"))
    found, key, at = {}, b"", 0
    while at < end:
        (shared, own, length), at = _varints(block, at, 3)
        key = key[:shared] + block[at : at + own]
        at += own + length
        found[key] = block[at - length : at]
    return found


def _varints(data: bytes, at: int, count: int) -> tuple[list[int], int]:
    """Return `count` numbers from the offset `at`, and the offset after them."""
    numbers: list[int] = []
    number = shift = 0
    while len(numbers) < count:
        number, shift = number | (data[at] & 0x7F) << shift, shift + 7
        if data[at] < 0x80:
            numbers.append(number)
            number = shift = 0
        at += 1
    return numbers, at
