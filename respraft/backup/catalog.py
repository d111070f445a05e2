"""Lists the clusters in a backup directory, and the times to which each can be restored. No I/O.

`reader.py` fills a catalog from names and manifests, and `planner.py` chooses from it. The archives of all
nodes count together, so one fills the gaps of another.
"""

import heapq
import re
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final, NamedTuple

from respraft.backup.archive import Manifest
from respraft.backup.log_archive import QUIET_MS, Segment
from respraft.backup.paths import BackupPath
from respraft.backup.points import Point, Stamp
from respraft.keyspace.shard_map import FIRST_GROUP

SUFFIX: Final = ".backup"

TIME_FORMAT: Final = "%Y-%m-%dT%H-%M-%SZ"
TIME_PATTERN: Final = r"\d{4}-\d\d-\d\dT\d\d-\d\d-\d\dZ"

_NAME: Final = re.compile(
    rf"(.*)-node-([0-9]{{1,20}})-({TIME_PATTERN})(?:-([0-9a-f]{{16}})|\.[0-9a-f]{{16}})?\.backup"
)
_NOTE: Final = re.compile(r"(.*)-node-[0-9]{1,20}-([0-9a-f]{16})\.json")
_GROUP: Final = re.compile(r"group-([0-9]{1,3})")


class Label(NamedTuple):
    """What the name of a scheduled backup says (`retention.py`). That of another file says nothing."""

    cluster_id: str = ""
    node_id: int = 0
    unix_ms: int = 0
    """By the clock of its host."""
    history: str = ""
    """Only if its node has an archive."""

    @classmethod
    def of(cls, file: BackupPath) -> Label:
        with suppress(ValueError):
            if found := _NAME.fullmatch(file.name):
                taken = datetime.strptime(found[3], TIME_FORMAT).replace(tzinfo=UTC)
                return cls(found[1], int(found[2]), int(taken.timestamp() * 1000), found[4] or "")
        return cls()


class Saved(NamedTuple):
    """A scheduled backup."""

    file: BackupPath
    point: Point


class Unusable(NamedTuple):
    """A backup that is damaged, or cannot be read."""

    file: BackupPath
    reason: str
    may_return: bool
    """It only cannot be read now, as in a cold storage class."""


@dataclass(slots=True)
class Span:
    """Entries without a gap. Each moment from its first backup on can be restored."""

    after: Stamp
    last: Stamp
    until_ms: int
    offsets: list[tuple[Stamp, int]]
    """Each offset of Unix time, with the entry after which it holds."""
    backups: list[Saved] = field(default_factory=list)
    """The oldest one first."""
    damage: str = ""
    """Why a replay did not get past its last entry, although the archive goes on."""

    @property
    def offset_ms(self) -> int:
        """After its last entry."""
        return self.offsets[-1][1]

    @property
    def first_unix_ms(self) -> int:
        first = self.backups[0].point
        return first.last.time_ms + 1 + first.offset_ms

    @property
    def last_unix_ms(self) -> int:
        return self.until_ms + self.offset_ms

    @property
    def is_quiet(self) -> bool:
        return self.until_ms - self.last.time_ms >= QUIET_MS

    def extend(self, segment: Segment) -> None:
        """Add a segment that begins inside the span, or at its end."""
        if segment.last > self.last and segment.offset_ms != self.offset_ms:
            self.offsets.append((segment.last, segment.offset_ms))
        self.last, self.until_ms = max(self.last, segment.last), max(self.until_ms, segment.until_ms)

    def split(self, stamp: Stamp, damage: str) -> tuple[Span, Span]:
        """Return the part up to an entry, and the part after it."""
        before = [each for each in self.backups if each.point.last <= stamp]
        until_ms = max([stamp.time_ms, *[each.point.until_ms for each in before]])
        offsets = self.offsets[:1] + [each for each in self.offsets[1:] if each[0] <= stamp]
        if before and offsets[0][0] > stamp:  # The first segment ends later.
            offsets = [(before[-1].point.last, before[-1].point.offset_ms)]
        rest = Span(
            stamp, self.last, self.until_ms, self.offsets[len(offsets) - 1 :], self.backups[len(before) :]
        )
        return Span(self.after, stamp, until_ms, offsets, before, damage), rest

    def log_times(self, unix_ms: int) -> list[int]:
        """Return each moment at which the cluster's clock showed a time, or else jumped over it."""
        first = self.backups[0].point
        steps = [(first.last, first.offset_ms), *[step for step in self.offsets if step[0] > first.last]]
        ends = [*[stamp.time_ms for stamp, _ in steps[1:]], self.until_ms]
        shown = [
            unix_ms - offset_ms
            for (stamp, offset_ms), end_ms in zip(steps, ends, strict=True)
            if stamp.time_ms < unix_ms - offset_ms <= end_ms
        ]
        if shown or not self.first_unix_ms <= unix_ms <= self.last_unix_ms:
            return shown
        return [stamp.time_ms for stamp, offset_ms in steps[1:] if unix_ms - offset_ms <= stamp.time_ms][:1]


