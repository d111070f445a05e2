"""The watchdog: a small process that ends its node when the node is stuck in one log entry or read.

It is a process of its own, because a deadlock can hold the GIL, and then no Python thread runs. The timer of
`faulthandler` would, but it also fires during a pause, and cannot name the entry.
It reads the node's activity record (`activity.py`), and asks the kernel what the node's threads do. The time
for which one step lasts counts while the node computes or sleeps. It does not count while the node waits for
the disk or a processor, or is paused.

The limit holds for each command. A step that goes from one command to the next is slow, and will end. To stop
its node would make an outage out of a pause, so such a step gets `SLOW_STEP_FACTOR` times as long.

Long before that, after `STALL_S` in one step, the watchdog logs the entry and the command, and names them to
`respraft status` (`stall.py`). A wait for a processor counts for this, because the clients wait, too.

To end the node, the watchdog logs the entry and the command, and sends `EXIT_SIGNAL`. The watchdog ends when
its node does. Only `respraft server` has one, so it never ends a program that uses the library.
"""

import contextlib
import logging
import os
import select
import signal
import socket
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from respraft import output_buffer
from respraft.exit_codes import EXIT_STUCK
from respraft.logs import log_to_stderr
from respraft.watchdog.activity import RunningStep, step_in
from respraft.watchdog.stall import Place, Stall, answer, listen, place_of_file, places_of

SAMPLE_S: Final = 0.25
"""How often the watchdog looks at its node."""

STALL_S: Final = 2.0
"""A step that lasts so long is reported, whether it makes progress or not."""

SLOW_STEP_FACTOR: Final = 15
"""A step that makes progress may last this many times the limit."""

EXIT_SIGNAL: Final = EXIT_STUCK
"""A real-time signal. The node saves its stack and calls `_exit` with the signal's number. SIGKILL would not
end the first process of a container."""

_RUNNING: Final = "R"
_SLEEPING: Final = "S"
_HELD: Final = frozenset("DTt")
"""States of a thread that waits for the disk, is paused, or is held by a debugger."""

_log: Final = logging.getLogger("respraft.watchdog")


class Sample(NamedTuple):
    """What a node does at one moment."""

    step: RunningStep | None
    state: str = _RUNNING
    """The state of the event loop's thread, as the kernel names it."""
    processor_s: float = 0.0
    """The processor time that this thread has used."""
    held: bool = False
    """Some thread is held. The event loop may be waiting for it."""


def busy_s(last: Sample, sample: Sample) -> float:
    """Return for how long a process has computed or slept between two samples, `SAMPLE_S` or more apart."""
    if sample.state == last.state == _SLEEPING and not sample.held:
        return SAMPLE_S  # Not the real time, which also passes while the whole host is paused.
    return sample.processor_s - last.processor_s


class Stopwatch:
    """Measures for how long a node has been stuck in its present step."""

    def __init__(self) -> None:
        """Begin without a step."""
        self._last = Sample(None)
        self._command_s = self._step_s = 0.0
        self.stalled_s = 0.0
        """How long the step has lasted, without pauses and waits for the disk."""

    def add(self, sample: Sample) -> float:
        """Take the sample that follows the last one after `SAMPLE_S`. Return the seconds so far."""
        last, self._last = self._last, sample
        if sample.step is None or last.step is None or sample.step.number != last.step.number:
            self._command_s = self._step_s = self.stalled_s = 0.0
            return 0.0
        if sample.state == _RUNNING or not sample.held:
            self.stalled_s += SAMPLE_S
        passed_s = busy_s(last, sample)
        self._step_s += passed_s
        self._command_s = self._command_s + passed_s if sample.step == last.step else 0.0
        return max(self._command_s, self._step_s / SLOW_STEP_FACTOR)


def sample_of(pid: int, record: Path) -> Sample:
    """Return what a node does. Raises OSError if the node has ended."""
    step = step_in(record.read_bytes())
    return Sample(None) if step is None else sample_of_process(pid, step)


