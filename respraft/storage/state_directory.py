"""The directories of states in a data directory.

A state that arrives from another node gets the next number. It becomes the current state when the log names
it, and it is durable by then. A crash may leave other directories behind. The next start removes them,
but only if the current state is there: otherwise one of them may be the only copy of the data. It spares
the files of an interrupted transfer, which releases before 0.8.0 remove too.
"""

import shutil
from pathlib import Path

from respraft.presence import exists, is_dir, matching
from respraft.storage.directory import (
    make_directory,
    sync_directory,
    sync_file,
    touch_durably,
    unlink_durably,
)
from respraft.storage.files import File


class StateDirectories:
    """The states of one data directory. All methods may raise OSError."""

    def __init__(self, data_dir: Path) -> None:
        self._states = data_dir / File.STATES
        self._checkpoints = data_dir / File.CHECKPOINTS
        self._workers = data_dir / File.WORKERS

    def path(self, number: int) -> Path:
        """Return the directory of state `number`. It may not exist yet."""
        return self._states / str(number)

    def numbered(self) -> list[Path]:
        """Return the current state, and those that a crash has left."""
        return _numbered(self._states)

    def with_rows(self) -> list[Path]:
        """Return the states and the copies of states that have rows on disk."""
        parents = (self._states, self._checkpoints, self._workers)
        numbered = [path for parent in parents for path in _numbered(parent)]
        places = [place for path in numbered for place in (path, path / File.STATES)]
        return [place for place in places if matching(place, "*.sst")]

    def checkpoints(self) -> list[Path]:
        """Return the copies of the state for other nodes, backups and workers."""
        return _numbered(self._checkpoints) + [path / File.STATES for path in _numbered(self._workers)]

    def interrupted(self, current: int) -> int:
        """Return the number of the last state that has begun to arrive after `current`; 0: there is none."""
        last = _next(self._states) - 1
        return last if last > current and any(self.path(last).iterdir()) else 0

    def clean(self, *spared: int) -> list[Path]:
        """Remove and return all directories except those of these states."""
        left_over = [path for path in _numbered(self._states) if path not in map(self.path, spared)]
        left_over += _numbered(self._checkpoints) + _numbered(self._workers)
        left_over += matching(self._checkpoints, "[0-9]*.tmp")  # RocksDB builds a checkpoint under this name.
        for path in left_over:
            remove_state(path)
        return left_over

    def new_state(self) -> tuple[int, Path]:
        """Create an empty directory for a state that arrives. Return its number and path."""
        number = _next(self._states)
        path = self.path(number)
        make_directory(path)
        return number, path

    def new_checkpoint(self) -> Path:
        """Return the path for the next checkpoint. The directory itself does not exist yet."""
        make_directory(self._checkpoints)
        return self._checkpoints / str(_next(self._checkpoints))

    def seal(self, number: int) -> None:
        """Make a state that has arrived durable. Each file with content was synced by its last write."""
        path = self.path(number)
        for file in sorted(path.iterdir()):
            if not file.stat().st_size:
                sync_file(file)
        sync_directory(path)
        sync_directory(self._states)

    def free_bytes(self) -> int:
        """Return the free disk space for this process's user."""
        make_directory(self._states)
        return shutil.disk_usage(self._states).free


def mark_wrong(data_dir: Path) -> None:
    """Note that the current state is wrong, so that a restart does not forget it. Raises OSError."""
    touch_durably(data_dir / File.WRONG_STATE, 0o600)


def is_marked_wrong(data_dir: Path) -> bool:
    """Return whether the current state is wrong."""
    return exists(data_dir / File.WRONG_STATE)


def unmark_wrong(data_dir: Path) -> None:
    """Note that another state has replaced the wrong one. Raises OSError."""
    unlink_durably(data_dir / File.WRONG_STATE)


def remove_state(path: Path) -> None:
    """Remove a state or a checkpoint. This can take long."""
    shutil.rmtree(path)


def _numbered(parent: Path) -> list[Path]:
    """Return the subdirectories whose names are numbers."""
    if not is_dir(parent):
        return []
    return sorted(path for path in parent.iterdir() if path.name.isdigit() and is_dir(path))


def _next(parent: Path) -> int:
    return max((int(path.name) for path in _numbered(parent)), default=0) + 1
