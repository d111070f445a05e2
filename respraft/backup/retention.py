"""The scheduled backups of one node: their names, and which of them stay.

    CLUSTER-node-1-2026-05-01T03-00-00Z.backup
    CLUSTER-node-1-2026-05-01T03-00-00Z-HISTORY.backup    with an archive
    CLUSTER-node-1-2026-05-01T03-00-00Z.HISTORY.backup    without one, if another cluster has the first form

They are ordered by the log's time, so a wrong clock changes only their names. The backups of other nodes and
of other histories (`points.py`) are never deleted: after a loss of data, they may be all that is left.

A backup may become unreadable for a time, as in a cold storage class. So a node with an archive notes the
points of its backups in `CLUSTER-node-1-HISTORY.json`. An unreadable backup that is not noted there stays,
and all of the archive with it.
"""

import re
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import cache
from typing import Final
from zlib import crc32

import msgspec

from respraft.backup.archive import BadBackup
from respraft.backup.catalog import SUFFIX, TIME_FORMAT, TIME_PATTERN, Label, Saved, group_of
from respraft.backup.log_archive import BEGINNING, NodeArchive
from respraft.backup.log_reader import Unreadable
from respraft.backup.losses import note_losses
from respraft.backup.paths import BackupPath
from respraft.backup.planner import oldest_needed
from respraft.backup.points import Point, Share, Stamp
from respraft.backup.promises import loss_of, order_of
from respraft.backup.reader import Reader, manifest_of
from respraft.keyspace.shard_map import SLOTS, SlotRange
from respraft.sharding.owners import owners_of

_ALL_SLOTS: Final = SlotRange(0, SLOTS - 1, 0, -1)
"""What a backup from before `shard enable` has."""


