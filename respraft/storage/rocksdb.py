"""What the databases of the log and of the state have in common: opening, bounds, damage, and compaction."""

import ctypes
import mmap
import struct
from pathlib import Path
from typing import Final

import anycrc
from rocksdict import (
    AccessType,
    BlockBasedIndexType,
    BlockBasedOptions,
    BottommostLevelCompaction,
    Cache,
    CompactOptions,
    Options,
    Rdict,
    ReadOptions,
)

from respraft.presence import matching
from respraft.storage.interface import StorageFailed
from respraft.storage.state_blobs import blob_bytes

COLUMN_FAMILY: Final = "default"

INFO_LOGS_MAX: Final = 2
INFO_LOG_BYTES_MAX: Final = 256 << 10
"""How many of RocksDB's own text logs are kept, and the size of each."""

MANIFEST_BYTES_MAX: Final = 4 << 20
"""RocksDB begins a new MANIFEST at this size."""

PARTITION_BYTES: Final = 8 << 10
"""Indexes and filters are read and cached in parts of about this size."""

INDEX_RESTART_INTERVAL: Final = 4
"""One of so many entries of an index is whole, and the others are differences. That halves its size."""

PARTITIONED: Final = {
    "block_based_table_factory": "{cache_index_and_filter_blocks=true;index_type=kTwoLevelIndexSearch;"
    f"partition_filters=true;metadata_block_size={PARTITION_BYTES};"
    f"index_block_restart_interval={INDEX_RESTART_INTERVAL}}}"
}
"""What `partitioned_tables` sets, for a database that is open."""

BLOCK_BYTES: Final = 32 * 1024

_HEADER_BYTES: Final = 7

_LENGTH_AND_TYPE: Final = struct.Struct("<HB")

_HEADER: Final = struct.Struct("<IHB")

_FULL, _FIRST, _MIDDLE, _LAST = 1, 2, 3, 4
"""The types of records: a whole write, or a part of one that crosses the end of a block."""

_CRC_MASK: Final = 0xA282EAD8
"""A header has the checksum of type and data, rotated right by 15 bits, plus this number."""

_crc32c: Final = anycrc.Model("CRC32-ISCSI").calc

_RECYCLED_TYPES: Final = frozenset({5, 6, 7, 8, 11, 131})


def open_database(path: Path, options: Options, access: AccessType | None = None) -> Rdict:
    """Open a database, or create it if `options` say so.

    Args:
        path: The directory of the database.
        options: For the database and for its one column family. rocksdict needs both: for a column family
            without options it uses those of the first start, with a small cache and without bloom filters.
        access: None: for reading and writing.

    Raises:
        Exception: rocksdict could not open the database.
    """
    return Rdict(str(path), options, {COLUMN_FAMILY: options}, access or AccessType.read_write())


