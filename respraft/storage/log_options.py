"""The RocksDB options for the Raft log. Entries are written once, rarely read, and soon removed.

* A synced append takes little more than the disk's own fdatasync. Recycling files would be slightly faster,
  because the length of the file would not change. But a recycled file ends with old records, and then a torn
  write at its end looks like damage. So recycling is off.
* The write buffer limits the write-ahead log that a start replays. A start replays it twice.
* There is no compression: entries are small and rarely compacted.
* Writes never slow down for waiting compactions: a delayed write can cause an election.
"""

from typing import Final

from rocksdict import Cache, DBCompressionType, DBRecoveryMode, Options, ReadOptions

from respraft.config.memory import LOG_BUFFER_SHARE, LOG_CACHE_SHARE, files_to_compact, is_small
from respraft.config.open_files import shares
from respraft.storage.rocksdb import avoid_pauses, limit_open_files, limit_own_files, partitioned_tables

WRITE_BUFFER_BYTES: Final = 32 << 20
"""Entries in memory before RocksDB writes them to a file."""

WRITE_BUFFERS: Final = 4
"""One receives writes, and the others are being written to files. A slow flush thus does not stop writes."""

WAL_BYTES_MAX: Final = 2 * WRITE_BUFFER_BYTES
"""Approximate limit for all write-ahead logs together. Beyond it, RocksDB flushes the oldest write buffer."""

LEVEL_0_FILES_COMPACT: Final = 8
"""Flushed write buffers that accumulate before a compaction. Most entries are removed before that."""

LEVEL_0_FILES_STOP: Final = 1 << 20
"""So high that waiting compactions never slow down a write."""

CACHE_BYTES: Final = 8 << 20
"""For blocks and indexes, however long the log is. Entries are read in order, so few are in use at once."""

READ_AHEAD_BYTES: Final = 256 << 10
"""Of one read of the disk. A block has 4 KiB."""

BACKGROUND_JOBS: Final = 2
"""One flush and one compaction."""


def in_sequence() -> ReadOptions:
    """Return the options for reading many entries, which may come from the disk."""
    options = ReadOptions()
    options.set_readahead_size(READ_AHEAD_BYTES)
    return options


def log_options(memory_bytes: int = 0) -> Options:
    """Return new options for a log that exists. `memory_bytes` is the node's limit, or 0."""
    options = Options(raw_mode=True)
    options.create_if_missing(False)
    options.set_wal_recovery_mode(DBRecoveryMode.tolerate_corrupted_tail_records())
    options.set_recycle_log_file_num(0)
    options.set_paranoid_checks(True)
    options.set_write_buffer_size(
        min(memory_bytes // LOG_BUFFER_SHARE, WRITE_BUFFER_BYTES) or WRITE_BUFFER_BYTES
    )
    options.set_max_write_buffer_number(WRITE_BUFFERS)
    options.set_max_total_wal_size(WAL_BYTES_MAX)
    options.set_compression_type(DBCompressionType.none())
    options.set_level_zero_file_num_compaction_trigger(files_to_compact(LEVEL_0_FILES_COMPACT, memory_bytes))
    options.set_level_zero_slowdown_writes_trigger(LEVEL_0_FILES_STOP)
    options.set_level_zero_stop_writes_trigger(LEVEL_0_FILES_STOP)
    options.set_max_background_jobs(BACKGROUND_JOBS)
    limit_open_files(options, shares().log)
    options.set_skip_stats_update_on_db_open(True)
    limit_own_files(options)
    avoid_pauses(options)
    cache_bytes = memory_bytes // LOG_CACHE_SHARE if is_small(memory_bytes) else CACHE_BYTES
    options.set_block_based_table_factory(partitioned_tables(Cache.new_hyper_clock_cache(cache_bytes, 0)))
    return options
