"""The node's side of the watchdog (`watchdog/process.py`): it shares the activity record, and starts the
process."""

import asyncio
import contextlib
import ctypes
import faulthandler
import logging
import mmap
import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from respraft.config import Config, parse_address
from respraft.logs import LINES
from respraft.storage.directory import ACTIVITY
from respraft.watchdog import process as watchdog
from respraft.watchdog.activity import RECORD_BYTES, Activity, step_in

CHECK_S: Final = 5.0
"""How often a node checks that its watchdog is running."""

STACK_BYTES_MAX: Final = 16 << 10

_log: Final = logging.getLogger("respraft.server")


@contextlib.contextmanager
def shared(activity: Activity, data_dir: Path) -> Iterator[int]:
    """Keep the activity record in a mapped file, and yield its descriptor. Raises OSError.

    If the previous process has ended in the middle of a step, this logs the step. If its watchdog has ended
    it, its stack follows the record in the file.
    """
    descriptor = os.open(data_dir / ACTIVITY, os.O_RDWR | os.O_CREAT, 0o600)
    private = activity.record
    try:
        _log_previous(os.pread(descriptor, RECORD_BYTES + STACK_BYTES_MAX, 0))
        os.write(descriptor, bytes(RECORD_BYTES))
        os.ftruncate(descriptor, RECORD_BYTES)
        with mmap.mmap(descriptor, RECORD_BYTES) as activity.record:
            yield descriptor
    finally:
        activity.record = private
        os.close(descriptor)


@contextlib.contextmanager
def watched(record: int, config: Config, hosts: Sequence[str]) -> Iterator[None]:
    """Keep a watchdog running. Raises OSError.

    Args:
        record: The descriptor of the activity record.
        config: Has the limit, and where clients connect.
        hosts: The numeric addresses of the client port.
    """
    _, port = parse_address(config.client.listen)
    arguments = [str(config.node.watchdog_s), config.client.unixsocket, str(port), *hosts]
    # Both handlers are C functions, which need no interpreter lock.
    libc = ctypes.CDLL(None)
    libc.signal(watchdog.EXIT_SIGNAL, libc["_exit"])
    faulthandler.register(watchdog.EXIT_SIGNAL, record, all_threads=False, chain=True)
    process = _start(record, arguments)

    async def keep() -> None:
        nonlocal process
        while True:
            await asyncio.sleep(CHECK_S)
            if process.poll() is not None:
                _log.warning("the watchdog has ended with code %d, and is started again", process.returncode)
                process.communicate()
                with contextlib.suppress(OSError):  # The next check tries again.
                    process = _start(record, arguments)

    keeping = asyncio.create_task(keep())
    try:
        yield
    finally:
        keeping.cancel()
        process.kill()
        process.communicate()
        faulthandler.unregister(watchdog.EXIT_SIGNAL)


def _log_previous(content: bytes) -> None:
    step = step_in(content[:RECORD_BYTES])
    stack = content[RECORD_BYTES:].decode("utf-8", "replace").strip()
    if step is None or not (stack or step.can_be_skipped):
        return
    advice = f". {step.way_past()}" if step.can_be_skipped else ""
    _log.warning(
        "the previous process of this node ended in %s%s", step.place(), advice, extra={LINES: stack}
    )


def _start(record: int, arguments: Sequence[str]) -> "subprocess.Popen[bytes]":
    """Start the watchdog with this copy of respraft, and without site-packages: it needs only 10 MB then."""
    return subprocess.Popen(
        [sys.executable, "-S", "-P", "-m", watchdog.__name__, f"/proc/self/fd/{record}", *arguments],
        env={**os.environ, "PYTHONPATH": str(Path(watchdog.__file__).absolute().parents[2])},
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        pass_fds=[record],
    )
