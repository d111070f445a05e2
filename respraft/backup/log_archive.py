"""The files in which a node archives its applied log entries, beside its scheduled backups.

    archive/HISTORY/node-N/AFTER/AFTER_LAST_UNTIL_OFFSET.entries    a *segment*: consecutive entries
    archive/HISTORY/node-N/decisions/STAMP.entries                  a ruling, or what `respraft skip` has left

A file is one zstd frame with a checksum, around the msgpack of `_Content`. It never changes. The names
say all that is needed to choose files (`Segment`). A folder has the name of its first segment. After
`FOLDER_FILES` of them the next entry ends it, so that no reader has all names in memory.

A segment without entries is a *proof* that nothing was written. The next segment replaces it, if the place
allows deletions.

A decision changes how an *earlier* entry is applied. So a replay reads all decisions before it begins.

All functions block, and raise OSError if the place fails.
"""

import re
from collections.abc import Iterator, Sequence
from compression import zstd
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from respraft.backup.archive import COMPRESSION, BadBackup
from respraft.backup.paths import BackupPath
from respraft.backup.points import Stamp
from respraft.raft.message import Entry

FORMAT: Final = 1
ARCHIVE: Final = "archive"

FOLDER_FILES: Final = 1000

CONTENT_BYTES_MAX: Final = 4 << 30
"""More than a segment with the largest entry has."""

QUIET_MS: Final = 20_000
IDLE_MS: Final = 60_000
"""A node whose archive proves that nothing was logged for QUIET_MS renews that proof only each IDLE_MS."""

BEGINNING: Final = Stamp(0, 0)
END: Final = Stamp(1 << 62, 0)

_DECISIONS: Final = "decisions"
_SUFFIX: Final = ".entries"
_STAMP: Final = r"([0-9]{1,14})-([0-9]{1,20})"
_SEGMENT: Final = re.compile(rf"{_STAMP}_{_STAMP}_([0-9]{{1,14}})_(-?[0-9]{{1,14}})\.entries")


class Segment(NamedTuple):
    """The name of a segment. One without entries says that nothing was written up to a time."""

    after: Stamp
    """The entry in front of its first one."""
    last: Stamp
    until_ms: int
    """No later entry has a write that was acknowledged before this time."""
    offset_ms: int
    """Unix time less the log's time, after its last entry. No other entry in it changes that."""

    @property
    def name(self) -> str:
        return f"{_name_of(self.after)}_{_name_of(self.last)}_{self.until_ms}_{self.offset_ms}{_SUFFIX}"

    def replaces(self, proof: Segment) -> bool:
        """Tell whether it covers all that an earlier proof does. After a gap it does not."""
        return self != proof and self.after == proof.last and self.until_ms >= proof.until_ms

    @classmethod
    def named(cls, name: str) -> Segment | None:
        if not (found := _SEGMENT.fullmatch(name)):
            return None
        after_ms, after, last_ms, last, until_ms, offset_ms = map(int, found.groups())
        return cls(Stamp(after_ms, after), Stamp(last_ms, last), until_ms, offset_ms)


class _Content(msgspec.Struct):
    format: int
    history: str
    name: str
    offset_ms: int
    """In front of the first entry."""
    entries: list[Entry]


def unpack_entries(packed: bytes, file: BackupPath, history: str) -> tuple[list[Entry], int]:
    """Return the entries of a file, and the offset of Unix time in front of them. Raises BadBackup."""
    try:
        content = msgspec.msgpack.decode(_decompressed(packed, file), type=_Content)
    except (zstd.ZstdError, msgspec.DecodeError) as error:
        raise BadBackup(f"{file} is damaged ({error})") from error
    if content.format > FORMAT:
        raise BadBackup(f"a newer respraft has written {file}, in format {content.format}")
    if (content.history, content.name) != (history, file.name):
        raise BadBackup(f"{file} is a foreign file: it is {content.name} of the history {content.history}")
    return content.entries, content.offset_ms


def _decompressed(packed: bytes, file: BackupPath) -> bytes:
    """Return the content of the first frame. `zstd.decompress` would take more frames, of any size."""
    try:
        size = zstd.get_frame_info(packed).decompressed_size
    except zstd.ZstdError:
        raise BadBackup(f"{file} is damaged: it does not begin like a file of the archive") from None
    if not size or size > CONTENT_BYTES_MAX:
        raise BadBackup(f"{file} is damaged: its size is wrong")
    frame = zstd.ZstdDecompressor()
    content = frame.decompress(packed, max_length=size + 1)
    if not frame.eof:
        raise BadBackup(f"{file} is damaged: it is cut off, or its size is wrong")
    return content


