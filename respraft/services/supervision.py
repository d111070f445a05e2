"""Runs the watchdog, a second process that kills a stuck node, and shows it what the node is doing."""

import contextlib
import ctypes
import faulthandler
import logging
import mmap
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from hashlib import blake2b
from pathlib import Path
from typing import Final

from respraft.config import Config, parse_address
from respraft.engine.read_quarantine import ReadQuarantine
from respraft.engine.state_machine import KeyspaceMachine
from respraft.logs import LINES
from respraft.net.resolver import RESOLVER
from respraft.node.marks import MarkFile
from respraft.node.node import ConsensusNode
from respraft.node.preflight import naming_address
from respraft.raft.message import NOBODY
from respraft.replica.bad_entries.deaths import Deaths
from respraft.replica.bad_entries.suspects import Suspects
from respraft.runtime.jobs import Jobs
from respraft.runtime.services import Service
from respraft.storage.files import File
from respraft.watchdog import process as watchdog
from respraft.watchdog.activity import MAPPED_BYTES, RECORD_BYTES, SHOWN, Activity, step_in
from respraft.watchdog.underway import UNDERWAY_BYTES, Underway

CHECK_S: Final = 5.0
"""How often a node checks that its watchdog is running."""

STACK_BYTES_MAX: Final = 16 << 10

BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")

_CRASH: Final = "Fatal Python error"
"""Begins the stack of a crash, but not that of a hang."""

_BOOT_BYTES: Final = 16
_STACK_AT: Final = MAPPED_BYTES + _BOOT_BYTES

_log: Final = logging.getLogger("respraft.server")


class Supervision(Service):
    name = "watchdog"

    def __init__(self, node: ConsensusNode[KeyspaceMachine]) -> None:
        self._node = node
        self._opened = contextlib.ExitStack()

    async def open(self) -> None:
        config, machine, replica = self._node.config, self._node.machine, self._node.replica
        with naming_address("client.listen", config.client.listen):
            hosts = [each for host in config.client.hosts for each in await RESOLVER.resolve(host)]
        record = self._opened.enter_context(
            shared(
                machine.activity,
                replica.suspects,
                replica.deaths,
                machine.read_quarantine,
                config.node.data_dir,
            )
        )
        self._revive = self._opened.enter_context(_watched(record, config, hosts))

    def start(self, jobs: Jobs) -> None:
        jobs.every(CHECK_S, self._revive)

    async def stop(self) -> None:
        self._opened.close()


@contextlib.contextmanager
def shared(
    activity: Activity, suspects: Suspects, deaths: Deaths, reads: ReadQuarantine, data_dir: Path
) -> Iterator[int]:
    """Keep the activity record in a mapped file, and yield its descriptor.

    The file has the record, the shown index, and `boot_of` the process. If the process hangs or crashes,
    its stack follows. `suspects`, `deaths` and `reads` get what the previous process has left.

    Raises:
        OSError, StartRefused, StorageFailed: A file cannot be used.
    """
    descriptor = os.open(data_dir / File.ACTIVITY, os.O_RDWR | os.O_CREAT, 0o600)
    private = activity.record
    try:
        left, boot = os.pread(descriptor, _STACK_AT + STACK_BYTES_MAX, 0), boot_of(descriptor)
        step, stack = step_in(left), left[_STACK_AT:].decode("utf-8", "replace").strip()
        if step is not None or stack:
            place = "outside of a log entry or read" if step is None else f"in {step.place()}"
            _log.warning("the previous process of this node ended %s", place, extra={LINES: stack})
        shown = SHOWN.unpack_from(left, RECORD_BYTES)[0] if left[MAPPED_BYTES:_STACK_AT] == boot else None
        store, unix_ms = MarkFile(data_dir), time.time_ns() // 1_000_000
        suspects.resume(store, step, shown, has_hung=bool(stack) and not stack.startswith(_CRASH))
        os.write(descriptor, bytes(private) + boot)
        os.ftruncate(descriptor, _STACK_AT)
        os.fsync(descriptor)  # The disk may go back to a host that has not booted since.
        with (
            mmap.mmap(descriptor, MAPPED_BYTES) as activity.record,
            _mapped(activity.underway, data_dir) as work,
        ):
            deaths.resume(store, work, unix_ms, is_crash=bool(stack))
            reads.learn(NOBODY, deaths.in_reads(), unix_ms)
            yield descriptor
    finally:
        activity.record = private
        os.close(descriptor)


@contextlib.contextmanager
def _mapped(underway: Underway, data_dir: Path) -> Iterator[Underway]:
    """Keep this record in a mapped file, and yield that of the previous process."""
    private = underway.record
    with os.fdopen(os.open(data_dir / File.UNDERWAY, os.O_RDWR | os.O_CREAT, 0o600), "r+b") as file:
        left = Underway(file.read(UNDERWAY_BYTES))
        os.pwrite(file.fileno(), private, 0)
        with mmap.mmap(file.fileno(), UNDERWAY_BYTES) as mapped:
            underway.record = mapped
            try:
                yield left
            finally:
                mapped[:] = bytes(UNDERWAY_BYTES)  # A stop is no death.
                underway.record = private


@contextlib.contextmanager
def _watched(record: int, config: Config, hosts: Sequence[str]) -> Iterator[Callable[[], None]]:
    """Start a watchdog, and yield what starts it again if it has ended. Raises OSError.

    Args:
        record: The descriptor of the activity record.
        config: Has the limit, and where clients connect.
        hosts: The numeric addresses of the client port.
    """
    port = parse_address(config.client.listen)[1] if hosts else 0
    arguments = [str(config.node.watchdog_s), config.client.unixsocket, str(port), *hosts]
    # Both handlers are C functions, which need no interpreter lock.
    libc = ctypes.CDLL(None)
    libc.signal(watchdog.EXIT_SIGNAL, libc["_exit"])
    faulthandler.register(watchdog.EXIT_SIGNAL, record, all_threads=False, chain=True)
    faulthandler.enable(record, all_threads=False)
    process = _start(record, arguments)

    def revive() -> None:
        nonlocal process
        if process.poll() is not None:
            _log.warning("the watchdog has ended with code %d, and is started again", process.returncode)
            process.communicate()
            with contextlib.suppress(OSError):  # The next check tries again.
                process = _start(record, arguments)

    try:
        yield revive
    finally:
        process.kill()
        process.communicate()
        faulthandler.disable()
        faulthandler.unregister(watchdog.EXIT_SIGNAL)


def boot_of(file: int | Path) -> bytes:
    """Return what stays the same as long as a file keeps its unsynced writes. A copy of it has another."""
    try:
        boot = BOOT_ID.read_bytes()
    except OSError:
        boot = os.urandom(_BOOT_BYTES)
    inode = (os.fstat(file) if isinstance(file, int) else file.stat()).st_ino
    return blake2b(b"%b %d" % (boot, inode), digest_size=_BOOT_BYTES).digest()


def _start(record: int, arguments: Sequence[str]) -> subprocess.Popen[bytes]:
    """Start the watchdog with this copy of respraft, and without site-packages: it needs only 10 MB then."""
    return subprocess.Popen(
        [sys.executable, "-S", "-P", "-m", watchdog.__name__, f"/proc/self/fd/{record}", *arguments],
        env={**os.environ, "PYTHONPATH": str(Path(watchdog.__file__).absolute().parents[2])},
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        pass_fds=[record],
    )
