"""Which restores must work in a backup directory, and whether the planner has a plan for them.

It goes by names, manifests and the nodes' lists. `inspection.py` reads the contents, and replays.
All methods block, and raise OSError if the place fails.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import chain, pairwise
from typing import Final

from respraft.backup.archive import BadBackup
from respraft.backup.catalog import History, Label, Saved, Span, is_list, other_groups
from respraft.backup.log_archive import BEGINNING, END
from respraft.backup.losses import accepted_losses, end_note
from respraft.backup.planner import BEHIND_MS_MAX, PRESUMED_MS, Planner, Target, missing_group, part_to_list
from respraft.backup.points import Stamp, time_text
from respraft.backup.promises import Owed, order_of, owed_by
from respraft.backup.reader import Reader
from respraft.backup.retention import kept_by_count, last_copies, noted_in
from respraft.keyspace.shard_map import FIRST_GROUP

GRACE_MS: Final = 5000
"""Backups have stopped after two intervals and this time. With a short interval, it covers a restart."""


class Coverage:
    def __init__(self, reader: Reader, since_ms: int | None, name: str) -> None:
        """List the histories whose names begin so, for the points from a Unix time on."""
        self._reader = reader
        self._since_ms = since_ms or 0
        self._known = reader.catalog.histories
        self._name = name
        for history in self._known.values():  # All ends first, so that they are of one moment.
            reader.survey(history, END)
        self._now_ms = max(map(end_of, self._known.values()), default=0)
        self._accepted = accepted_losses(reader.files)
        self._listed = self._read_lists()
        named = [each for each in self._known.values() if each.name.startswith(name)]
        starts = {each: self._survey(each) for each in named}
        self.skipped: Final = [each for each in named if each.logged and not self._is_in_time(each)]
        """The histories that end before the time."""
        self.checked: Final = {each: starts[each] for each in named if self._is_in_time(each)}
        """The others, each with the entry from which its files count."""

    def _survey(self, history: History) -> Stamp:
        reader, since = self._reader, BEGINNING
        if self._since_ms:
            starts = reader.logs[history.name].starts
            since, _ = part_to_list(history, Target(self._since_ms), starts, reader.offsets_ms(history))
        reader.survey(history, since)
        return since

    def _is_in_time(self, history: History) -> bool:
        return any(each.last_unix_ms >= self._since_ms for each in history.logged)

    def _read_lists(self) -> defaultdict[str, list[Saved]]:
        """Return by history the backups that only a list knows. Some were pruned, or cannot be read now."""
        sound = {file.name for each in self._known.values() for file, _ in each.backups}
        listed: defaultdict[str, list[Saved]] = defaultdict(list)
        for note in filter(is_list, self._reader.files):
            for name, point in noted_in(note).items():
                if name not in sound:
                    listed[point.history].append(Saved(note.parent / name, point))
        return listed

    def _refusal(self, target: Target) -> str:
        """Return why `restore` has no plan, or ""."""
        try:
            Planner(self._reader.catalog, target).plan()
        except BadBackup as error:
            return str(error)
        return ""

    # -- One history ---------------------------------------------------------------------------------

    def of_history(self, history: History) -> list[str]:
        """Return what it lacks. Its end is the subject of `lost_ends`."""
        log, since = self._reader.logs[history.name], self.checked[history]
        if not history.backups and not self._reader.catalog.unusable_of(history):
            lack = _lacks(history, "a backup, so its archive cannot be restored")
            return [] if self._has_expired(history) else [lack]
        if any(Label.of(each.file).history for each in history.backups) and not any(log.copies(since)):
            return [_lacks(history, "its archive")]
        found = list(self._gaps(history, since))
        for unix_ms in sorted(set(self._wanted_times(history))):
            is_told = found and history.spans and unix_ms > history.spans[0].first_unix_ms
            if is_told or self._needs_unusable(history, unix_ms):
                continue
            if refusal := self._refusal(alone(history, unix_ms)):
                remedy = "`respraft member accept-backups` or a later --since accepts the loss"
                what = f"a backup that backup.keep promises: {refusal}. {remedy}"
                return [_lacks(history, what), *found]
        return found

    def _has_expired(self, history: History) -> bool:
        """Tell whether it has ended before all that is kept. A lifecycle rule takes its last backup first."""
        promises = [point.promise for each in self._known.values() for _, point in each.backups[-1:]]
        kept_ms = max((each.keep * each.interval_ms for each in promises if each), default=self._now_ms)
        return end_of(history) < self._now_ms - kept_ms

    def _owed(self, history: History) -> list[Owed]:
        by_node: defaultdict[int, list[Saved]] = defaultdict(list)
        for each in sorted(history.backups + self._listed[history.name], key=lambda e: order_of(e.point)):
            if node_id := Label.of(each.file).node_id:
                by_node[node_id].append(each)
        now_ms = self._now_ms - history.logged[-1].offset_ms
        owed = [owed_by(own, now_ms, self._accepted[history.name, node]) for node, own in by_node.items()]
        return list(filter(None, owed))

    def _wanted_times(self, history: History) -> Iterator[int]:
        """Yield the oldest Unix time that each archive owes, and that of each backup without an archive."""
        has_since = 0 < self._since_ms <= end_of(history)
        for owed in self._owed(history):
            times_ms = owed.times_ms
            if (first_ms := owed.archived_ms) is not None:
                times_ms = [*[each for each in times_ms if each < first_ms], first_ms]
                if has_since and _unix_of(history, first_ms) < self._since_ms:
                    yield self._since_ms
            for time_ms in times_ms:
                unix_ms = _unix_of(history, time_ms)
                if unix_ms >= self._since_ms and not _has_stand_in(history, owed, time_ms):
                    yield unix_ms
        if has_since and not history.moments(self._since_ms) and self._has_orphaned_archive(history):
            yield self._since_ms

    def _has_orphaned_archive(self, history: History) -> bool:
        """Tell whether a listed backup of 0.6.0, which records no promise, is gone without its archive."""
        log = self._reader.logs[history.name]
        oldest = min((each.point.last for each in history.backups), default=BEGINNING)
        return self._since_ms <= _unix_of(history, oldest.time_ms) and any(
            log.archives[copy.folder.archive].node_id == Label.of(file).node_id
            and copy.segment.after <= point.last <= copy.segment.last < oldest
            for file, point in self._listed[history.name]
            if point.promise is None and point.until_ms + point.offset_ms <= self._since_ms
            for copy in log.copies(point.last, point.last)
        )

    def _needs_unusable(self, history: History, unix_ms: int) -> bool:
        """Tell whether a bad file may be the backup for a time. The inspection reports such a file."""
        earlier = [file for file, point in history.backups if point.until_ms + point.offset_ms <= unix_ms]
        after_ms = max((Label.of(file).unix_ms for file in earlier), default=0)
        return any(
            Label.of(each.file).unix_ms > after_ms for each in self._reader.catalog.unusable_of(history)
        )

    def _gaps(self, history: History, since: Stamp) -> Iterator[str]:
        """Find the times that a node was to archive, and of which no node has a file."""
        spans = _without_overtaking_backups([each for each in history.logged if each.last >= since])
        for before, after in self._parted(history, spans, since) if len(spans) > 1 else ():
            end_ms = after.after.time_ms + after.offset_ms
            if end_ms >= self._since_ms or not after.backups:
                period = f"from {time_text(before.last_unix_ms)} to {time_text(end_ms)}"
                yield _lacks(history, f"the entries after {before.last.entry}: a gap {period}")

    def _parted(self, history: History, spans: Sequence[Span], since: Stamp) -> Iterator[tuple[Span, Span]]:
        """Yield the neighbours between which a node was to archive.

        It has files on both sides, or the settings of all nodes reach that far. The files of a removed node
        stay while the others prune, which is no gap.
        """
        log, owed = self._reader.logs[history.name], self._owed(history)
        backups = [(Label.of(file), point.last) for file, point in history.backups if file.is_file()]
        files = [(label.node_id, stamp) for label, stamp in backups if label.history]
        segments = ((log.archives[c.folder.archive].node_id, c.segment.last) for c in log.copies(since))
        ends: dict[int, tuple[Stamp, Stamp]] = {}
        for node, stamp in chain(files, segments):
            first, last = ends.get(node, (stamp, stamp))
            ends[node] = min(first, stamp), max(last, stamp)
        archived_ms = min(filter(None, (each.archived_ms for each in owed)), default=END.time_ms)
        firm_ms = max([archived_ms, *[spans[-1].until_ms - each.reach_ms for each in owed]])
        for before, after in pairwise(spans):
            saved = {label.node_id for label, stamp in backups if stamp <= before.last}
            # A node may be lost after a backup that its archive was just about to reach.
            is_near = after.after == after.last and after.until_ms - before.until_ms <= PRESUMED_MS
            reached = after.last if is_near else before.last
            archiving = {
                node for node, (first, last) in ends.items() if first <= before.last and reached < last
            }
            goes_on = any(last >= after.after for _, last in ends.values())
            is_promised = saved and goes_on and after.after.time_ms > firm_ms
            if is_promised or (saved & archiving and not _is_last_copy(history, before, after, owed)):
                yield before, after

    def lost_ends(self) -> Iterator[tuple[str, str]]:
        """Yield each history that went on after its last file, with the evidence."""
        for name, listed in self._listed.items():
            if not listed or not name.startswith(self._name):
                continue
            file, point = max(listed, key=lambda each: order_of(each.point))
            unix_ms, spans = point.until_ms + point.offset_ms, self._known.get(name, History(name)).logged
            is_later = point.last > spans[-1].last if spans else unix_ms > self._now_ms
            losses = self._accepted[name, Label.of(file).node_id]
            is_accepted = point.promise and any(a.has(point.promise.count, point.until_ms) for a in losses)
            if is_later and unix_ms >= self._since_ms and not is_accepted and not file.is_file():
                yield name, f"history {name} lacks its end: its node has listed {file}, which is gone"
        for history in self.checked:
            last = history.logged[-1].last
            if (start := max(self._reader.logs[history.name].starts, default=last)) > last:
                what = f"the entries after {last.entry}: its archive went on to entry {start.entry} at least"
                yield history.name, _lacks(history, what)

    def stopped(self, now_ms: int) -> Iterator[tuple[History, int]]:
        """Yield each history whose next backup is overdue at a Unix time, with its interval."""
        for history in [*self.checked, *self.skipped]:
            promised = [(file, point, point.promise) for file, point in history.backups if point.promise]
            if not promised or self._is_meant_to_end(history) or self._has_heir(history):
                continue
            interval_ms = promised[-1][2].interval_ms
            unusable = [Label.of(each.file).unix_ms for each in self._reader.catalog.unusable_of(history)]
            limits_ms = {  # Each node may have another interval.
                Label.of(file).node_id: point.until_ms
                + history.logged[-1].offset_ms
                + 2 * promise.interval_ms
                for file, point, promise in promised
            }
            if now_ms - GRACE_MS > max(
                max([end_of(history), *unusable]) + 2 * interval_ms, *limits_ms.values()
            ):
                yield history, interval_ms

    def _is_meant_to_end(self, history: History) -> bool:
        notes = {end_note(file, history.name).name for file, _ in history.backups[-1:]}
        return any(file.name in notes for file in self._reader.files)

    def _has_heir(self, history: History) -> bool:
        """Tell whether its cluster has saved later: in another history, or after this group was removed."""
        for each in self._known.values():
            if each.backups and end_of(each) > end_of(history):
                is_same = each.cluster_id == history.cluster_id or each.peers & history.peers
                if is_same and (each.group == history.group or not (each.group and history.group)):
                    return True
                groups = other_groups(each.backups[-1].point)
                was_fellow = history.name in each.others or each.name in history.others
                if was_fellow and each.group and history.name not in groups:
                    return True
        return False

    # -- The groups of a sharded cluster -------------------------------------------------------------

    def clusters(self) -> Iterator[dict[str, int]]:
        """Yield the groups of each sharded cluster by their histories, first the one that ends last.

        Its newest backup names them. A copy has the name of its original, and both count while both run.
        """
        began_ms: dict[str, int] = {}
        taken: set[str] = set()
        for history in sorted([each for each in self.checked if each.backups], key=end_of, reverse=True):
            point = history.backups[-1].point
            if point.share is None or point.share.group not in point.share.origins:
                continue
            groups = {history.name: history.group} | other_groups(point)
            if taken.isdisjoint(groups) and end_of(history) > began_ms.get(point.share.name, 0):
                began_ms.setdefault(point.share.name, history.spans[0].first_unix_ms)
                taken.update(groups)
                if len(groups) > 1:
                    yield groups

    def of_cluster(self, groups: dict[str, int]) -> Iterator[tuple[str, str]]:
        """Yield the histories that are absent or late, each with the reason."""
        leading = self._known[next(iter(groups))]
        for name, group in groups.items():
            history = self._known.get(name)
            if history is None or not (history.logged or self._reader.catalog.unusable_of(history)):
                yield name, missing_group(name, group)
            elif history.logged and history is not leading and self._has_stalled(history, leading):
                own, other = time_text(end_of(history)), time_text(end_of(leading))
                yield (
                    name,
                    _lacks(history, f"group {group} from {own} on. Another one is saved until {other}"),
                )

    def _has_stalled(self, history: History, leading: History) -> bool:
        span = history.logged[-1]
        if self._is_meant_to_end(history):
            return False
        if span.last_unix_ms + (PRESUMED_MS if span.is_quiet else 0) < self._since_ms:
            return True
        intervals_ms = [point.promise.interval_ms for _, point in history.backups[-1:] if point.promise]
        if self.archives(history):
            allowed_ms = PRESUMED_MS + (BEHIND_MS_MAX if span.is_quiet else 0)
        elif intervals_ms and not self._reader.catalog.unusable_of(history):
            allowed_ms = 2 * intervals_ms[0] + BEHIND_MS_MAX
        else:
            return False
        behind_ms = min(_ends_ms(leading.logged[-1], allowed_ms)) - max(_ends_ms(span, allowed_ms))
        return behind_ms > allowed_ms and not self.is_superseded(leading)

    def together(self, groups: dict[str, int]) -> str:
        """Return why all groups have no plan for their newest or their oldest point, or ""."""
        histories = [self._known[name] for name in sorted(groups, key=groups.__getitem__)]
        first = histories[0]
        if self.is_superseded(first) or not all(self.archives(each) and each.spans for each in histories):
            return ""
        if refusal := self._refusal(Target(history=first.name)):
            return refusal
        # Groups that have left since count for the oldest point too.
        former = [self._known[name] for name in first.others if name in self._known]
        starts_ms = [span.first_unix_ms for each in histories for span in each.spans[-1:]]
        owed_ms = [_unix_of(first, each.archived_ms) for each in self._owed(first) if each.archived_ms]
        unix_ms = max(self._since_ms, *starts_ms, min(owed_ms, default=0))
        named = [other_groups(p) for _, p in first.backups if p.last.time_ms + p.offset_ms < unix_ms][-1:]
        if not named or not groups.keys() <= {first.name, *named[0]}:
            return ""  # The groups were just changing, as between a restore and its repair.
        left = [each for each in former if each.name in named[0]]
        unix_ms = max([unix_ms, *[span.first_unix_ms for each in left for span in each.spans[-1:]]])
        is_inside = unix_ms <= min(map(end_of, histories))
        return self._refusal(Target(unix_ms, history=first.name)) if is_inside else ""

    def archives(self, history: History) -> bool:
        """Tell whether a history had an archive at its end."""
        return any(
            Label.of(file).history or history.logged[-1].until_ms > point.until_ms
            for file, point in history.backups[-1:]
        )

    def is_superseded(self, history: History) -> bool:
        """Tell whether its nodes have begun another history since. How it has ended cannot be mended."""
        return any(
            (each.cluster_id == history.cluster_id or each.peers & history.peers)
            and each.group in (0, history.group)
            and span.first_unix_ms > end_of(history)
            for each in self._known.values()
            if each is not history
            for span in each.spans[:1]
        )


def alone(history: History, unix_ms: int | None = None) -> Target:
    """Return the target that restores a history without other groups."""
    return Target(unix_ms, history=history.name, group=history.group or FIRST_GROUP)


def end_of(history: History) -> int:
    """Return the Unix time until which it is saved, or 0."""
    return history.logged[-1].last_unix_ms if history.logged else 0


def _lacks(history: History, what: str) -> str:
    return f"history {history.name} lacks {what}"


def _unix_of(history: History, time_ms: int) -> int:
    span = next((each for each in history.logged if time_ms <= each.until_ms), history.logged[-1])
    steps = sorted([*span.offsets, *[(point.last, point.offset_ms) for _, point in span.backups[:1]]])
    return time_ms + max((step for step in steps if step[0].time_ms < time_ms), default=steps[0])[1]


def _ends_ms(span: Span, recent_ms: int) -> list[int]:
    """Return its end by each recent setting of the clocks. Only one group may have archived a step yet."""
    earlier = sum(stamp.time_ms < span.until_ms - recent_ms for stamp, _ in span.offsets)
    return [span.until_ms + offset_ms for _, offset_ms in span.offsets[max(0, earlier - 1) :]]


def _has_stand_in(history: History, owed: Owed, time_ms: int) -> bool:
    """Tell whether a later backup of another node keeps a promise, as after this node was removed."""
    interval_ms = owed.promise.interval_ms
    near_ms = min(interval_ms // 2, PRESUMED_MS)
    latest_ms = time_ms + (near_ms if owed.archived_ms else interval_ms)
    latest_ms = max(latest_ms, history.logged[-1].until_ms - owed.reach_ms)
    return any(
        time_ms - near_ms <= point.until_ms < latest_ms and Label.of(file).node_id != owed.node_id
        for file, point in history.backups
    )


def _without_overtaking_backups(spans: list[Span]) -> list[Span]:
    """Leave out the newest backups if the archive is just about to reach them."""
    count = len(spans)
    while count > 1 and spans[count - 1].backups and spans[count - 1].after == spans[count - 1].last:
        count -= 1
    return spans[:count] if spans and spans[-1].until_ms - spans[count - 1].until_ms <= PRESUMED_MS else spans


def _is_last_copy(history: History, before: Span, after: Span, owed: Sequence[Owed]) -> bool:
    """Tell whether a backup stands alone because it stays beyond `keep`, for slots that have moved away."""
    for each in before.backups:
        label = Label.of(each.file)
        own = [other for other in history.backups if Label.of(other.file).node_id == label.node_id]
        starts_ms = [o.archived_ms for o in owed if o.node_id == label.node_id and o.archived_ms]
        is_kept = each in kept_by_count(own, 1) or any(ms <= each.point.until_ms for ms in starts_ms)
        if label.history and is_kept and own[-1].point.last > before.last:
            return False
    shares = [each.point.share for each in after.backups]
    is_alone = before.after == before.last
    return is_alone and any(last_copies(before.backups, share.slot_ranges()) for share in shares[:1] if share)
