"""What /proc says about a process."""

import contextlib
from pathlib import Path


def _fields_of(pid: int) -> list[str]:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()


def parent_of(pid: int) -> int:
    return int(_fields_of(pid)[1])


def has_ended(pid: int) -> bool:
    with contextlib.suppress(OSError):
        return _fields_of(pid)[0] == "Z"
    return True


def title_of(pid: int) -> str:
    """Return the command line as `ps` shows it; nothing if the process has ended."""
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/cmdline").read_text().replace("\0", " ").strip()
    return ""


def children_of(pid: int, title: str = "") -> list[int]:
    """Return the children of all threads of a process, if their titles contain `title`."""
    children: list[int] = []
    for path in Path(f"/proc/{pid}/task").glob("*/children"):
        with contextlib.suppress(OSError):
            children += map(int, path.read_text().split())
    return [child for child in children if title in title_of(child)]
