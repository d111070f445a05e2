"""The RDB file that SAVE keeps in a node's data directory, and the worker's job that writes an RDB file.

    DIR/dump.rdb              the dump, or `storage.dbfilename`
    DIR/saving/written.json   identifies the dumps of this node. Any other one is set aside, not replaced
    DIR/saving/unfinished     exists from the beginning of a save until one succeeds

A new file grows inside the checkpoint that it is made of. So whatever removes that also removes the file.
"""

import errno
import gc
import os
import shutil
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple, cast

import msgspec

from respraft.config import MIB, Config
from respraft.migration.export import export, export_libraries
from respraft.migration.exported import Exported
from respraft.migration.redis_directory import hand_over, keep
from respraft.storage.directory import make_directory, new_file, sync_directory
from respraft.storage.state_interface import StateStore

SPARE_BYTES: Final = 32 * MIB
"""What an RDB file leaves free above `storage.free_bytes_min`, for the node's writes meanwhile."""

NICENESS: Final = 3
"""On top of that of a worker. An export then gets a third as much of a busy processor as its node."""


class _Written(msgspec.Struct):
    size: int
    modified_ns: int


class DumpFile:
    def __init__(self, config: Config) -> None:
        directory = config.node.data_dir.absolute()
        self.path: Final = directory / config.storage.rdb_name
        self._storage = config.storage
        self._note = directory / "saving" / "written.json"
        self._unfinished = self._note.with_name("unfinished")
        self._written: list[_Written] = []
        with suppress(OSError, msgspec.DecodeError):
            self._written = msgspec.json.decode(self._note.read_bytes(), type=list[_Written])

    def is_wanted(self) -> bool:
        return bool(self._storage.dbfilename) or os.path.lexists(self.path)

    def is_unfinished(self) -> bool:
        return os.path.lexists(self._unfinished)

    def modified_s(self) -> int:
        """Return the time of the dump. Without one: that of the last save, or of the node's first start."""
        with suppress(OSError):
            return self.path.stat().st_mtime_ns // 10**9
        if self._written:
            return self._written[-1].modified_ns // 10**9
        with suppress(OSError):
            return int(self.path.with_name("lock").stat().st_mtime)
        return 0

    def is_own(self) -> bool:
        return bool(self._own())

    def begin(self) -> None:
        with suppress(OSError):  # Then the save fails too.
            self._unfinished.parent.mkdir(mode=0o700, exist_ok=True)
            self._unfinished.touch(0o600)

    def replace(self, new: Path) -> Path | None:
        """Make a file the dump. Return where a foreign one was set aside. Blocks, and raises OSError."""
        with new.open("rb") as file:
            with suppress(FileNotFoundError):
                old = self.path.stat()
                hand_over(file.fileno(), old, old.st_mode & 0o666)
            os.fsync(file.fileno())
        status = new.stat()
        written = [*self._own(), _Written(status.st_size, status.st_mtime_ns)]
        make_directory(self._note.parent)
        with new_file(self._note) as note:  # It has both, because a kill may come before the rename.
            note.write(msgspec.json.encode(written))
        aside = None
        if self.path.exists() and not self.is_own():
            aside = keep(self.path, lambda size: check_room(new, self._storage.free_bytes_min, size))
        new.rename(self.path)
        self._written = written
        sync_directory(self.path.parent)
        self._unfinished.unlink(missing_ok=True)
        return aside

    def _own(self) -> list[_Written]:
        try:
            status = self.path.stat()
        except OSError:
            return []
        present = _Written(status.st_size, status.st_mtime_ns)
        return [present] if present in self._written else []


def check_room(path: Path, free_bytes_min: int, size: int = 0) -> None:
    """Raise OSError unless so many more bytes fit on the disk of a path."""
    if shutil.disk_usage(path).free - size < (least := free_bytes_min + SPARE_BYTES):
        raise OSError(
            errno.ENOSPC,
            f"the disk is short of space: the RDB file must leave {least // MIB} MiB free, for "
            "storage.free_bytes_min. Make room, or run `respraft export` on another host",
        )


def write_rdb(path: Path, free_bytes_min: int, only_libraries: bool, store: StateStore) -> Exported | OSError:
    """Runs in a worker."""
    gc.enable()
    with suppress(OSError):  # A sandbox may forbid it.
        os.nice(NICENESS)
    try:
        with new_file(path) as file:
            sparing = cast(BinaryIO, _SparingFile(file, path.parent, free_bytes_min))
            return export_libraries(store, sparing) if only_libraries else export(store, sparing)
    except OSError as error:
        return error


class _SparingFile(NamedTuple):
    file: BinaryIO
    directory: Path
    free_bytes_min: int

    def write(self, data: bytes) -> int:
        check_room(self.directory, self.free_bytes_min, len(data))
        return self.file.write(data)