_Words: Final = ctypes.c_size_t * (ReadOptions.__basicsize__ // ctypes.sizeof(ctypes.c_size_t))


def _confused_fields() -> tuple[int, int] | None:
    """Return the words of a ReadOptions that refer to its lower and upper bound. None: its setters work."""
    options, low, high = ReadOptions(), b"low", b"high"
    words = _Words.from_address(id(options))
    unset = {at for at, word in enumerate(words) if word == id(None)}
    options.set_iterate_upper_bound(high)
    upper = next(at for at in unset if words[at] == id(high))
    options.set_iterate_lower_bound(low)
    if words[upper] == id(high):
        return None
    assert upper + 1 in unset, "this build of rocksdict has another layout of ReadOptions"
    return upper + 1, upper


_CONFUSED_FIELDS: Final = _confused_fields()


def set_bounds(options: ReadOptions, low: bytes, high: bytes) -> None:
    """Limit the iterators of new options to low <= key < high. The caller keeps both keys alive.

    rocksdict 0.3.29 passes both bounds to RocksDB, but both of its setters write the field of the upper one.
    So the two fields are exchanged between the calls. Each owns one reference, before and after.
    """
    options.set_iterate_lower_bound(low)
    if _CONFUSED_FIELDS is not None:
        words, (lower, upper) = _Words.from_address(id(options)), _CONFUSED_FIELDS
        words[lower], words[upper] = words[upper], words[lower]
    options.set_iterate_upper_bound(high)


def limit_open_files(options: Options, count: int) -> None:
    """Let a database keep about `count` files open."""
    options.set_max_open_files(count)
    options.set_table_cache_num_shard_bits(2)  # Each shard keeps at least one file, and the default is 64.


def partitioned_tables(cache: Cache) -> BlockBasedOptions:
    """Return options for table files whose indexes and filters take no memory outside of `cache`."""
    tables = BlockBasedOptions()
    tables.set_block_cache(cache)
    tables.set_cache_index_and_filter_blocks(True)
    tables.set_index_type(BlockBasedIndexType.two_level_index_search())
    tables.set_partition_filters(True)
    tables.set_metadata_block_size(PARTITION_BYTES)
    tables.set_index_block_restart_interval(INDEX_RESTART_INTERVAL)
    return tables


def is_damaged(path: Path, options: Options) -> bool:
    """Rewrite all files of a closed database. Return whether one of them is damaged.

    To read all rows is not enough, because a file may be damaged where it has only deleted rows. Blob
    files are not rewritten but read, because nothing ever reads their garbage.

    Raises:
        StorageFailed: The files cannot be rewritten, for example because the disk is full.
    """
    everything = CompactOptions()
    everything.set_bottommost_level_compaction(BottommostLevelCompaction.force())
    try:
        database = open_database(path, options)
        database.compact_range(None, None, everything)
        try:
            if blob_bytes(database):
                _read_all(database)
        finally:
            database.close()  # Raises what has gone wrong in the background.
    except Exception as error:
        if "Corruption" in str(error):
            return True
        raise StorageFailed(f"cannot check the database {path}: {error}") from error
    return False


def _read_all(database: Rdict) -> None:
    place = database.iter()
    place.seek_to_first()
    while place.valid():
        place.next()
    try:
        place.status()
    finally:
        del place  # A traceback would keep it, and with it the database's lock.


def compact(database: Rdict, low: bytes, high: bytes) -> None:
    """Rewrite the files with the keys from `low` to `high`, without deleted and overwritten rows.

    It flushes the memtable first if that has a row of the range. Reads and writes continue meanwhile, because
    rocksdict releases the GIL. It reports no failure: if the disk has failed, the next write fails as well.
    """
    options = CompactOptions()
    options.set_exclusive_manual_compaction(False)  # RocksDB's own compactions continue.
    # A file that overlaps no other one is moved to the last level as it is, with its deletions.
    options.set_bottommost_level_compaction(BottommostLevelCompaction.force_optimized())
    database.compact_range(low, high, options)


def avoid_pauses(options: Options) -> None:
    """Keep the background work of a large database out of the way of the event loop."""
    # The last iterator over compacted files would delete them, while rocksdict holds the GIL.
    options.set_avoid_unnecessary_blocking_io(True)
    # From 64 GiB of pending compactions, writes would sleep with the GIL. The limits of level 0 remain.
    options.set_soft_pending_compaction_bytes_limit(0)
    options.set_hard_pending_compaction_bytes_limit(0)


def limit_own_files(options: Options) -> None:
    """Keep RocksDB's text logs and its MANIFEST small. Both grow with each flush."""
    options.set_stats_dump_period_sec(0)
    options.set_stats_persist_period_sec(0)
    options.set_keep_log_file_num(INFO_LOGS_MAX)
    options.set_max_log_file_size(INFO_LOG_BYTES_MAX)
    options.set_max_manifest_file_size(MANIFEST_BYTES_MAX)


def end_of_intact_writes(content: bytes) -> int:
    """Return the offset up to which a write-ahead log consists of whole writes with right checksums.

    `find_recycled_record` describes the format.
    """
    view, size = memoryview(content), len(content)
    position = end = 0
    expected = _FULL, _FIRST
    while position + _HEADER_BYTES <= size:
        left = BLOCK_BYTES - position % BLOCK_BYTES
        if left < _HEADER_BYTES:
            position += left
            continue
        stored, length, kind = _HEADER.unpack_from(content, position)
        after = position + _HEADER_BYTES + length
        if kind not in expected or after > size or _HEADER_BYTES + length > left:
            break
        crc = _crc32c(view[position + _HEADER_BYTES - 1 : after])
        if ((crc >> 15 | crc << 17) + _CRC_MASK) & 0xFFFFFFFF != stored:
            break
        position = after
        if kind in (_FULL, _LAST):
            end, expected = after, (_FULL, _FIRST)
        else:
            expected = _MIDDLE, _LAST
    return end


def without_block_headers(data: bytes, offset: int) -> bytes:
    """Return the bytes at `offset` of a write-ahead log without the headers that interrupt a write."""
    first = -offset % BLOCK_BYTES
    blocks = range(first, len(data), BLOCK_BYTES)
    return b"".join([data[:first], *[data[at + _HEADER_BYTES : at + BLOCK_BYTES] for at in blocks]])


def find_recycled_record(directory: Path, logs: Path | None = None) -> tuple[Path, int] | None:
    """Return the file and the offset of the first record at which RocksDB would hang, or None.

    Write-ahead logs and MANIFESTs consist of blocks of 32 KiB with records:

        crc32c u32 | length u16 | type u8 | data                (little-endian)

    Types 1 to 4 are normal records; type 0 is unused space. `_RECYCLED_TYPES` occur only in recycled files,
    which respraft never has. If a flipped bit turns a type into one of these, RocksDB (as of rocksdict
    0.3.29) reads the same record forever, and the node would hang at its start (compare
    facebook/rocksdb#13333). RocksDB finds all other damage itself.

    `logs` has the write-ahead logs, if they are not those in `directory`. Raises OSError.
    """
    for path in sorted([*matching(logs or directory, "*.log"), *matching(directory, "MANIFEST-*")]):
        offset = _scan(path)
        if offset is not None:
            return directory / path.name, offset
    return None


def _scan(path: Path) -> int | None:
    with path.open("rb") as file:
        if path.stat().st_size == 0:
            return None  # An empty file cannot be mapped.
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            return _scan_blocks(content, len(content))


def _scan_blocks(content: mmap.mmap, size: int) -> int | None:
    unpack = _LENGTH_AND_TYPE.unpack_from
    position = 0
    while position + _HEADER_BYTES <= size:
        left = BLOCK_BYTES - position % BLOCK_BYTES
        if left >= _HEADER_BYTES:
            length, kind = unpack(content, position + 4)
            if kind in _RECYCLED_TYPES:
                return position
            if kind != 0 and _HEADER_BYTES + length <= left:
                position += _HEADER_BYTES + length
                continue
        # The rest of the block is too small for a record, unused, or has a damaged length.
        position += left
    return None
