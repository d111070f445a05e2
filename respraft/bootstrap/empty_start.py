"""Notices that a cluster has started empty beside an older history of its own, as after a loss of disks.

Before the first backup of such a cluster, a node writes a note into the backup directory:

    started-empty-HISTORY.json    the older histories, and where each of them ended

So the finding outlasts restarts, and the operator ends it on all nodes by deleting that file. A history that
has gone on since belongs to another cluster with the same name. No clocks are compared.

A backup that cannot be read now, as in Glacier, is not absent. It counts by its name.
"""

import re
from collections.abc import Callable, Iterable
from contextlib import suppress

import msgspec

from respraft.backup.archive import BadBackup, Manifest, opened
from respraft.backup.catalog import SUFFIX
from respraft.backup.log_archive import END, NodeArchive
from respraft.backup.paths import BackupPath
from respraft.backup.points import Share, history_of
from respraft.keyspace.slots import Slots


class Older(msgspec.Struct, frozen=True, order=True):
    """Another history, or a backup without one."""

    until_ms: int = 0
    group: int = 0
    """0: it is not sharded."""


def note_name(history: str) -> str:
    """Return the name of the note in the backup directory."""
    return f"started-empty-{history}.json"


def _manifest_in(file: BackupPath) -> Manifest:
    with file.open() as stream, opened(stream) as backup:
        return backup.manifest


def readable_manifests(directory: BackupPath, progress: Callable[[], object]) -> list[Manifest]:
    """Return those of all backups. This blocks, and raises OSError."""
    found = []
    for name in [name for name in directory.files() if name.endswith(SUFFIX)]:
        progress()
        with suppress(BadBackup, OSError):
            found.append(_manifest_in(directory / name))
    return found


def ends_sharded(manifests: Iterable[Manifest]) -> bool:
    """Tell whether the newest scheduled backup among these is of a group."""
    points = [each.point for each in manifests if each.point is not None]
    return bool(points) and max(points, key=lambda point: point.until_ms).share is not None


class EmptyStart:
    def __init__(
        self,
        directory: BackupPath,
        history: str,
        is_own: Callable[[Manifest], bool],
        *,
        prefix: str,
        may_note: bool,
        has_founded: bool,
    ) -> None:
        """Touch nothing yet.

        Args:
            directory: `backup.directory`.
            history: The present one.
            is_own: Tells whether a backup is of this cluster, in any history.
            prefix: Of the names of this node's backups.
            may_note: See `facts.began_empty`.
            has_founded: This process has founded the cluster. So backups without a history are older, too.
        """
        self._directory = directory
        self._history = history
        self._note = directory / note_name(history)
        self._is_own = is_own
        self._prefix = prefix
        self._began_empty = self._may_note = may_note
        self._has_founded = has_founded
        self._manifests: dict[str, Manifest] = {}
        self._unread: list[str] = []
        self._first: set[str] | None = None  # The backups that were there at the first look.
        self._living: set[str] = set()  # Noted histories that have gone on. They need no more requests.
        self._older: dict[str, Older] = {}

    def finding(self, slots: Slots | None) -> str:
        """Return the name of the note if it has an older history of this group, and otherwise ""."""
        older = list(self._older.items())
        if older and (share := Share.of(slots)):  # Groups may have the same name and directory.
            present = {*map(history_of, share.origins.values()), *share.branches.values()}
            older = [(n, each) for n, each in older if n not in present and each.group in (0, share.group)]
        return self._note.name if older else ""

    def look(self, progress: Callable[[], object]) -> None:
        """Write the note if it is due, or read it. This blocks, and raises OSError."""
        if self._may_note:
            self._note_if_due(progress)
        noted: dict[str, Older] = {}
        if self._note.is_file():
            with suppress(msgspec.DecodeError):
                noted = msgspec.json.decode(self._note.read_bytes(), type=dict[str, Older])
        noted = {name: each for name, each in noted.items() if name not in self._living}
        found = self._histories(self._read(progress), progress, with_single=False) if noted else {}
        self._living |= {n for n, each in noted.items() if n in found and found[n].until_ms > each.until_ms}
        self._older = {
            name: each
            for name, each in noted.items()
            if name not in self._living and (name in found or self._may_be_there(name))
        }

    def look_anew(self) -> None:
        """Let the next look count as the first, because a mount may have brought other backups."""
        self._may_note, self._first = self._began_empty, None

    def accept(self) -> None:
        """Delete the note. In a protected bucket, empty it. This blocks, and raises OSError."""
        try:
            self._note.delete()
        except PermissionError:
            self._note.write_bytes(b"{}")
        self._older, self._may_note = {}, False

    def _note_if_due(self, progress: Callable[[], object]) -> None:
        names = self._read(progress)
        self._first = names = names if self._first is None else names & self._first
        found = self._histories(names, progress, with_single=self._has_founded)
        unread = [_history_in(name) for name in self._unread if name in names]
        has_backup = found.pop(self._history, None) is not None or self._history in unread
        if found and (self._has_founded or not (has_backup or "" in unread)):
            self._older = found  # Also if the note cannot be written.
            self._note.write_bytes(msgspec.json.encode(found))
            self._may_note = False
        else:
            self._may_note = bool(unread) and (self._has_founded or not has_backup)

    def _may_be_there(self, noted: str) -> bool:
        """Tell whether a single backup is there, or an unreadable one that may be of a history."""
        if noted.endswith(SUFFIX):
            return noted in self._manifests or noted in self._unread
        return any(_history_in(name) in (noted, "") for name in self._unread)

    def _read(self, progress: Callable[[], object]) -> set[str]:
        """Read the manifests of new backups. Return the names of all."""
        names = sorted(name for name in self._directory.files() if name.endswith(SUFFIX))
        self._manifests = {name: self._manifests[name] for name in names if name in self._manifests}
        self._unread = []
        for name in [name for name in names if name not in self._manifests]:
            progress()
            try:
                self._manifests[name] = _manifest_in(self._directory / name)
            except BadBackup, FileNotFoundError:
                continue
            except OSError:
                self._unread.append(name)
        return {*self._manifests, *self._unread}

    def _histories(
        self, names: set[str], progress: Callable[[], object], *, with_single: bool
    ) -> dict[str, Older]:
        """Return those of this cluster in some backups. A single backup goes by the name of its file."""
        found: dict[str, Older] = {}
        for name in self._unread:
            if name in names and name.startswith(self._prefix) and (with_single or _history_in(name)):
                found[_history_in(name) or name] = Older()
        for name, manifest in self._manifests.items():
            if name not in names or not self._is_own(manifest):
                continue
            if (point := manifest.point) is not None:
                end = Older(point.until_ms, point.share.group if point.share else 0)
                found[point.history] = max(end, found.get(point.history, end))
            elif with_single:
                found[name] = Older(group=manifest.group)
        others = found.keys() - {self._history}
        for archive in NodeArchive.all_in(self._directory) if others else ():
            progress()
            for segment, _ in archive.segments(END) if archive.history in others else ():
                end = found[archive.history]
                found[archive.history] = Older(max(end.until_ms, segment.until_ms), end.group)
        return found


def _history_in(name: str) -> str:
    """Return the history in the name of a backup (`retention.py`), or "" if it has none."""
    found = re.search(rf"Z[-.]([0-9a-f]{{16}}){re.escape(SUFFIX)}$", name)
    return found[1] if found else ""
