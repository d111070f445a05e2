"""Finds the nodes and proxies of this container or host. It imports little, for `health.py`."""

import contextlib
import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

LOOPBACK_OF: Final = {"*": "127.0.0.1", "0.0.0.0": "127.0.0.1", "::": "::1"}
"""How to reach a port that is open on all addresses."""

_SERVING: Final = ("server", "proxy")
_MFD_CLOEXEC: Final = 1


def all_pids() -> list[int]:
    """Return the processes that this one can see."""
    return sorted(int(each.name) for each in Path("/proc").glob("[0-9]*"))


def serving(pids: Iterable[int]) -> Iterator[tuple[Path, list[str]]]:
    """Yield each node and proxy: its directory in /proc, and its arguments from the subcommand on."""
    for pid in pids:
        process = Path(f"/proc/{pid}")
        try:
            words = subcommand(strings(process / "cmdline"))
            if words and _has_this_root(process):
                yield process, words
        except OSError:  # It has ended.
            continue


def strings(path: Path) -> list[str]:
    """Return the content of `cmdline` or `environ`. Raises OSError."""
    return os.fsdecode(path.read_bytes()).split("\0")[:-1]


def publish(name: str, words: Iterable[str]) -> None:
    """Keep words in a file in the memory of this process, for the other processes of its user."""
    import ctypes  # Some builds of Python lack `os.memfd_create`.

    with contextlib.suppress(OSError):  # Some sandboxes refuse it.
        descriptor = ctypes.CDLL(None).memfd_create(name.encode(), _MFD_CLOEXEC)
        os.write(descriptor, os.fsencode("\0".join([*words, ""])))


def published(process: Path, name: str) -> list[str]:
    """Return what a process has given to `publish`, or nothing. Raises OSError."""
    with os.scandir(process / "fd") as files:  # It comes before the sockets of thousands of clients.
        for file in map(Path, files):
            with contextlib.suppress(FileNotFoundError):
                if file.readlink().name.startswith(f"memfd:{name}"):
                    return strings(file)
    return []


def _has_this_root(process: Path) -> bool:
    """Containers can share their pids."""
    try:
        return (process / "root").samefile("/")
    except PermissionError:  # Another user runs it. In a container, that also stops root.
        return (process / "mountinfo").read_bytes() == Path("/proc/self/mountinfo").read_bytes()


def subcommand(words: list[str]) -> list[str]:
    """Return what follows `python respraft`. An init process has the same words, without Python."""
    for at in range(2, len(words)):
        if words[at] in _SERVING and Path(words[at - 1]).name == "respraft" and "python" in words[0]:
            return words[at:]
    return []
