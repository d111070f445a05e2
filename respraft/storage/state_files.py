"""The files of a state, which one node sends and another one receives.

The sender reads them from a checkpoint, whose files never change. The receiver opens the state only after it
has checked every byte and made it durable.
"""

import contextlib
import os
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import BinaryIO, Final

from rocksdict import AccessType

from respraft.presence import exists, is_dir, is_file
from respraft.storage.interface import StorageFailed
from respraft.storage.rocksdb import open_database
from respraft.storage.state import refuse_damage, state_options
from respraft.storage.state_directory import StateDirectories, remove_state

_READ_BYTES: Final = 8 << 20
"""Memory for a state that is opened for one row."""

FREE_BYTES_MIN: Final = 256 << 20
"""Disk space that must stay free beside a state that arrives, because the log grows meanwhile."""


class StateFiles:
    """Reads the files of a checkpoint. Any thread may use it. All methods may raise OSError."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def sizes(self) -> list[tuple[str, int]]:
        """Return the name and size of each file, sorted by name."""
        return [(file.name, file.stat().st_size) for file in sorted(self.path.iterdir()) if is_file(file)]

    def read(self, name: str, offset: int, size: int) -> bytes:
        """Return up to `size` bytes of a file. There are fewer at its end."""
        with (self.path / name).open("rb") as file:
            return os.pread(file.fileno(), size, offset)


def pinned_bytes(checkpoints: Iterable[Path], state: Path) -> int:
    """Return the size of the files of checkpoints that are no hard links to files of the state.

    Only these files need a system call each. Any file or directory may be deleted meanwhile.
    """
    files = {file.inode(): file for path in checkpoints for file in _with_rows(path)}
    for file in _with_rows(state) if files else ():
        files.pop(file.inode(), None)
    total = 0
    for file in files.values():
        with contextlib.suppress(OSError):
            total += file.stat().st_size
    return total


def reusable_files(directory: Path) -> dict[str, int]:
    """Return the sizes of the files of an interrupted transfer that another one may complete or correct.

    Only table and blob files count, so that no mixture of two snapshots can be opened. A file with another
    link belongs to somebody else too.
    """
    found = {}
    for file in _with_rows(directory):
        with contextlib.suppress(OSError):
            if file.is_file(follow_symlinks=False) and file.stat().st_nlink == 1:
                found[file.name] = file.stat().st_size
    return found


def _with_rows(directory: Path) -> list[os.DirEntry[str]]:
    try:
        with os.scandir(directory) as files:
            return [file for file in files if file.name.endswith((".sst", ".blob"))]
    except OSError:
        return []


class ArrivingState:
    """Writes the files of a state that arrives. All methods may raise OSError."""

    def __init__(
        self,
        states: StateDirectories,
        files: list[tuple[str, int]],
        interrupted: int = 0,
        kept: Mapping[str, int] = {},
    ) -> None:
        """Prepare a directory for the state, in which all files are empty or kept.

        Args:
            states: Where to create the directory.
            files: Name and size of each file. The names contain no path.
            interrupted: The state of an interrupted transfer, whose place this one takes; 0: none.
            kept: The sizes of its files that stay.

        Raises:
            OSError: The disk is full, or fails.
        """
        if interrupted:
            _remove_all_but(states.path(interrupted), kept)
        size, free = sum(size for _, size in files) - sum(kept.values()), states.free_bytes()
        if size + FREE_BYTES_MIN > free:
            raise OSError(
                f"not enough disk space for a snapshot: {free} bytes are free, but {size + FREE_BYTES_MIN} "
                f"are needed. Free {size + FREE_BYTES_MIN - free} bytes in {states.path(1).parent}"
            )
        self._states = states
        self._file: BinaryIO | None = None
        self.number, self.path = (interrupted, states.path(interrupted)) if kept else states.new_state()
        for name, _ in files:
            (self.path / name).touch(0o600)

    def write(self, name: str, offset: int, data: bytes, last: bool) -> None:
        """Write the next bytes of a file. The `last` ones make the file durable and close it."""
        if self._file is None:
            self._file = (self.path / name).open("r+b", buffering=0)
        view = memoryview(data)
        while view:
            written = os.pwrite(self._file.fileno(), view, offset)
            view, offset = view[written:], offset + written
        if last:
            os.fsync(self._file.fileno())
            self.close()

    def seal(self) -> None:
        """Make the state durable."""
        self._states.seal(self.number)

    def discard(self) -> None:
        """Remove the state."""
        self.close()
        with contextlib.suppress(FileNotFoundError):
            remove_state(self.path)

    def close(self) -> None:
        """Stop writing. The files stay."""
        if self._file is not None:
            self._file.close()
            self._file = None


def _remove_all_but(directory: Path, kept: Mapping[str, int]) -> None:
    if not kept:
        with contextlib.suppress(FileNotFoundError):
            remove_state(directory)
        return
    for path in sorted(directory.iterdir(), reverse=True):  # CURRENT goes before the files with rows.
        if is_dir(path):
            remove_state(path)
        elif path.name not in kept:
            path.unlink()


def read_stopped(data_dir: Path, number: int, key: bytes) -> bytes | None:
    """Return one row of state `number` in the data directory of a stopped node. See `read_row`."""
    return read_row(StateDirectories(data_dir).path(number), key)


def read_row(path: Path, key: bytes) -> bytes | None:
    """Return one row of a state or a checkpoint that nobody has opened.

    It changes nothing. When RocksDB opens a database for writing, it deletes the files that it does not know.

    Raises:
        StartRefused, StorageFailed: The state is damaged, or cannot be read.
    """
    refuse_damage(path)
    try:
        if not exists(path / "CURRENT"):
            return None
        options = state_options(_READ_BYTES, _READ_BYTES)
        options.set_skip_stats_update_on_db_open(True)
        with contextlib.closing(open_database(path, options, AccessType.read_only(False))) as database:
            value: bytes | None = database.get(key)
    except Exception as error:
        raise StorageFailed(f"cannot open the state database {path}: {error}") from error
    return value
