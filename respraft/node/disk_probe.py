"""Probes show whether the disks of the log and of the state work, also while no client writes.

A probe overwrites a few bytes of a file, and syncs them. The file has no name, so it leaves nothing behind.
The two directories may be on different disks, so each has a thread. `replica/health.py` learns when a probe
begins and ends, and judges.

A flush of the state may take long on a healthy host, so its duration says nothing. Its files tell more: the
probe of the state also waits while a flush is under way and none of them changes.

A probe that fails counts as ended. A disk that returns errors stops the node at its next real write.
"""

import contextlib
import os
import tempfile
import threading
import time
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Final

from respraft.replica.health import LOG, SPEED_SAMPLES, STATE, Health

PAUSE_S: Final = 0.5
"""Between two probes of a directory."""

FILES_LOOK_S: Final = 0.1
"""How often the files of a flush are compared."""

NAP_S: Final = 0.001


class DiskProbes:
    def __init__(
        self,
        health: Health,
        *,
        log: Path,
        state: Path,
        flush: Callable[[], int],
        report_defect: Callable[[Exception], None],
    ) -> None:
        """Probe nothing before `start`.

        Args:
            health: Is told of the probes, on their threads.
            log: The directory of the log.
            state: The directory that has a directory for each state.
            flush: Returns the number of the flush of the state that is under way, or 0. Called on a thread.
            report_defect: Gets an unexpected exception, on a thread that then goes on.
        """
        self._health = health
        self._directories = {LOG: log, STATE: state}
        self._flush = flush
        self._stopped = threading.Event()
        self._report_defect = report_defect

    def start(self) -> None:
        """Start the threads."""
        for part in self._directories:
            threading.Thread(
                target=self._run, args=(part,), name=f"respraft-probe-{part}", daemon=True
            ).start()

    def stop(self) -> None:
        """Let the threads end. This does not wait for them, because they may hang."""
        self._stopped.set()

    def _run(self, part: str) -> None:
        while not self._stopped.wait(PAUSE_S):
            try:
                self._probe_until_stopped(part)
            except Exception as error:
                self._health.probe_ended(part, 0)
                if not isinstance(error, OSError):
                    self._report_defect(error)

    def _probe_until_stopped(self, part: str) -> None:
        health = self._health
        delays_s: deque[float] = deque(maxlen=SPEED_SAMPLES)
        health.probe_began(part)
        with tempfile.TemporaryFile(dir=self._directories[part], buffering=0) as file:
            while True:
                health.probe_ended(part, _probe(file.fileno(), delays_s))
                if part == STATE and self._flush():
                    health.probe_began(part)
                    self._wait_for_progress()
                    health.probe_ended(part, 0)
                if self._stopped.wait(PAUSE_S):
                    return
                health.probe_began(part)

    def _wait_for_progress(self) -> None:
        """Wait until the present flush ends, or a file of the state changes."""
        flush = self._flush()
        files, is_still = self._sizes(flush, is_still=False), False
        while flush and not self._stopped.wait(FILES_LOOK_S):
            if self._flush() != flush or self._sizes(flush, is_still=is_still) != files:
                return
            is_still = True

    def _sizes(self, flush: int, *, is_still: bool) -> dict[str, int]:
        """Return the size of each file of the state, or of fewer if the flush ends.

        On a busy node, each of thousands of files takes a wait for the GIL. So the time counts for the probe
        only when the files were seen to be still, or when a single call hangs.
        """
        sizes = {}
        for state in self._directories[STATE].iterdir():
            with contextlib.suppress(FileNotFoundError, NotADirectoryError), os.scandir(state) as files:
                for file in files:
                    if self._flush() != flush:
                        break
                    if not is_still:
                        self._health.probe_began(STATE)
                    with contextlib.suppress(FileNotFoundError):
                        sizes[file.path] = file.stat().st_size
        return sizes


def _probe(descriptor: int, delays_s: deque[float]) -> int:
    """Write and sync. Return how many microseconds the disk has taken. Raises OSError.

    After each of the two calls, this thread waits for a processor and for the GIL. That would make the disk
    of a busy node look slow. A nap shows how long this wait is; `delays_s` keeps that of the last naps.
    """
    begin_s = time.monotonic()
    time.sleep(NAP_S)
    awake_s = time.monotonic()
    delays_s.append(awake_s - begin_s - NAP_S)
    os.pwrite(descriptor, b"%20d" % time.monotonic_ns(), 0)
    os.fdatasync(descriptor)
    took_s = time.monotonic() - awake_s - 2 * sorted(delays_s)[len(delays_s) // 2]
    return max(0, int(took_s * 1e6))