def segment_of(point: Point) -> Segment:
    """Return the segment without entries that covers the same time as a backup."""
    return Segment(point.last, point.last, point.until_ms, point.offset_ms)


def spans_of(segments: Iterable[Segment]) -> list[Span]:
    """Join sorted segments."""
    spans: list[Span] = []
    for each in segments:
        if spans and each.after <= spans[-1].last:
            spans[-1].extend(each)
        else:
            spans.append(Span(each.after, each.last, each.until_ms, [(each.last, each.offset_ms)]))
    return spans


def other_groups(point: Point) -> dict[str, int]:
    """Return the other groups that a backup knows, by the names of their histories."""
    share = point.share
    return {name: group for group, name in share.histories().items() if group != share.group} if share else {}


def is_list(file: BackupPath) -> bool:
    """Tell whether a file is a node's list of its backups (`retention.py`)."""
    return bool(_NOTE.fullmatch(file.name))


def group_of(directory: BackupPath) -> int:
    """Return the number in the name of a group's subdirectory, or 0."""
    found = _GROUP.fullmatch(directory.name)
    return int(found[1]) if found else 0


@dataclass(slots=True, eq=False)
class History:
    name: str
    cluster_id: str = ""
    """Empty: only its archive is left."""
    group: int = 0
    """0: it is not sharded."""
    has_subdirectory: bool = False
    """Its files are in `group-N`, where `node.group` puts them."""
    is_archived: bool = False
    trunk: str = ""
    """Only if it is a branch."""
    backups: list[Saved] = field(default_factory=list)
    """The oldest one first."""
    discarded: list[Point] = field(default_factory=list)
    """The backups that have turned out to be unusable."""
    others: dict[str, int] = field(default_factory=dict)
    """The `other_groups` of all its backups."""
    peers: set[str] = field(default_factory=set)
    """The peer addresses of the nodes that have saved them."""
    writers: dict[int, str] = field(default_factory=dict)
    """The last of these for each node. A clone may have continued what its original began."""
    cuts: dict[Stamp, str] = field(default_factory=dict)
    """The entries that a replay did not get past, and why."""
    logged: list[Span] = field(default_factory=list)
    """All spans in order, also those without a backup."""

    @property
    def spans(self) -> list[Span]:
        """Those that can be restored."""
        return [span for span in self.logged if span.backups]

    @property
    def last_peers(self) -> set[str]:
        return set(self.writers.values())

    def join(self, segments: Iterable[Segment]) -> None:
        """Work out the spans from sorted segments. Those that are left out leave gaps."""
        points = [*[each.point for each in self.backups], *self.discarded]
        stamps, self.logged = [each.point.last for each in self.backups], []
        for span in spans_of(heapq.merge(segments, sorted(map(segment_of, points)))):
            span.backups = self.backups[bisect_left(stamps, span.after) : bisect_right(stamps, span.last)]
            self.logged.append(span)
            for stamp, damage in sorted(self.cuts.items()):
                if span.after <= stamp < span.last:
                    self.logged[-1:] = self.logged[-1].split(stamp, damage)

    def moments(self, unix_ms: int) -> list[tuple[Span, int]]:
        """Return the log's times for a Unix time, in order. There are several if the clocks were set back."""
        return [(span, time_ms) for span in self.spans for time_ms in span.log_times(unix_ms)]


