"""A signal during the start counts, also for the first process of a container, which has no default actions.

A pipe in place of a module or a file keeps the process at a known point of its start.
"""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest

from tests.integration.cluster import REPOSITORY
from tests.integration.eventually import eventually
from tests.integration.forked import state_of
from tests.integration.ports import free_base
from tests.support.containers import first_process

pytestmark = pytest.mark.requires_tool("unshare")

PROGRAM: Final = (sys.executable, "-m", "respraft")
STOP_S: Final = 30

GATE: Final = """
import sys

def wait(event, arguments):
    if event == "import" and arguments[0] == {module!r}:
        open("gate").read()

sys.addaudithook(wait)
"""


@contextmanager
def signalled_at(directory: Path, module: str, command: str, number: int) -> Iterator[subprocess.Popen[str]]:
    """Yield a first process that has got a signal at the import of a module."""
    os.mkfifo(directory / "gate")
    (directory / "sitecustomize.py").write_text(GATE.format(module=module))
    words = command.format(port=free_base([100, 200])).split()
    variables = os.environ | {"PYTHONPATH": f"{directory}:{REPOSITORY}"}
    with first_process([*PROGRAM, *words], cwd=directory, env=variables) as (engine, pid):
        with (directory / "gate").open("w"):
            (directory / "sitecustomize.py").unlink()
            os.kill(pid, number)
        yield engine


@pytest.mark.parametrize(
    ("command", "module", "number", "code"),
    [
        ("server --port {port}", "argparse", signal.SIGTERM, 0),
        ("server --port {port}", "argparse", signal.SIGINT, 0),
        ("server --port {port}", "uvloop", signal.SIGTERM, 0),
        ("proxy --port {port} 127.0.0.1:1", "uvloop", signal.SIGTERM, 0),
        ("cluster --nodes 1 --port {port}", "argparse", signal.SIGTERM, 0),
        ("server --port {port} --check", "argparse", signal.SIGTERM, 143),
        ("status --watch -p {port}", "msgspec", signal.SIGTERM, 143),
        ("restore missing.backup --dir restored", "argparse", signal.SIGTERM, 143),
        ("restore missing.backup --dir restored", "argparse", signal.SIGINT, 1),
    ],
)
def test_a_stop_ends_a_server_with_success_and_a_tool_without(
    tmp_path: Path, command: str, module: str, number: int, code: int
) -> None:
    with signalled_at(tmp_path, module, command, number) as engine:
        assert "Traceback" not in engine.communicate(timeout=STOP_S)[1]
    assert engine.returncode == code
    assert not list(tmp_path.glob("*/raft"))


def test_a_tool_that_has_begun_still_cleans_up(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe.backup")
    words = [*PROGRAM, "restore", tmp_path / "pipe.backup", "--dir", tmp_path / "restored"]
    with first_process(words, cwd=REPOSITORY) as (engine, pid), (tmp_path / "pipe.backup").open("w"):
        # If a signal comes just before a read, Python runs its handler only after that read.
        eventually(lambda: state_of(pid) == "S", what="the read of the pipe")
        os.kill(pid, signal.SIGTERM)
        assert engine.communicate(timeout=STOP_S)[1] == "respraft: stopped. Nothing was changed\n"
    assert engine.returncode == 1


@pytest.mark.parametrize(
    ("command", "line"), [("server", "serves clients on"), ("proxy 127.0.0.1:1", "listens on")]
)
def test_an_early_sighup_ends_no_server(tmp_path: Path, command: str, line: str) -> None:
    words = [
        "env",
        "--block-signal=HUP",
        "sh",
        "-c",
        'kill -HUP $$; exec "$@"',
        "sh",
        *PROGRAM,
        *command.split(),
    ]
    with subprocess.Popen(
        [*words, "--port", str(free_base([100, 200]))],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(REPOSITORY)},
        stderr=subprocess.PIPE,
        text=True,
    ) as server:
        try:
            assert any(line in each for each in server.stderr)
        finally:
            server.terminate()
            server.communicate()
    assert server.returncode == 0


def test_an_import_changes_no_signal() -> None:
    code = (
        "from signal import *\n"
        "def state(): return pthread_sigmask(SIG_BLOCK, []), [*map(getsignal, (SIGTERM, SIGINT, SIGHUP))]\n"
        "before = state()\n"
        "import respraft, respraft.__main__, respraft.cli.main\n"
        "respraft.Node\n"
        "assert state() == before"
    )
    subprocess.run([sys.executable, "-c", code], cwd=REPOSITORY, check=True)
