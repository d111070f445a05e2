"""Places in which tests store a Raft log, and data directories as a crash leaves them."""

import contextlib
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Final

from respraft.raft.message import Entry, HardState
from respraft.storage.interface import LogStore
from respraft.storage.log import RocksLog, open_log
from respraft.storage.log_memory import MemoryLog
from respraft.testing import STARTS_MAX, LogHome, entry
from tests.simulation.log_disk import LogDisk, open_disk_log

NODE: Final = 3
CLUSTER: Final = "demo"


class MemoryHome(LogHome):
    """A `MemoryLog`, which survives a crash here."""

    def __init__(self) -> None:
        self._log = MemoryLog()

    def open(self) -> LogStore:
        return self._log

    def crash(self) -> None:
        pass


class DiskHome(LogHome):
    """A simulated disk."""

    def __init__(self) -> None:
        self._disk = LogDisk()

    def open(self) -> LogStore:
        return open_disk_log(self._disk, 0, "")

    def crash(self) -> None:
        self._disk.crash()


class DirectoryHome(LogHome):
    """A data directory. A crash is a copy of the directory while its log is open, as SIGKILL leaves it."""

    def __init__(self, path: Path) -> None:
        self._path = path / "life-1"
        self._lives = 1
        self._opened: list[RocksLog] = []

    def open(self) -> LogStore:
        log = open_log(self._path, 0, "")
        self._opened.append(log)
        return log

    def crash(self) -> None:
        self._lives += 1
        # Each start creates a file. After more starts RocksDB would begin to merge them.
        assert self._lives <= STARTS_MAX
        self._path = copy_of_one_moment(self._path, self._path.with_name(f"life-{self._lives}"))

    def close(self) -> None:
        """Close all logs."""
        for log in self._opened:
            log.close()


def copy_of_one_moment(path: Path, target: Path) -> Path:
    """Copy a directory in use. If a compaction adds or removes a file meanwhile, try again."""
    for _ in range(100):
        before = sorted(path.rglob("*"))
        with contextlib.suppress(shutil.Error):
            shutil.copytree(path, target)
            if sorted(path.rglob("*")) == before:
                return target
        shutil.rmtree(target)
    raise AssertionError(f"the files in {path} change all the time")


def filled_directory(
    path: Path, count: int, payload: Callable[[int], bytes], *, cut: bool = False
) -> list[Entry]:
    """Create a data directory as SIGKILL leaves it, after `count` appends of one entry each.

    The first half of the entries is in a file of RocksDB, and the second half in its write-ahead log. With
    `cut`, entries are removed in both halves: first an eighth of all entries, then four more. Return the
    remaining entries.
    """
    written = [entry(index, 1 + index // 50, payload(index)) for index in range(1, count + 1)]
    work = path.with_name(path.name + "-work")
    half, cuts = count // 2, (count // 8 + 1, count // 8 + 5) if cut else (0, 0)
    _append(work, written[:half], cuts[0]).close()
    log = _append(work, written[half:], cuts[1])
    copy_of_one_moment(work, path)
    log.close()
    shutil.rmtree(work)
    return written[max(0, cuts[1] - 1) :]


def _append(path: Path, written: list[Entry], first_index: int) -> RocksLog:
    """Append entries one by one. In the middle, remove those below `first_index`."""
    log = open_log(path, NODE, CLUSTER)
    for count, one in enumerate(written):
        cut = first_index if count == len(written) // 2 else 0
        log.append(HardState(one.term, 1, one.index - 1), [one], first_index=cut)
    return log
