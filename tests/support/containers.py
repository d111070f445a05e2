"""Runs a command as the first process of namespaces of its own, as a container engine does."""

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

import pytest

from tests.integration.eventually import eventually
from tests.support.processes import children_of

_UNSHARE: Final = ("unshare", "--map-root-user", "--pid", "--kill-child", "--mount-proc")


@contextmanager
def first_process(words: Sequence[object], **options: Any) -> Iterator[tuple[subprocess.Popen[str], int]]:
    """Yield the process that gets the exit code, and the pid of the command. It is killed at the end."""
    if subprocess.run([*_UNSHARE, "true"], capture_output=True).returncode:
        pytest.skip("this user cannot create namespaces")
    options = {"text": True, "stderr": subprocess.PIPE, **options}
    # A shell's background job ignores SIGINT, and a container does not.
    with subprocess.Popen(["env", "--default-signal=INT", *_UNSHARE, *map(str, words)], **options) as engine:
        try:
            eventually(lambda: children_of(engine.pid), what="the first process")
            yield engine, children_of(engine.pid)[0]
        finally:
            engine.kill()
