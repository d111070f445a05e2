"""Chooses what a restore reads, or says why it cannot be done and what can. There is no I/O here.

Invariants, which `python -m tests.simulation --restores` checks:

1. **Each listed point can be restored.** A plan begins at a backup, and ends in the same span. If a replay
   finds damage, the catalog learns of it, and the next plan avoids it. A refusal names only points that have
   a plan.
2. **Pruning keeps that true.** A node's archive stays from its oldest backup on (`oldest_needed`).
3. **What cannot be read now is not absent.** Such a backup keeps its archive, and its history and its cluster
   still count. No older point passes for the newest one.
4. **No cluster gets the data of another one by accident.** If there are histories of the configured
   `cluster.id`, only they count, even if they do not cover the time. Otherwise there must be only one
   cluster. A time that only a clone may have saved does not choose between branches. `--history` overrides
   all three.
"""

from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, tzinfo
from itertools import islice, pairwise
from typing import Final, NamedTuple

from respraft.backup.archive import BadBackup
from respraft.backup.catalog import Catalog, History, Label, Saved, Span, other_groups
from respraft.backup.log_archive import BEGINNING, END, IDLE_MS
from respraft.backup.points import Point, Stamp, time_text
from respraft.keyspace.shard_map import FIRST_GROUP
from respraft.raft.message import Index

BEHIND_MS_MAX: Final = 60_000
"""If the newest point of all groups is so much older than that of one, a restore warns."""

PRESUMED_MS: Final = IDLE_MS + 10_000
"""A quiet group archives its next write at once. So for this long after its last proof, it is presumed to
have had none, if another group has archived that time."""

OWN_INDEXES: Final = "each group has its own indexes. Use --until, or name the group with --group"

_LISTED: Final = "`respraft backups` lists what can be restored"


class Target(NamedTuple):
    """Where a restore ends. Without a time and an index: at the newest point."""

    unix_ms: int | None = None
    """It has what was written before this time."""
    entry: Index | None = None
    position: int = 0
    """It has what is in front of this command of that entry."""
    history: str = ""
    """The beginning of a name."""
    group: int = 0
    """0: all groups."""
    zone: tzinfo | None = UTC
    """For the times in errors."""
    cluster_id: str = ""
    is_sharded: bool = False
    """`cluster.id` and `node.sharded` of the node that is restored."""


class Step(NamedTuple):
    """The replay of one history."""

    history: History
    backup: Saved
    end: Stamp
    """No later entry is wanted."""
    unix_ms: int | None
    """The time that the result stands for. None: that of its last entry."""
    before_ms: int | None = None
    before_index: Index | None = None

    def wants(self, stamp: Stamp) -> bool:
        return (
            stamp <= self.end
            and (self.before_ms is None or stamp.time_ms < self.before_ms)
            and (self.before_index is None or stamp.entry < self.before_index)
        )


class Plan(NamedTuple):
    steps: list[Step]
    """That of the chosen history, and then those of the other groups."""
    warnings: list[str]


class Uncovered(BadBackup):
    """The spans of the catalog do not have the point."""


