"""`respraft verify DIRECTORY`: reads each backup and each node's archive, and finds what is bad or missing.

Nodes may write and prune meanwhile, so a file that is gone when its turn comes is no problem.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain, pairwise
from typing import Final, Literal, NamedTuple, TypeAlias

from respraft.backup.archive import BadBackup
from respraft.backup.catalog import History, Label, Span, Unusable, group_of, other_groups
from respraft.backup.log_archive import BEGINNING, END, Segment
from respraft.backup.log_reader import Deleted
from respraft.backup.places import Place
from respraft.backup.planner import PRESUMED_MS, Target, missing_group, part_to_list
from respraft.backup.point_in_time import Reporter
from respraft.backup.points import Stamp, time_text
from respraft.backup.reader import Reader, open_backup, unusable
from respraft.backup.replay import drops_in
from respraft.backup.retention import last_copies

PROBLEMS_MAX: Final = 1000
"""Of each kind. More are only counted."""

Kind: TypeAlias = Literal["damaged", "unreadable", "missing", "unrestorable"]


class Problem(NamedTuple):
    kind: Kind
    reason: str
    history: str = ""
    file: Place | None = None


class Inspection:
    """Its methods block, and raise OSError if the place fails."""

    def __init__(self, reader: Reader, reporter: Reporter, since_ms: int | None = None) -> None:
        """With `since_ms`, only the files count that the points from this Unix time on need."""
        self.problems: Final[list[Problem]] = []
        self.counts: Final = Counter[Kind]()
        self.backups = self.segments = 0
        """How many files are sound."""
        self._reader = reader
        self._reporter = reporter
        self._since_ms = since_ms

    def check(self, name: str = "") -> list[History]:
        """Check the histories whose names begin so. Return them, with the spans of their sound files."""
        catalog, since_ms = self._reader.catalog, self._since_ms or 0
        named = [each for each in catalog.histories.values() if each.name.startswith(name)]
        for history in named:  # All ends first, so that they are of one moment.
            self._reader.survey(history, END)
        if not name and not group_of(self._reader.place):
            self._check_groups()
        for each in catalog.unusable:
            label = Label.of(each.file)
            if label.history.startswith(name) and (not label.unix_ms or label.unix_ms >= since_ms):
                self.add_unusable(each, label.history)
        for file, manifest in catalog.single:
            if not name and (not since_ms or manifest.taken >= time_text(since_ms)):
                self._check_backup(file, "")
        return [each for each in named if self._check_history(each)]

    def add(self, problem: Problem) -> None:
        if problem.file is not None and any(each.file == problem.file for each in self.problems):
            return
        self.counts[problem.kind] += 1
        if self.counts[problem.kind] <= PROBLEMS_MAX:
            self.problems.append(problem)

    def add_unusable(self, found: Unusable, history: str) -> None:
        file, reason, may_return = found
        reason = reason if reason.startswith(str(file)) else f"{file}: {reason}"
        self.add(Problem("unreadable" if may_return else "damaged", reason, history, file))

    def _failed(self, file: Place, history: str, error: BadBackup) -> None:
        if not isinstance(error, Deleted):
            self.add_unusable(unusable(file, error), history)

    def _check_history(self, history: History) -> bool:
        """Tell whether it has a part in the time that is checked."""
        reader, since = self._reader, BEGINNING
        if self._since_ms is not None:
            starts = reader.logs[history.name].starts
            since, _ = part_to_list(history, Target(self._since_ms), starts, reader.offsets_ms(history))
        reader.survey(history, since)
        if all(each.last_unix_ms < (self._since_ms or 0) for each in history.logged):
            return False
        self._check_base(history, since)
        self._check_gaps(history, since)
        for file, point in list(history.backups):
            if point.last >= since:
                self._check_backup(file, history.name)
        history.join(self._sound_segments(history, since))
        history.logged = [each for each in history.logged if each.last >= since]
        return True

    def _check_base(self, history: History, since: Stamp) -> None:
        """Report the last unusable backup before the first time, unless a later one replaces it."""
        sound_ms = max((Label.of(file).unix_ms for file, p in history.backups if p.last <= since), default=0)
        files = self._reader.catalog.unusable_of(history)
        for each in [
            each for each in files if sound_ms < Label.of(each.file).unix_ms < (self._since_ms or 0)
        ][-1:]:
            self.add_unusable(each, history.name)

    def _check_backup(self, file: Place, history: str) -> None:
        try:
            with (
                open_backup(file) as backup,
                self._reporter.shown(f"Checking {file.name}", backup.manifest.size) as advance,
            ):
                backup.unpack(_Nowhere(), advance)
            self.backups += 1
        except BadBackup as error:
            self._failed(file, history, error)
            self._reader.catalog.discard(unusable(file, error))

    def _sound_segments(self, history: History, since: Stamp) -> Iterator[Segment]:
        log = self._reader.logs[history.name]
        oldest = max([since, *[each.point.last for each in history.backups[:1]]])
        decisions = log.decision_files()
        for file in [file for stamp, files in decisions.items() if stamp > oldest for file in files]:
            try:
                log.decision([file])
            except BadBackup as error:
                self._failed(file, history.name, error)
        with self._reporter.counted(f"Checking the archive of history {history.name}", None) as advance:
            for copy, entries in log.contents(c for c in log.copies(since) if c.segment.last >= since):
                advance(1)
                if isinstance(entries, BadBackup):
                    self._failed(log.file_of(copy), history.name, entries)
                    continue
                self.segments += 1
                yield copy.segment
                for about, ruling in drops_in(entries).items():
                    if (stamp := Stamp.of(ruling)) > oldest and stamp not in decisions:
                        decisions[stamp] = []
                        self._missing(history, f"the decision on entry {about} in its folders `decisions`")

    def _check_gaps(self, history: History, since: Stamp) -> None:
        """Find the times that a node was to archive, and of which no node has a file."""
        log, has_unusable = self._reader.logs[history.name], bool(self._reader.catalog.unusable_of(history))
        if not history.backups and not has_unusable:
            self._missing(history, "a backup, so its archive cannot be restored")
        if any(Label.of(each.file).history for each in history.backups) and not any(log.copies(since)):
            self._missing(history, "its archive")
            return
        spans = _without_overtaking_backups([each for each in history.logged if each.last >= since])
        for before, after in self._gaps(history, spans, since) if len(spans) > 1 else ():
            end_ms = after.after.time_ms + after.offset_ms
            if end_ms >= (self._since_ms or 0) or not after.backups:
                period = f"from {time_text(before.last_unix_ms)} to {time_text(end_ms)}"
                self._missing(history, f"the entries after {before.last.entry}: a gap {period}")

    def _gaps(self, history: History, spans: Sequence[Span], since: Stamp) -> Iterator[tuple[Span, Span]]:
        """Yield the neighbours between which a node was to archive.

        It has files on both sides. Those of a removed node stay while the others prune, which is no gap.
        """
        log = self._reader.logs[history.name]
        backups = [(Label.of(file), point.last) for file, point in history.backups if file.is_file()]
        files = [(label.node_id, stamp) for label, stamp in backups if label.history]
        segments = ((log.archives[c.folder.archive].node_id, c.segment.last) for c in log.copies(since))
        ends: dict[int, tuple[Stamp, Stamp]] = {}
        for node, stamp in chain(files, segments):
            first, last = ends.get(node, (stamp, stamp))
            ends[node] = min(first, stamp), max(last, stamp)
        for before, after in pairwise(spans):
            saved = {label.node_id for label, stamp in backups if stamp <= before.last}
            archiving = {node for node, (first, last) in ends.items() if first <= before.last < last}
            if saved & archiving and not _is_last_copy(before, after):
                yield before, after

    def _check_groups(self) -> None:
        """Find the groups that the newest backup of a sharded cluster knows, and that are absent or late."""
        known = self._reader.catalog.histories
        points = [point for each in known.values() for _, point in each.backups[-1:]]
        points.sort(key=lambda point: known[point.history].logged[-1].last_unix_ms)
        newest = {p.share.name: p for p in points if p.share and p.share.group in p.share.origins}
        for point in newest.values():
            end_ms = known[point.history].logged[-1].last_unix_ms
            for name, group in other_groups(point).items() if end_ms >= (self._since_ms or 0) else ():
                if name not in known:
                    self.add(Problem("missing", missing_group(name, group), name))
                elif known[name].logged and self._ends_too_early(known[name].logged[-1]):
                    own, other = time_text(known[name].logged[-1].last_unix_ms), time_text(end_ms)
                    self._missing(
                        known[name], f"group {group} from {own} on. Another one is saved until {other}"
                    )

    def _ends_too_early(self, span: Span) -> bool:
        """Groups are not compared with each other: only one may have archived a step of the clocks."""
        return span.last_unix_ms + (PRESUMED_MS if span.is_quiet else 0) < (self._since_ms or 0)

    def _missing(self, history: History, what: str) -> None:
        self.add(Problem("missing", f"history {history.name} lacks {what}", history.name))


def _without_overtaking_backups(spans: list[Span]) -> list[Span]:
    """Leave out the newest backups if the archive is just about to reach them."""
    count = len(spans)
    while count > 1 and spans[count - 1].backups and spans[count - 1].after == spans[count - 1].last:
        count -= 1
    return spans[:count] if spans and spans[-1].until_ms - spans[count - 1].until_ms <= PRESUMED_MS else spans


def _is_last_copy(before: Span, after: Span) -> bool:
    """Tell whether a backup may stand alone because it has slots that have moved away."""
    shares = [each.point.share for each in after.backups]
    is_alone = before.after == before.last
    return is_alone and any(last_copies(before.backups, share.slot_ranges()) for share in shares[:1] if share)


class _Nowhere:
    def write(self, name: str, offset: int, data: bytes, last: bool) -> None:
        """Keep nothing: only the checksums matter."""
