"""The state store in RocksDB, without RocksDB's write-ahead log.

How it is tuned:

* A memtable is a skip list, and cache misses make a large one slow. Changes arrive here in large steps
  (`begin_write_down`), each of which is flushed at once. So a memtable holds one step, about 14 MiB, and is
  never full.
* `Rdict.write` holds the GIL for the whole write. So a large step is written in pieces. It is
  atomic nevertheless: the memtable contains nothing else, has space for twice as much, and is not flushed
  before the last piece. A memtable becomes one file, and RocksDB uses a file completely or not at all. There
  is one exception: when a full disk has space again, RocksDB itself may flush a part of a step. If the node
  then crashes before the last piece, the next start finds the mark of an incomplete step
  (`state_batches.py`), and is refused.
* Without a bloom filter, a get of a missing key searches the whole skip list, and the first SET of every key
  is such a get. So the memtable has a filter over whole keys. Files have filters as well
  (`state_cache.py`).
* Each change notes the rows that it leaves dead, and `reclaimer.py` compacts where they are many. Until
  then, iterations jump over them (`state_walk.py`, `dead_runs.py`).
* The first level shrinks while there are few writes (`state_levels.py`).
* On a running node, large values go to blob files (`state_blobs.py`).

A worker's changes arrive as one table file, which RocksDB ingests atomically. rocksdict cannot put the
deletion of a range into such a file. So a change with ranges has three durable steps:

1. The file moves into the database's directory, as `INGESTED_FILE`.
2. One write deletes the ranges, and sets the mark `INGESTING`.
3. RocksDB ingests the file, which deletes the mark. A start that finds the mark does this first.
"""

import contextlib
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, cast

from rocksdict import (
    AccessType,
    BlockBasedOptions,
    Cache,
    Checkpoint,
    DBCompressionType,
    IngestExternalFileOptions,
    Options,
    ReadOptions,
    WriteBatch,
    WriteOptions,
)

from respraft.config.memory import files_to_compact, is_small
from respraft.config.open_files import shares
from respraft.presence import exists, is_dir, matching
from respraft.storage.dead_rows import Sample, Survey
from respraft.storage.directory import make_directory, sync_directory, sync_file
from respraft.storage.interface import StartRefused, StorageFailed
from respraft.storage.pacing import give_way
from respraft.storage.reclaimer import Reclaimer
from respraft.storage.rocksdb import (
    avoid_pauses,
    find_recycled_record,
    limit_open_files,
    limit_own_files,
    open_database,
    partitioned_tables,
)
from respraft.storage.state_batches import BYTES_AT_ONCE, HALF_WAY, PUTS_AT_ONCE, Step, in_pieces
from respraft.storage.state_blobs import BLOB_BYTES_MIN, blob_bytes, blob_options, find_damaged
from respraft.storage.state_cache import BlockCache
from respraft.storage.state_interface import StateStore, StoreSize
from respraft.storage.state_levels import LEVEL_BYTES_MIN, FirstLevel
from respraft.storage.state_options import syncs_fast
from respraft.storage.state_walk import Walker, uncached

MEMTABLES: Final = 2
"""One receives writes, and the other is being written to a file."""

ARENA_BLOCK_BYTES: Final = 1 << 20
"""A memtable allocates memory in blocks of this size."""

FILES_TO_COMPACT: Final = 12
"""Flushed files that accumulate before a compaction. With fewer, compactions of large values cost much
throughput. More are no faster and take more space.
"""

FILES_TO_SLOW_DOWN: Final = 24
FILES_TO_STOP: Final = 40
"""RocksDB slows writes down, and stops them, when this many files wait for a compaction."""

SMALL_LEVEL_RATIO: Final = 4
LEVEL_BYTES_MAX: Final = 256 << 20
"""With little memory, the first level has so many times the write buffer, up to this limit, and each level
so many times the one before. With RocksDB's 256 MiB and 10, a few small flushes would rewrite a large level.
"""

BLOOM_BITS: Final = 10
"""Bits per key in the filters of files. One in a hundred gets of a missing key then reads a block."""

BLOCK_BYTES: Final = 4 << 10
"""Approximate size of a read. This is RocksDB's default."""

TOOL_INDEX_BYTES: Final = 256 << 20
"""Memory for indexes and filters in a program that is not a node."""

