"""The node's side of the fork server (`fork_server.py`): it keeps one running, and asks it for workers.

The first fork server is a fork of the node. If it is killed, the next one is a new interpreter. That one is
used only if the files of the program are still those that the node has loaded.
"""

import contextlib
import gc
import logging
import os
import pickle
import signal
import socket
import sys
import threading
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from respraft.output_buffer import other_threads
from respraft.worker import fork_server
from respraft.worker.fork_server import OUT_OF_MEMORY, READY, Settings

ANSWER_S: Final = 20.0
"""How long the fork server may take to start, or to end a worker."""

_MAIN: Final = f"from {fork_server.__name__} import main; main()"

_log: Final = logging.getLogger("respraft.worker")


class Worker:
    """The node's ends of the sockets of one worker."""

    def __init__(self, connection: socket.socket, leash: socket.socket) -> None:
        self.connection: Final = connection
        self._leash = leash

    def kill(self) -> None:
        """Let the worker end, and wake a thread that uses `connection`. Call this before `close`."""
        for each, how in ((self._leash, socket.SHUT_WR), (self.connection, socket.SHUT_RDWR)):
            with contextlib.suppress(OSError):
                each.shutdown(how)

    def wait(self) -> str | None:
        """Wait until the worker has ended, and return how. None: it has taken too much memory."""
        self._leash.settimeout(ANSWER_S)
        try:
            ending = self._leash.recv(1024)
        except OSError:
            ending = b""
        return None if ending == OUT_OF_MEMORY else ending.decode() or "has lost its fork server"

    def close(self) -> None:
        self.connection.close()
        self._leash.close()


class Launcher:
    """Any thread may use it."""

    def __init__(self, settings: Settings) -> None:
        """Start the fork server. Raises OSError."""
        self._settings = settings
        self._lock = threading.Lock()
        self._closed = False
        self._stamps = _stamps(_program_files())
        self._pid = 0  # Of the fork server. 0: there is none.
        if _has_one_thread():
            self._fork()
        else:  # Another thread could hold a lock, which the fork would never release.
            self._spawn()
        self._watch()

    def start(self, kind: bytes) -> Worker:
        """Start a worker. This may wait for a new fork server. Raises OSError."""
        with contextlib.ExitStack() as ours, contextlib.ExitStack() as theirs:
            pairs = [socket.socketpair() for _ in range(2)]
            worker = Worker(*[ours.enter_context(pair[0]) for pair in pairs])
            descriptors = [theirs.enter_context(pair[1]).fileno() for pair in pairs]
            with self._lock:
                try:
                    socket.send_fds(self._socket, [kind], descriptors)
                except OSError:
                    self._replace()
                    socket.send_fds(self._socket, [kind], descriptors)
            ours.pop_all()
        return worker

    def cpu_s(self) -> tuple[float, float]:
        """Return the user and the system time of the workers that the present fork server has seen end."""
        try:
            after_name = Path(f"/proc/{self._pid}/stat").read_bytes().rpartition(b")")[2].split()
        except OSError:
            return 0.0, 0.0
        ticks = os.sysconf("SC_CLK_TCK")
        return int(after_name[13]) / ticks, int(after_name[14]) / ticks  # cutime and cstime

    def close(self) -> None:
        """End the fork server and its workers."""
        with self._lock:
            self._closed = True
            self._end()

    def _watch(self) -> None:
        threading.Thread(target=self._outlive, args=(self._pid,), name="respraft-forks", daemon=True).start()

    def _outlive(self, pid: int) -> None:
        """Replace a fork server as soon as it ends. If that fails, the next `start` tries again."""
        with contextlib.suppress(ChildProcessError):
            os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
        with self._lock:
            if self._pid == pid:
                try:
                    self._replace()
                except OSError as error:
                    _log.error("long commands fail on this node: %s", error)

    def _end(self) -> None:
        pid, self._pid = self._pid, 0
        self._socket.close()
        if pid:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(pid, signal.SIGKILL)
            with contextlib.suppress(ChildProcessError):
                while True:  # The first process of a container also inherits the workers.
                    os.waitpid(-pid, 0)

    def _replace(self) -> None:
        if self._closed:
            raise OSError("the node is stopping")
        if self._pid:
            _log.warning("the fork server of the workers has ended, and is started again")
        self._end()
        self._check_files()
        try:
            self._spawn()
            self._check_files()
        except OSError:
            self._end()
            raise
        self._watch()

    def _fork(self) -> None:
        self._socket, theirs = socket.socketpair()
        with theirs:
            gc.freeze()  # A collection would write to all objects, so that their pages are shared no more.
            self._pid = os.fork()
            if not self._pid:
                os.setpgid(0, 0)
                os.dup2(theirs.fileno(), 0)
                fork_server.run(self._settings)
        with contextlib.suppress(OSError):  # Whichever process runs first does it.
            os.setpgid(self._pid, self._pid)

    def _spawn(self) -> None:
        self._socket, theirs = socket.socketpair()
        with theirs:
            self._pid = os.posix_spawn(
                sys.executable,
                [sys.executable, "-P", "-c", _MAIN, pickle.dumps(self._settings).hex()],
                {**os.environ, "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))},
                file_actions=[(os.POSIX_SPAWN_DUP2, theirs.fileno(), 0)],
                setpgroup=0,
            )
        self._socket.settimeout(ANSWER_S)
        if self._socket.recv(1) != READY:
            raise OSError("a new fork server has ended at its start")

    def _check_files(self) -> None:
        if _stamps(self._stamps) != self._stamps:
            raise OSError(
                "the fork server of the workers has ended, and the files of respraft have changed since the "
                "node's start. Restart the node"
            )


def _has_one_thread() -> bool:
    """The thread that writes the log does not count, because a fork gets a new lock for it."""
    try:
        return len(other_threads(os.getpid())) == 1
    except OSError:
        return False


def _program_files() -> list[str]:
    modules = [getattr(module, "__dict__", {}).get("__file__") for module in list(sys.modules.values())]
    return [*filter(None, modules), *map(str, Path(__file__).parents[1].glob("lua/*/*.lua"))]


def _stamps(paths: Iterable[str]) -> dict[str, int]:
    """Return a number for each file that changes when the file does."""
    stamps = dict.fromkeys(paths, 0)
    for path in stamps:
        with contextlib.suppress(OSError):
            status = os.stat(path)  # noqa: PTH116  A Path for each module would slow the start down.
            stamps[path] = hash((status.st_size, status.st_mtime_ns))
    return stamps
