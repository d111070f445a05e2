"""Point-in-time restore: follows a plan (`planner.py`), and plans again when a replay finds damage.

The groups of a sharded cluster are replayed to the same time. Their clocks differ a little, so the source of
a move may have deleted keys that its target has not taken yet. That target then goes on until it has them.
Every other cut through a move leaves the keys in a group, and `shard repair` makes that their only owner.
"""

import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from itertools import chain, takewhile
from pathlib import Path
from typing import Final, Protocol, TypeAlias

from respraft.backup.archive import Backup, BadBackup
from respraft.backup.catalog import History, Saved
from respraft.backup.log_reader import OtherBranch
from respraft.backup.logged_commands import commands_of
from respraft.backup.planner import OWN_INDEXES, Plan, Planner, Step, Target
from respraft.backup.points import Stamp, history_of, time_text
from respraft.backup.reader import Reader, open_backup, unusable
from respraft.backup.replay import LostRuling, Replay
from respraft.backup.restore import open_state, unpack
from respraft.commands import first_release
from respraft.commands.registry import lookup
from respraft.config import StorageConfig
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace.shard_map import Card, Phase, ShardMap
from respraft.replica.feature_level import UnsupportedLevel
from respraft.replica.payload import UnknownPayload
from respraft.sharding.owners import lacking_groups, newest_cards
from respraft.storage.directory import make_directory
from respraft.storage.state_directory import StateDirectories
from respraft.worker.inline import InPlaceWorkers

SKEW_MS_MAX: Final = 600_000
"""The clocks of two groups may differ by so much."""

Load: TypeAlias = Callable[
    [Backup, Callable[[int], object]], AbstractContextManager[tuple[KeyspaceMachine, Path]]
]
"""Unpacks and opens the state of a backup. Its context closes the state, and after an error removes it."""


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


class _PlanAgain(Exception):
    """The catalog or the planner has learned something."""


