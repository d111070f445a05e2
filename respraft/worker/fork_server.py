"""The fork server: a process that forks the workers of one node, and keeps them within the node's memory.

A node has threads, sockets and open databases, so it cannot fork workers itself. It forks this process at its
start, when it has only its modules. So a worker starts in milliseconds, and has the node's version even if an
upgrade has replaced the files.

Standard input is a socket of the node. The fork server ends its workers and itself when that is closed. Each
request there is one byte, `READ`, `WRITE` or `EXPORT`, with two sockets:

* The *connection* goes to the new worker (`job.py`).
* The *leash* stays here. When the node shuts it down, the worker is killed. When the worker has ended, the
  node gets `OUT_OF_MEMORY` or the exit code on it.

A worker that takes too much memory is killed from outside. A failing allocation would not do: a script could
catch the error, and go on with another result than on other nodes.
"""

import contextlib
import ctypes
import gc
import os
import pickle
import select
import signal
import socket
import sys
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NoReturn

from respraft import output_buffer
from respraft.config.memory import resident_bytes
from respraft.logs import log_to_stderr
from respraft.process_title import set_title
from respraft.worker.job import work

READ: Final = b"r"
WRITE: Final = b"w"
EXPORT: Final = b"e"
READY: Final = b"!"
OUT_OF_MEMORY: Final = b"memory"

SAMPLE_MS: Final = 5
"""How often the memory is measured while there are workers."""

RESERVE_BYTES: Final = 32 << 20
"""Memory for the watchdog, and for what a worker can allocate between two samples."""

NICENESS: Final = 2
"""A worker gets two thirds as much of a busy processor as its node. With much less, other programs on the
host would make long commands time out."""

_NAMES: Final = {READ: "read", WRITE: "write", EXPORT: "export"}

_PR_SET_PDEATHSIG: Final = 1  # prctl.h
_PR_SET_NAME: Final = 15


@dataclass(frozen=True, slots=True)
class Settings:
    node_pid: int
    memory_bytes: int
    """For the node and all its processes."""
    prepare: Callable[[], None]
    """Runs once, before the first worker is forked."""


@dataclass(slots=True)
class _Worker:
    pid: int
    kind: bytes
    leash: socket.socket
    is_killed: bool = False
    out_of_memory: bool = False

    def kill(self) -> None:
        self.is_killed = True
        os.kill(self.pid, signal.SIGKILL)


def run(settings: Settings) -> NoReturn:
    """Become the fork server. This process has one thread, and a process group of its own."""
    _exit_after(lambda: _serve(settings))


def _serve(settings: Settings) -> None:
    gc.disable()  # A worker is short-lived, and its millions of objects would be visited again and again.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):  # The node needs workers while it stops.
        signal.signal(number, signal.SIG_IGN)
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
    _close_files(keep=2)
    _name("respraft-forks", f"respraft: fork server of {settings.node_pid}")
    settings.prepare()
    node = socket.socket(fileno=0)
    workers: list[_Worker] = []
    with contextlib.suppress(ConnectionError):
        node.sendall(READY)
        while _turn(node, workers, settings):
            pass
    for worker in workers:
        worker.kill()
    for worker in workers:
        os.waitpid(worker.pid, 0)


def _turn(node: socket.socket, workers: list[_Worker], settings: Settings) -> bool:
    """Wait for a request or the next sample. Return False if the node has ended."""
    poll = select.poll()
    for each in (node, *(worker.leash for worker in workers if not worker.is_killed)):
        poll.register(each, select.POLLIN)
    readable = dict(poll.poll(SAMPLE_MS if workers else None))
    for worker in list(workers):
        if worker.leash.fileno() in readable:
            worker.kill()
        if _reap(worker):
            workers.remove(worker)
    _limit_memory([worker for worker in workers if not worker.is_killed], settings)
    if node.fileno() not in readable:
        return True
    kind, descriptors, _, _ = socket.recv_fds(node, 1, 2)
    if kind:
        with socket.socket(fileno=descriptors[0]) as connection:
            _fork(kind, connection, socket.socket(fileno=descriptors[1]), workers, settings)
    return bool(kind)


def _fork(
    kind: bytes,
    connection: socket.socket,
    leash: socket.socket,
    workers: list[_Worker],
    settings: Settings,
) -> None:
    parent = os.getpid()
    try:
        pid = os.fork()
    except OSError as error:
        _report(leash, f"could not be started: {error}".encode())
        return
    if not pid:
        title = f"respraft: worker of {settings.node_pid} ({_NAMES[kind]})"
        _exit_after(lambda: _become_worker(parent, title, connection))
    workers.append(_Worker(pid, kind, leash))


def _become_worker(parent: int, title: str, connection: socket.socket) -> None:
    _prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    if os.getppid() != parent:
        return
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    os.dup2(1, 0)
    _close_files(keep=connection.fileno())
    with contextlib.suppress(OSError):  # A sandbox may forbid it.
        os.nice(NICENESS)
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_bytes(b"1000")
    _name("respraft-worker", title)
    with contextlib.suppress(ConnectionError):  # The node needs the result no more.
        work(connection)


def _reap(worker: _Worker) -> bool:
    """Return whether a worker has ended. If so, tell the node how."""
    pid, status = os.waitpid(worker.pid, os.WNOHANG)
    if pid:
        code = os.waitstatus_to_exitcode(status)
        ending = f"was ended by signal {-code}" if code < 0 else f"has ended with code {code}"
        _report(worker.leash, OUT_OF_MEMORY if worker.out_of_memory else ending.encode())
    return pid != 0


def _report(leash: socket.socket, ending: bytes) -> None:
    with leash, contextlib.suppress(OSError):
        leash.sendall(ending)


def _limit_memory(workers: list[_Worker], settings: Settings) -> None:
    """Kill workers until the rest fits: reads before the write, and large ones first.

    A worker begins with the pages of this process, so only what it adds counts. It copies a few of them. That
    is less than what this process shares with the node, which counts for both, as in `ps`.
    """
    if not workers:
        return
    own = resident_bytes()
    sizes = {each.pid: max(0, resident_bytes(each.pid) - own) for each in workers}
    used = RESERVE_BYTES + resident_bytes(settings.node_pid) + own + sum(sizes.values())
    for worker in sorted(workers, key=lambda worker: (worker.kind == WRITE, -sizes[worker.pid])):
        if used > settings.memory_bytes:
            used -= sizes[worker.pid]
            worker.out_of_memory = True
            worker.kill()


def _exit_after(function: Callable[[], None]) -> NoReturn:
    """Run a function in a forked process. Nothing returns to the callers, which belong to the parent."""
    code = 1
    try:
        function()
        code = 0
    except BaseException:
        traceback.print_exc()
    finally:
        try:
            output_buffer.drain()
        finally:
            os._exit(code)


def _close_files(*, keep: int) -> None:
    """Close all descriptors except the standard ones and `keep`."""
    os.closerange(3, keep)
    os.closerange(keep + 1, os.sysconf("SC_OPEN_MAX"))


def _name(name: str, title: str) -> None:
    """Set what `top` and `ps` show."""
    _prctl(_PR_SET_NAME, ctypes.c_char_p(name.encode()))
    set_title(title.encode())


def _prctl(option: int, argument: object) -> None:
    prctl = getattr(ctypes.CDLL(None), "prctl", None)
    if prctl is not None:
        prctl(option, argument)


def main() -> None:
    """Run a fork server in a new interpreter. The argument is its `Settings`, pickled, in hexadecimal."""
    log_to_stderr()
    run(pickle.loads(bytes.fromhex(sys.argv[1])))
