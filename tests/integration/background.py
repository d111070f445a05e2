"""A command of respraft that runs in the background, while a test reads what it prints."""

import io
import os
import time
from tempfile import TemporaryFile
from typing import Any, Final, Self

from tests.integration import forked

_POLL_S: Final = 0.01


class Background:
    """Like `subprocess.Popen` in text mode, with stderr in `stdout`, but started by `forked`."""

    def __init__(self, *words: object) -> None:
        self._file = TemporaryFile()  # noqa: SIM115
        self._process = forked.start(words, {}, self._file, self._file)
        self.stdout = io.TextIOWrapper(io.BufferedReader(_Tail(self._file, self._process)))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._process, name)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        with self._file, self.stdout:
            if kind is not None:
                self._process.kill()
            self._process.wait()

    def communicate(self) -> tuple[str, None]:
        return self.stdout.read(), None


class _Tail(io.RawIOBase):
    """Reads a file until its writer has ended. The stdout of a fork must be seekable, so it is no pipe."""

    def __init__(self, file: Any, writer: Any) -> None:
        self._file, self._writer, self._offset = file, writer, 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while True:
            has_ended = self._writer.poll() is not None
            if (size := os.preadv(self._file.fileno(), [buffer], self._offset)) or has_ended:
                self._offset += size
                return size
            time.sleep(_POLL_S)
