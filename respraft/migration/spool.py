"""Keeps bytes in order between two threads: one appends them, and the other reads them.

The bytes are in files on disk, so that a slow reader needs no memory. A file is removed when it was read.
"""

import os
from pathlib import Path
from threading import Condition
from typing import BinaryIO, Final

FILE_BYTES: Final = 64 << 20


class Spool:
    def __init__(self, directory: Path, name: str) -> None:
        """Begin without bytes. Files get this name and a number."""
        self._path = directory / name
        self._changed = Condition()
        self._written = 0
        self._read = 0
        self._writing: BinaryIO | None = None
        self._reading: BinaryIO | None = None
        self._closed = False
        self._error: Exception | None = None

    def append(self, data: bytes) -> None:
        """Add bytes. Raises OSError if the disk is full."""
        view = memoryview(data)
        while view:
            if self._writing is None:
                self._writing = self._file(self._written).open("wb", buffering=0)
            room = FILE_BYTES - self._written % FILE_BYTES
            count = os.write(self._writing.fileno(), view[:room])
            view = view[count:]
            with self._changed:
                self._written += count
                self._changed.notify()
            if self._written % FILE_BYTES == 0:
                self._writing.close()
                self._writing = None

    def close(self, error: Exception | None = None) -> None:
        """Note that nothing more comes. The reader gets the error after the last byte."""
        with self._changed:
            self._closed, self._error = True, error
            self._changed.notify()
        if self._writing is not None:
            self._writing.close()

    def read(self, size: int, wait_s: float | None = None) -> bytes:
        """Return up to `size` bytes, and at least one.

        Args:
            size: The most bytes.
            wait_s: How long to wait for the first byte; None: until there is one.

        Returns:
            b"" at the end, or if nothing came in time.
        """
        with self._changed:
            self._changed.wait_for(lambda: self._written > self._read or self._closed, wait_s)
            available = self._written - self._read
        if not available:
            if self._closed and self._reading is not None:
                self._reading.close()
            if self._error is not None:
                raise self._error
            return b""
        if self._reading is None:
            self._reading = self._file(self._read).open("rb", buffering=0)
        room = FILE_BYTES - self._read % FILE_BYTES
        data = self._reading.read(min(size, available, room))
        self._read += len(data)
        if self._read % FILE_BYTES == 0:
            self._reading.close()
            self._reading = None
            self._file(self._read - 1).unlink()
        return data

    def _file(self, position: int) -> Path:
        return self._path.with_name(f"{self._path.name}-{position // FILE_BYTES}")
