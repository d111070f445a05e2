"""`respraft verify DIRECTORY`: reads each backup and each node's archive, and finds what is bad or missing.

It passes only if `restore` would: `coverage.py` plans the restores that must work, and the newest are run.
Nodes may write and prune meanwhile, so a file that is gone when its turn comes is no problem.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from copy import copy as copy_of
from typing import Final, Literal, NamedTuple, TypeAlias

from respraft.backup.archive import BadBackup
from respraft.backup.catalog import History, Label, Unusable, group_of
from respraft.backup.coverage import Coverage, alone, end_of
from respraft.backup.log_archive import Segment
from respraft.backup.log_reader import Deleted, Unreadable
from respraft.backup.paths import BackupPath
from respraft.backup.planner import Target
from respraft.backup.point_in_time import PointInTime, Replayed, Reporter
from respraft.backup.points import Stamp, time_text
from respraft.backup.reader import Reader, open_backup, unusable
from respraft.backup.replay import drops_in
from respraft.keyspace.shard_map import ShardMap
from respraft.sharding.owners import lacking_groups

PROBLEMS_MAX: Final = 1000
"""Of each kind. More are only counted."""

LISTINGS_MAX: Final = 3
"""If something is missing while nodes make backups and prune, the directory is listed up to so often."""

Restore: TypeAlias = Callable[[PointInTime], list[Replayed]]
"""Replays into a scratch place. Raises BadBackup."""

Kind: TypeAlias = Literal["damaged", "unreadable", "missing", "unrestorable", "stopped"]


class Problem(NamedTuple):
    kind: Kind
    reason: str
    history: str = ""
    file: BackupPath | None = None


class Inspection:
    """Its methods block, and raise OSError if the place fails."""

    def __init__(
        self, reader: Reader, reporter: Reporter, since_ms: int | None = None, now_ms: int = 0
    ) -> None:
        """With `since_ms`, only the files count that the points from this Unix time on need.

        `now_ms` is the Unix time before `reader` has listed the place. It tells which backups have stopped.
        """
        self.problems: Final[list[Problem]] = []
        self.counts: Final = Counter[Kind]()
        self.backups = self.segments = 0
        """How many files are sound."""
        self.skipped: list[History] = []
        """The histories that end before `since_ms`."""
        self._clusters: list[tuple[dict[str, int], bool]] = []  # The groups, and whether all have archives.
        self._name = ""
        self._unsure: set[str] = set()  # The histories with a folder that cannot be listed.
        self._reader = reader
        self._reporter = reporter
        self._since_ms = since_ms
        self._now_ms = now_ms

    def verify(self, restore: Restore, name: str = "") -> list[History]:
        """Do what `check` does, and restore the newest points. All is well if there are no `problems`."""
        histories = list(map(copy_of, self.check(name)))  # A plan lists only a part of the spans.
        maps: dict[str, ShardMap | None] = {}
        for history in [each for each in histories if each.backups or each.discarded]:
            for known in self._restore(restore, alone(history), f"history {history.name}"):
                maps[history.name] = known
        for groups, archives in self._clusters:
            if groups.keys() <= maps.keys():
                self._check_slots(restore, groups, [maps[each] for each in groups], archives=archives)
        if not (histories or self.backups or self.counts.keys() - {"stopped"}):
            what = "no backup" if self._since_ms is None else "no point from that time on"
            whose = f" of the history {name}" if name else ""
            self.add(Problem("missing", f"it has {what}{whose}. `respraft backups` lists what it has"))
        return histories

    def check(self, name: str = "") -> list[History]:
        """Check the histories whose names begin so. Return them, with the spans of their sound files."""
        self._name = name
        checked = self._check_coverage(name)
        catalog, since_ms = self._reader.catalog, self._since_ms or 0
        for each in catalog.unusable:
            label = Label.of(each.file)
            if label.history.startswith(name) and (not label.unix_ms or label.unix_ms >= since_ms):
                self.add_unusable(each, label.history)
        for file, manifest in catalog.single:
            if not name and (not since_ms or manifest.taken >= time_text(since_ms)):
                self._check_backup(file, "")
        for history, since in checked.items():
            self._check_history(history, since)
        return list(checked)

    def add(self, problem: Problem) -> None:
        if problem.file is not None and any(each.file == problem.file for each in self.problems):
            return
        if problem.file is None and problem.history in self._unsure:  # That folder may have what is lacking.
            problem = problem._replace(kind="unreadable")
        self.counts[problem.kind] += 1
        if self.counts[problem.kind] <= PROBLEMS_MAX:
            self.problems.append(problem)

    def add_unusable(self, found: Unusable, history: str) -> None:
        file, reason, may_return = found
        reason = reason if reason.startswith(str(file)) else f"{file}: {reason}"
        self.add(Problem("unreadable" if may_return else "damaged", reason, history, file))

    def _failed(self, file: BackupPath, history: str, error: BadBackup) -> None:
        if not isinstance(error, Deleted):
            self.add_unusable(unusable(file, error), history)

    def _unlisted(self, history: str, folder: BackupPath, error: Unreadable) -> None:
        self._unsure.add(history)
        if history.startswith(self._name):
            self._failed(folder, history, error)

    # -- Names ---------------------------------------------------------------------------------------

    def _check_coverage(self, name: str) -> dict[History, Stamp]:
        for left in reversed(range(LISTINGS_MAX)):
            self._reader.skip_unlisted(self._unlisted)
            coverage = Coverage(self._reader, self._since_ms, name)
            found = self._uncovered(coverage, with_groups=not name and not group_of(self._reader.place))
            if not found or not left or (reader := self._reader.again()).files == self._reader.files:
                break
            self._reader = reader
        for problem in found:
            self.add(problem)
        for history, interval_ms in coverage.stopped(self._now_ms):
            reason = (
                f"the backups of cluster {history.cluster_id!r} (history {history.name}) are due every "
                f"{interval_ms // 1000} s, but end at {time_text(end_of(history))}, and this host's clock "
                f"shows {time_text(self._now_ms)}. That does not prevent a restore. Check backup.directory "
                "of its nodes. If they are meant to stop, run this command once with --accept-stopped"
            )
            self.add(Problem("stopped", reason, history.name))
        self.skipped = coverage.skipped
        return coverage.checked

    def _uncovered(self, coverage: Coverage, *, with_groups: bool) -> list[Problem]:
        catalog, clusters = self._reader.catalog, list(coverage.clusters()) if with_groups else []
        lacks = [each for groups in clusters for each in coverage.of_cluster(groups)]
        lacks += [(each.name, reason) for each in coverage.checked for reason in coverage.of_history(each)]
        found = [Problem("missing", reason, name) for name, reason in [*lacks, *coverage.lost_ends()]]
        self._clusters = []
        for groups in clusters:
            if any(each.history in groups for each in found) or not self._unsure.isdisjoint(groups):
                continue
            histories = [catalog.histories[name] for name in groups]
            if refusal := coverage.together(groups):
                found.append(Problem("unrestorable", f"the groups cannot be restored together: {refusal}"))
            elif not any(map(coverage.is_superseded, histories)):
                self._clusters.append((groups, all(map(coverage.archives, histories))))
        return found

    # -- Contents ------------------------------------------------------------------------------------

    def _check_history(self, history: History, since: Stamp) -> None:
        self._check_base(history, since)
        for file, point in list(history.backups):
            if point.last >= since:
                self._check_backup(file, history.name)
        history.join(self._sound_segments(history, since))
        history.logged = [each for each in history.logged if each.last >= since]

    def _check_base(self, history: History, since: Stamp) -> None:
        """Report the last unusable backup before the first time, unless a later one replaces it."""
        sound_ms = max((Label.of(file).unix_ms for file, p in history.backups if p.last <= since), default=0)
        files = self._reader.catalog.unusable_of(history)
        for each in [
            each for each in files if sound_ms < Label.of(each.file).unix_ms < (self._since_ms or 0)
        ][-1:]:
            self.add_unusable(each, history.name)

    def _check_backup(self, file: BackupPath, history: str) -> None:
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

    def _missing(self, history: History, what: str) -> None:
        self.add(Problem("missing", f"history {history.name} lacks {what}", history.name))

    # -- Restores ------------------------------------------------------------------------------------

    def _restore(self, restore: Restore, target: Target, whose: str) -> list[ShardMap | None]:
        """Restore a newest point. Return the map of each state."""
        reader, left = self._reader, LISTINGS_MAX
        while True:
            known, history = len(reader.catalog.unusable), reader.catalog.histories.get(target.history)
            newest = [each.file for each in history.backups[-1:]] if history else []
            try:
                return [each.map for each in restore(PointInTime(reader, target, self._reporter))]
            except BadBackup as error:
                left -= 1
                if not left or any(file.is_file() for file in newest):
                    reason = f"the newest point of {whose} cannot be restored: {error}"
                    self.add(Problem("unrestorable", reason, target.history))
                    return []
            finally:
                for each in reader.catalog.unusable[known:]:
                    if each.file.is_file():
                        self.add_unusable(each, target.history)
            reader = reader.again()  # Its node may have pruned meanwhile.
            reader.skip_unlisted(self._unlisted)

    def _check_slots(
        self, restore: Restore, groups: dict[str, int], maps: list[ShardMap | None], *, archives: bool
    ) -> None:
        """Compare the newest states. A replay of all takes much space, so it only settles a doubt."""
        known = list(filter(None, maps))
        lacking = lacking_groups(known)
        if archives:
            if lacking or any(each is None or {*each.groups()} != {*groups.values()} for each in maps):
                self._restore(restore, Target(history=min(groups, key=groups.__getitem__)), "all groups")
            return
        moved = {each.group for own in known for each in own.ranges if each.epoch}
        for name, group in groups.items():
            if group in lacking and group in moved:
                reason = f"slots have moved to group {group}, and its newest backup does not have them"
                self.add(Problem("missing", reason, name))


class _Nowhere:
    def write(self, name: str, offset: int, data: bytes, last: bool) -> None:
        """Keep nothing: only the checksums matter."""
