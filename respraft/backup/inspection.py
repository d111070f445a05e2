"""`respraft verify DIRECTORY`: reads each backup and each node's archive, and finds what is bad or missing.

Nodes may write and prune meanwhile, so a file that is gone when its turn comes is no problem.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final, Literal, NamedTuple, TypeAlias

from respraft.backup.archive import BadBackup
from respraft.backup.catalog import History, Label, Span, Unusable, group_of, other_groups
from respraft.backup.log_archive import BEGINNING, IDLE_MS, Segment
from respraft.backup.log_reader import Deleted
from respraft.backup.places import Place
from respraft.backup.planner import Target, missing_group, part_to_list
from respraft.backup.point_in_time import Reporter
from respraft.backup.points import Stamp, time_text
from respraft.backup.reader import Reader, open_backup, unusable
from respraft.backup.replay import drops_in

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
        for each in catalog.unusable:
            label = Label.of(each.file)
            if label.history.startswith(name) and (not label.unix_ms or label.unix_ms >= since_ms):
                self.add_unusable(each, label.history)
        for file, manifest in catalog.single:
            if not name and (not since_ms or manifest.taken >= time_text(since_ms)):
                self._check_backup(file, "")
        named = [each for each in catalog.histories.values() if each.name.startswith(name)]
        histories = [each for each in named if self._check_history(each)]
        if not name and not group_of(self._reader.place):
            self._check_groups(histories)
        return histories

    def add(self, problem: Problem) -> None:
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
        self._check_gaps(history, since)
        for file, point in list(history.backups):
            if point.last >= since:
                self._check_backup(file, history.name)
        history.join(self._sound_segments(history, since))
        history.logged = [each for each in history.logged if each.last >= since]
        return True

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
                        self._missing(history, f"the ruling on entry {about} in its folders `decisions`")

    def _check_gaps(self, history: History, since: Stamp) -> None:
        """Find the times that a node was to archive, and of which no node has a file."""
        log, has_unusable = self._reader.logs[history.name], bool(self._reader.catalog.unusable_of(history))
        if not history.backups and not has_unusable:
            self._missing(history, "a backup, so its archive cannot be restored")
        labels = [(Label.of(each.file), each.point.last) for each in history.backups]
        saved = [(label.node_id, stamp) for label, stamp in labels if label.history]
        if saved and next(log.copies(since), None) is None:
            self._missing(history, "its archive")
            return
        spans = [each for each in history.logged if each.last >= since]
        if len(spans) == 1:
            return
        ends = {log.archives[each.folder.archive].node_id: each.segment.last for each in log.copies(since)}
        for before, after in pairwise(spans):
            # The files of a removed node stay, while the others prune theirs. That is no gap.
            earlier = {node for node, stamp in saved if stamp <= before.last}
            later = {node for node, stamp in [*saved, *ends.items()] if stamp >= after.after}
            is_asked_for = after.after.time_ms + after.offset_ms >= (self._since_ms or 0) or not after.backups
            if earlier & later and is_asked_for and not _is_intended(before, after, spans[-1]):
                first, last = time_text(before.last_unix_ms), time_text(after.after.time_ms + after.offset_ms)
                self._missing(history, f"the entries after {before.last.entry}: a gap from {first} to {last}")

    def _check_groups(self, histories: Sequence[History]) -> None:
        """Find the groups that the newest backup of a cluster knows, and that have none."""
        saved = sorted([each for each in histories if each.spans], key=lambda each: each.spans[-1].until_ms)
        newest = {(each.cluster_id, each.group): each.backups[-1].point for each in saved}
        known = self._reader.catalog.histories
        for name, group in {
            n: g for point in newest.values() for n, g in other_groups(point).items()
        }.items():
            if name not in known:
                self.add(Problem("missing", missing_group(name, group), name))

    def _missing(self, history: History, what: str) -> None:
        self.add(Problem("missing", f"history {history.name} lacks {what}", history.name))


def _is_intended(before: Span, after: Span, last: Span) -> bool:
    """Tell whether a gap is beside a backup that stands alone for a good reason."""
    if not after.backups:
        return False
    has_overtaken = (
        after is last and after.after == after.last and after.until_ms - before.until_ms <= IDLE_MS
    )
    # `retention.last_copies` keeps a backup of slots that have moved away.
    has_other_slots = any(each.point.share != after.backups[0].point.share for each in before.backups)
    return has_overtaken or (before.after == before.last and has_other_slots)


class _Nowhere:
    def write(self, name: str, offset: int, data: bytes, last: bool) -> None:
        """Keep nothing: only the checksums matter."""