class OwnBackups:
    """Its methods block, and raise OSError."""

    def __init__(
        self,
        directory: BackupPath,
        cluster_id: str,
        node_id: int,
        history: str,
        *,
        names_history: bool = False,
        trunk: str = "",
    ) -> None:
        """With `names_history`, groups that have the same `cluster_id` can share the directory."""
        self.history: Final = history
        self.trunk: Final = trunk
        """Empty unless the history is a branch."""
        self.is_shared = False
        """Another cluster with the same name has saved here since this node's oldest backup."""
        self.latest: Point | None = None
        """The newest backup that a look has seen or found noted, even if it is gone."""
        self._directory = directory
        self._cluster_id, self._node_id = cluster_id, node_id
        self._archive = NodeArchive(directory, history, node_id)
        self._prefix = f"{cluster_id}-node-{node_id}-"
        self._suffix = f"-{history}{SUFFIX}" if names_history else f".{history}{SUFFIX}" if trunk else SUFFIX
        named = f"([-.]{history}){'' if trunk else '?'}"
        self._pattern = re.compile(f"{re.escape(self._prefix)}{TIME_PATTERN}{named}{re.escape(SUFFIX)}")
        self._points: dict[str, Point | None] = {}  # By name. None: the file is no backup.
        self._unread: dict[str, str] = {}  # By name: why the point of a backup is unknown.
        self._note = directory / f"{self._prefix}{history}.json" if names_history else None

    def new_file(self, now: datetime, *used: str) -> BackupPath:
        """Return a free name. That of a deleted backup is not free while its point is remembered."""
        second, known = int(now.timestamp()), {*self._points, *self._noted(), *used}
        while True:
            taken = datetime.fromtimestamp(second, UTC)
            file = self._directory / f"{self._prefix}{taken:{TIME_FORMAT}}{self._suffix}"
            if file.name not in known and not file.is_file() and not file.is_dir():
                return file
            second += 1

    def has_prefix(self, name: str) -> bool:
        """Tell whether a file is a backup with the names of this cluster and node, in any history."""
        return name.startswith(self._prefix) and Label.of(self._directory / name).unix_ms > 0

    def _may_have(self, name: str) -> bool:
        return self._pattern.fullmatch(name) is not None

    def look(self, progress: Callable[[], object], *, tidies: bool = True) -> list[Saved]:
        """Return the backups. With `tidies`, remove unfinished files first."""
        if tidies:
            self._directory.remove_unfinished(self._pattern.pattern)
        return self.among(set(self._directory.files()), progress)

    def among(self, names: Collection[str], progress: Callable[[], object]) -> list[Saved]:
        """Return the backups in a listing of the directory, the oldest one first.

        One from before 0.5.0 stands at `BEGINNING`, and its `until_ms` is the Unix time in its name.
        """
        known, noted, points, unread = self._points, cache(self._noted), {}, {}
        for name in sorted(filter(self._may_have, names)):
            progress()
            try:
                points[name] = known.get(name) or self._read(name)
            except Unreadable as error:
                if name in noted():
                    points[name] = noted()[name]
                else:
                    unread[name] = str(error)
            except BadBackup:
                points[name] = None
        self._points, self._unread = points, unread
        own = [Saved(self._directory / n, p) for n, p in points.items() if p and p.history == self.history]
        self.is_shared = bool(own and self.foreign_after(own[0], names))
        if self.is_shared and self._suffix == SUFFIX:
            self._suffix = f".{self.history}{SUFFIX}"
        earlier = [self.latest] if self.latest else noted().values()
        self.latest = max([*earlier, *[each.point for each in own]], key=order_of, default=None)
        return sorted(own, key=lambda each: (each.point.last, each.point.until_ms, each.file.name))

    def read_anew(self) -> None:
        """Forget the points, because a mount may have brought other files with the same names."""
        self._points = {}

    def has_older(self, backups: Sequence[Saved], stamp: Stamp) -> bool:
        """Tell whether a backup, or the archive, is from before an entry."""
        if stamp == BEGINNING:
            return False
        if any(each.point.last < stamp for each in backups):
            return True
        with suppress(PermissionError, NotADirectoryError):  # Then nothing can be deleted there.
            return any(start < stamp for start in self._archive.starts())
        return False

    def prune(
        self, backups: Sequence[Saved], keep: int, progress: Callable[[], object], since: Stamp = BEGINNING
    ) -> list[str]:
        """Delete the backups that are too many, and the archive before the others. Return warnings.

        Backups from before the entry `since` stay. So does the whole archive then, which would get a gap.
        """
        kept, is_inherited = kept_by_count(backups, keep), self.has_older(backups, since)
        names = {each.file.name for each in kept}
        old = [each for each in backups if each.file.name not in names and each.point.last >= since]
        if (share := kept[-1].point.share) is not None and last_copies(old, _ranges_of(kept)):
            needed = last_copies(old, _ranges_of([*kept, *self._of_other_groups(share)]))
            old = [each for each in old if each not in needed]
        # A damaged file does not tell who has written it.
        is_alone = since == BEGINNING and not any(map(self._is_foreign, self._points))
        may_go = len(kept) >= keep and is_alone
        unusable = [n for n, point in self._points.items() if point is None and may_go and n < min(names)]
        warnings = [
            f"{self._directory / name} stays beyond backup.keep, and so does the archive, until you make it "
            f"readable or delete it: {reason}"
            for name, reason in sorted(self._unread.items())[:1]
        ]
        refused = {}
        for file in [*[each.file for each in old], *[self._directory / name for name in unusable]]:
            if refusal := _delete([file], progress):
                refused[file.name] = refusal
        self.write_note(backups)
        staying = [each.point for each in backups if each.file.name in names or each.file.name in refused]
        oldest = BEGINNING if is_inherited else oldest_needed([*staying, *[None for _ in self._unread]])
        refusals = [*refused.values(), _delete(self._archive.outdated(oldest), progress)]
        return warnings + list(filter(None, refusals[:1]))

    def accept_losses(self, progress: Callable[[], object]) -> None:
        """Note the lost backups of this history, also those of a node that is down or was removed."""
        latest, names, losses = self.latest, set(self._directory.files()), []
        labels = [Label.of(self._directory / name) for name in names]
        for node_id in {self._node_id, *[e.node_id for e in labels if e.cluster_id == self._cluster_id]}:
            node = OwnBackups(
                self._directory, self._cluster_id, node_id, self.history, names_history=True, trunk=self.trunk
            )
            node.latest = latest if node_id == self._node_id else None
            backups = node.among(names, progress)
            if loss := loss_of(node_id, node.latest, backups):
                losses.append(loss)
        if losses:
            note_losses(self._directory, self.history, self._node_id, losses)

    def foreign_after(self, own: Saved, names: Collection[str]) -> list[str]:
        """Return the later backups of other histories that have the names of this cluster and node."""
        cut = len(f"{self._prefix}2026-05-01T03-00-00Z")
        return sorted(each for each in names if each[:cut] > own.file.name[:cut] and self._is_foreign(each))

    def _is_foreign(self, name: str) -> bool:
        if self._may_have(name):
            return (point := self._points.get(name)) is not None and point.history != self.history
        return self.has_prefix(name)

    def _read(self, name: str) -> Point | None:
        file = self._directory / name
        unix_ms = Label.of(file).unix_ms
        return manifest_of(file).point or (Point(self.history, BEGINNING, unix_ms, 0) if unix_ms else None)

    def _noted(self) -> dict[str, Point]:
        return {} if self._note is None else noted_in(self._note)

    def write_note(self, backups: Sequence[Saved]) -> None:
        if self._note is not None:
            points = {name: point for name, point in self._noted().items() if name in self._unread}
            content = msgspec.json.encode(points | {each.file.name: each.point for each in backups})
            with suppress(OSError):
                self._note.write_bytes(b"[%b,%d]\n" % (content, crc32(content)))

    def _of_other_groups(self, share: Share) -> list[Saved]:
        """Return those that this node can see."""
        place = self._directory.parent if group_of(self._directory) else self._directory
        others = set(share.histories().values()) - {self.history}
        with suppress(OSError):
            histories = Reader(place, at_once=1).catalog.histories
            backups = [each for name in others & histories.keys() for each in histories[name].backups]
            return [each for each in backups if each.point.share]
        return []


