"""Stores which log entries and reads may have crashed this node, for its next start."""

import contextlib
import os
import struct
from collections.abc import Sequence
from pathlib import Path
from typing import Final
from zlib import crc32

import msgspec

from respraft.replica.bad_entries.ruling import Blame, Death, Mark
from respraft.storage.files import File
from respraft.storage.interface import StorageFailed
from respraft.storage.notes import ANY_FAILURE, Note

SUSPECTS_NOTE: Final = Note(
    File.SUSPECTS,
    list[Mark],
    refusal="{path} is damaged ({error}), so this node does not know what it has promised to its peers. Run "
    "`respraft repair --rejoin --even-if-whole`. On a single node, delete the file",
)
DEATHS_NOTE: Final = Note(File.DEATHS, list[Death], ignores=ANY_FAILURE)

_HEAD: Final = struct.Struct("<II")
"""The length and the checksum of the blame. A count of the writes follows that."""


class TraceFile:
    """See `Trace`. It has no content while it is half written, or cannot be written."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._writes = 0

    def write(self, blame: Blame | None) -> None:
        data = msgspec.msgpack.encode(blame)
        self._writes += 1
        with contextlib.suppress(OSError):
            descriptor = os.open(self._path, os.O_WRONLY | os.O_CREAT, 0o600)
            try:
                os.write(descriptor, _HEAD.pack(len(data), crc32(data)) + data + b"%d" % self._writes)
            finally:
                os.close(descriptor)

    def read(self) -> Blame | None:
        try:
            content = self._path.read_bytes()
            length, checksum = _HEAD.unpack_from(content)
        except OSError, struct.error:
            return None
        data = content[_HEAD.size : _HEAD.size + length]
        blame: Blame | None = (
            msgspec.msgpack.decode(data, type=Blame | None) if data and crc32(data) == checksum else None
        )
        return blame

    def progress(self) -> int:
        try:
            return crc32(self._path.read_bytes())
        except OSError:
            return 0


class MarkFile:
    """See `MarkStore`. There is no file without a mark."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self.trace: Final = TraceFile(data_dir.absolute() / File.WORKERS / "trace")

    def load(self) -> list[Mark]:
        """Raises StartRefused and OSError."""
        return SUSPECTS_NOTE.read(self._data_dir) or []

    def save(self, marks: Sequence[Mark]) -> None:
        try:
            if marks:
                SUSPECTS_NOTE.write(self._data_dir, list(marks))
            else:
                SUSPECTS_NOTE.remove(self._data_dir)
        except OSError as error:
            raise StorageFailed(f"cannot write {self._data_dir / File.SUSPECTS}: {error}") from error

    def load_deaths(self) -> list[Death]:
        return DEATHS_NOTE.read(self._data_dir) or []

    def save_deaths(self, deaths: Sequence[Death]) -> None:
        with contextlib.suppress(OSError):
            DEATHS_NOTE.write(self._data_dir, list(deaths))
