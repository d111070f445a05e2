"""Standard output and standard error of a program that serves. They never block it.

A pipe that nobody reads, a stopped terminal and a file on a hung mount all block `write`. O_NONBLOCK is no
remedy: files ignore it, and it would also change the output of every process that shares the descriptor. So a
thread writes, from a buffer.

The caller still waits for that thread, but only for a moment. So as long as the output works, a line is
written before the reply to its command, and before a crash that follows it.

Only the programs of respraft call `install`. A program that uses the library keeps its own output.
"""

import atexit
import contextlib
import io
import math
import os
import select
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Final

BUFFER_BYTES_MAX: Final = 1 << 20
"""Above this, the oldest lines are dropped. So the last words of a process are always among the kept ones."""

WAIT_S_MAX: Final = 0.1
"""In each second, the callers together wait at most so long for the output to take their lines."""

THREAD_S_MAX: Final = 1.0
"""A caller waits at most so long for the thread to get a core. That says nothing about the output."""

EXIT_PATIENCE_S: Final = 5.0
"""A process that exits gives up its lines if the reader takes nothing for so long."""

EXIT_S_MAX: Final = 30.0
"""It gives them up after this time even if the reader still takes some."""

LAST_WORDS_BYTES: Final = 16 << 10
"""A reader that has not taken all within `EXIT_PATIENCE_S` gets only so much of the end."""

THREAD_NAME: Final = "respraft-output"
"""Also the name that the kernel has for the thread."""

_installed: Final[list[OutputBuffer]] = []


class OutputBuffer(io.TextIOBase):
    """Takes the place of `sys.stdout` or `sys.stderr`. Any thread may write."""

    def __init__(self, descriptor: int, notice: Callable[[int], str], encoding: str = "utf-8") -> None:
        """`notice` returns the line that stands in the place of so many dropped ones."""
        self._descriptor = descriptor
        self._notice = notice
        self._encoding = encoding
        self.forget()

    def forget(self) -> None:
        """Begin anew. A fork needs this: it has no thread, and the lines are those of its parent."""
        self.dropped_lines = 0
        self._changed = threading.Condition()  # Reentrant, because a finalizer or signal handler may print.
        self._has_thread = False
        self._unfinished = ""  # A line without its end.
        self._queue = deque[bytes]()
        self._put = self._taken = self._done = 0  # The bytes that have entered the queue, left it, and ended.
        self._writes = 0
        self._untold = 0  # Dropped lines that no notice has counted yet.
        self._is_inside_line = False
        self._second_ends_s = self._wait_left_s = 0.0
        self._writing_since_s = math.inf

    @property
    def encoding(self) -> str:  # type: ignore[override]
        return self._encoding

    def fileno(self) -> int:
        return self._descriptor

    def isatty(self) -> bool:
        return os.isatty(self._descriptor)

    def writable(self) -> bool:
        return True

    def write(self, text: str) -> int:
        """Pass on the lines that `text` completes."""
        with self._lock():
            lines, end, self._unfinished = (self._unfinished + text).rpartition("\n")
            if end:
                self._pass_on(lines + end)
        return len(text)

    def flush(self) -> None:
        """Pass on an unfinished line. This does not wait longer than `write` does."""
        if self._unfinished:
            with self._lock():
                text, self._unfinished = self._unfinished, ""
                self._pass_on(text)

    def drain(self, patience_s: float = EXIT_PATIENCE_S, limit_s: float = EXIT_S_MAX) -> bool:
        """Wait until all lines so far are written or dropped. False: the reader has not taken them."""
        self.flush()
        end_s = time.monotonic() + limit_s
        with self._changed:
            end = self._put
            if not self._has_thread:
                self._write_without_thread(patience_s)
            while self._has_thread:
                writes, wait_s = self._writes, min(patience_s, end_s - time.monotonic())
                if self._changed.wait_for(lambda: self._done >= end, wait_s) or self._writes == writes:
                    break
                while self._queue and end - self._taken - len(self._queue[0]) >= LAST_WORDS_BYTES:
                    self._drop_oldest()
            return self._done >= end

    def _lock(self) -> threading.Condition:
        if self._has_thread and sys.is_finalizing():  # Python has ended the thread, perhaps inside the lock.
            self.forget()
        return self._changed

    def _pass_on(self, text: str) -> None:
        data, is_behind = text.encode(self._encoding, "backslashreplace"), self._done < self._put
        self._queue.append(data)
        self._put += len(data)
        while self._put - self._taken > BUFFER_BYTES_MAX and len(self._queue) > 1:
            self._drop_oldest()
        if not (self._has_thread or self._start_thread()):
            self._write_without_thread(0)
            return
        self._changed.notify_all()
        if not is_behind:
            self._wait_a_moment(self._put)

    def _wait_a_moment(self, end: int) -> None:
        began_s = time.monotonic()
        if began_s >= self._second_ends_s:
            self._second_ends_s, self._wait_left_s = began_s + 1, WAIT_S_MAX
        while self._done < end:
            now_s = time.monotonic()
            left_s = self._wait_left_s - max(0, now_s - self._writing_since_s)
            if left_s <= 0 or now_s - began_s >= THREAD_S_MAX:
                return
            self._changed.wait(left_s)

    def _drop_oldest(self) -> None:
        data = self._queue.popleft()
        self._taken += len(data)
        self._count_dropped(data)

    def _count_dropped(self, data: bytes) -> None:
        count = data.count(b"\n")
        self.dropped_lines += count
        self._untold += count

    def _start_thread(self) -> bool:
        if sys.is_finalizing():
            return False
        thread = threading.Thread(target=self._run, name=THREAD_NAME, daemon=True)
        try:
            thread.start()
        except RuntimeError:  # The host allows no more threads, or Python is exiting.
            return False
        self._has_thread = True
        with contextlib.suppress(OSError):
            Path(f"/proc/self/task/{thread.native_id}/comm").write_bytes(THREAD_NAME.encode())
        return True

    def _write_without_thread(self, wait_s: float) -> None:
        end_s = time.monotonic() + wait_s
        while self._queue and _is_writable(self._descriptor, max(0, end_s - time.monotonic())):
            self._write_some()

    def _run(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._queue)
            self._write_some()

    def _write_some(self) -> None:
        """Write the oldest lines. Up to PIPE_BUF bytes, no other process can get between them."""
        with self._changed:
            data = self._queue.popleft()
            while self._queue and len(data) + len(self._queue[0]) <= select.PIPE_BUF:
                data += self._queue.popleft()
            self._taken += len(data)
            end, untold = self._taken, self._untold
        self._writing_since_s = time.monotonic()
        is_told = not untold or not self._send(self._notice_of(untold))
        lost = self._send(data) if is_told else data
        took_s = time.monotonic() - self._writing_since_s
        with self._changed:
            self._wait_left_s, self._writing_since_s = self._wait_left_s - took_s, math.inf
            self._untold -= untold if is_told else 0
            self._count_dropped(lost)
            self._done = end
            self._changed.notify_all()

    def _notice_of(self, count: int) -> bytes:
        return b"\n" * self._is_inside_line + f"{self._notice(count)}\n".encode(self._encoding)

    def _send(self, data: bytes) -> bytes:
        """Write, however long that takes. Return the rest if the pipe is closed, or the disk is full."""
        sent = 0
        while sent < len(data):
            try:
                sent += os.write(self._descriptor, data[sent : sent + select.PIPE_BUF])
            except BlockingIOError:  # Another process has set O_NONBLOCK.
                _is_writable(self._descriptor, None)
            except OSError:
                break
            else:
                self._writes += 1
                self._is_inside_line = data[sent - 1 : sent] != b"\n"
        return data[sent:]


