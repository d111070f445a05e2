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
from hashlib import blake2b
from pathlib import Path
from typing import Final

from respraft.config import Config, parse_address
from respraft.logs import LINES
from respraft.node.marks import MarkFile
from respraft.replica.suspects import Suspects
from respraft.storage.directory import ACTIVITY
from respraft.watchdog import process as watchdog
from respraft.watchdog.activity import MAPPED_BYTES, RECORD_BYTES, SHOWN, Activity, step_in

CHECK_S: Final = 5.0
"""How often a node checks that its watchdog is running."""

STACK_BYTES_MAX: Final = 16 << 10

BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")

_BOOT_BYTES: Final = 16
_STACK_AT: Final = MAPPED_BYTES + _BOOT_BYTES

_log: Final = logging.getLogger("respraft.server")


@contextlib.contextmanager
def shared(activity: Activity, suspects: Suspects, data_dir: Path) -> Iterator[int]:
    """Keep the activity record in a mapped file, and yield its descriptor.

    The file has the record, the shown index, and `_boot_of` the process. If the watchdog ends the process,
    its stack follows. `suspects` gets what the previous process has left there.

    Raises:
        OSError, StartRefused, StorageFailed: A file cannot be used.
    """
    descriptor = os.open(data_dir / ACTIVITY, os.O_RDWR | os.O_CREAT, 0o600)
    private = activity.record
    try:
        left, boot = os.pread(descriptor, _STACK_AT + STACK_BYTES_MAX, 0), _boot_of(descriptor)
        step, stack = step_in(left), left[_STACK_AT:].decode("utf-8", "replace").strip()
        if step is not None and (stack or step.entry):
            _log.warning("the previous process of this node ended in %s", step.place(), extra={LINES: stack})
        shown = SHOWN.unpack_from(left, RECORD_BYTES)[0] if left[MAPPED_BYTES:_STACK_AT] == boot else None
        suspects.resume(MarkFile(data_dir), step, shown, has_hung=bool(stack))
        os.write(descriptor, bytes(private) + boot)
        os.ftruncate(descriptor, _STACK_AT)
        os.fsync(descriptor)  # The disk may go back to a host that has not booted since.
        with mmap.mmap(descriptor, MAPPED_BYTES) as activity.record:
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


def _boot_of(descriptor: int) -> bytes:
    """Return what stays the same as long as a file keeps its unsynced writes. A copy of it has another."""
    try:
        boot = BOOT_ID.read_bytes()
    except OSError:
        boot = os.urandom(_BOOT_BYTES)
    return blake2b(b"%b %d" % (boot, os.fstat(descriptor).st_ino), digest_size=_BOOT_BYTES).digest()


def _start(record: int, arguments: Sequence[str]) -> "subprocess.Popen[bytes]":
    """Start the watchdog with this copy of respraft, and without site-packages: it needs only 10 MB then."""
    return subprocess.Popen(
        [sys.executable, "-S", "-P", "-m", watchdog.__name__, f"/proc/self/fd/{record}", *arguments],
        env={**os.environ, "PYTHONPATH": str(Path(watchdog.__file__).absolute().parents[2])},
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        pass_fds=[record],
    )
