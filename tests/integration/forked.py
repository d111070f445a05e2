"""Starts `python -m respraft` as a fork of a template: a process that has imported respraft.

The imports and the compilation of the Lua sandbox are most of a start, and the tests make thousands. From
`main` to its exit, a fork is like any other process, with two exceptions. It has the hash seed of its
template, so there are several templates. And it starts a watchdog only in the tests that `tests/stages.py`
names, because the watchdog's new interpreter is a third of a node's start.

A new interpreter starts outside of pytest, in tests that are marked `fresh`, for releases before 0.8.0, and
with environment variables that take effect before `main`.
"""

import atexit
import gc
import importlib
import json
import locale
import os
import pkgutil
import signal
import socket
import subprocess
import sys
import threading
import time
from functools import cache
from itertools import product
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
PROGRAM = (sys.executable, "-m", "respraft")
TEMPLATES = 3
"""One for each of three nodes. A restart takes the next one. Each starts at its first use."""

INIT_WAIT = "RESPRAFT_CLUSTER_INIT_WAIT"
"""`tests/plugin.py` turns it off for tests with processes. With "", a node has the default."""

PLANTED = "PLANTED_SOURCE"
"""Names a file that a fork runs before `main`. A new interpreter gets it as its `sitecustomize`."""

_IMPORTED = ("respraft.cli.main", "respraft.cli.node.server")
_SINCE_0_8 = "respraft/services/supervision.py"
_READ_BEFORE_MAIN = ("PYTHON", "LD_", "MALLOC_", "GLIBC_", "LANG", "LC_", "LOCPATH", "TZ")
_ENVIRONMENT = dict(os.environ)
_MESSAGE_BYTES_MAX = 1 << 20
_POLL_S = 0.005

_templates = {}

is_allowed = False
has_watchdog = True
"""`tests/plugin.py` sets both for each test."""


def start(words, environment, stdout, stderr, *, stdin=None, template=0, code=REPOSITORY, cwd=None):
    """Start respraft in a session of its own, with these variables in addition. Return its process."""
    words, cwd = [*map(str, words)], cwd or code
    variables = os.environ | environment
    is_fresh = any(name.startswith(_READ_BEFORE_MAIN) for name, _ in variables.items() ^ _ENVIRONMENT.items())
    if is_allowed and not is_fresh and (code / _SINCE_0_8).exists():
        sources = (code / "respraft").resolve().parent
        origin = _template(sources, template % TEMPLATES if code == REPOSITORY else 0)
        streams = stdout, stderr, *[stdin] * bool(stdin)
        return Fork(origin, words, _with_defaults(code, environment), cwd, streams)
    return subprocess.Popen(
        [*PROGRAM, *words],
        cwd=cwd,
        env=environment_for(code, environment),
        stdin=stdin or subprocess.DEVNULL,
        stdout=stdout,
        stderr=stderr,
        start_new_session=True,
    )


def environment_for(code, variables):
    """Return the whole environment of a new interpreter."""
    whole = _with_defaults(code, variables)
    planted = PLANTED in whole and Path(whole[PLANTED]).parent
    path = planted, code != REPOSITORY and code, whole.get("PYTHONPATH"), REPOSITORY
    return whole | {"PYTHONPATH": os.pathsep.join(str(each) for each in path if each)}


def _with_defaults(code, variables):
    """An earlier release would warn of `INIT_WAIT`."""
    return {
        **os.environ,
        INIT_WAIT: "false" if code == REPOSITORY else "",
        "RESPRAFT_REQUIRE_TOOLS": "",  # Each node would search for a setting with a similar name.
        **variables,
    }


def state_of(task):
    """Return the letter that `ps` shows for a process or a thread."""
    return Path(f"/proc/{task}/stat").read_bytes().rpartition(b")")[2].split()[0].decode()


class Fork:
    """Has the methods of `subprocess.Popen` that need no pipes."""

    def __init__(self, template, words, environment, cwd, streams):
        self.args = [*PROGRAM, *words]
        request = {"words": words, "environment": environment, "cwd": str(cwd), "has_watchdog": has_watchdog}
        self.pid = template.ask(request, streams)
        self.returncode = None
        self._template = template
        self._reaping = threading.Lock()

    def poll(self):
        with self._reaping:
            if self.returncode is None and state_of(self.pid) == "Z":
                self.returncode = self._template.ask({"reap": self.pid})
        return self.returncode

    def wait(self, timeout=None):
        began_s = time.monotonic()
        while self.poll() is None:
            if timeout is not None and time.monotonic() - began_s > timeout:
                raise subprocess.TimeoutExpired(self.args, timeout)
            time.sleep(_POLL_S)
        return self.returncode

    def send_signal(self, number):
        with self._reaping:
            if self.returncode is None:
                os.kill(self.pid, number)

    def terminate(self):
        self.send_signal(signal.SIGTERM)

    def kill(self):
        self.send_signal(signal.SIGKILL)


