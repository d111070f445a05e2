"""Threads that read rows which the event loop is going to need, and throw them away.

The blocks of these rows are then in RocksDB's block cache and in the kernel's page cache, so the loop need
not wait for the disk. The loop still reads each row itself, so it cannot get a stale one.

Reading twice costs processor time. It pays only if the first read goes to the disk. So the threads work only
while the kernel reports that this process reads from the disk, and the loop asks the store for rows
(`begin`), or for commands that were found cold and wait for their rows (`fetch`).
"""

import resource
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from typing import Final

from respraft.storage.disk_waits import SECTORS_PER_PAGE

THREADS: Final = 16
"""One multi-get reads its blocks one after the other, and a disk serves several reads at once."""

PIECES_OF_TURN: Final = 4
"""The few keys of an ordinary turn wake no more threads."""

PIECE_KEYS_MIN: Final = 4
PIECE_KEYS_MAX: Final = 32
"""Keys of one multi-get. Its thread holds their rows for a moment."""

PIECES_MAX: Final = 128
"""When so many pieces wait for the threads, further keys are not read ahead."""

KEYS_MAX: Final = PIECES_MAX * PIECE_KEYS_MAX

KEY_BYTES_MAX: Final = 256
"""Longer keys are not read ahead. So the keys that wait take less than 2 MiB."""

WINDOW: Final = 256
"""After so many lookups, or so many turns, it is decided anew whether to read ahead."""

LOOKUPS_PER_PAGE: Final = 8
"""Reading ahead pays if one page comes from the disk for so many lookups."""


def pages_from_disk() -> int:
    """Return how many pages of 4 KiB the threads of this process have not found in the page cache."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_inblock // SECTORS_PER_PAGE


class ReadAhead:
    """The thread that owns the store calls all methods."""

    def __init__(
        self,
        get_many: Callable[[list[bytes]], object],
        threads: Executor | None = None,
        pages: Callable[[], int] = pages_from_disk,
    ) -> None:
        """Begin switched off. The threads start with the first keys.

        Args:
            get_many: Reads rows, on any thread. Its errors are ignored: the loop meets them if they matter.
            threads: None creates them.
            pages: Counts the reads from the disk.
        """
        self._get_many = get_many
        self._threads = threads or ThreadPoolExecutor(THREADS, thread_name_prefix="respraft-ahead")
        self._pages = pages
        self._pieces: deque[Future[None]] = deque()
        self.pieces_read = 0
        self._pays = False
        self._turns = 0  # Of the present window.
        self._lookups_before, self._pages_before = 0, pages()

    def pays(self, lookups_total: int) -> bool:
        """Tell whether to read ahead in this turn. The loop has asked the store for so many rows so far."""
        self._turns += 1
        lookups = lookups_total - self._lookups_before
        if self._turns >= WINDOW or lookups >= WINDOW:
            pages_total = self._pages()
            from_disk = min(lookups, pages_total - self._pages_before)  # Compactions read pages, too.
            self._pays = from_disk * LOOKUPS_PER_PAGE >= max(lookups, WINDOW)
            self._turns, self._lookups_before, self._pages_before = 0, lookups_total, pages_total
        return self._pays

    def begin(self, keys: list[bytes]) -> None:
        """Begin to read the rows of these keys, or of as many as may wait."""
        pieces = self._pieces
        while pieces and pieces[0].done():
            pieces.popleft()
        size = _piece_keys(len(keys), PIECES_OF_TURN, PIECE_KEYS_MIN)
        # A multi-get reads in ascending order. If the loop comes early, it works towards the threads.
        keys = sorted(keys[: size * (PIECES_MAX - len(pieces))], reverse=True)
        pieces.extend(self._submit(keys, size))

    def fetch(self, keys: list[bytes]) -> list[Future[None]]:
        """Begin to read the rows of all these keys. The caller limits how many wait."""
        return self._submit(sorted(keys), _piece_keys(len(keys), THREADS, 1))

    def close(self) -> None:
        """Drop the keys that wait, and wait for the threads. Call this before the store is closed."""
        self._threads.shutdown(cancel_futures=True)

    def _submit(self, keys: list[bytes], size: int) -> list[Future[None]]:
        return [self._threads.submit(self._read, keys[at : at + size]) for at in range(0, len(keys), size)]

    def _read(self, keys: list[bytes]) -> None:
        self._get_many(keys)  # The future must not keep the rows.
        self.pieces_read += 1


def _piece_keys(keys: int, pieces: int, least: int) -> int:
    return min(max((keys + pieces - 1) // pieces, least), PIECE_KEYS_MAX)