def sample_of_process(pid: int, step: RunningStep | None = None) -> Sample:
    """Return what the main thread of a process does. Raises OSError if the process has ended."""
    threads = output_buffer.other_threads(pid)  # Nothing waits for a log on a hung mount.
    if pid not in threads:
        raise ProcessLookupError(pid)
    loop = threads[pid]  # The fields of proc(5), from the third one on.
    processor_s = (int(loop[11]) + int(loop[12])) / os.sysconf("SC_CLK_TCK")
    return Sample(step, loop[0], processor_s, any(fields[0] in _HELD for fields in threads.values()))


class Reporter:
    """Tells the log and `respraft status` about a stall while it lasts."""

    def __init__(self, places: Sequence[Place]) -> None:
        """Listen at `places` during a stall."""
        self._places = places
        self._stall: Stall | None = None
        self._sockets: list[socket.socket] = []

    def note(self, stall: Stall | None) -> None:
        """Take the stall that the last sample shows, if any."""
        before, self._stall = self._stall, stall
        if stall is not None and before is None:
            self._sockets = listen(self._places)
            _log.warning("this node is %s. %s", stall, stall.advice())
        elif stall is None and before is not None:
            self.close()
            _log.info("this node continues. It was %s", before)

    def close(self) -> None:
        """Stop listening."""
        while self._sockets:
            self._sockets.pop().close()

    def wait(self) -> bool:
        """Answer requests until the next sample is due. Return False if standard input has ended."""
        end_s = time.monotonic() + SAMPLE_S
        while (left_s := end_s - time.monotonic()) > 0:
            ready = select.select([sys.stdin.fileno(), *self._sockets], [], [], left_s)[0]
            for each in ready:
                if not isinstance(each, socket.socket):
                    return False
                assert self._stall is not None, "sockets are open only during a stall"
                answer(each, self._stall)
        return True


def watch(pid: int, record: Path, limit_s: int, places: Sequence[Place]) -> None:
    """Watch a node until it ends. The node holds the other end of standard input. A limit of 0 is none."""
    stopwatch = Stopwatch()
    with contextlib.closing(Reporter(places)) as reporter:  # The exit may wait, but the next node must not.
        while reporter.wait():
            sample = sample_of(pid, record)
            step, stuck_s, stalled_s = sample.step, stopwatch.add(sample), stopwatch.stalled_s
            reporter.note(Stall(step, int(stalled_s), limit_s) if step and stalled_s >= STALL_S else None)
            if step is not None and 0 < limit_s <= stuck_s and _end(pid, record, step, limit_s):
                return


def _end(pid: int, record: Path, step: RunningStep, limit_s: float) -> bool:
    """End the node. False: it has left the step while the watchdog waited for a slow log."""
    _log.critical(
        "this node is stuck for %g s (node.watchdog_s) in %s. The node stops. %s",
        limit_s,
        step.place(),
        step.remedy(),
    )
    output_buffer.drain()  # In a container, the watchdog ends with the node.
    now = step_in(record.read_bytes())
    if now is None or now.number != step.number:
        return False
    os.kill(pid, EXIT_SIGNAL)
    return True


def main() -> None:
    """Run the watchdog of the parent process.

    The arguments are the record's file and the limit, and where clients connect: the Unix socket or "", the
    port, and its numeric addresses.
    """
    record, limit_s, path, port, *hosts = sys.argv[1:]
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):  # A node can get stuck while it stops.
        signal.signal(number, signal.SIG_IGN)
    log_to_stderr()
    places = [place for host in hosts for place in places_of(host, int(port))]
    with contextlib.suppress(OSError):  # There is no Unix socket.
        places.append(place_of_file(path))
    with contextlib.suppress(ProcessLookupError, FileNotFoundError):
        watch(os.getppid(), Path(record), int(limit_s), places)


if __name__ == "__main__":
    main()
