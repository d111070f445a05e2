"""A command of respraft that runs in the background, while a test reads what it prints."""

import os
from typing import Any, Self

from tests.integration import forked


class Background:
    """Like `subprocess.Popen` in text mode, with stderr in `stdout`, but started by `forked`."""

    def __init__(self, *words: object) -> None:
        reader, writer = os.pipe()
        self.stdout = os.fdopen(reader)
        with os.fdopen(writer, "w") as output:
            self._process = forked.start(words, {}, output, output)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._process, name)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is not None:
            self._process.kill()
        self.communicate()

    def communicate(self) -> tuple[str, None]:
        printed = "" if self.stdout.closed else self.stdout.read()
        self.stdout.close()
        self._process.wait()
        return printed, None
