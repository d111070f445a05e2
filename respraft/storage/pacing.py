"""How fast the work of a flush proceeds, so that clients feel little of it.

The store's thread writes the changed rows, and later the event loop returns them to the row cache. Each of
the two keeps ahead of the clients, who fill the next write buffer meanwhile.

All threads of a process share the GIL. So the functions that give way to other threads, and those that
suspend the pacing, hold for the whole process.
"""

import select
import time
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, Final

FULL_AT_START: Final = 0.2
FULL_AT_END: Final = 0.8
"""A write may rest while the next buffer is less full than this, in proportion to the written rows."""

QUIET_RESTS: Final = 32
"""A write rests no more when no client has written during so many rests: about 0.2 s."""

BUSY_CALLS: Final = 16
"""Written rows return at full speed after so many calls of `rows_to_return` without a change."""

_PAUSE_S: Final = 10e-6
"""The kernel waits for 60 us. That is enough for another thread to wake up and take the GIL."""

REST: Final = 9
"""A write that has time rests for this multiple of the processor time that each piece has taken."""

RESTED_S_MAX: Final = 8.0
"""All rests of one write. The log is not compacted meanwhile."""

_WORKED_S_MAX: Final = 0.003
"""No more work counts for one rest, so that the write soon notices when it has no time any more."""

_awaited: Final[set[Future[None]]] = set()
"""See `hurry_until`."""

_expected: Final[set[Future[Any]]] = set()
"""See `end_rests_until`."""


class FlushPace:
    """Spreads each flush over the time that it has. At full speed, it would halve the rate of commands."""

    def __init__(self, buffered: Callable[[], int], buffer_bytes: int) -> None:
        """`buffered` returns the bytes in the write buffer, which is full at `buffer_bytes`."""
        self._buffered = buffered
        self.buffer_bytes = buffer_bytes
        self._seen_bytes = 0  # The size of the buffer at the last call of `rows_to_return`.
        self._quiet_calls = 0
        self._is_late = False
        self._rested_bytes = 0  # Its size at the last call of `has_time`.
        self._quiet_rests = 0
        self._rested_s = 0.0  # During the present write.
        self._used_s = 0.0  # The processor time of the store's thread at its last rest.

    # -- On the event loop ---------------------------------------------------------------------------

    def begin_buffer(self, *, is_late: bool) -> None:
        """Note a hand-over. `is_late`: some rows of the write before have not returned yet."""
        self._seen_bytes = 0
        self._is_late = is_late

    def rows_to_return(self, full_speed: int, row_bytes: int) -> int:
        """Return how many written rows go to the row cache now: more than changed since the last call."""
        size = self._buffered()
        grown = max(0, size - self._seen_bytes)
        self._seen_bytes = size
        self._quiet_calls = 0 if grown else self._quiet_calls + 1
        more = full_speed if self._is_late or self._quiet_calls > BUSY_CALLS else 1
        return more + grown // row_bytes

    # -- On the store's thread -----------------------------------------------------------------------

    def begin_write(self) -> None:
        """Note that the first piece of a write follows."""
        self._rested_s, self._used_s = 0.0, time.thread_time()

    def rest(self, written: float) -> None:
        """Let other threads run after a piece, with which this share of the rows is written."""
        used_s = time.thread_time()
        if not (_awaited or _expected) and self._rested_s < RESTED_S_MAX and self.has_time(written):
            rest_s = REST * min(used_s - self._used_s, _WORKED_S_MAX)
            self._rested_s += rest_s
            pause(rest_s)
        else:
            give_way()
        self._used_s = used_s

    def has_time(self, written: float) -> bool:
        """Tell whether the write is ahead of the clients."""
        size = self._buffered()
        self._quiet_rests = self._quiet_rests + 1 if size == self._rested_bytes else 0
        self._rested_bytes = size
        share = FULL_AT_START + (FULL_AT_END - FULL_AT_START) * written
        return self._quiet_rests < QUIET_RESTS and 0 < size < share * self.buffer_bytes


def give_way() -> None:
    """Let other threads run between two pieces."""
    if not _awaited:
        pause()


def pause(seconds: float = _PAUSE_S) -> None:
    """Release the GIL, by default for a moment.

    `time.sleep` would fail under libfaketime, with which fault injection changes clocks: it sleeps until an
    absolute time, and raises EINVAL if that time is over. The flush would then fail, and end the node.
    """
    select.select((), (), (), seconds)


def end_rests_until(done: Future[Any]) -> None:
    """Let no write rest for a while, because somebody waits for the store. Writes still give way."""
    _expected.add(done)
    done.add_done_callback(_expected.discard)


def is_awaited() -> bool:
    """Tell whether the checkpoint of a long write, and so each write of a client, waits behind a flush."""
    return bool(_awaited and _expected)


def hurry_until(done: Future[None]) -> None:
    """Let `give_way` do nothing for a while, because all writes of clients wait for the store.

    On a busy host, each pause takes milliseconds. A thread that waits for the GIL still gets it after the
    switch interval, because this module is not compiled.
    """
    _awaited.add(done)
    done.add_done_callback(_awaited.discard)
