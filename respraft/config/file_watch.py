"""Reads files of the configuration again when they have changed: certificates and secrets."""

import logging
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from respraft.config.outside import OutsidePath
from respraft.config.values import ConfigError

RETRY_S: Final = 2.0
"""Files that could not be used are read again so often, because not every repair changes them."""


_log: Final = logging.getLogger("respraft.node")


class FileWatch:
    """Some files that are read together."""

    def __init__(self, *names: str, kept: str) -> None:
        """Note how the files are now. Empty names are left out. `kept` ends the log line of a failure."""
        self._paths = [Path(name) for name in names if name]
        self._kept = kept
        self._seen = self._look()
        self._failure = ""
        self._retry_s = 0.0

    def read[Content](self, load: Callable[[], Content], *, forced: bool = False) -> Content | None:
        """Return what `load` returns, if the files may have changed. Log its ConfigError, and return None."""
        seen = self._look()
        is_new = forced or seen != self._seen
        if not self._paths or not (is_new or (self._failure and time.monotonic() >= self._retry_s)):
            return None
        self._seen = seen
        try:
            content = load()
        except ConfigError as error:
            if is_new or str(error) != self._failure:
                _log.error("%s. %s", error, self._kept)
            self._failure, self._retry_s = str(error), time.monotonic() + RETRY_S
            return None
        self._failure = ""
        return content

    def _look(self) -> list[tuple[int, ...]]:
        seen: list[tuple[int, ...]] = []
        for path in self._paths:
            try:
                file = path.stat()
                seen.append((file.st_ino, file.st_size, file.st_mtime_ns, file.st_ctime_ns))
            except OSError:
                seen.append(())
        return seen


class Poll:
    """Lets an event loop look for changes of files, without waiting for them."""

    def __init__(self, name: str, read: Callable[..., None]) -> None:
        """`read(forced=...)` runs on a thread, and puts a new content to use. `name` is for the log."""
        self._outside = OutsidePath(name)
        self._read = read
        self._is_forced = False

    def begin(self, *, forced: bool = False) -> None:
        """Begin to read, unless the last read is running. Then `forced` counts for the next call."""
        self._is_forced |= forced
        if self._outside.begin(partial(self._read, forced=self._is_forced)):
            self._is_forced = False
