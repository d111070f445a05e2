"""How long a failed request to object storage is repeated.

A node gives up within seconds, because its schedule tries again. A tool would lose all its work, so it
retries for minutes, and says so.
"""

import math
import random
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Final

NODE_S: Final = 5
TOOL_S: Final = 300

UNREACHED_S: Final = 30
"""For a server that has never taken a connection. Its address is probably mistyped."""

FIRST_PAUSE_S: Final = 0.1
PAUSE_S_MAX: Final = 5

SLOW_S: Final = 5
"""A tool says that it waits after so long."""

NOTICE_S: Final = 15
"""The least time between two notices, of all threads together."""

UPLOADS_MAX: Final = 5
"""How often a tool begins one upload."""


class TransientError(OSError):
    """A failure that may pass."""

    at_first_s: float = math.inf
    """Limits the retries while no request has succeeded."""


class BrokenUploadError(OSError):
    """A part has failed for a reason that may pass, but only the writer can make the content again."""


def uploading[T](write: Callable[[], T], warn: Callable[[str], object]) -> T:
    """Run what creates and fills a file, and repeat all of it if the upload breaks."""
    for _ in range(UPLOADS_MAX - 1):
        try:
            return write()
        except BrokenUploadError as error:
            warn(f"{error.filename}: {error.strerror}. The upload begins again")
    return write()


class Retries:
    """Shared by all threads that use a place. With `warn`, it is that of a tool."""

    def __init__(self, seconds: float = NODE_S, warn: Callable[[str], object] | None = None) -> None:
        self.seconds: Final = seconds
        self._warn = warn
        self._lock = threading.Lock()
        self._ended = threading.Event()
        self._next_notice = -math.inf
        self._has_succeeded = False
        self._has_given_up = False  # Then a tool does not wait again for each further file.

    def run[T](self, request: Callable[[], T]) -> T:
        """Repeat a request while it raises TransientError."""
        began, pause_s = time.monotonic(), 0.0
        while True:
            try:
                result = request()
            except TransientError as error:
                seconds = self.seconds if self._has_succeeded else min(self.seconds, error.at_first_s)
                left_s = began + seconds - time.monotonic()
                if left_s <= pause_s or self._has_given_up:
                    self._has_given_up = self._warn is not None
                    raise
                self._notice(f"{error.filename}: {error.strerror}. Retrying for up to {left_s:.0f} s")
                if self._ended.wait(random.uniform(pause_s / 2, pause_s)):
                    raise
                pause_s = min(2 * pause_s or FIRST_PAUSE_S, PAUSE_S_MAX)
            else:
                self._has_succeeded, self._has_given_up = True, False
                return result

    def interruptibly[T](self, place: object, work: Callable[[], T]) -> T:
        """Keep a tool's main thread out of obstore, where Ctrl-C would wait for the end of a request."""
        if self._warn is None or threading.current_thread() is not threading.main_thread():
            return work()
        return self.result_of(place, on_thread(work))

    def result_of[T](self, place: object, future: Future[T]) -> T:
        while not wait([future], SLOW_S).done:
            self.note_delay(place)
        return future.result()

    def note_delay(self, place: object) -> None:
        self._notice(
            f"{place}: waiting for the object storage. Retrying what fails for up to {self.seconds} s"
        )

    def end(self) -> None:
        """Let all threads give up."""
        with self._lock:
            self._ended.set()

    def _notice(self, line: str) -> None:
        with self._lock, suppress(OSError):
            if self._warn and not self._ended.is_set() and time.monotonic() >= self._next_notice:
                self._next_notice = time.monotonic() + NOTICE_S
                self._warn(line)


_OF_TOOL: Final = ContextVar[Retries]("retries")


@contextmanager
def patience(warn: Callable[[str], object], seconds: float = TOOL_S) -> Iterator[None]:
    """Give the retries of a tool to the places that `backup_path` returns on this thread meanwhile."""
    token = _OF_TOOL.set(retries := Retries(seconds, warn))
    try:
        yield
    finally:
        _OF_TOOL.reset(token)
        retries.end()


def current_retries() -> Retries:
    return _OF_TOOL.get(None) or Retries()


def on_thread[T](work: Callable[[], T]) -> Future[T]:
    """Begin work that does not delay the exit of the process."""
    future = Future[T]()
    future.set_running_or_notify_cancel()  # A waiter that gives up cannot stop the work.

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, name="respraft-transfer", daemon=True).start()
    return future