class PointInTime:
    """Its methods raise BadBackup, OSError and StorageFailed."""

    def __init__(self, reader: Reader, target: Target, reporter: Reporter) -> None:
        """Plan. Nothing is written yet."""
        self._reader = reader
        self._target = target
        self._reporter = reporter
        self._warned: set[str] = set()
        self._open: dict[History, tuple[Step, Replayed, ExitStack]] = {}
        reader.skip_unlisted(lambda _history, _folder, error: reporter.warn(str(error)))
        self._planner = Planner(reader.catalog, target)
        self.plan: Final = reader.plan(self._planner)
        """The first one."""
        self.group: Final = self._planner.group
        """The only group that is restored, or 0."""

    def replay(self, load: Load, *, unpacked: bool = False) -> list[Replayed]:
        """Return the state of each wanted group. They are durable and closed.

        With `unpacked`, a group that has just taken slots goes on until their keys are in its keyspace.
        """
        try:
            states = self._follow(self._planner, self.plan, load)
            if self.group and self._target.unix_ms is not None and self._takes_slots_soon(states[0]):
                states = [self._as_among_all_groups(states[0], load)]
            for state in states:
                while unpacked and state.map and state.map.move and state.map.move.phase is Phase.UNPACKING:
                    if not _advance(state, unix_ms := state.unix_ms):
                        raise self._lost_slots(state.map.group, unix_ms)
                state.machine.flush()
                self._open.pop(state.history)[2].close()
            return states
        finally:
            for history in list(self._open):
                self._drop(history)

    def _follow(self, planner: Planner, plan: Plan, load: Load) -> list[Replayed]:
        while True:
            try:
                states = self._all_groups(planner, plan, load)
            except _PlanAgain:
                plan = self._reader.plan(planner)
                continue
            for warning in plan.warnings:
                self._warn(warning)
            return states

    def _warn(self, line: str) -> None:
        if line not in self._warned:
            self._warned.add(line)
            self._reporter.warn(line)

    # -- One history ---------------------------------------------------------------------------------

    def _state_after(self, step: Step, load: Load) -> Replayed:
        """Replay a step, unless that was done for an earlier plan."""
        history, log = step.history, self._reader.logs[step.history.name]
        if history in self._open:
            done, state, _ = self._open[history]
            if done._replace(end=step.end) == step:
                return state
            self._drop(history)
        if step.before_ms is not None and step.unix_ms is not None:
            end = log.end_at(step.before_ms, step.unix_ms - step.before_ms)
            step = step._replace(end=max(step.backup.point.last, min(step.end, end)))
        file, start = step.backup.file, step.backup.point.last
        decision_files = log.decision_files()
        if hidden := log.hidden_decisions():
            raise hidden
        with ExitStack() as stack:
            try:
                decisions = [log.decision(each) for at, each in decision_files.items() if at > start]
                with (
                    open_backup(file) as backup,
                    self._reporter.shown(f"Reading {file.name}", backup.manifest.size) as advance,
                ):
                    machine, path = stack.enter_context(load(backup, advance))
                replay = Replay(machine, partial(log.entries_after, towards=step.end), decisions)
            except BadBackup as error:
                raise self._discarded(step.backup, error) from error
            self._replay(step, replay)
            state = Replayed(history, step.backup, path, machine, replay)
            state.unix_ms = step.unix_ms or state.unix_of(replay.last) + 1
            self._open[history] = step, state, stack.pop_all()
        return state

    def _replay(self, step: Step, replay: Replay) -> None:
        def goes_on() -> bool:
            return replay.last < step.end and replay.last.entry + 1 != step.before_index

        total = max(0, (step.before_index - 1 if step.before_index else step.end.entry) - replay.last.entry)
        try:
            with self._reporter.counted("Replaying entries", total) as advance:
                while goes_on() and (count := replay.step(lambda entry: step.wants(Stamp.of(entry)))):
                    advance(count)
            if goes_on() and replay.following() is None:
                raise BadBackup(f"entry {replay.last.entry + 1} is missing")
        except (BadBackup, UnknownPayload, UnsupportedLevel) as error:
            raise self._lesson_of(step, replay.last, error) from error
        if self._target.position:
            replay.apply_part(self._target.position)
        replay.rest()

    def _lesson_of(self, step: Step, last: Stamp, error: Exception) -> Exception:
        """Tell the catalog why a replay has stopped after the entry `last`. Return what is to be raised."""
        history, start = step.history, step.backup.point.last
        if isinstance(error, OtherBranch) and history.backups[0].point.last < start:
            return self._discarded(step.backup, error)
        if isinstance(error, LostRuling):
            if error.index <= start.entry:
                return self._discarded(step.backup, error)
            entries = chain.from_iterable(self._reader.logs[history.name].entries_after(start, last))
            stamps = chain([start], map(Stamp.of, entries))
            last = next((each for each in stamps if each.entry + 1 == error.index), start)
        if last in history.cuts:
            return BadBackup(str(error))
        history.cuts[last] = str(error)
        return _PlanAgain()

    def _discarded(self, backup: Saved, error: BadBackup) -> _PlanAgain:
        self._warn(f"{backup.file} cannot be used: {error}")
        self._reader.catalog.discard(unusable(backup.file, error))
        return _PlanAgain()

    def _drop(self, history: History) -> None:
        """Close and remove a state."""
        with suppress(_PlanAgain), self._open.pop(history)[2]:
            raise _PlanAgain

    # -- The groups of a sharded cluster -------------------------------------------------------------

    def _all_groups(self, planner: Planner, plan: Plan, load: Load) -> list[Replayed]:
        """Replay the groups that the maps name, also those that no backup knows."""
        first, unix_ms = self._state_after(plan.steps[0], load), plan.steps[0].unix_ms
        if first.map is None or planner.group or len(first.map.groups()) == 1:
            return [first]
        if unix_ms is None:
            raise BadBackup(OWN_INDEXES)
        steps, states = {each.history.name: each for each in plan.steps}, {first.map.group: first}
        while True:
            maps = [state.map for state in states.values() if state.map is not None]
            cards = [card for card in newest_cards(maps).values() if not card.is_removed]
            if card := next((each for each in cards if each.group not in states), None):
                if (name := card.branch or history_of(card.origin)) not in steps:
                    planner.needed[name] = card.group
                    raise _PlanAgain
                states[card.group] = self._state_after(steps[name], load)
            elif not (late := [each for each in states if states[each].map is None] or lacking_groups(maps)):
                _check_branches(cards, states)
                return [states[each.group] for each in cards]
            elif late[0] not in states or not _advance(states[late[0]], unix_ms):
                if not planner.may_presume:
                    raise self._lost_slots(late[0], unix_ms)
                planner.may_presume = False  # That group was not quiet.
                raise _PlanAgain

    def _lost_slots(self, group: int, unix_ms: int) -> BadBackup:
        return BadBackup(
            f"at {time_text(unix_ms, self._target.zone)}, group {group} was given slots, and its archive "
            "does not have their arrival. Choose a time that is a few seconds earlier"
        )

    def _as_among_all_groups(self, state: Replayed, load: Load) -> Replayed:
        """Return the state that one group has if all are restored."""
        step = self._open[state.history][0]
        target = Target(self._target.unix_ms, history=state.history.name, zone=self._target.zone)
        try:
            planner = Planner(self._reader.catalog, target)
            self._follow(planner, self._reader.plan(planner), load)
        except BadBackup as error:
            self._warn(
                f"this group may lack slots that were moving, because not all can be restored: {error}"
            )
            self._drop(state.history)
            return self._follow(self._planner, Plan([step], []), load)[0]
        return self._open[state.history][1]

    def _takes_slots_soon(self, state: Replayed) -> bool:
        """Tell whether the states of other groups may decide where this one ends."""
        if state.map is None:
            return False
        last = state.replay.last
        end_ms = last.time_ms + state.unix_ms - state.unix_of(last) + SKEW_MS_MAX
        later = chain.from_iterable(self._reader.logs[state.history.name].entries_after(last))
        with suppress(BadBackup):
            for entry in takewhile(lambda entry: entry.time_ms <= end_ms, later):
                if any(command[:2] == [b"SHARD", b"TAKE"] for command in commands_of(entry)[0]):
                    return True
        return False