def noted_in(note: BackupPath) -> dict[str, Point]:
    """Return the backups in a node's list, by name. It also has those that were pruned last."""
    with suppress(OSError, msgspec.DecodeError, UnicodeError):
        content, checksum = msgspec.json.decode(note.read_bytes(), type=tuple[msgspec.Raw, int])
        if crc32(content) == checksum:
            return msgspec.json.decode(content, type=dict[str, Point])
    return {}


def _delete(files: Iterable[BackupPath], progress: Callable[[], object]) -> str:
    """Delete files in order, until one is refused, as by a protected bucket. Return that warning, or ""."""
    for file in files:
        progress()
        try:
            file.delete()
        except OSError as error:
            return f"{file} stays beyond backup.keep, because it cannot be deleted: {error.strerror or error}"
    return ""


def kept_by_count(backups: Sequence[Saved], keep: int) -> list[Saved]:
    """Return the newest backups. Extra ones count apart, so that a burst of them shortens no history."""
    regular = [at for at, each in enumerate(backups) if not each.point.is_extra][-keep:]
    first = regular[0] if len(regular) == keep else 0
    extra = [at for at, each in enumerate(backups) if each.point.is_extra and at >= first][-keep:]
    return [backups[at] for at in sorted(regular + extra)]


def last_copies(old: Sequence[Saved], saved: Sequence[SlotRange]) -> list[Saved]:
    """Return the old backups with a slot of which there is no other copy that is at least as new."""
    needed: list[Saved] = []
    for each in reversed(old):
        newest = owners_of([*saved, *_ranges_of(needed)])
        copies = [(own, copy) for own in _ranges_of([each]) for copy in newest[own.first : own.last + 1]]
        if any(copy is None or copy.epoch < own.epoch for own, copy in copies):
            needed.append(each)
    return needed


def _ranges_of(backups: Iterable[Saved]) -> list[SlotRange]:
    shares = [each.point.share for each in backups]
    return [each for share in shares for each in (share.slot_ranges() if share else [_ALL_SLOTS])]
