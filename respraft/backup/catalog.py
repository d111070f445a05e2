"""What a place of scheduled backups can restore: its histories (`points.py`), and the spans of each.

The archives of all nodes count together, so one fills the gaps of another. All functions block, and raise
OSError if the place fails.
"""

import heapq
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property, partial
from operator import itemgetter
from typing import Final, NamedTuple

from respraft.backup.archive import BadBackup, Manifest, opened
from respraft.backup.log_archive import BEGINNING, NodeArchive, Segment, read_entries
from respraft.backup.places import Place
from respraft.backup.points import Point, Stamp
from respraft.raft.message import Entry

SUFFIX: Final = ".backup"

_GROUP: Final = re.compile(r"group-([0-9]{1,3})")


class OtherBranch(BadBackup):
    """The next entries are of disks that were set back, or of a copy of them."""


class Saved(NamedTuple):
    """A scheduled backup."""

    file: Place
    point: Point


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

    def extend(self, segment: Segment) -> None:
        """Add a segment that begins inside the span, or at its end."""
        if segment.last > self.last and segment.offset_ms != self.offset_ms:
            self.offsets.append((segment.last, segment.offset_ms))
        self.last, self.until_ms = max(self.last, segment.last), max(self.until_ms, segment.until_ms)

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


class History:
    def __init__(self, name: str) -> None:
        self.name: Final = name
        self.cluster_id = ""
        self.group = 0
        """0: it is not sharded."""
        self.backups: Final[list[Saved]] = []
        self.archives: Final[list[NodeArchive]] = []

    @cached_property
    def logged(self) -> list[Span]:
        """All spans in order, also those without a backup."""
        backups = sorted(self.backups, key=lambda each: segment_of(each.point))
        segments = (segment for segment, _ in self.segments(BEGINNING))
        spans = spans_of(heapq.merge(segments, [segment_of(each.point) for each in backups]))
        for span in spans:
            span.backups = [each for each in backups if span.after <= each.point.last <= span.last]
        return spans

    @property
    def spans(self) -> list[Span]:
        """Those that can be restored."""
        return [span for span in self.logged if span.backups]

    def moments(self, unix_ms: int) -> list[tuple[Span, int]]:
        """Return the log's times for a Unix time, in order. There are several if the clocks were set back."""
        return [(span, time_ms) for span in self.spans for time_ms in span.log_times(unix_ms)]

    def end_of(self, span: Span, time_ms: int) -> Stamp:
        """Return an entry behind which a replay up to a time need not read."""
        points = [each.point for each in span.backups]
        ends = [span.last, *[each.last for each in points if each.until_ms >= time_ms]]
        base = max((each.last for each in points if each.last.time_ms < time_ms), default=span.after)
        for segment, file in self.segments(base):
            if segment.after.time_ms >= time_ms:
                break
            if segment.until_ms >= time_ms:
                with suppress(BadBackup, OSError):  # The name of a foreign file proves nothing.
                    read_entries(file, self.name)
                    ends.append(segment.last)
        return min(ends)

    def segments(self, since: Stamp) -> Iterator[tuple[Segment, Place]]:
        """See `NodeArchive.segments`."""
        return heapq.merge(*[each.segments(since) for each in self.archives], key=itemgetter(0))

    def entries_after(self, stamp: Stamp, towards: Stamp | None = None) -> Iterator[list[Entry]]:
        """Yield the entries up to the next gap, in lists.

        If all disks were set back, an entry has two successors. `towards` is an entry of the wanted branch.

        Raises:
            BadBackup: No node has a sound copy of the next entry.
        """
        segments = self.segments(stamp)
        following = next(segments, None)
        copies: list[tuple[Segment, Place]] = []
        while True:
            copies = [each for each in copies if each[0].last > stamp]
            while following is not None and following[0].after <= stamp:
                if following[0].last > stamp:
                    copies.append(following)
                following = next(segments, None)
            if not copies:
                return
            # The longest one first, so that few files are read.
            copies.sort(key=lambda c: (towards is None or c[0].last <= towards, c[0].last), reverse=True)
            entries = _first_sound([partial(self._read_after, stamp, *each) for each in copies])
            stamp = Stamp.of(entries[-1])
            yield entries

    def decisions(self, after: Stamp) -> list[Entry]:
        """Return the decisions (`log_archive.py`) behind an entry, in order. Raises BadBackup."""
        copies: defaultdict[Stamp, list[Place]] = defaultdict(list)
        for archive in self.archives:
            for stamp, file in archive.decisions():
                if after < stamp:
                    copies[stamp].append(file)
        return [_first_sound([partial(self._read, f) for f in copies[each]])[0] for each in sorted(copies)]

    def _read(self, file: Place) -> list[Entry]:
        return read_entries(file, self.name)[0]

    def _read_after(self, stamp: Stamp, segment: Segment, file: Place) -> list[Entry]:
        entries, known = self._read(file), stamp.entry - segment.after.entry
        if stamp != (Stamp.of(entries[known - 1]) if 0 < known < len(entries) else segment.after):
            raise OtherBranch(
                f"{file} does not continue entry {stamp.entry}, as after disks were set back or copied"
            )
        return entries[known:]


def _first_sound(copies: list[Callable[[], list[Entry]]]) -> list[Entry]:
    for read in copies[:-1]:
        with suppress(BadBackup, OSError):
            return read()
    return copies[-1]()


class Catalog:
    """A directory, and its subdirectories for groups."""

    def __init__(self, place: Place) -> None:
        self.histories: Final[dict[str, History]] = {}
        self.single: Final[list[tuple[Place, Manifest]]] = []
        """Backups without a point: made by hand, or before 0.5.0."""
        self.unusable: Final[list[tuple[Place, str]]] = []
        for directory in directories_in(place):
            for name in sorted(name for name in directory.files() if name.endswith(SUFFIX)):
                self._add(directory / name)
            for archive in NodeArchive.all_in(directory):
                self._history(archive.history, directory).archives.append(archive)

    def _history(self, name: str, directory: Place) -> History:
        history = self.histories.setdefault(name, History(name))
        history.group = history.group or group_of(directory)
        return history

    def _add(self, file: Place) -> None:
        try:
            manifest = manifest_of(file)
        except BadBackup as error:
            self.unusable.append((file, str(error)))
            return
        if (point := manifest.point) is None:
            self.single.append((file, manifest))
            return
        history = self._history(point.history, file.parent)
        history.backups.append(Saved(file, point))
        history.cluster_id = manifest.cluster_id
        history.group = point.share.group if point.share else history.group


def manifest_of(file: Place) -> Manifest:
    """Read the beginning of a backup. Raises BadBackup."""
    try:
        with file.open() as stream, opened(stream) as backup:
            return backup.manifest
    except (FileNotFoundError, PermissionError) as error:
        raise BadBackup(f"it cannot be read: {error.strerror}") from error


def group_of(directory: Place) -> int:
    """Return the number in the name of a group's subdirectory, or 0."""
    found = _GROUP.fullmatch(directory.name)
    return int(found[1]) if found else 0


def directories_in(place: Place) -> list[Place]:
    """Return a directory, and its subdirectories for groups."""
    return [place, *[place / name for name in sorted(place.folders()) if _GROUP.fullmatch(name)]]
