"""Locks the data directory of a node, and changes files durably. `files.py` says what the directory has.

Code that creates a directory also syncs its parent: RocksDB syncs the content of its directory, but not the
entry that names the directory.
"""

import errno
import fcntl
import io
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, BinaryIO, Final

from respraft.presence import is_dir
from respraft.shell import shell_words
from respraft.storage.files import File, filled
from respraft.storage.interface import DirectoryInUse, StorageFailed

PARTIAL: Final = ".partial"
"""End of a file's name while it is being written."""

UNSYNCED_BYTES_MAX: Final = 16 << 20
"""How much of a new file may wait in memory for the disk."""


class DataDirectory:
    """A data directory that this process has locked."""

    def __init__(self, path: Path) -> None:
        """Create the directory if it does not exist, and lock it.

        Raises:
            DirectoryInUse: Another process uses the directory.
            StorageFailed: The directory cannot be created or opened.
        """
        self._pid = os.getpid()
        self.path = path.absolute()
        self.raft = self.path / File.LOG
        self.mark = self.path / File.LOG_MARK
        try:
            make_directory(self.path)
            self._lock = os.open(self.path / File.LOCK, os.O_RDWR | os.O_CREAT, 0o600)
        except OSError as error:
            raise StorageFailed(f"data directory {self.path}: {error.strerror}") from error
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            os.close(self._lock)
            raise DirectoryInUse(
                f"data directory {self.path} is in use by another process. "
                f"`fuser {shell_words(self.path.absolute() / File.LOCK)}` shows which one. Each node needs "
                "its own directory: stop that process, or correct node.data_dir (--dir)"
            ) from error

    def close(self) -> None:
        """Unlock the directory, although a forked child may still have the descriptor."""
        if os.getpid() == self._pid:
            fcntl.flock(self._lock, fcntl.LOCK_UN)
        os.close(self._lock)


class _SteadyFile(io.FileIO):
    """A file that is synced again and again while it is written.

    Otherwise the kernel buffers gigabytes, and writes them at once. The log of a node on the same disk then
    waits for seconds.
    """

    _unsynced = 0

    def write(self, data: Any, /) -> int:
        """See `io.FileIO`. This may take long, so write large files on a thread."""
        written = super().write(data)
        self._unsynced += written
        if self._unsynced >= UNSYNCED_BYTES_MAX:
            self._unsynced = 0
            os.fdatasync(self.fileno())
        return written


class MountedFile(OSError):
    """A file cannot be replaced, because it is a mount point. The text has the remedy."""


@contextmanager
def replacing(path: Path) -> Iterator[None]:
    """Explain the failure of a step that replaces a file, if that is mounted into a container."""
    try:
        yield
    except OSError as error:
        # The directory around a mounted file is often not writable, so that the rename is never reached.
        is_shut = error.errno in (errno.EROFS, errno.EACCES)
        if error.errno == errno.EBUSY or (is_shut and os.path.ismount(path)):
            text = (
                f"{path.name} is a mount point, so it cannot be replaced. Mount the directory, not the file"
            )
            raise MountedFile(error.errno, text) from error
        raise


@contextmanager
def new_file(path: Path, mode: int = 0o600) -> Iterator[BinaryIO]:
    """Write a file that gets its name when it is complete and durable. By default, it is private.

    If the caller raises an exception, nothing is left. An existing file is replaced. Raises OSError.
    """
    unnamed = path.with_name(path.name + PARTIAL)
    with replacing(path):
        descriptor = os.open(unnamed, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, mode)
    try:
        with io.BufferedWriter(_SteadyFile(descriptor, "wb")) as file:
            yield file
            file.flush()
            os.fsync(file.fileno())
        with replacing(path):
            unnamed.rename(path)
    except BaseException:
        unnamed.unlink(missing_ok=True)
        raise
    sync_directory(path.absolute().parent)


def touch_durably(path: Path, mode: int = 0o666) -> None:
    """Create an empty file that survives a power failure. Raises OSError."""
    path.touch(mode)
    sync_directory(path.parent)


def unlink_durably(path: Path) -> None:
    """Remove a file, if it exists, so that no power failure brings it back. Raises OSError."""
    path.unlink(missing_ok=True)
    sync_directory(path.parent)


def make_directory(path: Path) -> None:
    """Make a durable directory that only its owner can enter. An existing directory stays as it is."""
    missing = [step for step in (path, *path.parents) if not is_dir(step)]
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    for step in reversed(missing):
        sync_directory(step.parent)


def time_in_name() -> str:
    """Return the present time, as a part of a file's name."""
    return datetime.now(UTC).strftime("%Y-%m-%dT%H-%M-%S.%f")[:-3] + "Z"


def dated_directory(parent: Path, name: str) -> Path:
    """Make a durable directory whose name ends with the present time. Raises OSError."""
    path = parent / filled(name, time_in_name())
    path.mkdir(mode=0o700)
    sync_directory(parent)
    return path


def lacks_hard_links(path: Path) -> bool:
    """Return whether the file system of a locked data directory refuses hard links."""
    link = path / File.LOCK_LINK
    try:
        link.unlink(missing_ok=True)
        link.hardlink_to(path / File.LOCK)
    except OSError as error:
        return error.errno not in (errno.ENOSPC, errno.EDQUOT)
    with suppress(OSError):
        link.unlink()
    return False


def sync_file(path: Path) -> None:
    """Make the content of a file survive a power failure. Raises OSError."""
    with path.open("rb") as file:
        os.fsync(file.fileno())


def sync_directory(path: Path) -> None:
    """Make the names in a directory survive a power failure. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
