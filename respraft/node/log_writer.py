"""Writes the log: on the event loop while the disk is fast, otherwise on a thread.

Passing a write to a thread and its result back takes a dozen futex calls, two wake-ups and two switches of
the GIL. If the disk syncs faster than that, it is better to let the loop wait for the disk.

The loop handles nothing else while it waits. So a write that takes longer than `AT_ONCE_S` sends the next
write to the thread, two slow writes in a row send the next three, and so on up to `SKIP_MAX`. While writes
on the thread take longer than `SLOW_WRITE_S`, all stay there. So if the disk hangs or becomes that slow, the
loop waits once.

After a failed write this writer writes nothing more, and reports nothing as written.
"""

import asyncio
import threading
import time
from collections.abc import Callable
from queue import SimpleQueue
from typing import Final

from respraft.node.interface import LogWriter
from respraft.raft.ready import LogWrite
from respraft.storage.interface import LogStore

AT_ONCE_S: Final = 0.001
"""The loop waits for the disk as long as writes take no longer than this."""

SLOW_WRITE_S: Final = 0.05
"""A write on the thread that takes longer shows a slow disk, not just a wait for the GIL. On the loop, such
writes would delay heartbeats, and could cost a leader its role."""

SKIP_MAX: Final = 255
"""Most writes that go to the thread before one write on the loop measures the disk again."""


def carry_out(write: LogWrite, log_store: LogStore) -> None:
    """Make a write durable. Raises StorageFailed."""
    install = write.snapshot
    if install is not None and not write.keeps_log:
        log_store.install(write.hard_state, install.point, install.state_number)
        return
    log_store.append(
        write.hard_state,
        write.entries,
        first_index=write.first_index,
        state_number=install.state_number if install is not None else 0,
    )


class AtOnce:
    """Decides which writes the loop waits for. Does no I/O."""

    def __init__(self, at_once_s: float = AT_ONCE_S, slow_write_s: float = SLOW_WRITE_S) -> None:
        """Let the loop wait for the first write, to measure the disk."""
        self._at_once_s = at_once_s
        self._slow_write_s = slow_write_s
        self._skips = 0  # How many writes go to the thread after the last slow write.
        self._skip = 0  # How many of these are left.

    def next(self, write: LogWrite) -> bool:
        """Return whether the loop waits for `write`."""
        if write.snapshot is not None:
            return False
        if self._skip:
            self._skip -= 1
            return False
        return True

    def took(self, seconds: float) -> None:
        """Note that the loop has waited for `seconds`."""
        self._skips = 0 if seconds <= self._at_once_s else min(2 * self._skips + 1, SKIP_MAX)
        self._skip = self._skips

    def took_on_thread(self, seconds: float) -> None:
        """Note that a write on the thread has taken `seconds`."""
        if seconds > self._slow_write_s:
            self._skip = max(self._skip, 1)


class StoreWriter(LogWriter):
    """Writes to a `LogStore`, one write at a time."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        log_store: LogStore,
        *,
        die: Callable[[], object],
        at_once_s: float = AT_ONCE_S,
        slow_write_s: float = SLOW_WRITE_S,
    ) -> None:
        """Create a writer. After `start` nothing else may write to `log_store`.

        Args:
            loop: The event loop on which `begin` is called and completed writes are reported.
            log_store: Where the writes go.
            die: Called while the exception of a failed write is handled, on the thread that made the write.
            at_once_s: The loop waits for the disk as long as writes take no longer than this.
            slow_write_s: It does not try that while writes on the thread take longer than this.
        """
        self._loop = loop
        self._log_store = log_store
        self._die = die
        self._at_once = AtOnce(at_once_s, slow_write_s)
        self._writes: SimpleQueue[LogWrite | None] = SimpleQueue()
        self._written: Callable[[int, float], None]
        self._disk = threading.Thread(target=self._run, name="respraft-disk", daemon=True)

    def start(self, written: Callable[[int, float], None]) -> None:
        self._written = written
        self._disk.start()

    def begin(self, write: LogWrite) -> float | None:
        if not self._at_once.next(write):
            self._writes.put(write)
            return None
        took_s = self._carry_out(write)
        if took_s is not None:
            self._at_once.took(took_s)
        return took_s

    def stop(self) -> None:
        self._writes.put(None)
        if self._disk.ident is not None:
            self._disk.join()

    def _run(self) -> None:
        while (write := self._writes.get()) is not None:
            took_s = self._carry_out(write)
            if took_s is None:
                return
            self._at_once.took_on_thread(took_s)  # The loop begins no write before it hears of this one.
            self._loop.call_soon_threadsafe(self._written, write.number, took_s)

    def _carry_out(self, write: LogWrite) -> float | None:
        """Make a write durable and return its duration in seconds, or None if it has failed."""
        begin_s = time.monotonic()
        try:
            carry_out(write, self._log_store)
        except Exception:
            self._die()
            return None
        return time.monotonic() - begin_s
