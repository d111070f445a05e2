"""A backup directory in memory. As in a bucket, a directory exists while it has a file."""

import errno
import io
from collections.abc import Callable, Iterator
from compression import zstd
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, BinaryIO, Final

from respraft.backup.archive import SUMS

ROOT: Final = "saved"


class Store:
    def __init__(self) -> None:
        self.files: dict[str, bytes] = {}
        self.cold: set[str] = set()
        """Files that are listed, but cannot be read now."""
        self.damaged: dict[str, bool] = {}
        """For each, whether its manifest shows that."""
        self.lost: set[str] = set()
        """Files that no node has deleted."""
        self.before: Callable[[str, str], None] = lambda _kind, _path: None
        self.after: Callable[[str, str], None] = lambda _kind, _path: None
        """These get each request, and each change that has taken effect. They may raise OSError."""
        self.user: Any = None
        """The `SimulatedHost` that makes the present request."""
        self.moves = 0
        """How often the operator has copied the files to another address."""

    @property
    def root(self) -> MemoryPath:
        return MemoryPath(self, ROOT)

    def copy(self) -> Store:
        """Return the same files in a store whose requests do not fail."""
        other = Store()
        other.files, other.cold, other.damaged = dict(self.files), set(self.cold), dict(self.damaged)
        other.lost = set(self.lost)
        return other

    def is_sound(self, path: str) -> bool:
        return path in self.files and path not in self.cold and path not in self.damaged

    def lose(self, path: str) -> None:
        self.remove(path)
        self.lost.add(path)

    def remove(self, path: str) -> None:
        self.files.pop(path, None)
        self.damaged.pop(path, None)
        self.cold.discard(path)

    def damage(self, path: str, *, at_end: bool) -> None:
        """Cut a file off. With `at_end`, a backup gets a wrong checksum instead."""
        if path in self.damaged:
            return
        content, is_backup = self.files[path], path.endswith(".backup")
        if at_end and is_backup:
            plain = bytearray(zstd.decompress(content))
            plain[plain.rindex(SUMS.encode()) + 512] ^= 1
            self.files[path] = zstd.compress(plain)
        else:
            self.files[path] = content[:20]
        self.damaged[path] = is_backup and not at_end


@dataclass(frozen=True, slots=True)
class MemoryPath:
    """Implements `BackupPath`."""

    store: Store = field(compare=False, repr=False)
    path: str

    def __str__(self) -> str:
        return self.path

    def __truediv__(self, name: str) -> MemoryPath:
        return MemoryPath(self.store, f"{self.path}/{name}")

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2]

    @property
    def parent(self) -> MemoryPath:
        return MemoryPath(self.store, self.path.rpartition("/")[0])

    def is_file(self) -> bool:
        self.store.before("HEAD", self.path)
        return self.path in self.store.files

    def is_dir(self) -> bool:
        return bool(self._below())

    def files(self) -> Iterator[str]:
        return iter(self.sizes())

    def sizes(self) -> dict[str, int]:
        return {name: len(self.store.files[f"{self}/{name}"]) for name in self._below() if "/" not in name}

    def folders(self) -> list[str]:
        return sorted({name.partition("/")[0] for name in self._below() if "/" in name})

    def open(self) -> BinaryIO:
        return io.BytesIO(self.read_bytes())

    @contextmanager
    def create(self, _size: int | None = None, /) -> Iterator[BinaryIO]:
        file = io.BytesIO()
        yield file
        self.write_bytes(file.getvalue())

    def read_bytes(self) -> bytes:
        self.store.before("GET", self.path)
        if self.path not in self.store.files:
            raise OSError(errno.ENOENT, "NoSuchKey")
        if self.path in self.store.cold:
            raise OSError(errno.EACCES, "InvalidObjectState")
        return self.store.files[self.path]

    def write_bytes(self, data: bytes) -> None:
        self.store.before("PUT", self.path)
        self.store.remove(self.path)
        self.store.files[self.path] = data
        self.store.after("PUT", self.path)

    def delete(self) -> None:
        self.store.before("DELETE", self.path)
        self.store.remove(self.path)
        self.store.after("DELETE", self.path)

    def remove_unfinished(self, pattern: str) -> None:
        """Do nothing: a file appears whole."""

    def _below(self) -> list[str]:
        self.store.before("LIST", self.path)
        prefix = f"{self.path}/"
        return sorted([path[len(prefix) :] for path in self.store.files if path.startswith(prefix)])