class Catalog:
    """A directory, and its subdirectories for groups."""

    def __init__(
        self,
        backups: Iterable[tuple[BackupPath, Manifest | Unusable]],
        archives: Iterable[tuple[BackupPath, str]],
        names: Iterable[str],
    ) -> None:
        """`archives` has the directory and the history of each. `names` are those of all files beside them.

        Spans are unknown until `History.join`.
        """
        self.histories: Final[dict[str, History]] = {}
        self.single: Final[list[tuple[BackupPath, Manifest]]] = []
        """Backups without a point: made by hand, or before 0.5.0."""
        self.unusable: Final[list[Unusable]] = []
        for file, manifest in backups:
            self._add(file, manifest)
        for directory, name in archives:
            self._history(name, directory).is_archived = True
        for note in filter(None, map(_NOTE.fullmatch, names)):  # It outlasts the backups (`retention.py`).
            if history := self.histories.get(note[2]):
                history.cluster_id = history.cluster_id or note[1]
        for history in self.histories.values():
            history.backups.sort(key=lambda each: segment_of(each.point))
        self._infer_groups()

    def discard(self, unusable: Unusable) -> None:
        """Note that a backup is of no use, although its manifest is sound."""
        self.unusable.append(unusable)
        for history in self.histories.values():
            history.discarded += [each.point for each in history.backups if each.file == unusable.file]
            history.backups = [each for each in history.backups if each.file != unusable.file]

    def siblings(self, history: History) -> list[History]:
        """Return the other histories with the same origin."""
        trunk = history.trunk or history.name
        return [h for h in self.histories.values() if h is not history and trunk in (h.trunk, h.name)]

    def unusable_of(self, history: History) -> list[Unusable]:
        """Return the unusable backups that may be of a history, the oldest one first."""
        names = ((history.cluster_id, history.name), (history.cluster_id, ""))
        labelled = sorted([(Label.of(each.file), each) for each in self.unusable], key=lambda e: e[0].unix_ms)
        return [each for label, each in labelled if (label.cluster_id, label.history) in names]

    def _history(self, name: str, directory: BackupPath) -> History:
        history = self.histories.setdefault(name, History(name))
        history.group = history.group or group_of(directory)
        history.has_subdirectory |= group_of(directory) > 0
        return history

    def _add(self, file: BackupPath, manifest: Manifest | Unusable) -> None:
        if isinstance(manifest, Unusable):
            self.unusable.append(manifest)
            if (label := Label.of(file)).history:
                history = self._history(label.history, file.parent)
                history.cluster_id = history.cluster_id or label.cluster_id
        elif (point := manifest.point) is None:
            self.single.append((file, manifest))
        else:
            history = self._history(point.history, file.parent)
            history.backups.append(Saved(file, point))
            history.cluster_id, history.trunk = manifest.cluster_id, point.trunk
            history.group = point.share.group if point.share else history.group
            history.others |= other_groups(point)
            history.peers |= {manifest.peer} - {""}
            history.writers |= {manifest.node_id: manifest.peer} if manifest.peer else {}

    def _infer_groups(self) -> None:
        """Number the histories that have no backup with a map, such as that of an emptied group."""
        named = {name: group for each in self.histories.values() for name, group in each.others.items()}
        by_id: defaultdict[str, set[int]] = defaultdict(set)
        for history in self.histories.values():
            history.group = history.group or named.get(history.name, 0)
            if history.group and history.cluster_id:
                by_id[history.cluster_id].add(history.group)
        for history in self.histories.values():
            groups = by_id[history.cluster_id]
            if not history.group and len(groups) == 1 and FIRST_GROUP not in groups:
                [history.group] = groups
