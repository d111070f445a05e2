"""Point-in-time restore: choose a history and its backup, and replay the archive in a scratch directory.

The groups of a sharded cluster are replayed to the same time. Their clocks differ a little, so the source of
a move may have deleted keys that its target has not taken yet. That target then goes on until it has them.
Every other cut through a move leaves the keys in a group, and `shard repair` makes that their only owner.
"""

import shutil
from bisect import bisect
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, suppress
from dataclasses import dataclass, replace
from datetime import UTC, tzinfo
from functools import partial
from itertools import chain, takewhile
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from respraft.backup.archive import BadBackup, opened
from respraft.backup.catalog import Catalog, History, OtherBranch, Saved, Span
from respraft.backup.logged_commands import commands_of
from respraft.backup.points import Point, Stamp, history_of, time_text
from respraft.backup.replay import LostRuling, Replay
from respraft.backup.restore import open_state, unpack
from respraft.commands import first_release
from respraft.commands.registry import lookup
from respraft.config import StorageConfig
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace.shard_map import FIRST_GROUP, ShardMap
from respraft.raft.message import Entry, Index
from respraft.replica.feature_level import UnsupportedLevel
from respraft.replica.payload import UnknownPayload
from respraft.sharding.owners import lacking_groups, newest_cards
from respraft.storage.state_directory import StateDirectories
from respraft.worker.inline import InPlaceWorkers

SKEW_MS_MAX: Final = 600_000
"""The clocks of two groups may differ by so much."""

BEHIND_MS_MAX: Final = 60_000
"""If the newest point of all groups is so much older than that of one, a restore warns."""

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


class Reporter(Protocol):
    def shown(self, text: str, total: int | None) -> AbstractContextManager[Callable[[int], object]]:
        """Show the progress in bytes."""

    def counted(self, text: str, total: int | None) -> AbstractContextManager[Callable[[int], object]]:
        """Show the progress in entries."""

    def warn(self, line: str) -> None: ...


@dataclass(slots=True)
class Replayed:
    """The state of one history."""

    history: History
    backup: Saved
    path: Path
    machine: KeyspaceMachine
    replay: Replay
    unix_ms: int = 0
    """It has what was written before this time."""

    @property
    def map(self) -> ShardMap | None:
        return None if self.machine.slots is None else self.machine.slots.map

    def unix_of(self, stamp: Stamp) -> int:
        return stamp.time_ms + (self.machine.wall_offset_ms or 0)