class NodeArchive:
    """What one node has archived of one history."""

    def __init__(self, directory: BackupPath, history: str, node_id: int) -> None:
        """`directory` is `backup.directory`."""
        self.history: Final = history
        self.node_id: Final = node_id
        self.refusal = ""
        """Why a proof could not be deleted. All proofs stay then, until `resume`."""
        self.place: Final = directory / ARCHIVE / history / f"node-{node_id}"
        self.decisions_folder: Final = self.place / _DECISIONS
        self._folder = self.place
        self._room = 0  # For more files in that folder.
        self._proof: tuple[Segment, BackupPath] | None = (
            None  # The last segment that was written, if it has no entries.
        )
        self._filled: BackupPath | None = None  # The last one with entries.

    @classmethod
    def all_in(cls, directory: BackupPath) -> Iterator[NodeArchive]:
        for history in (directory / ARCHIVE).folders() if (directory / ARCHIVE).is_dir() else ():
            yield from cls.all_of(directory, history)

    @classmethod
    def all_of(cls, directory: BackupPath, history: str) -> Iterator[NodeArchive]:
        for name in (directory / ARCHIVE / history).folders():
            if found := re.fullmatch(r"node-([0-9]{1,20})", name):
                yield cls(directory, history, int(found[1]))

    def end(self) -> Stamp:
        """Return the last entry. The newest folder is empty if its first write was interrupted."""
        for start in reversed(self.starts()):
            if segments := self._segments_in(self.folder(start)):
                return max(segment.last for segment, _ in segments)
        return BEGINNING

    def segments(self, since: Stamp = BEGINNING) -> Iterator[tuple[Segment, BackupPath]]:
        """Yield the segments in order, from the folder on that has the entry `since`."""
        starts = self.starts()
        for start in starts[max(0, sum(start < since for start in starts) - 1) :]:
            yield from self._segments_in(self.folder(start))

    def decisions(self) -> list[tuple[Stamp, BackupPath]]:
        return [
            (stamp, self.decisions_folder / name)
            for name in self.decisions_folder.files()
            if name.endswith(_SUFFIX) and (stamp := _stamp_in(name.removesuffix(_SUFFIX)))
        ]

    def resume(self) -> None:
        """Remove what an interrupted write has left. The next segment begins a folder."""
        self._room, self._filled, self.refusal = 0, None, ""
        for name in (_DECISIONS, *map(_name_of, self.starts()[-1:])):
            with suppress(OSError):  # No reader minds such a file.
                (self.place / name).remove_unfinished(".*")

    def append(self, segment: Segment, entries: list[Entry], offset_ms: int) -> None:
        """Write the next segment. `offset_ms` holds in front of it."""
        if self._room <= 0 and self._folder != self.folder(segment.after):
            self._folder, self._room = self.folder(segment.after), FOLDER_FILES
        file = self._folder / segment.name
        self._write(file, entries, offset_ms)
        self._room -= 1
        self._filled = file if entries else self._filled
        before, self._proof = self._proof, None if entries else (segment, file)
        if before is not None and segment.replaces(before[0]) and not self.refusal:
            try:
                before[1].delete()
                self._room += before[1].parent == self._folder
            except OSError as error:
                self.refusal = error.strerror or str(error)

    def has_lost_its_end(self) -> bool:
        """Tell whether the entries that were written last are gone."""
        with suppress(PermissionError):  # The login may only write.
            return self._filled is not None and not self._filled.is_file()
        return False

    def add_decisions(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            self._write(self.decisions_folder / f"{_name_of(Stamp.of(entry))}{_SUFFIX}", [entry], 0)

    def outdated(self, oldest: Stamp) -> Iterator[BackupPath]:
        """Yield the segments, and then their folders, that no replay from the entry `oldest` on needs.

        Decisions stay. They are tiny, and a replay from an older backup of another node may need them.
        """
        if not self.place.is_dir():
            return
        starts = self.starts()
        for start in [start for start in starts if start < oldest]:
            folder = self.folder(start)
            yield from [file for segment, file in self._segments_in(folder) if segment.last < oldest]
            if start != starts[-1] and not any(folder.files()) and not folder.folders():
                yield folder

    def starts(self) -> list[Stamp]:
        """Return the entry in front of each folder, in order."""
        return sorted(filter(None, map(_stamp_in, self.place.folders())))

    def folder(self, start: Stamp) -> BackupPath:
        return self.place / _name_of(start)

    def _segments_in(self, folder: BackupPath) -> list[tuple[Segment, BackupPath]]:
        found = sorted(filter(None, map(Segment.named, folder.files())))
        return [(segment, folder / segment.name) for segment in found]

    def _write(self, file: BackupPath, entries: list[Entry], offset_ms: int) -> None:
        content = msgspec.msgpack.encode(_Content(FORMAT, self.history, file.name, offset_ms, entries))
        file.write_bytes(zstd.compress(content, options=COMPRESSION))


def _name_of(stamp: Stamp) -> str:
    return f"{stamp.time_ms}-{stamp.entry}"


def _stamp_in(name: str) -> Stamp | None:
    found = re.fullmatch(_STAMP, name)
    return Stamp(int(found[1]), int(found[2])) if found else None