class _Template:
    """A template, as the tests see it. It ends when its socket closes."""

    def __init__(self, sources):
        self._lock = threading.Lock()
        self._socket, other = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with other:
            self._process = subprocess.Popen(
                [sys.executable, "-P", __file__, str(other.fileno()), str(sources)],
                env=_ENVIRONMENT,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[other.fileno()],
                start_new_session=True,
            )
        atexit.register(self._close)

    def ask(self, request, files=()):
        with self._lock:
            socket.send_fds(self._socket, [json.dumps(request).encode()], [file.fileno() for file in files])
            reply = self._socket.recv(100)
        assert reply, "the template has ended. Can respraft be imported?"
        return json.loads(reply)

    def has_ended(self):
        return self._process.poll() is not None

    def _close(self):
        self._socket.close()
        self._process.kill()
        self._process.wait()


def _template(sources, number):
    if (sources, number) not in _templates or _templates[sources, number].has_ended():
        _templates[sources, number] = _Template(sources)
    return _templates[sources, number]


def _fork_on_request(channel):
    """Serve as a template. Only the forks return, each with its request and streams."""
    while True:
        message, streams, _, _ = socket.recv_fds(channel, _MESSAGE_BYTES_MAX, 3)
        if not message:
            sys.exit()
        request = json.loads(message)
        if "reap" in request:
            has_ended, status = os.waitpid(request["reap"], os.WNOHANG)  # It may still have threads.
            reply = os.waitstatus_to_exitcode(status) if has_ended else None
        elif not (reply := os.fork()):
            return request, streams
        for stream in streams:
            os.close(stream)
        channel.send(json.dumps(reply).encode())


def _fill_caches():
    """Do once what each node and its fork server would do for the same result."""
    from respraft import cli
    from respraft.cli.node import server
    from respraft.engine.catalog.documentation import published
    from respraft.lua import libraries, sources, state
    from respraft.worker import launcher

    for module in pkgutil.walk_packages(cli.__path__, f"{cli.__name__}."):
        importlib.import_module(module.name)
    published()
    server.check_packages()  # It imports the stemmers.
    server.fingerprint = cache(server.fingerprint)
    server.fingerprint()
    server._prepare_workers = cache(server._prepare_workers)
    own_locale = locale.setlocale(locale.LC_ALL)
    server._prepare_workers()
    locale.setlocale(locale.LC_ALL, own_locale)
    for switches in product((False, True), repeat=len(sources.Sections._fields)):
        state.compiled_files(sources.Sections(*switches))
        libraries.compiled_files(sources.Sections(*switches))
    files = "\n".join(launcher._program_files())  # A fork copies the page of each module that it looks at.
    launcher._program_files = files.splitlines


class _NoWatchdog:
    """Stands in for the process of a watchdog that never has a reason to act."""

    def poll(self):
        return None

    def kill(self):
        pass

    def communicate(self):
        pass


def _leave_out_watchdog():
    from respraft.services import supervision

    assert callable(supervision._start)
    supervision._start = lambda *_: _NoWatchdog()


def _take(streams):
    """Make these the standard streams. The old objects remember what kind of file the template had."""
    for number, stream in zip((1, 2, 0), streams, strict=False):
        os.dup2(stream, number)
        os.close(stream)
    sys.stdin = sys.__stdin__ = os.fdopen(0, closefd=False)
    sys.stdout = sys.__stdout__ = os.fdopen(1, "w", closefd=False)
    sys.stderr = sys.__stderr__ = os.fdopen(2, "w", buffering=1, errors="backslashreplace", closefd=False)


def _main():
    gc.disable()
    sources = Path(sys.argv[2])
    if sources != REPOSITORY or "PYTHONSAFEPATH" not in os.environ:  # With it, compiled modules come first.
        sys.path.insert(0, str(sources))
    program, _ = map(importlib.import_module, _IMPORTED)
    program.make_parser = cache(program.make_parser)  # It takes a third of the remaining start.
    program.make_parser()
    if sources == REPOSITORY:
        _fill_caches()
    gc.freeze()  # Otherwise each fork would copy these pages in its first collection.
    gc.enable()
    with socket.socket(fileno=int(sys.argv[1])) as channel:
        request, streams = _fork_on_request(channel)
    os.setsid()
    _take(streams)
    os.chdir(request["cwd"])
    os.environ.clear()
    os.environ.update(request["environment"])
    sys.argv, sys.orig_argv = ["respraft", *request["words"]], [*PROGRAM, *request["words"]]
    if not request["has_watchdog"]:
        _leave_out_watchdog()
    if PLANTED in os.environ:
        exec(compile(Path(os.environ[PLANTED]).read_text(), os.environ[PLANTED], "exec"), {})
    return program.main()


if __name__ == "__main__":
    sys.exit(_main())