def _is_writable(descriptor: int, wait_s: float | None) -> bool:
    poll = select.poll()
    poll.register(descriptor, select.POLLOUT)
    return bool(poll.poll(None if wait_s is None else wait_s * 1000))


def install(notice: Callable[[int], str]) -> None:
    """Buffer `sys.stdout` and `sys.stderr`, unless they are closed, or were replaced already."""
    for name in ("stdout", "stderr"):
        stream = getattr(sys, name)
        if isinstance(stream, io.TextIOWrapper) and stream is getattr(sys, f"__{name}__"):
            buffer = OutputBuffer(stream.fileno(), notice, stream.encoding)
            os.register_at_fork(after_in_child=buffer.forget)
            atexit.register(buffer.drain)
            _installed.append(buffer)
            setattr(sys, name, buffer)
            setattr(sys, f"__{name}__", buffer)  # Python returns to this one during its exit.


def drain() -> None:
    """Let the last words arrive. Call this before `os._exit` and `exec`. Other exits do it themselves."""
    for buffer in _installed:
        buffer.drain()


def dropped_lines() -> int:
    """Return how many lines this process has dropped."""
    return sum(buffer.dropped_lines for buffer in _installed)


def other_threads(pid: int) -> dict[int, list[str]]:
    """Return the threads of a process except those of this module, with the fields of proc(5) from the third.

    Raises OSError if the process has ended.
    """
    threads = {}
    for path in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):  # The thread has ended.
            start, _, fields = (path / "stat").read_text(errors="replace").rpartition(")")
            if not start.endswith(f"({THREAD_NAME}"):
                threads[int(path.name)] = fields.split()
    return threads
