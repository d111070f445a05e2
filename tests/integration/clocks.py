"""Nodes whose wall clocks differ, by libfaketime."""

import os
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Final

_SHARED: Final = Path("/dev/shm")
_NAMES: Final = ("faketime_shm_", "sem.faketime_sem_")
"""Followed by the pid of whoever made them."""


def clock_ahead(seconds: int) -> Mapping[str, str]:
    """The environment that sets a process's wall clock ahead, and leaves its monotonic clock alone."""
    return {**_library(), "FAKETIME": f"+{seconds}s"} if seconds else {}


def clocks_slower(times: int) -> Mapping[str, str]:
    """The environment that slows down all clocks and timers of a process."""
    return {**_library(), "FAKETIME": f"+0 x{1 / times}", "FAKETIME_DONT_FAKE_MONOTONIC": "0"}


def clock_from(file: Path) -> Mapping[str, str]:
    """The environment for a wall clock that `set_clock` sets, also while the process runs."""
    return {**_library(), "FAKETIME_TIMESTAMP_FILE": str(file), "FAKETIME_CACHE_DURATION": "1"}


def set_clock(file: Path, seconds: int) -> None:
    """Set the clock that comes from this file so far ahead, within a second."""
    new = file.with_suffix(".new")
    new.write_text(f"{seconds:+}s\n", encoding="utf-8")
    new.replace(file)


def _library() -> Mapping[str, str]:
    """The environment that loads libfaketime."""
    _forget_the_dead()
    # The wrapper knows where its library lies. What it sets is taken over, rather than the wrapper itself,
    # so that the pid that a test kills is the node's.
    printed = subprocess.run(
        ["faketime", "-f", "+0s", "env"], capture_output=True, text=True, check=True, env=os.environ
    ).stdout
    variables = dict(line.split("=", 1) for line in printed.splitlines() if "=" in line)
    return {
        "LD_PRELOAD": variables["LD_PRELOAD"],
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        # Its repair of waits on the monotonic clock breaks them instead: threads then sleep for seconds.
        "FAKETIME_FORCE_MONOTONIC_FIX": "0",
        # With false file times, Python compiles each module again, and spoils its cache for other processes.
        "NO_FAKE_STAT": "1",
    }


def _forget_the_dead() -> None:
    """Remove what processes that were killed have left: whoever gets such a pid again could not start."""
    for name in _NAMES:
        for path in _SHARED.glob(f"{name}*"):
            if not Path("/proc", path.name.removeprefix(name)).exists():
                path.unlink(missing_ok=True)
