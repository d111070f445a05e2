"""The path of a backup file or directory, with one interface for local disks and object storage."""

import os
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Protocol

from respraft.config import ConfigError
from respraft.config.buckets import SCHEME, bucket_and_key, is_in_bucket
from respraft.presence import exists, is_dir, is_file
from respraft.storage.directory import PARTIAL, make_directory, new_file


class BackupPath(Protocol):
    """Like a `Path`. Its calls block, work on any thread, and raise OSError."""

    def __truediv__(self, name: str) -> BackupPath: ...

    @property
    def name(self) -> str: ...

    @property
    def parent(self) -> BackupPath: ...

    def is_file(self) -> bool: ...

    def is_dir(self) -> bool: ...

    def files(self) -> Iterator[str]:
        """Yield the names of the regular files in a directory. A missing one has none."""

    def sizes(self) -> Mapping[str, int | None]:
        """Return what `files` yields, each with its size if that takes no further request."""

    def folders(self) -> list[str]: ...

    def open(self) -> BinaryIO:
        """Open a file for reading from its beginning to its end."""

    def create(self, size: int | None = None, /) -> AbstractContextManager[BinaryIO]:
        """Write or replace a file of at most about this size. It appears whole and durable, or not at all."""

    def read_bytes(self) -> bytes: ...

    def write_bytes(self, data: bytes) -> None:
        """Do what `create` does."""

    def delete(self) -> None:
        """Remove a file or an empty directory, if it exists."""

    def remove_unfinished(self, pattern: str) -> None:
        """Remove what a killed `create` has left in this directory, of the files whose names match."""


@dataclass(frozen=True, slots=True)
class LocalPath:
    path: Path

    def __str__(self) -> str:
        return str(self.path)

    def __truediv__(self, name: str) -> LocalPath:
        return LocalPath(self.path / name)

    @property
    def name(self) -> str:
        return self.path.name

    @property
    def parent(self) -> LocalPath:
        return LocalPath(self.path.parent)

    def is_file(self) -> bool:
        return is_file(self.path)

    def is_dir(self) -> bool:
        return is_dir(self.path)

    def files(self) -> Iterator[str]:
        return iter(self._names(os.DirEntry.is_file))

    def sizes(self) -> Mapping[str, int | None]:
        return dict.fromkeys(self.files())

    def folders(self) -> list[str]:
        return self._names(os.DirEntry.is_dir)

    def open(self) -> BinaryIO:
        return self.path.open("rb")

    @contextmanager
    def create(self, _size: int | None = None, /) -> Iterator[BinaryIO]:
        make_directory(self.path.parent)
        with new_file(self.path) as file:
            yield file

    def read_bytes(self) -> bytes:
        return self.path.read_bytes()

    def write_bytes(self, data: bytes) -> None:
        with self.create() as file:
            file.write(data)

    def delete(self) -> None:
        with suppress(FileNotFoundError):
            (os.rmdir if self.is_dir() else os.unlink)(self.path)

    def remove_unfinished(self, pattern: str) -> None:
        for name in self.files():
            if re.fullmatch(pattern + re.escape(PARTIAL), name):
                (self / name).delete()

    def _names(self, is_wanted: Callable[[os.DirEntry[str]], bool]) -> list[str]:
        """List without a `stat` of each file, which is a request on a network mount."""
        with suppress(FileNotFoundError), os.scandir(self.path) as found:
            return [e.name for e in found if (not e.is_symlink() or exists(Path(e))) and is_wanted(e)]
        return []


def backup_path(name: str | Path) -> BackupPath:
    """Return the place of a path or a URL, without touching it. Raises ConfigError."""
    if isinstance(name, Path) or not is_in_bucket(name):
        return LocalPath(Path(name))
    try:
        from respraft.backup.object_storage import object_place
    except ImportError as error:
        raise ConfigError(
            f"{SCHEME} needs the package obstore. In the sources of respraft, run: pip install '.[s3]'"
        ) from error
    return object_place(*bucket_and_key(name))
