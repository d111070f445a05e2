"""System calls of a running process that fail or take long, by strace."""

import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path


@contextmanager
def injected(pid: int, what: str, path: Path | None = None) -> Iterator[None]:
    """Do `what` to a process, as strace's `inject=` takes it.

    "fdatasync:error=EIO:when=1" makes the next fdatasync of each thread fail. With `path`, only calls for
    this file do.
    """
    call = what.partition(":")[0]
    strace = subprocess.Popen(
        [
            *("strace", "-f", "-p", str(pid), "-e", f"trace={call}", "-e", f"inject={what}"),
            *(("-P", str(path)) if path else ()),
        ],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    )
    assert strace.stderr is not None
    first_words = strace.stderr.readline()
    try:
        assert "attached" in first_words, first_words
        yield
    finally:
        # It ends with the process that it traces; ending it early lets that one go.
        strace.terminate()
        strace.communicate(timeout=20)


def hanging(pid: int, call: str = "fdatasync", path: Path | None = None) -> AbstractContextManager[None]:
    """Let a system call hang until the end of the context."""
    return injected(pid, f"{call}:delay_enter=600000000", path)
