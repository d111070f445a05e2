"""What /proc says about a process."""

import contextlib
import os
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


def open_files_of(pid: int) -> list[str]:
    """Return the paths and sockets that a process has open, except its standard error."""
    files = []
    for path in Path(f"/proc/{pid}/fd").iterdir():
        if path.name != "2":
            with contextlib.suppress(FileNotFoundError):  # It was closed meanwhile.
                files.append(str(path.readlink()))
    return files


def children_of(pid: int, title: str = "") -> list[int]:
    """Return the children of all threads of a process, if their titles contain `title`."""
    children: list[int] = []
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The process may end at any time.
        for thread in list(Path(f"/proc/{pid}/task").iterdir()):
            with contextlib.suppress(OSError):
                children += map(int, (thread / "children").read_text().split())
    return [child for child in children if title in title_of(child)]


def descendants_of(pid: int) -> list[int]:
    """Return the children of a process, their children, and so on."""
    return [each for child in children_of(pid) for each in (child, *descendants_of(child))]


def fork_servers_of(node: int) -> list[int]:
    """Return the process that forks the workers of a node, unless it is just being replaced."""
    return children_of(node, "respraft: fork server")


def workers_of(node: int) -> list[int]:
    """Return the workers of a node. Each exists only while it runs a long command."""
    return [worker for server in fork_servers_of(node) for worker in children_of(server, "respraft: worker")]


def processor_s_of_descendants(pid: int) -> float:
    """Return the processor time of the descendants of a process, those that have ended included."""

    def ticks() -> list[int] | None:
        # Fields 11 and 12 are the own user and system time. 13 and 14 are those of children that have ended.
        below = descendants_of(pid)
        with contextlib.suppress(OSError):
            found = [int(field) for each in below for field in _fields_of(each)[11:15]]
            return found if descendants_of(pid) == below else None
        return None

    while (living := ticks()) is None:  # One has ended meanwhile, and its time has gone to its parent.
        pass
    return (sum(living) + sum(map(int, _fields_of(pid)[13:15]))) / os.sysconf("SC_CLK_TCK")
