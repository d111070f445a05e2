"""Frees the disk space of removed log entries.

Removing entries only writes a marker. RocksDB's files, its memtable and its write-ahead log keep the entries
until a compaction, which RocksDB may not start for a long time.
"""

from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Final

from rocksdict import Rdict

from respraft.raft.message import Index
from respraft.storage import log_record
from respraft.storage.log_head import Head
from respraft.storage.rocksdb import compact

COMPACT_BYTES_MIN: Final = 512 << 10
COMPACT_SHARE: Final = 4
"""Removed entries are compacted when they take this many bytes and a fourth of the space of the remaining
ones. A compaction may rewrite all remaining entries, so this limits the work to four times what the log
writes."""

PART_BYTES: Final = 64 << 10
PART_SHARE: Final = 1024
"""Entries are counted in parts of at least this size, and this share of the log."""


class LogSpace:
    """Counts the bytes of entries, and compacts on a thread. The thread that writes the log calls it."""

    def __init__(self, database: Rdict, head: Head) -> None:
        """Begin with a log that has just been opened, so that all its entries are in files."""
        self._database = database
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="respraft-log-compaction")
        self._last: Future[None] | None = None
        self._parts: deque[tuple[Index, int]] = deque()  # The last entry of each, and its bytes.
        self._kept = self._removed = 0
        files = database.live_files()
        # The sizes of the entries in a file are unknown. So it counts as removed when its first entry is, and
        # once more when all entries are that the log has now.
        for file in files:
            first = log_record.index_of(file["start_key"])
            if first is not None:
                self._parts.append((first, file["size"]))
        self._parts = deque(sorted(self._parts))
        self._kept = sum(size for _, size in self._parts)
        self._at_start: tuple[Index, int] | None = head.last_index, self._kept
        self._open_bytes = 0  # Of the entries after the last part.

    def appended(self, last_index: Index, size: int) -> None:
        """Count entries that were written."""
        self._open_bytes += size
        if self._open_bytes >= PART_BYTES and self._open_bytes >= self._kept // PART_SHARE:
            self._end_part(last_index)

    def removed(self, head: Head) -> None:
        """Note where the log begins now. Compact the removed entries if there are enough of them."""
        is_empty = head.last_index < head.first_index
        if self._open_bytes >= PART_BYTES:
            self._end_part(head.last_index)
        while self._parts and (is_empty or self._parts[0][0] < head.first_index):
            size = self._parts.popleft()[1]
            self._kept -= size
            self._removed += size
        if self._at_start is not None and self._at_start[0] < head.first_index:
            self._removed, self._at_start = max(self._removed, self._at_start[1]), None
        if self._removed >= max(COMPACT_BYTES_MIN, self._kept // COMPACT_SHARE):
            self._removed = 0
            if self._last is not None:
                self._last.cancel()  # If it has not begun, the new one does its work.
            low, high = log_record.entry_key(0), log_record.entry_key(head.first_index)
            self._last = self._thread.submit(compact, self._database, low, high)

    def _end_part(self, last_index: Index) -> None:
        self._parts.append((last_index, self._open_bytes))
        self._kept += self._open_bytes
        self._open_bytes = 0

    def close(self) -> bool:
        """Cancel a running compaction. Return True if there was one: then RocksDB flushes no more."""
        is_running = self._last is not None and not self._last.done()
        if is_running:
            self._database.cancel_all_background(False)
        self._thread.shutdown(cancel_futures=True)
        return is_running