class Planner:
    def __init__(self, catalog: Catalog, target: Target) -> None:
        """Decide which histories count. That needs no spans yet. Raises BadBackup."""
        self.target: Final = target
        self.needed: Final[dict[str, int]] = {}
        """The groups that a replayed map has named, by their histories. Perhaps no backup knows them."""
        self.may_presume = True
        """See PRESUMED_MS."""
        self._catalog = catalog
        self._known = [each for each in catalog.histories.values() if each.cluster_id]
        self._warnings: list[str] = []
        self.group: Final = target.group or self._group_of_settings()
        """The only group that is restored, or 0."""
        self._choices = self._named() if target.history else self._of_cluster()

    def histories(self) -> list[History]:
        """Return those whose spans a plan needs."""
        names = {*self.needed, *[name for each in self._choices for name in (each.name, *each.others)]}
        groups = [each for each in self._known if each.name in names and each not in self._choices]
        names.update(twin.name for each in groups for twin in self._catalog.siblings(each))
        return [each for each in self._known if each.name in names]

    def plan(self) -> Plan:
        """Raise BadBackup if there is none."""
        target, first, self._warnings = self.target, self._choose(), []
        for each in [] if target.history else self._catalog.histories.values():
            if not each.cluster_id:
                self._warnings.append(
                    f"history {each.name} has an archive, but no backup that names its cluster. If it is the "
                    f"one that you want, put its backup back. This restores history {first.name}"
                )
        if target.entry is not None:
            steps = [self._up_to_index(first, target.entry)]
        elif target.unix_ms is not None:
            steps = self._all_up_to_time(first, target.unix_ms)
        else:
            steps = self._all_up_to_end(first)
        assert all(each.wants(each.backup.point.last) for each in steps), "no backup is newer than its point"
        for step in steps[1:]:
            self._refuse_rivals(step, first)
        for step in [] if target.history else steps:
            self._warn_of_twins(step.history)
        return Plan(steps, self._warnings)

    def periods(self) -> list[tuple[int, int]]:
        """Return the first and the last Unix time of each period that all groups of one history cover."""
        [first] = self._choices
        periods: list[tuple[int, int]] = []
        for before_ms, unix_ms in pairwise([0, *sorted(self._edges(first))]):
            if self._works(first, unix_ms):
                goes_on = periods and periods[-1][1] == before_ms and self._works(first, before_ms + 1)
                periods.append((periods.pop()[0] if goes_on else unix_ms, unix_ms))
        return periods

    # -- Which history -------------------------------------------------------------------------------

    def _group_of_settings(self) -> int:
        """Return the group of a node that has settings of its own in place of `node.group`, as a pod has."""
        target, sharded = self.target, [each for each in self._known if each.group]
        if not target.is_sharded or all(
            each.has_subdirectory and each.group == FIRST_GROUP for each in sharded
        ):
            return 0
        telling = [each for each in sharded if each.has_subdirectory or each.cluster_id == target.cluster_id]
        if group := own_group([(each.group, each.cluster_id) for each in telling], target.cluster_id):
            return group
        named = [each for each in sharded if target.history and each.name.startswith(target.history)]
        return named[0].group if len(named) == 1 and not named[0].has_subdirectory else 0

    def _named(self) -> list[History]:
        """Return what `--history` names. With a group, it may name another group of the same cluster."""
        found = [each for each in self._known if each.name.startswith(self.target.history)]
        if self.group:
            names = {name for each in found for name in _groups_near(each, self.target.unix_ms)}
            fellows = [each for each in self._known if each.name in names]
            found = _of_group(found, self.group) or _of_group(fellows, self.group)
        if not found:
            raise self._no_backup(f"the history {self.target.history}")
        return found

    def _of_cluster(self) -> list[History]:
        cluster_id = self.target.cluster_id
        unusable = {Label.of(each.file).cluster_id: each for each in self._catalog.unusable}
        if found := [each for each in self._known if each.cluster_id == cluster_id]:
            group = self.group or max(FIRST_GROUP, min(each.group for each in found))
        elif cluster_id and cluster_id in unusable:
            file, reason, _ = unusable[cluster_id]
            raise BadBackup(f"no backup of cluster {cluster_id!r} can be used now. {file}: {reason}")
        else:
            found, group = self._known, self.group or FIRST_GROUP
            unread = unusable.keys() - {"", *[each.cluster_id for each in found]}
            for number in (FIRST_GROUP, group):
                if len(ids := unread | {each.cluster_id for each in _of_group(found, number)}) > 1:
                    raise BadBackup(
                        f"it has the histories of several clusters: {', '.join(map(repr, sorted(ids)))}. "
                        f"Choose one with --history. {_LISTED}"
                    )
        if not (found := _of_group(found, group)):
            raise self._no_backup(f"group {group}")
        return found

    def _no_backup(self, what: str) -> BadBackup:
        if self._known:
            return BadBackup(f"it has no backup of {what}. Check --history and --group. {_LISTED}")
        if unusable := self._catalog.unusable:
            return BadBackup(
                f"no scheduled backup can be used now. {unusable[-1].file}: {unusable[-1].reason}"
            )
        return BadBackup(
            "it has no scheduled backup of respraft 0.5.0 or later, and no groups.json of a complete "
            f"sharded backup. Name a file, or the backup.directory of a node. {_LISTED}"
        )

    def _choose(self) -> History:
        target = self.target
        covering = [each for each in self._choices if self._may_cover(each)]
        if not covering and target.unix_ms is not None:
            covering = [each for each in self._choices if self._moments(each, target.unix_ms)]
        if len(covering) == 1:
            siblings = self._catalog.siblings(covering[0])
            covering += [h for h in siblings if h in self._choices and self._may_be_meant(h, covering[0])]
            covering += [each for each in self._originals(covering[0]) if self._may_run(each)]
        if len(covering) > 1 and any(each.trunk for each in covering):
            raise BadBackup(
                "it has several histories, because disks were cloned or rolled back: "
                f"{', '.join(map(self._with_its_end, covering))}. Choose one with --history. "
                f"`respraft status` names that of a running cluster. {_LISTED}"
            )
        if len(covering) > 1:
            raise BadBackup(
                "it has several histories, as after a restore or a loss of data: "
                f"{', '.join(map(self._with_its_end, covering))}. "
                "Choose one with --history. After a loss, take the one that ends then: nodes that have "
                f"started empty since have begun a newer one. {_LISTED}"
            )
        if not covering:
            what = f"entry {target.entry}" if target.unix_ms is None else self._text(target.unix_ms)
            raise self._refusal(f"{what} is not covered", self._choices, self._choices)
        return covering[0]

    def _originals(self, copy: History) -> list[History]:
        """Return the histories that other nodes may still have written when this one began."""
        found = []
        for each in self._choices:
            if each in self._catalog.siblings(copy) or not (each.spans and copy.spans and each.peers):
                continue
            end, begin_ms = each.logged[-1], copy.backups[0].point.until_ms + copy.backups[0].point.offset_ms
            end_ms = end.last_unix_ms + (PRESUMED_MS if end.is_quiet else 0)
            if each.spans[0].first_unix_ms < begin_ms < end_ms and each.peers.isdisjoint(copy.peers):
                found.append(each)
        return found

    def _may_run(self, history: History) -> bool:
        """Tell whether a history may only be late with the wanted time."""
        return 0 < (self.target.unix_ms or 0) - history.logged[-1].last_unix_ms <= PRESUMED_MS

    def _refuse_rivals(self, step: Step, first: History) -> None:
        """A cloned group that reaches the other groups of its original gets its branch into their maps."""
        history = step.history
        for each in self._catalog.siblings(history) if history.trunk else ():
            claims = first.name in each.others  # Its newest backup may name a clone too.
            is_elsewhere = each.last_peers.isdisjoint(history.last_peers)
            if claims and is_elsewhere and self._moments(each, step.unix_ms or 0):
                raise BadBackup(
                    f"group {history.group} ran twice at that time: as history {self._with_its_end(each)}, "
                    f"and as {self._with_its_end(history)}. Restore each group with --group and --history"
                )

    def _warn_of_twins(self, history: History) -> None:
        whose = f"group {history.group}" if history.group else "this cluster"
        for cause, others in (
            (f"disks of {whose} were cloned or rolled back", self._catalog.siblings(history)),
            (
                "two clusters have saved side by side",
                self._originals(history) if history in self._choices else [],
            ),
        ):
            self._warnings += [
                f"{cause}. This restores history {self._with_its_end(history)}, and not "
                f"{self._with_its_end(each)}"
                for each in others
            ]

    def _may_be_meant(self, sibling: History, covering: History) -> bool:
        """Tell whether a branch that lacks the point may be the original, and the other one its clone.

        After a rollback, the same nodes have saved one after the other.
        """
        if not sibling.backups or not covering.backups:
            return True
        begin, unix_ms = sibling.backups[0].point, self.target.unix_ms
        if unix_ms is None:
            is_earlier = (self.target.entry or 0) <= begin.last.entry
        else:
            is_earlier = unix_ms <= begin.until_ms + begin.offset_ms
        if is_earlier and not covering.trunk:
            return False
        older, newer = sorted((sibling, covering), key=lambda each: each.backups[0].point.until_ms)
        overlap = older.logged[-1].until_ms > newer.backups[0].point.until_ms
        return overlap or sibling.last_peers.isdisjoint(covering.last_peers)

    def _may_cover(self, history: History) -> bool:
        """Tell whether a history has the point, or would have it if all its files were sound."""
        unix_ms, index = self.target.unix_ms, self.target.entry
        spans = self._spans_if_sound(history)
        if unix_ms is not None:
            return bool(history.moments(unix_ms)) or any(_has_time(each, unix_ms) for each in spans)
        return index is None or bool(_spans_with(history, index)) or any(_has_index(s, index) for s in spans)

    def _spans_if_sound(self, history: History) -> list[Span]:
        """Return the spans that may have further points once a bad file is mended or thawed."""
        lacks_files = history.cuts or not history.backups or self._catalog.unusable_of(history)
        return history.logged if lacks_files else []

    def _span_with(self, history: History, index: Index) -> Span | None:
        """Return the last span with an index. An earlier use of it never stands in for a damaged one."""
        for span in _spans_with(history, index)[-1:]:
            later = [each for each in self._spans_if_sound(history) if each.after > span.last]
            return None if any(_has_index(each, index) for each in later) else span
        return None

    # -- Which backups, and how far ------------------------------------------------------------------

    def _up_to_index(self, history: History, index: Index) -> Step:
        spans = [each for each in history.logged if _has_index(each, index)]
        if (span := self._span_with(history, index)) is None:
            raise self._refusal(f"entry {index} is not covered", [history], [history])
        if any(each is not span and each.after.entry + 1 < index <= each.last.entry for each in spans):
            which = "The last one counts" if span is spans[-1] else "The last one cannot be restored"
            self._warnings.append(
                f"entry {index} was logged twice, because disks were rolled back. {which}. To choose, "
                "use --until"
            )
        backup = [each for each in span.backups if each.point.last.entry < index][-1]
        if not self.group and other_groups(backup.point) and other_groups(span.backups[-1].point):
            raise BadBackup(OWN_INDEXES)
        return Step(history, backup, span.last, None, before_index=index)

    def _all_up_to_time(self, first: History, unix_ms: int) -> list[Step]:
        steps = [self._up_to_time(first, unix_ms, first)]
        before, after = self._groups_around(first, unix_ms)
        for name, group in ({n: g for n, g in before.items() if n in after} | self.needed).items():
            if not self.group:
                steps.append(self._up_to_time(self._history_of(name, group), unix_ms, first))
            elif name in self._catalog.histories and not self._moments(
                self._catalog.histories[name], unix_ms
            ):
                self._warnings.append(f"group {group} cannot be restored to {self._text(unix_ms)}. {_LISTED}")
        return steps

    def _up_to_time(self, history: History, unix_ms: int, first: History) -> Step:
        moments, when = self._moments(history, unix_ms), self._text(unix_ms)
        if not moments:
            whose = f" for group {history.group}" if history.group else ""
            raise self._refusal(f"{when} is not covered{whose}", [history], [first])
        span, time_ms = moments[0]
        earlier = [each for each in self._spans_if_sound(history) if each.last < span.last]
        if self.target.unix_ms is not None and any(_has_time(each, unix_ms) for each in earlier):
            self._warnings.append(f"the clocks have shown {when} twice. Only the second time can be restored")
        elif len(moments) > 1:
            self._warnings.append(
                f"the clocks were set back, and have shown {when} twice. The first time counts. For the "
                "other, use --before"
            )
        if time_ms > span.until_ms:
            self._warnings.append(
                f"group {history.group} was quiet, and its archive ends at {self._text(span.last_unix_ms)}. "
                f"It is presumed to have had no write from then until {when}"
            )
        backup = [each for each in span.backups if each.point.last.time_ms < time_ms][-1]
        ends = [p.last for _, p in span.backups if p.until_ms >= time_ms and p.offset_ms == unix_ms - time_ms]
        return Step(history, backup, max(backup.point.last, min([span.last, *ends])), unix_ms, time_ms)

    def _all_up_to_end(self, first: History) -> list[Step]:
        span = self._last_span(first, first)
        others = {} if self.group else other_groups(span.backups[-1].point) | self.needed
        if not others:
            return [Step(first, span.backups[-1], span.last, span.last_unix_ms)]
        groups = [first, *[self._history_of(*each) for each in others.items()]]
        spans = [self._last_span(each, first) for each in groups]
        times = [end for end in self._edges(first) if all(self._moments(each, end) for each in groups)]
        if not times:
            raise Uncovered(
                "its groups have no point in common, which needs backup.archive. Restore each one with "
                "--group. `shard repair` then tells whether slots are missing"
            )
        # The log's time decides, because the clocks may have been set back.
        unix_ms = max(times, key=lambda end: sum(self._moments(each, end)[0][1] for each in groups))
        for each, span in zip(groups, spans, strict=True):
            if span.until_ms - self._moments(each, unix_ms)[0][1] > BEHIND_MS_MAX:
                self._warnings.append(
                    f"group {each.group} is saved until {self._text(span.last_unix_ms)}, but all groups only "
                    f"until {self._text(unix_ms)}. --group restores the newest point of one"
                )
        return [self._up_to_time(each, unix_ms, first) for each in groups]

    def _last_span(self, history: History, first: History) -> Span:
        """Return the span with the newest point. Refuse if there is a sign of a newer one."""
        whose = f" of group {history.group}" if history.group else ""
        if not history.spans:
            raise self._refusal(f"no backup{whose} can be used", [history], [first])
        span, last = history.spans[-1], history.logged[-1]
        unread = [Label.of(each.file) for each in self._catalog.unusable_of(history) if each.may_return]
        if span is not last and last.after < last.last:
            until = self._text(last.last_unix_ms)
            problem = f"the archive{whose} goes on until {until}, but lacks entry {span.last.entry + 1}"
        elif span is not last or any(each.unix_ms > span.last_unix_ms for each in unread):
            problem = f"the newest point{whose} needs a file that is missing or cannot be used"
        else:
            return span
        raise self._refusal(problem, [history], [first])

    def _history_of(self, name: str, group: int) -> History:
        history = self._catalog.histories.get(name)
        if history is None or not history.cluster_id:
            raise BadBackup(missing_group(name, group))
        return history

    def _moments(self, history: History, unix_ms: int) -> list[tuple[Span, int]]:
        """Return `History.moments`, or the presumed one. The first of them counts."""
        if moments := history.moments(unix_ms):
            return moments[-1:] if self.target.unix_ms is None else moments
        span = history.logged[-1] if history.logged and history.is_archived and self.may_presume else None
        if span is None or not span.backups or not span.is_quiet:
            return []
        others = filter(None, map(self._catalog.histories.get, other_groups(span.backups[-1].point)))
        if 0 < unix_ms - span.last_unix_ms <= PRESUMED_MS and any(each.moments(unix_ms) for each in others):
            return [(span, unix_ms - span.offset_ms)]
        return []

    def _groups_around(self, first: History, unix_ms: int) -> tuple[Mapping[str, int], Mapping[str, int]]:
        """Return the other groups that the backups before and after a time know.

        Only a replay tells when a group came or left in between.
        """
        time_ms = self._moments(first, unix_ms)[0][1]
        at = bisect_left(first.backups, time_ms, key=lambda each: each.point.last.time_ms)
        before = first.backups[at - 1].point
        if time_ms <= before.until_ms:
            return other_groups(before), other_groups(before)
        if at == len(first.backups):
            return other_groups(before), other_groups(before) | self.needed
        return other_groups(before), other_groups(first.backups[at].point)

    # -- The nearest point that works ----------------------------------------------------------------

    def _refusal(self, problem: str, lacking: Sequence[History], choices: Sequence[History]) -> Uncovered:
        """Return the problem, its causes in the histories `lacking`, and points of `choices` that work."""
        sentences = [
            problem,
            *[span.damage for each in self.histories() for span in each.logged if span.damage],
        ]
        unusable = [file for each in lacking for file in self._catalog.unusable_of(each)]
        until_ms = self.target.unix_ms or END.time_ms
        for file, reason, _ in [each for each in unusable if Label.of(each.file).unix_ms <= until_ms][-1:]:
            sentences.append(f"{file} cannot be used: {reason}")
        ends = [span for each in lacking if each.is_archived for span in each.logged[-1:]]
        if any(each.is_quiet and 0 < until_ms - each.last_unix_ms <= PRESUMED_MS for each in ends):
            sentences.append("A quiet cluster proves only once a minute that nothing was written")
        if len(choices) > 1 and any(each.trunk or self._originals(each) for each in choices):
            histories = ", ".join(map(self._with_its_end, choices))
            sentences.append(
                f"One of its histories may be of a copy, so choose with --history first: {histories}"
            )
        elif nearest := self._nearest(choices):
            sentences.append(f"The nearest point that works is {', or after it '.join(nearest)}")
        return Uncovered(". ".join([*sentences, _LISTED]))

    def _nearest(self, choices: Sequence[History]) -> list[str]:
        """Return the options of the nearest point before the target, and of that after it."""
        if (index := self.target.entry) is not None:
            ends = [
                (stamp.entry + 1, each)
                for each in choices
                for span in each.spans
                for stamp in (span.backups[0].point.last, span.last)
                if self._span_with(each, stamp.entry + 1) is span
            ]
            before = sorted([end for end in ends if end[0] < index], key=lambda end: end[0])[-1:]
            after = sorted([end for end in ends if end[0] > index], key=lambda end: end[0])[:1]
            return [self._before(*end) for end in before + after]
        wanted_ms = END.time_ms if self.target.unix_ms is None else self.target.unix_ms
        edges = sorted([(edge, each) for each in choices for edge in self._edges(each)], key=lambda e: e[0])
        sides = [e for e in reversed(edges) if e[0] < wanted_ms], [e for e in edges if e[0] > wanted_ms]
        working = [(edge for edge in side if self._works(edge[1], edge[0])) for side in sides]
        return [self._until(*edge) for side in working for edge in islice(side, 1)]

    def _edges(self, first: History) -> set[int]:
        """Return the Unix times at which a period that works may begin or end."""
        edges: set[int] = set()
        for _, point in first.backups:
            edges |= {point.last.time_ms + 1 + point.offset_ms, point.until_ms + point.offset_ms}
        for history in filter(
            None, map(self._catalog.histories.get, [first.name, *first.others, *self.needed])
        ):
            edges.update(end for span in history.spans for end in (span.first_unix_ms, span.last_unix_ms))
            edges.update(span.last_unix_ms + PRESUMED_MS for span in history.spans[-1:] if history.group)
        return edges

    def _works(self, first: History, unix_ms: int) -> bool:
        if not self._moments(first, unix_ms):
            return False
        known = self._catalog.histories
        before, after = ({}, {}) if self.group else self._groups_around(first, unix_ms)
        # A group that has branched in between was in its earlier history for as long as that goes on.
        later = {each.name for name in before.keys() & known for each in self._catalog.siblings(known[name])}
        wanted = before.keys() | (after.keys() - later)
        return all(name in known and self._moments(known[name], unix_ms) for name in wanted)

    def _until(self, unix_ms: int, history: History) -> str:
        """Return the options for a time. At the end of a span, an index also gives its last millisecond."""
        options = f"--until {self._text(unix_ms)}{self._naming(history)}"
        span, time_ms = self._moments(history, unix_ms)[0]
        is_alone, following = self.group or not (history.others or self.needed), span.last.entry + 1
        if is_alone and time_ms == span.last.time_ms and self._span_with(history, following) is span:
            return f"{self._before(following, history)}, or {options}"
        return options

    def _before(self, index: Index, history: History) -> str:
        group = f" --group {history.group}" if history.group and not self.group else ""
        return f"--before {index}{group}{self._naming(history)}"

    def _naming(self, history: History) -> str:
        return f" --history {history.name}" if len(self._choices) > 1 else ""

    def _with_its_end(self, history: History) -> str:
        end = f"until {self._text(history.logged[-1].last_unix_ms)}" if history.logged else "unusable now"
        is_twin = history.peers and (
            self._catalog.siblings(history)
            or any(each.peers.isdisjoint(history.peers) for each in self._choices)
        )
        nodes = f", last saved by {' '.join(sorted(history.last_peers))}" if is_twin else ""
        return f"{history.name} ({end}{nodes})"

    def _text(self, unix_ms: int) -> str:
        return time_text(unix_ms, self.target.zone)


