"""The command line of respraft, as an operator uses it."""

import io
import os
import subprocess
from contextlib import redirect_stderr, redirect_stdout
from tempfile import TemporaryFile
from unittest.mock import patch

from respraft.cli import main as program
from tests.integration import forked
from tests.integration.cluster import Cluster

_TIMEOUT_S = 280
"""A command that hangs is killed before pytest ends the whole run."""

_PARSER = program.make_parser()
"""To make it takes longer than most commands do."""


def respraft(*words: object, **environment: str) -> subprocess.CompletedProcess[str]:
    """Run a command."""
    return _run(words, environment)


def _run(words, environment, stdin=None):
    with TemporaryFile("w+") as stdout, TemporaryFile("w+") as stderr:
        process = forked.start(words, environment, stdout, stderr, stdin=stdin)
        try:
            code = process.wait(_TIMEOUT_S)
        finally:
            process.kill()
        stdout.seek(0)
        stderr.seek(0)
        return subprocess.CompletedProcess(process.args, code, stdout.read(), stderr.read())


def done(*words: object, **environment: str) -> str:
    """Run a command that must succeed, and return what it prints."""
    ended = respraft(*words, **environment)
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


def refused(*words: object, **environment: str) -> str:
    """Run a command that must be refused with one line, and return the line."""
    ended = respraft(*words, **environment)
    assert (ended.returncode, ended.stdout) == (2, ""), ended
    (line,) = ended.stderr.splitlines()
    return line


def typing(text: str, *words: object, on_terminal: bool = True) -> subprocess.CompletedProcess[str]:
    """Run a command, and answer its question on a terminal, or through a pipe."""
    if on_terminal:
        keyboard, stdin = os.openpty()
    else:
        stdin, keyboard = os.pipe()
    with os.fdopen(keyboard, "wb", buffering=0) as keys, os.fdopen(stdin, "rb") as typed:
        keys.write(text.encode())
        return _run(words, {}, typed)


def address(cluster: Cluster, node_id: int) -> str:
    """Return the client address of a node."""
    return f"127.0.0.1:{cluster.nodes[node_id].client_port}"


def in_process(*words: object) -> subprocess.CompletedProcess[str]:
    """Run a command in this process, which is faster. Not for `import`, which handles signals."""
    with (
        patch.object(program, "make_parser", lambda: _PARSER),
        redirect_stdout(io.StringIO()) as stdout,
        redirect_stderr(io.StringIO()) as stderr,
    ):
        try:
            code = program.main([*map(str, words)])
        except SystemExit as ended:
            code = int(ended.code or 0)
    return subprocess.CompletedProcess([*map(str, words)], code, stdout.getvalue(), stderr.getvalue())
