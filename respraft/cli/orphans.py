"""The first process of a container inherits each orphan, such as the children of a killed health check.

If nobody waits for them, they stay as zombies, until the container may start no more processes.
"""

import asyncio
import contextlib
import os
from typing import Final

from respraft.cli.processes import all_pids

ROUND_S: Final = 2.0


def start_reaping() -> None:
    """Remove zombies for as long as the event loop runs, if this is the first process."""
    if os.getpid() == 1:
        _reap([])


def _reap(ended: list[int]) -> None:
    """Leave each child for one round, in which the code that has started it can take its exit code."""
    for pid in ended:
        with contextlib.suppress(ChildProcessError):
            os.waitpid(pid, os.WNOHANG)
    ended = []
    asyncio.get_running_loop().call_later(ROUND_S, _reap, ended)
    with contextlib.suppress(OSError):  # No descriptor is free. The next round tries again.
        ended += filter(_has_ended, all_pids())


def _has_ended(pid: int) -> bool:
    try:
        return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None
    except ChildProcessError:
        return False
