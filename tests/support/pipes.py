"""A pipe whose reader can pause, as a program that collects logs does."""

import contextlib
import os
import select
from pathlib import Path

from tests.integration.eventually import eventually

_FILLING = b"\0"


class Pipe:
    """Use it as a context manager. `writer` blocks, as the output of a process does."""

    def __init__(self):
        reader, writer = os.pipe()
        self.reader, self.writer = os.fdopen(reader, "rb", 0), os.fdopen(writer, "wb", 0)
        self.path = Path(f"/proc/self/fd/{writer}")
        os.set_blocking(reader, False)
        self._read = b""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.reader.close()
        self.writer.close()

    def fill(self):
        """Leave no room for a single byte."""
        filler = os.open(self.path, os.O_WRONLY | os.O_NONBLOCK)
        for size in (select.PIPE_BUF, 1):
            with contextlib.suppress(BlockingIOError):
                while True:
                    os.write(filler, _FILLING * size)
        os.close(filler)
        return self

    def read(self, size=1 << 20):
        """Take up to `size` bytes that are there. Return all text so far, without the filling."""
        self._read += (self.reader.read(size) or b"").replace(_FILLING, b"")
        return self._read.decode()

    def read_until(self, text):
        """Return all text so far, as soon as it has this one."""

        def has_arrived():
            while text not in self.read() and select.select([self.reader], [], [], 0.1)[0]:
                pass
            return text in self.read()

        eventually(has_arrived, what=repr(text))
        return self.read()