MEMTABLE_BLOOM_BYTES: Final = 160 << 10
"""Size of a memtable's filter, enough for 130,000 keys."""

BACKGROUND_JOBS: Final = 2
"""Threads for flushes and compactions. Nodes share their host with other processes."""

MEMTABLE_OVERHEAD_BYTES: Final = 100
"""Upper limit for what a row takes in a memtable besides its key and value. It is usually 40."""

COMPACTION_BYTES_MAX: Final = 512 << 20
"""A long compaction is made in jobs of this size. RocksDB compacts flushed files only between them."""

UNCACHE_EFFORT: Final = 300
"""How hard RocksDB looks for the blocks of a deleted file in its cache. They would slowly fill it."""

INGESTING: Final = b"\0ingest"
"""A key that exists while the ranges of a change are deleted, and its file is not ingested yet."""

INGESTED_FILE: Final = "ingested"


class RocksStateStore(StateStore):
    """A RocksDB database with one column family. Flushing several column families would not be atomic."""

    def __init__(
        self,
        path: Path,
        *,
        write_buffer_bytes: int,
        block_cache_bytes: int,
        read_only: bool = False,
        memory_bytes: int = 0,
        index_bytes_max: int = TOOL_INDEX_BYTES,
        open_files: int = 0,
    ) -> None:
        """Open the database in the directory `path`, or create it. `read_only` is for a checkpoint.

        Indexes and filters take up to `index_bytes_max` besides the block cache. With `read_only`, the
        unpartitioned ones of the files in use stay in memory instead. `open_files` is 0 outside of a node.

        Raises:
            StorageFailed: The database cannot be opened.
            StartRefused: The database is damaged, or holds an incomplete step.
        """
        if not read_only:
            refuse_damage(path)
        self._path = path
        self._ingested = path / INGESTED_FILE
        self._read_only = read_only
        self._first_level = FirstLevel(_first_level_bytes(write_buffer_bytes, memory_bytes))
        self._write_buffer_bytes = write_buffer_bytes
        self.flush_number = 0
        """The number of the flush that is under way, or 0. Any thread may read it."""
        self._flushes = self._written_rows = self._written_bytes = 0
        self._half_way = False  # A step is being written in pieces, or failed on the way.
        self._write_options = WriteOptions()
        # A property, although the type stubs declare a method.
        self._write_options.disable_wal = True  # type: ignore[method-assign,assignment]
        open_files = open_files or shares().tool
        self.blocks: Final = BlockCache(path, block_cache_bytes, 0 if read_only else index_bytes_max)
        try:
            if not read_only:
                make_directory(path)
                # This also loads the inodes. RocksDB looks at each, while rocksdict holds the GIL.
                self.blocks.fit([int(file.stem) for file in matching(path, "*.sst") if file.stem.isdecimal()])
            options = _options(
                write_buffer_bytes, self.blocks.table_options(), memory_bytes, read_only=read_only
            )
            limit_open_files(options, open_files)
            self._database = open_database(path, options, AccessType.read_only(False) if read_only else None)
            if not read_only:  # rocksdict has no method for this option.
                self._database.set_options({"uncache_aggressiveness": str(UNCACHE_EFFORT)})
        except Exception as error:
            raise StorageFailed(f"cannot open the state database {path}: {error}") from error
        self._walker = Walker(self._database)
        self._allows_blobs = self._writes_blobs = False
        if not read_only and blob_bytes(self._database):
            self._continue_with_blobs(path)
        if self.get(HALF_WAY) is not None:
            self._database.close()
            raise StartRefused(
                f"the state database {path} holds an incomplete write: the disk was full, and the node "
                "crashed just after there was space again. Nothing was changed. Run `respraft repair "
                "--rejoin --config FILE` (or with the node's flags): it moves this data aside, and the node "
                "comes back as a new member"
            )
        if self.get(INGESTING) is not None:
            self._ingest(self._ingested)
        elif not read_only:
            with contextlib.suppress(OSError):  # Only disk space depends on it.
                self._ingested.unlink()
        self.reclaimer: Final = Reclaimer(self._database, path, self._write_options, self.blocks, open_files)
        """A node starts it."""

    def _continue_with_blobs(self, path: Path) -> None:
        """Check the blob files that the database has, and write further ones. A failure closes it."""
        try:
            damage = find_damaged(self._database, path)
            if damage is None:
                self._begin_blobs()
        except (OSError, StorageFailed) as error:
            self._database.close()
            raise StorageFailed(f"cannot open the state database {path}: {error}") from error
        if damage is not None:
            self._database.close()
            raise _damaged(damage)

    def allow_blob_files(self) -> None:
        """Write large values to blob files from now on (`state_blobs.py`), as a running node does."""
        self._allows_blobs = True

    def _want_blobs(self) -> None:
        """Begin to write blob files if that is possible now. Until then, large values go to table files."""
        if self._allows_blobs and not self._writes_blobs and syncs_fast(self._path):
            self._begin_blobs()

    def _begin_blobs(self) -> None:
        try:
            self._database.set_options(blob_options())
        except Exception as error:
            raise StorageFailed(f"cannot write the options of the state database: {error}") from error
        self._writes_blobs = True

    def get(self, key: bytes) -> bytes | None:
        try:
            value: bytes | None = self._database.get(key)
        except Exception as error:
            raise StorageFailed(f"cannot read from the state database: {error}") from error
        return value

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        try:
            values = self._database.get(cast(Any, keys))
        except Exception as error:
            raise StorageFailed(f"cannot read from the state database: {error}") from error
        return cast(list[bytes | None], values)

    def iterate(self, low: bytes, high: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        return self._walker.walk(low, high, reverse=reverse, values=True)

    def keys(self, low: bytes, high: bytes, *, reverse: bool = False) -> Iterator[bytes]:
        return self._walker.walk(low, high, reverse=reverse, values=False)

    def begin_scan(self, low: bytes = b"") -> Future[Iterator[tuple[bytes, bytes]]]:
        begun: Future[Iterator[tuple[bytes, bytes]]] = Future()
        begun.set_result(self._walker.scan(low))
        return begun

    def write(self, puts: Mapping[bytes, bytes | None], cleared: Sequence[tuple[bytes, bytes]] = ()) -> None:
        ranges = self.reclaimer.weigh_ranges(cleared)
        with self.reclaimer.writing:
            self._write(puts, puts.values(), cleared)
        self._walker = Walker(self._database)
        self.reclaimer.note((), ranges)

    def survey(self) -> Survey:
        """Return a survey for a change that is not written yet."""
        options = uncached(ReadOptions())
        database: Any = self._database

        def read(key: bytes, large: bool) -> bytes | None:
            try:  # Only for a list of keys does rocksdict release the GIL.
                value = database.get([key], None, options)[0] if large else database.get(key, None, options)
            except Exception:
                return None  # The change does not depend on this row.
            return cast(bytes | None, value)

        return Survey(read)

    def _write(
        self,
        keys: Iterable[bytes],
        values: Iterable[bytes | None],
        cleared: Sequence[tuple[bytes, bytes]],
    ) -> None:
        batch = WriteBatch(raw_mode=True)
        for low, high in cleared:
            batch.delete_range(low, high)
        put = batch.put
        for key, value in zip(keys, values, strict=True):
            if value is None:
                batch.delete(key)
            else:
                put(key, value)
        try:
            self._database.write(batch, self._write_options)
        except Exception as error:
            raise StorageFailed(f"cannot write to the state database: {error}") from error

    def write_down(self, step: Step) -> None:
        survey, ranges = self.survey(), self.reclaimer.weigh_ranges(step.cleared, has_time=True)
        if step.size >= BLOB_BYTES_MIN:
            self._want_blobs()
        with self.reclaimer.flushing:
            self._write_step(replace(step, rows=survey.passing(step.rows)))
            self._walker = Walker(self._database)
            self.reclaimer.note(survey.samples, ranges)
            self.flush()
            self._resize_first_level(step.size)

    def _resize_first_level(self, step_bytes: int) -> None:
        size = self._first_level.wanted_after(step_bytes)
        if size == self._first_level.size:
            return
        files_bytes = self._database.property_int_value("rocksdb.live-sst-files-size") or 0
        if files_bytes > LEVEL_BYTES_MIN and syncs_fast(self._path):
            with contextlib.suppress(Exception):  # Only the cost of compactions depends on it.
                self._database.set_options({"max_bytes_for_level_base": str(size)})
                self._first_level.resized(size)

    def _write_step(self, step: Step) -> None:
        self._written_rows += step.count
        self._written_bytes += step.size
        memory = MEMTABLE_OVERHEAD_BYTES * step.count + step.size
        small = step.count <= PUTS_AT_ONCE and step.size <= BYTES_AT_ONCE
        if small or memory > self._write_buffer_bytes // 2:
            keys: list[bytes] = []
            values: list[bytes | None] = []
            for more_keys, more_values in step.rows:
                keys += more_keys
                values += more_values
            self._write(keys, values, step.cleared)
        else:
            self.flush()  # The memtable is empty now, so the whole step gets into one file.
            self._write_in_pieces(step)

    def _write_in_pieces(self, step: Step) -> None:
        self._half_way = True
        pace, written = step.pace, 0
        if pace is not None:
            pace.begin_write()
        try:
            for keys, values, cleared in in_pieces(step, PUTS_AT_ONCE):
                self._write(keys, values, cleared)
                written += len(keys)
                if pace is None:
                    give_way()
                else:
                    pace.rest(written / step.count)
        except BaseException:
            self.reclaimer.stop()  # A compaction would flush the pieces.
            raise
        self._half_way = False

    def ingest(
        self, path: Path, cleared: Sequence[tuple[bytes, bytes]], samples: Sequence[Sample] = ()
    ) -> Callable[[], None]:
        """Delete ranges, then add the rows of a file from `CopyStateStore.save`: atomically and durably.

        The file is gone afterwards. Readers may see a part of the change during the call. `samples` are those
        of the file's rows.

        Returns:
            A function that notes the dead rows. It may pass all of them, so no command should wait for it.
        """
        ranges = self.reclaimer.weigh_ranges(cleared)
        if not self._allows_blobs:
            samples = [sample for sample in samples if not sample.bulky_bytes]
        elif any(sample.bulky_bytes for sample in samples):
            self._want_blobs()
        with self.reclaimer.flushing:
            self._clear_and_ingest(path, cleared)
            self._walker = Walker(self._database)

        def note_dead_rows() -> None:
            with self.reclaimer.flushing:
                self.reclaimer.note(samples, ranges)

        return note_dead_rows

    def _clear_and_ingest(self, path: Path, cleared: Sequence[tuple[bytes, bytes]]) -> None:
        self.flush()  # RocksDB would flush as well, but rocksdict holds the GIL meanwhile.
        if cleared:
            try:
                shutil.move(path, self._ingested)
                sync_file(self._ingested)  # From another file system, it was copied.
                sync_directory(self._ingested.parent)
            except OSError as error:
                raise StorageFailed(f"cannot move {path} to the state database: {error}") from error
            self._write([INGESTING], [b""], cleared)
            self.flush()
        self._ingest(self._ingested if cleared else path)

    def _ingest(self, path: Path) -> None:
        options = IngestExternalFileOptions()
        options.set_move_files(True)
        with contextlib.suppress(Exception):
            self._database.ingest_external_file([str(path)], options)
            return
        options.set_move_files(False)  # A move needs a hard link. RocksDB syncs its copy.
        try:
            self._database.ingest_external_file([str(path)], options)
            path.unlink()
        except Exception as error:
            raise StorageFailed(f"cannot add {path} to the state database: {error}") from error

    def size(self) -> StoreSize:
        def total(*names: str) -> int:
            return sum([self._database.property_int_value(f"rocksdb.{name}") or 0 for name in names])

        live = total("live-sst-files-size", "live-blob-file-size")
        pinned = max(0, total("total-sst-files-size", "total-blob-file-size") - live)
        return StoreSize(total("estimate-num-keys"), live, pinned, self._written_rows, self._written_bytes)

    def dead_bytes(self) -> int:
        return self.reclaimer.dead_bytes

    def reclaim_soon(self) -> None:
        self.reclaimer.note_idle()

    def flush(self) -> None:
        self.flush_number = self._flushes = self._flushes + 1
        try:
            with self.reclaimer.flushing:
                self._database.flush(wait=True)
                self.blocks.adapt(self._database)
        except Exception as error:
            raise StorageFailed(f"cannot flush the state database: {error}") from error
        finally:
            self.flush_number = 0

    def checkpoint(self, path: Path) -> None:
        with self.reclaimer.flushing:
            self.flush()  # RocksDB would flush as well, but rocksdict holds the GIL meanwhile.
            with self.reclaimer.copied_to(path):
                try:
                    Checkpoint(self._database).create_checkpoint(str(path))
                except Exception as error:
                    raise OSError(f"cannot create the checkpoint {path}: {error}") from error

    def close(self) -> None:
        if self._half_way:
            return  # Closing the database would flush a part of a step. The next start sees a crash instead.
        if not self._read_only:
            self.reclaimer.stop()
            self.flush()
            self.reclaimer.close()
        with contextlib.suppress(Exception):  # `close` also tries to flush, which is no longer possible.
            self._database.close()


def refuse_damage(path: Path) -> None:
    """Raise StartRefused if RocksDB would hang at damage in its files, or take them for a new database."""
    try:
        if not exists(path / "CURRENT") and any(matching(path, "*.sst")):
            raise _damaged(f"{path / 'CURRENT'} is missing")
        found = find_recycled_record(path) if is_dir(path) else None
    except OSError as error:
        raise StorageFailed(f"cannot read the state database {path}: {error}") from error
    if found is not None:
        damaged, offset = found
        raise _damaged(f"{damaged} at byte {offset}")


def _damaged(problem: str) -> StartRefused:
    return StartRefused(
        f"the state database is damaged: {problem}. Nothing was changed. Run `respraft repair --rejoin "
        "--config FILE` (or with the node's flags): it moves this data aside, and the node comes back as a "
        "new member"
    )


def state_options(write_buffer_bytes: int, block_cache_bytes: int) -> Options:
    """Return new options for the database of a state that no `RocksStateStore` has opened."""
    tables = partitioned_tables(Cache.new_hyper_clock_cache(block_cache_bytes, 0))
    return _options(write_buffer_bytes, tables, 0, read_only=False)


def _first_level_bytes(write_buffer_bytes: int, memory_bytes: int) -> int:
    if not is_small(memory_bytes):
        return LEVEL_BYTES_MAX
    return min(max(SMALL_LEVEL_RATIO * write_buffer_bytes, LEVEL_BYTES_MIN), LEVEL_BYTES_MAX)


def _options(
    write_buffer_bytes: int, tables: BlockBasedOptions, memory_bytes: int, *, read_only: bool
) -> Options:
    """`memory_bytes` is the node's limit, or 0."""
    options = Options(raw_mode=True)
    options.create_if_missing(True)
    options.set_write_buffer_size(write_buffer_bytes)
    options.set_arena_block_size(ARENA_BLOCK_BYTES)
    options.set_max_write_buffer_number(MEMTABLES)
    options.set_level_zero_file_num_compaction_trigger(files_to_compact(FILES_TO_COMPACT, memory_bytes))
    options.set_level_zero_slowdown_writes_trigger(files_to_compact(FILES_TO_SLOW_DOWN, memory_bytes))
    options.set_level_zero_stop_writes_trigger(files_to_compact(FILES_TO_STOP, memory_bytes))
    if is_small(memory_bytes):
        first_level = _first_level_bytes(write_buffer_bytes, memory_bytes)
        options.set_max_bytes_for_level_base(first_level)
        options.set_max_bytes_for_level_multiplier(SMALL_LEVEL_RATIO)
        options.set_target_file_size_base(first_level // SMALL_LEVEL_RATIO)
        options.set_target_file_size_multiplier(2)
    options.set_memtable_prefix_bloom_ratio(min(MEMTABLE_BLOOM_BYTES / write_buffer_bytes, 0.1))
    options.set_memtable_whole_key_filtering(True)
    options.set_compression_type(DBCompressionType.lz4())
    options.set_max_background_jobs(BACKGROUND_JOBS)
    options.set_max_compaction_bytes(COMPACTION_BYTES_MAX)
    limit_open_files(options, shares().state)
    limit_own_files(options)
    avoid_pauses(options)
    tables.set_block_size(BLOCK_BYTES)
    tables.set_bloom_filter(BLOOM_BITS, False)
    tables.set_pin_l0_filter_and_index_blocks_in_cache(not read_only)  # Each lookup asks all flushed files.
    if read_only:
        options.set_advise_random_on_open(False)  # Long commands read much, so the kernel reads ahead.
        options.set_skip_stats_update_on_db_open(True)
        options.set_max_file_opening_threads(1)
    options.set_block_based_table_factory(tables)
    return options