class PointInTime:
    """Its methods raise BadBackup, OSError and StorageFailed."""

    def __init__(self, catalog: Catalog, target: Target, storage: StorageConfig, reporter: Reporter) -> None:
        """Choose the history. Nothing is written yet."""
        self._catalog = catalog
        self._target = target
        self._scratch = Path()
        self._storage = storage
        self._reporter = reporter
        self._branches = 0  # How many replays were given up. Their states are still open.
        self._stores = ExitStack()
        self._needed: set[str] = set()  # The histories of the other groups that a replayed map has named.
        self._choices = self._matching()
        self._first = self._choose(self._choices)
        self.is_sharded: Final = self._first.group > 0

    def replay(self, scratch: Path) -> list[Replayed]:
        """Return the state of each wanted group, in an empty directory. They are durable and closed."""
        self._scratch = scratch
        with self._stores:
            target, first = self._target, self._first
            if target.entry is not None:
                states = [self._up_to_index(first, target.entry)]
            elif target.unix_ms is not None:
                states = self._with_other_states(self._up_to_time(first, target.unix_ms))
            elif target.group:
                states = [self._up_to_end(first)]
            elif len(groups := self._newest_groups()) == 1:
                states = self._with_other_states(self._up_to_end(first))
            else:
                states = self._with_other_states(self._up_to_time(first, self._newest_ms(groups)))
            for state in states:
                state.machine.flush()
            return states

    # -- Choosing ------------------------------------------------------------------------------------

    def _matching(self) -> list[History]:
        target = self._target
        found = [each for each in self._catalog.histories.values() if each.backups]
        if not found:
            raise BadBackup(
                "it has no scheduled backup of respraft 0.5.0 or later, and no groups.json of a complete "
                f"sharded backup. Name a file, or the backup.directory of a node. {_LISTED}"
            )
        found = [each for each in found if each.name.startswith(target.history)]
        if target.group or not target.history:
            found = [each for each in found if max(each.group, FIRST_GROUP) == max(target.group, FIRST_GROUP)]
        if not found:
            what = (
                f"the history {target.history}" if target.history else f"group {target.group or FIRST_GROUP}"
            )
            raise BadBackup(f"it has no backup of {what}. Check --history and --group. {_LISTED}")
        return found

    def _choose(self, found: list[History]) -> History:
        target = self._target
        if target.unix_ms is not None:
            covering = [each for each in found if each.moments(target.unix_ms)]
        else:
            covering = [each for each in found if target.entry is None or _spans_with(each, target.entry)]
        if len(covering) > 1:
            named = [f"{each.name} (until {self._text(each.spans[-1].last_unix_ms)})" for each in covering]
            raise BadBackup(
                f"it has several histories, as after a restore or a loss of data: {', '.join(named)}. "
                "Choose one with --history. After a loss, take the one that ends then: nodes that have "
                f"started empty since have begun a newer one. {_LISTED}"
            )
        if covering:
            return covering[0]
        if target.unix_ms is not None:
            raise self._uncovered("", target.unix_ms, found)
        wanted = target.entry or 0
        ends = [
            (stamp.entry + 1, each)
            for each in found
            for span in each.spans
            for stamp in (span.backups[0].point.last, span.last)
        ]
        nearest = self._before(*min(ends, key=lambda end: abs(end[0] - wanted)))
        raise BadBackup(f"entry {wanted} is not covered. The nearest point that works is {nearest}")

    def _newest_groups(self) -> list[History]:
        """Return the histories of the groups that the newest backup knows."""
        share = self._first.spans[-1].backups[-1].point.share
        others = [each for each in share.origins.items() if each[0] != share.group] if share else []
        return [self._first, *[self._of_group(*each) for each in others]]

    def _of_group(self, group: int, origin: int) -> History:
        history = self._catalog.histories.get(history_of(origin))
        if history is None or not history.backups:
            raise BadBackup(
                f"it has no backup of group {group} (history {history_of(origin)}). Copy that group's "
                f"directory into it as group-{group}, or restore single groups with --group"
            )
        return history

    def _newest_ms(self, groups: Sequence[History]) -> int:
        times = [end for end in _ends_of(groups) if all(each.moments(end) for each in groups)]
        if not times:
            raise BadBackup(
                "its groups have no point in common, which needs backup.archive. Restore each one with "
                "--group. `shard repair` then tells whether slots are missing"
            )
        # The log's time decides, because the clocks may have been set back.
        unix_ms = max(times, key=lambda end: sum(each.moments(end)[-1][1] for each in groups))
        for each in groups:
            span = each.spans[-1]
            if span is not each.logged[-1]:
                raise BadBackup(
                    f"the archive of group {each.group} lacks entry {span.last.entry + 1}. The nearest point "
                    f"that works is {self._until(unix_ms, self._first)}"
                )
            if span.until_ms - each.moments(unix_ms)[-1][1] > BEHIND_MS_MAX:
                self._reporter.warn(
                    f"group {each.group} is saved until {self._text(span.last_unix_ms)}, but all groups only "
                    f"until {self._text(unix_ms)}. --group restores the newest point of one"
                )
        return unix_ms

    def _uncovered(self, whose: str, unix_ms: int, histories: Iterable[History]) -> BadBackup:
        times = {time_ms: each for each in histories for time_ms in self._covered_times(each)}
        before, after = [t for t in times if t < unix_ms], [t for t in times if t > unix_ms]
        nearest = [self._until(t, times[t]) for t in (*sorted(before)[-1:], *sorted(after)[:1])]
        remedy = f"The nearest point that works is {', or after it '.join(nearest)}. " if nearest else ""
        return BadBackup(f"{self._text(unix_ms)} is not covered{whose}. {remedy}{_LISTED}")

    def _covered_times(self, history: History, *more: int) -> Iterator[int]:
        """Yield those times of backups, ends of spans and of `more` that all groups of that time cover.

        Between two backups, the groups of both count, because only a replay tells when one came or left.
        """
        known, points = self._catalog.histories, [each.point for s in history.spans for each in s.backups]
        names = [set() if self._target.group else _other_histories(each) for each in points]
        ends = _ends_of([history, *[known[name] for name in self._needed.union(*names) if name in known]])
        times = [each.last.time_ms + 1 for each in points]
        for unix_ms in ends.union(more, [each.last.time_ms + 1 + each.offset_ms for each in points]):
            for _, time_ms in history.moments(unix_ms)[:1]:
                around = [*names, self._needed][bisect(times, time_ms) - 1 :][: 1 if time_ms in times else 2]
                if all(name in known and known[name].moments(unix_ms) for name in chain(*around)):
                    yield unix_ms

    def _until(self, unix_ms: int, history: History) -> str:
        """Return the options that name a point."""
        return f"--until {self._text(unix_ms)}{self._naming(history)}"

    def _before(self, index: Index, history: History) -> str:
        group = f" --group {history.group}" if history.group and not self._target.group else ""
        return f"--before {index}{group}{self._naming(history)}"

    def _naming(self, history: History) -> str:
        return f" --history {history.name}" if len(self._choices) > 1 else ""

    def _text(self, unix_ms: int) -> str:
        return time_text(unix_ms, self._target.zone)

    # -- One history ---------------------------------------------------------------------------------

    def _up_to_index(self, history: History, index: Index) -> Replayed:
        *earlier, span = _spans_with(history, index)
        if earlier:
            self._reporter.warn(
                f"entry {index} was logged twice, because disks were set back. The last one counts. For the "
                "other, use --until"
            )
        state = self._up_to(history, span, lambda stamp: stamp.entry < index, span.last)
        if state.map is not None and len(state.map.groups()) > 1 and not self._target.group:
            raise BadBackup("each group has its own indexes. Use --until, or name the group with --group")
        if self._target.position:
            state.replay.apply_part(self._target.position)
        state.unix_ms = state.unix_of(state.replay.last) + 1
        return state

    def _up_to_end(self, history: History) -> Replayed:
        span, logged = history.spans[-1], history.logged[-1]
        if logged is not span:
            raise BadBackup(
                f"the archive goes on until {self._text(logged.last_unix_ms)}, but lacks entry "
                f"{span.last.entry + 1}. The nearest point that works is "
                f"{self._before(span.last.entry + 1, history)}, or {self._until(span.last_unix_ms, history)}"
            )
        state = self._up_to(history, span, lambda _stamp: True, span.last)
        state.unix_ms = span.last_unix_ms
        return state

    def _up_to_time(self, history: History, unix_ms: int) -> Replayed:
        moments, is_newest = history.moments(unix_ms), self._target.unix_ms is None
        if not moments:
            whose = f"group {history.group}" if history.group else f"history {history.name}"
            raise self._uncovered(f" for {whose}", unix_ms, [self._first])
        if len(moments) > 1 and not is_newest:
            self._reporter.warn(
                f"the clocks were set back, and have shown {self._text(unix_ms)} twice. The first time "
                "counts. For the other, use --before"
            )
        span, end_ms = moments[-1 if is_newest else 0]
        state = self._up_to(history, span, lambda stamp: stamp.time_ms < end_ms, history.end_of(span, end_ms))
        state.unix_ms = unix_ms
        return state

    def _up_to(
        self, history: History, span: Span, is_wanted: Callable[[Stamp], bool], end: Stamp
    ) -> Replayed:
        """Replay the wanted entries. None of them lies behind `end`."""
        state = self._open_newest(history, span, is_wanted, end)
        replay, index = state.replay, self._target.entry

        def wants(entry: Entry) -> bool:
            return (stamp := Stamp.of(entry)) <= end and is_wanted(stamp)

        def goes_on() -> bool:
            return replay.last < end and replay.last.entry + 1 != index

        try:
            total = max(0, (index - 1 if index else end.entry) - replay.last.entry)
            with self._reporter.counted("Replaying entries", total) as advance:
                while goes_on() and (count := replay.step(wants)):
                    advance(count)
            if goes_on() and replay.following() is None:
                raise BadBackup(f"entry {replay.last.entry + 1} is missing")
        except LostRuling as error:
            nearest = self._before(error.index, history)
            raise BadBackup(f"{error}. The nearest point that works is {nearest}") from error
        except (BadBackup, UnknownPayload, UnsupportedLevel) as error:
            if isinstance(error, OtherBranch) and (
                earlier := span.backups[: span.backups.index(state.backup)]
            ):
                self._reporter.warn(f"{state.backup.file} cannot be used: {error}")
                self._branches += 1
                return self._up_to(history, replace(span, backups=earlier), is_wanted, end)
            is_base, following = replay.last.time_ms == state.backup.point.last.time_ms, replay.last.entry + 1
            sound_ms = state.unix_of(replay.last) + is_base
            covered = [each for each in self._covered_times(self._first, sound_ms) if each <= sound_ms]
            nearest = self._until(max(covered, default=sound_ms), self._first)
            is_alone = history is self._first and (state.map is None or self._target.group)
            if is_alone and _spans_with(history, following)[-1:] == [span]:
                nearest = f"{self._before(following, history)}, or {nearest}"
            raise BadBackup(f"{error}. The nearest point that works is {nearest}") from error
        return state

    def _open_newest(
        self, history: History, span: Span, is_wanted: Callable[[Stamp], bool], end: Stamp
    ) -> Replayed:
        usable = [each for each in span.backups if is_wanted(each.point.last)]
        for saved in reversed(usable):
            try:
                return self._open(history, saved, end)
            except BadBackup as error:
                self._reporter.warn(f"{saved.file} cannot be used: {error}")
                shutil.rmtree(self._directory(history), ignore_errors=True)
        others = [each.point for each in history.backups if each not in usable]
        others.sort(key=lambda point: abs(point.until_ms - usable[-1].point.until_ms))
        nearest = [self._until(point.until_ms + point.offset_ms, self._first) for point in others[:1]]
        remedy = f"The nearest point with another one is {nearest[0]}" if nearest else "It has no other"
        raise BadBackup(f"no backup in front of that point is sound. {remedy}")

    def _directory(self, history: History) -> Path:
        return self._scratch / f"{history.name}-{self._branches}"

    def _open(self, history: History, saved: Saved, end: Stamp) -> Replayed:
        directories = StateDirectories(self._directory(history))
        decisions = history.decisions(saved.point.last)
        with (
            saved.file.open() as file,
            opened(file) as backup,
            self._reporter.shown(f"Reading {saved.file.name}", backup.manifest.size) as advance,
        ):
            path = directories.path(unpack(backup, directories, advance))
        with ExitStack() as undo:
            store = open_state(path)
            undo.callback(store.close)
            machine = KeyspaceMachine(
                store,
                lookup=lookup,
                replay=first_release.replay,
                workers=InPlaceWorkers(),
                read_bytes_max=self._storage.row_cache_bytes,
                changed_bytes_max=self._storage.state_write_buffer_bytes,
            )
            replay = Replay(machine, partial(history.entries_after, towards=end), decisions)
            self._stores.push(undo.pop_all())
        return Replayed(history, saved, path, machine, replay)

    # -- The groups of a sharded cluster -------------------------------------------------------------

    def _with_other_states(self, first: Replayed) -> list[Replayed]:
        """Replay the other groups to the same time. The maps name them, also those that no backup knows."""
        unix_ms = first.unix_ms
        if first.map is None or (self._target.group and not _takes_slots_soon(first)):
            return [first]
        states = {first.map.group: first}
        while True:
            maps = [state.map for state in states.values() if state.map is not None]
            cards = [card for card in newest_cards(maps).values() if not card.is_removed]
            self._needed = {history_of(each.origin) for each in cards if each.group != first.map.group}
            if card := next((each for each in cards if each.group not in states), None):
                states[card.group] = self._up_to_time(self._of_group(card.group, card.origin), unix_ms)
            elif late := [each for each in states if states[each].map is None] or lacking_groups(maps):
                self._advance(late[0], states.get(late[0]), unix_ms)
            else:
                return [first] if self._target.group else [states[each.group] for each in cards]

    def _advance(self, group: int, state: Replayed | None, unix_ms: int) -> None:
        """Replay a group until its map changes."""
        before = state and state.map
        while state is not None and (entry := state.replay.following()) is not None:
            state.unix_ms = state.unix_of(Stamp.of(entry)) + 1
            if state.unix_ms > unix_ms + SKEW_MS_MAX:
                break
            state.replay.step(entry.__eq__)
            if state.map is not before:
                return
        raise BadBackup(
            f"at {self._text(unix_ms)}, group {group} was given slots, and its archive does not have their "
            "arrival. Choose a time that is a few seconds earlier"
        )


def _spans_with(history: History, index: Index) -> list[Span]:
    """Return the spans that can be restored up to the entry in front of `index`."""
    return [each for each in history.spans if each.backups[0].point.last.entry < index <= each.last.entry + 1]


def _ends_of(histories: Iterable[History]) -> set[int]:
    """Return the first and the last Unix time of each span."""
    spans = [span for each in histories for span in each.spans]
    return {end for span in spans for end in (span.first_unix_ms, span.last_unix_ms)}


def _other_histories(point: Point) -> set[str]:
    share = point.share
    return {history_of(o) for group, o in share.origins.items() if group != share.group} if share else set()


def _takes_slots_soon(state: Replayed) -> bool:
    """Tell whether the states of other groups may decide where this one ends."""
    last = state.replay.last
    end_ms = last.time_ms + state.unix_ms - state.unix_of(last) + SKEW_MS_MAX
    later = chain.from_iterable(state.history.entries_after(last))
    with suppress(BadBackup):
        for entry in takewhile(lambda entry: entry.time_ms <= end_ms, later):
            if any(command[:2] == [b"SHARD", b"TAKE"] for command in commands_of(entry)[0]):
                return True
    return False
