"""Uses the paths of the configuration that lie outside the data directory. Their mount may hang.

A call on such a mount cannot be cancelled. So it has a thread of its own, which no other work needs and no
exit waits for. A path has one call at a time, so threads do not pile up.
"""

import asyncio
import contextlib
import errno
import logging
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, wait
from typing import Any, Final

DEADLINE_S: Final = 3.0
"""A call that makes no progress for so long is logged. Unless its path has more time, it fails then."""


_log: Final = logging.getLogger("respraft.node")


class Hangs(OSError):
    """A call has reached its deadline. It may still take effect."""


class OutsidePath:
    """A file, a directory, or files that are used together. It belongs to one event loop."""

    def __init__(
        self, name: str, *, deadline_s: float = DEADLINE_S, clock: Callable[[], float] = time.monotonic
    ) -> None:
        """`name` has the setting and its value, for the log."""
        self._name = name
        self._deadline_s = deadline_s
        self._clock = clock
        self._queue = asyncio.Lock()
        self._last: Future[Any] = Future()
        self._last.set_result(None)
        self._progress_s = 0.0
        self._is_reported = False

    async def call[Result](self, work: Callable[[], Result]) -> Result:
        """Return what `work` returns or raises, after all earlier calls. Raises Hangs, or another OSError."""
        async with self._queue:
            await self._wait()
            running = self._start(work)
            await self._wait()
            return running.result()

    def begin(self, work: Callable[[], object]) -> bool:
        """Begin work that nobody awaits. False: an earlier call is running, so nothing was begun."""
        if not self._last.done():
            self._silent_s()
            return False
        self._start(work).add_done_callback(self._log_failure)
        return True

    def note_progress(self, rest_s: float = 0.0) -> None:
        """Let the deadline count from now, or from the end of a rest. Long work calls this on its thread."""
        self._progress_s = self._clock() + rest_s

    def join(self, seconds: float) -> None:
        """Block until the running call has ended, or the time is over. This is for a node that stops."""
        if wait([self._last], seconds).not_done:
            self._report()

    def _start[Result](self, work: Callable[[], Result]) -> Future[Result]:
        running: Future[Result] = Future()

        def run() -> None:
            try:
                running.set_result(work())
            except Exception as error:
                running.set_exception(error)

        self._last, self._is_reported = running, False
        self.note_progress()
        try:
            threading.Thread(target=run, name="respraft-outside", daemon=True).start()
        except RuntimeError as error:  # The host allows no more threads.
            running.set_exception(OSError(errno.EAGAIN, str(error)))
        return running

    async def _wait(self) -> None:
        while not self._last.done():
            left_s = self._deadline_s - self._silent_s()
            if left_s <= 0:
                raise Hangs(errno.ETIMEDOUT, "its file system does not answer")
            await until_done(self._last, min(left_s, DEADLINE_S))

    def _silent_s(self) -> float:
        """Return for how long the running call has made no progress. Report it if that is too long."""
        silent_s = self._clock() - self._progress_s
        if silent_s >= min(self._deadline_s, DEADLINE_S):
            self._report()
        return silent_s

    def _report(self) -> None:
        if not self._is_reported:
            self._is_reported = True
            _log.warning("%s does not answer. The node goes on without it. Check its mount", self._name)
            self._last.add_done_callback(lambda _ended: _log.info("%s answers again", self._name))

    def _log_failure(self, ended: Future[Any]) -> None:
        if (error := ended.exception()) is not None:
            _log.error("cannot use %s: %s", self._name, error)


async def until_done(future: Future[Any], seconds: float) -> None:
    """Wait until the work of a thread has ended, or the time is over. The work may outlive the event loop."""
    loop, ended = asyncio.get_running_loop(), asyncio.Event()

    def tell(_future: Future[Any]) -> None:
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            loop.call_soon_threadsafe(ended.set)

    future.add_done_callback(tell)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await ended.wait()
