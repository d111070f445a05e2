"""The processes that a node has started."""

from contextlib import suppress
from pathlib import Path


def descendants(pid: int) -> list[int]:
    """Return the children of a process, their children, and so on."""
    found: list[int] = []
    with suppress(FileNotFoundError, ProcessLookupError):  # It has ended.
        for thread in list(Path(f"/proc/{pid}/task").iterdir()):
            with suppress(FileNotFoundError, ProcessLookupError):
                found += map(int, (thread / "children").read_text().split())
    return [each for child in found for each in (child, *descendants(child))]


def workers(pid: int) -> list[int]:
    """Return the workers of a node. Each exists only while it runs a long command."""
    return _named(pid, "respraft-worker")


def fork_servers(pid: int) -> list[int]:
    """Return the process that forks the workers of a node, unless it is just being replaced."""
    return _named(pid, "respraft-forks")


def _named(pid: int, name: str) -> list[int]:
    found = []
    for each in descendants(pid):
        with suppress(FileNotFoundError, ProcessLookupError):
            if Path(f"/proc/{each}/comm").read_text().strip() == name:
                found.append(each)
    return found