def own_group(ids: Sequence[tuple[int, str]], cluster_id: str) -> int:
    """Return the one group that has a `cluster.id`. 0: none, or `node.group` derives all ids from it."""
    groups = {group for group, each in ids if each == cluster_id}
    is_shared = any(each == f"{cluster_id}-{group}" for group, each in ids)
    return groups.pop() if len(groups) == 1 and not is_shared else 0


def missing_group(history: str, group: int) -> str:
    return (
        f"it has no backup of group {group} (history {history}). Copy that group's directory into it as "
        f"group-{group}, or restore single groups with --group"
    )


def part_to_list(
    history: History, target: Target, starts: Sequence[Stamp], offsets_ms: Sequence[int]
) -> tuple[Stamp, Stamp]:
    """Return from where to where a plan most likely needs the archive. `starts` are those of its folders."""
    saved = [each.point.last for each in history.backups]
    if (index := target.entry) is not None:
        stamps = sorted([*starts, *saved])
        if any(later.entry < earlier.entry for earlier, later in pairwise(stamps)):
            return BEGINNING, END  # Disks were set back.
        since = until = next((each for each in stamps if each.entry >= index), END)
    elif target.unix_ms is not None and offsets_ms:
        since, until = Stamp(target.unix_ms - max(offsets_ms), 0), Stamp(target.unix_ms - min(offsets_ms), 0)
    else:
        since = until = END
    return max((each for each in saved if each < since), default=since), until