def _check_branches(cards: list[Card], states: dict[int, Replayed]) -> None:
    """Refuse to join the groups of a clone with those of its original."""
    for card in cards:
        history = states[card.group].history
        if (card.branch or history.trunk) and card.branch != history.name:
            raise BadBackup(
                f"the backups of group {card.group} have branched, and the groups did not agree on that at "
                "this time. Choose another time, or restore each group with --group and --history"
            )


def _advance(state: Replayed, unix_ms: int) -> bool:
    """Replay a group until its map changes. Tell whether it has."""
    before = state.map
    while state.map is before and (entry := state.replay.following()) is not None:
        state.unix_ms = state.unix_of(Stamp.of(entry)) + 1
        if state.unix_ms > unix_ms + SKEW_MS_MAX:
            break
        state.replay.step(entry.__eq__)
    return state.map is not before


def loader(scratch: Path, storage: StorageConfig) -> Load:
    """Return what unpacks states into a directory."""

    @contextmanager
    def load(backup: Backup, advance: Callable[[int], object]) -> Iterator[tuple[KeyspaceMachine, Path]]:
        make_directory(scratch)
        home = Path(tempfile.mkdtemp(dir=scratch))
        try:
            directories = StateDirectories(home)
            path = directories.path(unpack(backup, directories, advance))
            with closing(open_state(path)) as store:
                machine = KeyspaceMachine(
                    store,
                    lookup=lookup,
                    replay=first_release.replay,
                    workers=InPlaceWorkers(),
                    read_bytes_max=storage.row_cache_bytes,
                    changed_bytes_max=storage.state_write_buffer_bytes,
                )
                yield machine, path
        except BaseException:
            shutil.rmtree(home, ignore_errors=True)
            raise

    return load
