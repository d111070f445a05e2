"""Notices that a cluster has started empty beside an older history of its own, as after a loss of disks.

Before the first backup of such a cluster, a node writes a note into the backup directory:

    started-empty-HISTORY.json    the older histories, and where each of them ended

So the finding outlasts restarts, and the operator ends it on all nodes by deleting that file. A history that
has gone on since belongs to another cluster with the same name. No clocks are compared.
"""

from collections.abc import Callable
from contextlib import suppress

import msgspec

from respraft.backup.archive import BadBackup, Manifest
from respraft.backup.catalog import SUFFIX, manifest_of
from respraft.backup.log_archive import END, NodeArchive
from respraft.backup.new_cluster import GAP_MIN
from respraft.backup.places import Place
from respraft.backup.points import Share, history_of
from respraft.keyspace.slots import Slots
from respraft.raft.configuration import Configuration
from respraft.raft.message import Index


class Older(msgspec.Struct, frozen=True, order=True):
    """Another history, or a backup without one."""

    until_ms: int = 0
    group: int = 0
    """0: it is not sharded."""


def note_name(history: str) -> str:
    """Return the name of the note in the backup directory."""
    return f"started-empty-{history}.json"


def began_empty(configuration: Configuration | None, applied_index: Index) -> bool:
    """Tell whether a young cluster was founded without data.

    `restore` leaves a gap in the log. `recover` draws an origin, which is otherwise a founder's incarnation.
    """
    if configuration is None or applied_index >= GAP_MIN:
        return False
    return any(member.incarnation == configuration.origin for member in configuration.members)


class EmptyStart:
    def __init__(
        self,
        directory: Place,
        history: str,
        is_own: Callable[[Manifest], bool],
        *,
        may_note: bool,
        has_founded: bool,
    ) -> None:
        """Touch nothing yet.

        Args:
            directory: `backup.directory`.
            history: The present one.
            is_own: Tells whether a backup is of this cluster, in any history.
            may_note: See `began_empty`.
            has_founded: This process has founded the cluster. So backups without a history are older, too.
        """
        self._directory = directory
        self._history = history
        self._note = directory / note_name(history)
        self._is_own = is_own
        self._may_note = may_note
        self._has_founded = has_founded
        self._manifests: dict[str, Manifest] = {}
        self._older: dict[str, Older] = {}

    def finding(self, slots: Slots | None) -> str:
        """Return the name of the note if it has an older history of this group, and otherwise ""."""
        older = list(self._older.items())
        if older and (share := Share.of(slots)):  # Groups may have the same name and directory.
            present = set(map(history_of, share.origins.values()))
            older = [(n, each) for n, each in older if n not in present and each.group in (0, share.group)]
        return self._note.name if older else ""

    def look(self, progress: Callable[[], object]) -> None:
        """Write the note if it is due, or read it. This blocks, and raises OSError."""
        if self._may_note:
            found = self._histories(progress, with_single=self._has_founded)
            has_backup = found.pop(self._history, None) is not None
            if found and (self._has_founded or not has_backup):
                self._older = found  # Also if the note cannot be written.
                self._note.write_bytes(msgspec.json.encode(found))
            self._may_note = False
        noted: dict[str, Older] = {}
        if self._note.is_file():
            with suppress(msgspec.DecodeError):
                noted = msgspec.json.decode(self._note.read_bytes(), type=dict[str, Older])
        found = self._histories(progress, with_single=True) if noted else {}
        self._older = {name: each for name, each in noted.items() if name in found and found[name] <= each}

    def _histories(self, progress: Callable[[], object], *, with_single: bool) -> dict[str, Older]:
        """Return those of this cluster that have a backup. A single backup goes by the name of its file."""
        known, self._manifests = self._manifests, {}
        for name in [name for name in self._directory.files() if name.endswith(SUFFIX)]:
            progress()
            with suppress(BadBackup):
                self._manifests[name] = known.get(name) or manifest_of(self._directory / name)
        found: dict[str, Older] = {}
        for name, manifest in self._manifests.items():
            if not self._is_own(manifest):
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
