"""What the databases of the log and of the state have in common: opening, a damage check, and compaction."""

import logging
import mmap
import struct
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event, Lock
from typing import Final, TypeAlias

from rocksdict import AccessType, BottommostLevelCompaction, CompactOptions, Options, Rdict

from respraft.storage.interface import StorageFailed

COLUMN_FAMILY: Final = "default"

_Range: TypeAlias = tuple[bytes, bytes, Callable[[], bool]]

_log: Final = logging.getLogger("respraft.storage")


BLOCK_BYTES: Final = 32 * 1024

_HEADER_BYTES: Final = 7

_LENGTH_AND_TYPE: Final = struct.Struct("<HB")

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


def limit_open_files(options: Options, count: int) -> None:
    """Let a database keep about `count` files open."""
    options.set_max_open_files(count)
    options.set_table_cache_num_shard_bits(2)  # Each shard keeps at least one file, and the default is 64.


def is_damaged(path: Path, options: Options) -> bool:
    """Rewrite all files of a closed database. Return whether one of them is damaged.

    To read all rows is not enough, because a file may be damaged where it has only deleted rows.

    Raises:
        StorageFailed: The files cannot be rewritten, for example because the disk is full.
    """
    everything = CompactOptions()
    everything.set_bottommost_level_compaction(BottommostLevelCompaction.force())
    try:
        database = open_database(path, options)
        database.compact_range(None, None, everything)
        database.close()  # Raises what has gone wrong in the background.
    except Exception as error:
        if "Corruption" in str(error):
            return True
        raise StorageFailed(f"cannot check the database {path}: {error}") from error
    return False


class Compactor:
    """Compacts ranges of deleted keys on a thread, so that their disk space becomes free.

    Deleting a range only writes a marker, which makes reads slower. The files keep the deleted rows until a
    compaction rewrites them, and RocksDB may not start one for a long time. Reads and writes continue during
    a compaction.
    """

    def __init__(self, database: Rdict, name: str, *, pause: int = 0) -> None:
        """Prepare the thread. Call `close` before the database is closed.

        Args:
            database: The database with the ranges.
            name: The name of the thread.
            pause: How long to wait after a compaction, as a multiple of its duration.
        """
        self._database = database
        self._worker = ThreadPoolExecutor(1, thread_name_prefix=name)
        self._pause = pause
        self._next_s = 0.0
        self._closing = Event()
        self._lock = Lock()
        # Ranges for the next run. If there are any, that run has been submitted.
        self._ranges: list[_Range] = []

    def begin(self, low: bytes, high: bytes, is_due: Callable[[], bool] = lambda: True) -> None:
        """Compact the keys from `low` to `high` in the next run, if `is_due` returns True then."""
        with self._lock:
            self._ranges.append((low, high, is_due))
            if len(self._ranges) > 1:
                return
        self._worker.submit(self._run)

    def close(self, *, finish: bool) -> None:
        """Finish all compactions, or cancel them. Afterwards the database can only be closed."""
        if not finish:
            self._closing.set()
            self._database.cancel_all_background(True)
        self._worker.shutdown()

    def _run(self) -> None:
        self._closing.wait(self._next_s - time.monotonic())
        with self._lock:
            ranges, self._ranges = self._ranges, []
        begin_s = time.monotonic()
        for low, high, is_due in ranges:
            if not self._closing.is_set():
                self._compact(low, high, is_due)
        end_s = time.monotonic()
        self._next_s = end_s + self._pause * (end_s - begin_s)

    def _compact(self, low: bytes, high: bytes, is_due: Callable[[], bool]) -> None:
        try:
            if is_due():
                options = CompactOptions()
                options.set_exclusive_manual_compaction(False)  # RocksDB's own compactions continue.
                self._database.compact_range(low, high, options)
        except Exception as error:
            if not self._closing.is_set():
                # Only disk space depends on it. If the disk has failed, the next write fails as well.
                path = self._database.path()
                _log.warning("cannot free the disk space of deleted rows in %s: %s", path, error)


def find_recycled_record(directory: Path) -> tuple[Path, int] | None:
    """Return the file and the offset of the first record at which RocksDB would hang, or None.

    Write-ahead logs and MANIFESTs consist of blocks of 32 KiB with records:

        crc32c u32 | length u16 | type u8 | data                (little-endian)

    Types 1 to 4 are normal records; type 0 is unused space. `_RECYCLED_TYPES` occur only in recycled files,
    which respraft never has. If a flipped bit turns a type into one of these, RocksDB (as of rocksdict
    0.3.29) reads the same record forever, and the node would hang at its start (compare
    facebook/rocksdb#13333). RocksDB finds all other damage itself.

    Raises OSError.
    """
    for path in sorted(directory.iterdir()):
        if path.suffix == ".log" or path.name.startswith("MANIFEST-"):
            offset = _scan(path)
            if offset is not None:
                return path, offset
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
