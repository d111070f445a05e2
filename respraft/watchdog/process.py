"""The watchdog: a small process that ends its node when the node is stuck in one log entry or read.

It is a process of its own, because a deadlock can hold the GIL, and then no Python thread runs.
It reads the node's activity record (`activity.py`), and asks the kernel what the node's threads do. The time
for which one step lasts counts while the node computes or sleeps. It does not count while the node waits for
the disk or a processor, or is paused.

The limit holds for each command. A step that goes from one command to the next is slow, and will end. To stop
its node would make an outage out of a pause, so such a step gets `SLOW_STEP_FACTOR` times as long.

To end the node, the watchdog logs the entry and the command, and sends `EXIT_SIGNAL`. The watchdog ends when
its node does. Only `respraft server` has one, so it never ends a program that uses the library.
"""

import contextlib
import logging
import os
import select
import signal
import sys
from pathlib import Path
from typing import Final, NamedTuple

from respraft.exit_codes import EXIT_STUCK
from respraft.logs import log_to_stderr
from respraft.watchdog.activity import Step, step_in

SAMPLE_S: Final = 0.25
"""How often the watchdog looks at its node."""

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

    step: Step | None
    state: str = _RUNNING
    """The state of the event loop's thread, as the kernel names it."""
    processor_s: float = 0.0
    """The processor time that this thread has used."""
    held: bool = False
    """Some thread is held. The event loop may be waiting for it."""


class Stopwatch:
    """Measures for how long a node has been stuck in its present step."""

    def __init__(self) -> None:
        """Begin without a step."""
        self._last = Sample(None)
        self._command_s = self._step_s = 0.0

    def add(self, sample: Sample) -> float:
        """Take the sample that follows the last one after `SAMPLE_S`. Return the seconds so far."""
        last, self._last = self._last, sample
        if sample.step is None or last.step is None or sample.step.number != last.step.number:
            self._command_s = self._step_s = 0.0
            return 0.0
        if sample.state == last.state == _SLEEPING and not sample.held:
            passed_s = SAMPLE_S  # Not the real time, which also passes while the whole host is paused.
        else:
            passed_s = sample.processor_s - last.processor_s
        self._step_s += passed_s
        self._command_s = self._command_s + passed_s if sample.step == last.step else 0.0
        return max(self._command_s, self._step_s / SLOW_STEP_FACTOR)


def sample_of(pid: int, record: Path) -> Sample:
    """Return what a node does. Raises OSError if the node has ended."""
    step = step_in(record.read_bytes())
    if step is None:
        return Sample(None)
    threads: dict[str, list[str]] = {}
    for path in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):  # The thread has ended.
            threads[path.name] = (path / "stat").read_text(errors="replace").rpartition(")")[2].split()
    if str(pid) not in threads:
        raise ProcessLookupError(pid)
    loop = threads[str(pid)]  # The fields of proc(5), from the third one on.
    processor_s = (int(loop[11]) + int(loop[12])) / os.sysconf("SC_CLK_TCK")
    return Sample(step, loop[0], processor_s, any(fields[0] in _HELD for fields in threads.values()))


def watch(pid: int, record: Path, limit_s: float) -> None:
    """Watch a node until it ends. The node holds the other end of standard input."""
    stopwatch = Stopwatch()
    while not select.select([sys.stdin], [], [], SAMPLE_S)[0]:
        sample = sample_of(pid, record)
        if stopwatch.add(sample) >= limit_s and sample.step is not None:
            _end(pid, sample.step, limit_s)
            return


def _end(pid: int, step: Step, limit_s: float) -> None:
    _log.critical(
        "this node is stuck for %g s (node.watchdog_s) in %s. The node stops. %s",
        limit_s,
        step.place(),
        step.remedy(),
    )
    os.kill(pid, EXIT_SIGNAL)


def main() -> None:
    """Run the watchdog of the parent process. The arguments are the record's file, and the limit."""
    for number in (signal.SIGINT, signal.SIGTERM):  # A node can get stuck while it stops, too.
        signal.signal(number, signal.SIG_IGN)
    log_to_stderr()
    with contextlib.suppress(ProcessLookupError, FileNotFoundError):
        watch(os.getppid(), Path(sys.argv[1]), float(sys.argv[2]))


if __name__ == "__main__":
    main()
