"""The machine under the benchmark: its size, its disk's sync latency, and processes' CPU time."""

import ctypes
import os
import platform
import signal
import statistics
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NoReturn

from respraft import version
from tests.support.processes import descendants_of

QUIET_CORES: Final = 0.25
"""Servers that take less have no work left in the background."""
QUIET_WINDOW_S: Final = 0.3
QUIET_TIMEOUT_S: Final = 120.0

_LIBC: Final = ctypes.CDLL(None)
_SYNCS: Final = 200
_SYNC_BYTES: Final = 4096


@dataclass(frozen=True, slots=True)
class Machine:
    """What a reader needs to know to judge a figure."""

    cores: int
    memory_gib: float
    kernel: str
    python: str  # Version, and whether it was built with optimisation.
    file_system: str
    fdatasync_us: float
    load_before: float  # Load average of the last minute before the benchmark: others' work.

    def __str__(self) -> str:
        return (
            f"{self.cores} cores, {self.memory_gib:.0f} GiB, Linux {self.kernel}, Python {self.python}\n"
            f"fdatasync of {_SYNC_BYTES} B on {self.file_system}: median {self.fdatasync_us:.0f} us\n"
            f"load average before the start: {self.load_before:.1f}"
        )


def examine(directory: Path) -> Machine:
    """Describe this machine; `directory` lies on the disk that the servers will use."""
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return Machine(
        cores=len(os.sched_getaffinity(0)),
        memory_gib=memory / (1 << 30),
        kernel=platform.release(),
        python=version.python(),
        file_system=_file_system(directory),
        fdatasync_us=_fdatasync_us(directory),
        load_before=os.getloadavg()[0],
    )


def end_servers_on_sigterm() -> None:
    """Have a program that is ended by `timeout`, say, end its servers too: they are in other sessions."""

    def leave(number: int, _frame: object) -> NoReturn:
        sys.exit(128 + number)

    signal.signal(signal.SIGTERM, leave)


@contextmanager
def stopped(pids: Iterable[int]) -> Iterator[None]:
    """Stop other servers for a while: even idle ones take a part of a machine of two cores."""
    members = [member for pid in pids for member in family(pid)]
    try:
        _signal(members, signal.SIGSTOP)
        yield
    finally:
        _signal(members, signal.SIGCONT)


def _signal(pids: Iterable[int], number: int) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):  # A worker has ended.
            os.kill(pid, number)


def cpu_seconds(pids: Iterable[int]) -> float:
    """Return the CPU time, user and system, that these processes have taken so far, all threads together."""
    return sum(time.clock_gettime(_cpu_clock(pid)) for pid in pids)


def family(pid: int) -> list[int]:
    """Return a process and all its descendants."""
    return [pid, *descendants_of(pid)]


def family_cpu_seconds(pids: Iterable[int]) -> float:
    """Return the CPU time of these processes and their descendants, including those that have ended.

    A node has a watchdog and workers, and Redis forks to rewrite its append-only file.
    """
    seconds = 0.0
    for pid in [member for each in pids for member in family(each)]:
        with suppress(OSError):  # It has ended.
            # The command in parentheses may hold spaces. cutime and cstime are fields 16 and 17 of the file.
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            seconds += cpu_seconds([pid]) + (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")
    return seconds


def written_bytes(pids: Iterable[int]) -> int:
    """Return how many bytes these processes have written to files so far, in whole pages."""
    files = [Path(f"/proc/{pid}/io").read_text() for pid in pids]
    return sum(int(text.partition("\nwrite_bytes:")[2].split()[0]) for text in files)


def wait_until_quiet(pids: Iterable[int]) -> None:
    """Let servers finish their compactions and rewrites, which would slow down the next measurement."""
    pids = list(pids)
    end_s = time.monotonic() + QUIET_TIMEOUT_S
    while time.monotonic() < end_s:
        before = family_cpu_seconds(pids)
        time.sleep(QUIET_WINDOW_S)
        if family_cpu_seconds(pids) - before < QUIET_CORES * QUIET_WINDOW_S:
            return
    print(f"the servers are still busy after {QUIET_TIMEOUT_S:.0f} s without load", file=sys.stderr)


def _cpu_clock(pid: int) -> int:
    """Return the CPU clock of a process. The ticks in /proc are too coarse for an idle one."""
    clock = ctypes.c_int()
    if error := _LIBC.clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, os.strerror(error))
    return clock.value


def _fdatasync_us(directory: Path) -> float:
    path = directory / "fdatasync.tmp"
    block = b"\0" * _SYNC_BYTES
    taken_s = []
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT)
    try:
        for _ in range(_SYNCS):
            os.write(descriptor, block)
            start = time.perf_counter()
            os.fdatasync(descriptor)
            taken_s.append(time.perf_counter() - start)
    finally:
        os.close(descriptor)
        path.unlink()
    return statistics.median(taken_s) * 1e6


def _file_system(directory: Path) -> str:
    """Return the type of the file system: a sync on tmpfs is free and says nothing."""
    best, kind = "", "unknown"
    for line in Path("/proc/mounts").read_text().splitlines():
        _device, mount, mounted_kind, *_ = line.split()
        if directory.resolve().is_relative_to(mount) and len(mount) >= len(best):
            best, kind = mount, mounted_kind
    return kind
