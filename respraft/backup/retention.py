"""The scheduled backups of one node: their names, and which of them stay.

    CLUSTER-node-1-2026-05-01T03-00-00Z.backup
    CLUSTER-node-1-2026-05-01T03-00-00Z-HISTORY.backup    with an archive

They are ordered by the log's time, so a wrong clock changes only their names. The backups of other nodes and
of other histories (`points.py`) are never deleted: after a loss of data, they may be all that is left.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

from respraft.backup.archive import BadBackup
from respraft.backup.catalog import SUFFIX, Saved, group_of
from respraft.backup.log_archive import BEGINNING, NodeArchive
from respraft.backup.places import Place
from respraft.backup.points import Point, Share, history_of
from respraft.backup.reader import Reader, manifest_of
from respraft.keyspace.shard_map import SLOTS, SlotRange
from respraft.sharding.owners import owners_of

_TIME: Final = "%Y-%m-%dT%H-%M-%SZ"
_TIME_PATTERN: Final = r"\d{4}-\d\d-\d\dT\d\d-\d\d-\d\dZ"

_ALL_SLOTS: Final = SlotRange(0, SLOTS - 1, 0, -1)
"""What a backup from before `shard enable` has."""


class OwnBackups:
    """Its methods block, and raise OSError."""

    def __init__(
        self, directory: Place, cluster_id: str, node_id: int, history: str, *, names_history: bool = False
    ) -> None:
        """With `names_history`, groups that have the same `cluster_id` can share the directory."""
        self.history: Final = history
        self._directory = directory
        self._archive = NodeArchive(directory, history, node_id)
        self._prefix = f"{cluster_id}-node-{node_id}-"
        self._suffix = f"-{history}{SUFFIX}" if names_history else SUFFIX
        self._points: dict[str, Point | None] = {}  # By name. None: the file is no backup.

    def new_file(self, now: datetime) -> Place:
        """Return a free name."""
        second = int(now.timestamp())
        while True:
            taken = datetime.fromtimestamp(second, UTC)
            file = self._directory / f"{self._prefix}{taken:{_TIME}}{self._suffix}"
            if not file.is_file() and not file.is_dir():
                return file
            second += 1

    def look(self, progress: Callable[[], object]) -> list[Saved]:
        """Remove unfinished files. Return the backups, the oldest one first.

        One from before 0.5.0 stands at `BEGINNING`, and its `until_ms` is the Unix time in its name.
        """
        pattern = re.compile(f"{re.escape(self._prefix)}{_TIME_PATTERN}(-{self.history})?{re.escape(SUFFIX)}")
        self._directory.remove_unfinished(pattern.pattern)
        known, points = self._points, {}
        for name in filter(pattern.fullmatch, self._directory.files()):
            progress()
            points[name] = known.get(name) or self._read(name)
        self._points = points
        own = [Saved(self._directory / n, p) for n, p in points.items() if p and p.history == self.history]
        return sorted(own, key=lambda each: (each.point.last, each.point.until_ms, each.file.name))

    def prune(self, backups: Sequence[Saved], keep: int, progress: Callable[[], object]) -> None:
        """Delete the backups that are too many, and the archived entries in front of the others."""
        kept = kept_by_count(backups, keep)
        names = {each.file.name for each in kept}
        old = [each for each in backups if each.file.name not in names]
        if (share := kept[-1].point.share) is not None and last_copies(old, _ranges_of(kept)):
            needed = last_copies(old, _ranges_of([*kept, *self._of_other_groups(share)]))
            old = [each for each in old if each not in needed]
        is_full = len(kept) >= keep
        unusable = [n for n, point in self._points.items() if point is None and is_full and n < min(names)]
        for file in [*[each.file for each in old], *[self._directory / name for name in unusable]]:
            progress()
            file.delete()
        for file in self._archive.outdated(kept[0].point.last):
            progress()
            file.delete()

    def _read(self, name: str) -> Point | None:
        with suppress(BadBackup, ValueError):
            if point := manifest_of(self._directory / name).point:
                return point
            taken = datetime.strptime(name[len(self._prefix) : -len(SUFFIX)], _TIME).replace(tzinfo=UTC)
            return Point(self.history, BEGINNING, int(taken.timestamp() * 1000), 0)
        return None

    def _of_other_groups(self, share: Share) -> list[Saved]:
        """Return those that this node can see."""
        place = self._directory.parent if group_of(self._directory) else self._directory
        others = {history_of(origin) for origin in share.origins.values()} - {self.history}
        with suppress(OSError):
            histories = Reader(place, at_once=1).catalog.histories
            backups = [each for name in others & histories.keys() for each in histories[name].backups]
            return [each for each in backups if each.point.share]
        return []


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
