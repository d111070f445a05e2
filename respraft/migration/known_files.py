"""What a data directory remembers of the files of Redis in it.

    DIR/saving/written.json   those that the node has written. Any other one is set aside, not replaced
    DIR/saving/found.json     those that were there at the load, or at the upgrade from 0.6.0
    DIR/saving/renews         the node may save by itself. Directories of 0.6.0 lack it
    DIR/saving/complete       the node is stopped, and the files had all of its writes then
    DIR/saving/unfinished     exists from the beginning of a client's save until one succeeds
    DIR/exported.json         what `respraft export` has put here, until the next save

A file in none of these lists was put back, or written by a Redis. No clock decides that.
"""

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from respraft.config import Config
from respraft.migration.redis_directory import hand_over
from respraft.presence import exists
from respraft.storage.directory import make_directory, new_file
from respraft.storage.files import File
from respraft.storage.notes import ANY_FAILURE, Note

_TAIL_BYTES: Final = 32
"""The end of an RDB file has its checksum."""


class _Stamp(msgspec.Struct):
    size: int
    modified_ns: int
    tail: bytes = b""
    home_ns: int = 0
    """The time of the lock file. If it differs, a copy of the directory has changed all times."""

    def has_content_of(self, other: _Stamp) -> bool:
        return (self.size, self.tail) == (other.size, other.tail)

    def is_among(self, others: Iterable[_Stamp]) -> bool:
        return any(
            (self.size, self.modified_ns) == (each.size, each.modified_ns)
            or (self.home_ns != each.home_ns and self.has_content_of(each))
            for each in others
        )


class _Export(msgspec.Struct):
    file: _Stamp
    newest: int


WRITTEN_NOTE: Final = Note("written.json", list[_Stamp], ignores=ANY_FAILURE)
FOUND_NOTE: Final = Note("found.json", list[_Stamp], ignores=ANY_FAILURE)
EXPORTED_NOTE: Final = Note(File.EXPORTED, _Export, ignores=ANY_FAILURE)


class Marker:
    """An empty file. A disk that cannot have it fails the save too."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def __bool__(self) -> bool:
        return os.path.lexists(self._path)

    def set(self) -> None:
        with suppress(OSError):
            self._path.parent.mkdir(mode=0o700, exist_ok=True)
            self._path.touch(0o600)

    def clear(self) -> None:
        with suppress(OSError):
            self._path.unlink()


class KnownFiles:
    """Methods that write a note raise OSError."""

    def __init__(self, data_dir: Path, future: Path | None = None) -> None:
        """A load writes the notes into its result, the `future` content of the directory."""
        self._data_dir = data_dir
        self._notes = notes = (future or data_dir) / File.SAVING
        self._written = WRITTEN_NOTE.read(notes) or []
        self._found = FOUND_NOTE.read(notes)
        self.renews: Final = Marker(notes / "renews")
        self.complete: Final = Marker(notes / "complete")
        self.unfinished: Final = Marker(notes / "unfinished")

    @property
    def has_found(self) -> bool:
        return self._found is not None

    @property
    def written_s(self) -> int:
        """The Unix time of the last save. 0: there was none."""
        return self._written[-1].modified_ns // 10**9 if self._written else 0

    def may_renew(self, config: Config) -> bool:
        has_run = any(os.path.lexists(self._data_dir / name) for name in (File.ACTIVITY, File.LOADED_FILES))
        return bool(self.renews) or config.storage.renew_files or not has_run

    def is_own(self, path: Path) -> bool:
        return any(each.is_among(self._written) for each in self._stamps([path]))

    def is_foreign(self, path: Path) -> bool:
        return any(
            not each.is_among([*self._written, *(self._found or ())])
            and not ((export := EXPORTED_NOTE.read(self._data_dir)) and each.has_content_of(export.file))
            for each in self._stamps([path])
        )

    def exported_for(self) -> int:
        """Return the newest RDB version that an export since the last save has allowed. 0: there was none."""
        return export.newest if (export := EXPORTED_NOTE.read(self._data_dir)) else 0

    def note_found(self, paths: Iterable[Path]) -> None:
        self._found = self._stamps(paths)
        self._write(FOUND_NOTE, self._found)

    def note_written(self, present: Iterable[Path], new: Iterable[Path]) -> None:
        """Call this before the new files replace the present ones, because a kill may come between."""
        written = self._stamps([*filter(self.is_own, present), *new])
        self._write(WRITTEN_NOTE, written)
        self._written = written

    def note_replaced(self, present: list[Path]) -> None:
        """Forget the files that are gone. `cp -p` and `mv` would put one back with its old time."""
        others = [each for each in present if not (self.is_own(each) or self.is_foreign(each))]
        if others or self._found:
            self.note_found(others)
        self.note_written(present, [])
        (self._data_dir / File.EXPORTED).unlink(missing_ok=True)

    def disown(self, present: list[Path], *, are_foreign: bool) -> None:
        """The node has lost its data, so its former saves may be the last copy."""
        if self._written or self._found:
            self.note_found([] if are_foreign else [each for each in present if not self.is_foreign(each)])
            self.note_written([], [])

    def note_export(self, path: Path, newest: int) -> None:
        """Tell a node in this directory that a file has its current data."""
        if exists(self._data_dir / File.LOG_MARK):
            for stamp in self._stamps([path]):
                with new_file(self._data_dir / File.EXPORTED) as file:
                    hand_over(file.fileno(), (self._data_dir / File.LOG_MARK).stat(), 0o600)
                    file.write(EXPORTED_NOTE.encode(_Export(stamp, newest)))

    def _write(self, note: Note[list[_Stamp]], stamps: list[_Stamp]) -> None:
        make_directory(self._notes)
        note.write(self._notes, stamps)

    def _stamps(self, paths: Iterable[Path]) -> list[_Stamp]:
        """Return those of the files that exist."""
        stamps = []
        for path in paths:
            with suppress(OSError):
                status = path.stat()
                stamps.append(stamp := _Stamp(status.st_size, status.st_mtime_ns))
                with path.open("rb") as file:
                    file.seek(max(0, stamp.size - _TAIL_BYTES))
                    stamp.tail = file.read(_TAIL_BYTES)
                stamp.home_ns = (self._data_dir / File.LOCK).stat().st_mtime_ns
        return stamps