def oldest_needed(backups: Iterable[Point | None]) -> Stamp:
    """Return the entry from which a node keeps its archive. None is a backup whose point is unknown."""
    return min(BEGINNING if each is None else each.last for each in backups)


def _groups_near(history: History, unix_ms: int | None) -> set[str]:
    """Return the other histories in the backups around a time, or else in the newest one.

    The first backup of a restored group still names those of the old cluster.
    """
    points = [each.point for each in history.backups]
    earlier = [at for at, each in enumerate(points) if each.last.time_ms + each.offset_ms < (unix_ms or 0)]
    return {name for point in points[max(earlier, default=-1) :][:2] for name in other_groups(point)}


def _of_group(histories: Iterable[History], group: int) -> list[History]:
    return [each for each in histories if max(each.group, FIRST_GROUP) == group]


def _has_time(span: Span, unix_ms: int) -> bool:
    """Tell whether the clocks have passed a time in a span, with or without a backup."""
    starts = [span.after.time_ms, *[stamp.time_ms for stamp, _ in span.offsets[1:]]]
    steps = zip(pairwise([*starts, span.until_ms]), span.offsets, strict=True)
    return any(start_ms < unix_ms - offset_ms <= end_ms for (start_ms, end_ms), (_, offset_ms) in steps)


def _has_index(span: Span, index: Index) -> bool:
    return span.after.entry < index <= span.last.entry + 1


def _spans_with(history: History, index: Index) -> list[Span]:
    """Return the spans that can be restored up to the entry in front of `index`."""
    return [each for each in history.spans if each.backups[0].point.last.entry < index <= each.last.entry + 1]
