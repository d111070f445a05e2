"""Runs what `backups`, `restore`, `find` and `verify` run on a copy of the store, and checks the results."""

import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from datetime import datetime
from random import Random
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from respraft.backup import log_archive, planner
from respraft.backup.archive import Backup, BadBackup
from respraft.backup.inspection import Inspection
from respraft.backup.logged_commands import Query, find
from respraft.backup.planner import Planner, Target
from respraft.backup.point_in_time import PointInTime, Replayed
from respraft.backup.reader import Reader
from respraft.commands.registry import lookup
from respraft.raft.message import Index
from respraft.replica.payload import KIND_BATCH, KIND_LONG, KIND_VERDICT, kind_of, parse_commands
from respraft.worker.inline import InPlaceWorkers
from tests.simulation.machine import WatchedMachine, as_sent
from tests.simulation.restores.cluster import Cluster
from tests.simulation.restores.model import File, archived, reachable
from tests.simulation.restores.store import Store
from tests.simulation.state_disk import StateDisk

if TYPE_CHECKING:
    from tests.simulation.restores.run import RestoreSimulation

_ADVICE: Final = re.compile(r"--(?:before (\d+)|until (\S+Z))(?: --group (\d+))?(?: --history (\w+))?")


class Outcome(NamedTuple):
    states: list[Replayed]
    """The `path` of each is its `StateDisk`."""
    refusal: str = ""


class Audit:
    """It is also the `Reporter` of the tools."""

    def __init__(self, run: RestoreSimulation, store: Store) -> None:
        self._run, self._rng, self._store = run, run.rng, store
        self._clusters = {each.history: each for each in run.clusters if each.history}
        self._files = [file for path, file in run.files.items() if path in store.files]
        self._bad = [each for each in self._files if not store.is_sound(each.path)]
        self._hidden = [each for each in self._bad if self._is_listed(each)]  # Only a replay finds these.
        self._warnings: list[str] = []

    def shown(self, text: str, total: int | None) -> Any:
        return nullcontext(int)

    counted = shown

    def warn(self, line: str) -> None:
        self._warnings.append(line)

    def check_all(self) -> None:
        catalog = self._reader().whole_catalog()
        for name, cluster in self._clusters.items():
            spans = catalog.histories[name].spans if name in catalog.histories else []
            listed = {i for s in spans for i in range(s.backups[0].point.last.entry, s.last.entry + 1)}
            right = reachable(list(filter(self._is_listed, self._of(cluster))))
            assert listed == right, (
                f"the listing of {name} is wrong about the entries {sorted(listed ^ right)}"
            )
            if spans:
                own = Target(history=name, group=cluster.group)
                self._check_index(cluster, own)
                self._check_times(cluster, own, [(each.first_unix_ms, each.last_unix_ms) for each in spans])
                self._check_newest(cluster, own)
            if spans and cluster.group == 1:
                whole = Target(history=name)
                self._check_times(cluster, whole, Planner(catalog, whole).periods())
                self._try(whole)
            if archived(self._of(cluster)):
                self._check_find(cluster)
        self._check_choice()
        self._check_verify()

    def _reader(self) -> Reader:
        return Reader(self._store.root, at_once=1)

    def _of(self, cluster: Cluster) -> list[File]:
        return [each for each in self._files if each.history == cluster.history]

    def _sound(self, cluster: Cluster) -> list[File]:
        return [each for each in self._of(cluster) if self._store.is_sound(each.path)]

    def _is_listed(self, file: File) -> bool:
        return not (file.is_backup and (file.path in self._store.cold or self._store.damaged.get(file.path)))

    def _is_excused(self, refusal: str) -> bool:
        told = " ".join([refusal, *self._warnings])
        return any(each.path in told for each in self._hidden) or self._lacks_verdict(refusal)

    def _lacks_verdict(self, refusal: str) -> bool:
        """Tell whether the sound files end between a long entry and its verdict. No name shows that."""
        for cluster in [each for each in self._clusters.values() if "outcome" in refusal or self._hidden]:
            sound, is_open = archived(self._sound(cluster)), False
            for index, entry in cluster.log.entries.items():
                if is_open and index not in sound:
                    return True
                if kind_of(entry) in (KIND_LONG, KIND_VERDICT):
                    is_open = kind_of(entry) == KIND_LONG and index in sound
            if is_open:
                return True
        return False

    # -- restore -------------------------------------------------------------------------------------

    def restore(self, target: Target) -> Outcome:
        """Whatever is restored must be the state of that point."""
        self._warnings = []
        try:
            outcome = Outcome(PointInTime(self._reader(), target, self).replay(self._load))
        except BadBackup as error:
            outcome = Outcome([], str(error))
        ends = [(each.history.name, each.replay.last.entry) for each in outcome.states]
        self._run.say(f"{target}: {outcome.refusal or ends} {self._warnings}")
        self._run.counts["refusals" if outcome.refusal else "restores"] += 1
        for state in outcome.states:
            self._check_state(state, target)
        if outcome.states and outcome.states[0].map and not target.group:
            assert len(ends) == len(outcome.states[0].map.groups()), f"wrong state: only the groups {ends}"
        return outcome

    @contextmanager
    def _load(self, backup: Backup, advance: Callable[[int], object]) -> Iterator[Any]:
        cluster = self._clusters[backup.manifest.point.history]
        with loaded(backup, advance) as (machine, disk):
            machine.cut, machine.watch_long = cluster.long_commands.cut, cluster.long_reply
            yield machine, disk

    def _check_state(self, state: Replayed, target: Target) -> None:
        cluster, index = self._clusters[state.history.name], state.replay.last.entry
        values, right = values_of(state), cluster.log.states[index]
        assert values == right.values, f"wrong state at entry {index}: {values}, not {right.values}"
        if target.entry is not None:
            assert index == target.entry - 1, f"wrong state: entry {index} for --before {target.entry}"
            return
        if target.unix_ms is not None:
            is_earlier = right.time_ms + right.offset_ms < target.unix_ms
            assert is_earlier or state.unix_ms > target.unix_ms, f"wrong state: entry {index} is too late"
        unix_ms = target.unix_ms or state.unix_ms
        if any(f"group {cluster.group} was quiet" in each for each in self._warnings):
            self._run.counts["presumed quiet"] += 1
            unix_ms = right.time_ms + right.offset_ms + log_archive.QUIET_MS
        missed = cluster.log.missed(index, unix_ms)
        assert missed is None, f"wrong state: entry {index} for {unix_ms} lacks the write in entry {missed}"

    def _try(self, target: Target) -> Outcome:
        """Restore, or follow the advice. Only damage that no listing shows may spoil that."""
        first = outcome = self.restore(target)
        warnings = self._warnings
        for _ in range(3):
            advice = _ADVICE.findall(outcome.refusal.partition("nearest point")[2])
            if not advice:
                break
            index, time, group, history = self._rng.choice(advice)
            target = target._replace(
                entry=int(index) if index else None,
                unix_ms=round(datetime.fromisoformat(time).timestamp() * 1000) if time else None,
                group=int(group or target.group),
                history=history or target.history,
            )
            self._run.counts["advised points"] += 1
            outcome = self.restore(target)
            assert outcome.states or self._is_excused(outcome.refusal), f"the advice fails: {outcome.refusal}"
        self._warnings = warnings
        return first

    def _check_index(self, cluster: Cluster, target: Target) -> None:
        """An entry can be restored exactly if sound files lead to it."""
        right = reachable(self._sound(cluster))
        near = [each.last + step for each in self._of(cluster) for step in (0, 1)]
        index = self._rng.choice(near if self._rng.random() < 0.7 else list(cluster.log.states))
        refusal = self._try(target._replace(entry=index + 1)).refusal
        if refusal and not self._lacks_verdict(refusal):
            assert index not in right, f"a listed point is refused: {refusal}"
            assert not right or _ADVICE.search(refusal), f"no advice: {refusal}"

    def _check_times(self, cluster: Cluster, target: Target, periods: list[tuple[int, int]]) -> None:
        if not periods:
            return
        rng, (first_ms, last_ms) = self._rng, self._rng.choice(periods)
        edge_ms = rng.choice((first_ms, last_ms, last_ms, first_ms - 1, last_ms + 1))
        inside_ms = rng.randint(*sorted((first_ms, last_ms)))
        for unix_ms in (edge_ms, rng.choice((inside_ms, self._any_time(cluster)))):
            refusal = self._try(target._replace(unix_ms=unix_ms)).refusal
            if refusal and any(first <= unix_ms <= last for first, last in periods):
                assert self._is_excused(refusal), f"a listed point is refused: {refusal}"

    def _any_time(self, cluster: Cluster) -> int:
        state = self._rng.choice(list(cluster.log.states.values()))
        return state.time_ms + state.offset_ms + self._rng.choice((0, 1, 50))

    def _check_newest(self, cluster: Cluster, target: Target) -> None:
        newest = max(each.last for each in self._of(cluster) if self._is_listed(each))
        states, refusal = self._try(target)
        if states:
            missed = cluster.log.missed(states[0].replay.last.entry, sys.maxsize)
            assert missed is None or missed > newest, f"an older point passes for the newest one, {newest}"
        elif not self._bad and not self._lacks_verdict(refusal):
            assert newest not in reachable(self._of(cluster)), f"a listed point is refused: {refusal}"

    def _check_choice(self) -> None:
        """Only the histories of `cluster.id` count. Without one, there must be a single cluster."""
        saved = [c for c in self._clusters.values() if c.group < 2 and any(f.is_backup for f in self._of(c))]
        if not saved:
            return
        rng, ids = self._rng, sorted({each.cluster_id for each in saved})
        unix_ms = rng.choice((None, self._any_time(rng.choice(saved))))
        target = Target(unix_ms, cluster_id=rng.choice((*ids, *ids, "", "unknown")))
        allowed = [each for each in saved if each.cluster_id == target.cluster_id or len(ids) == 1]
        if rng.random() < 0.2:
            allowed = [rng.choice(saved)]
            target = target._replace(history=allowed[0].history)
        states, refusal = self._try(target)
        working = [c.history for c in allowed if self.restore(Target(unix_ms, history=c.history)).states]
        if states:
            assert working == [states[0].history.name], (
                f"wrong history: {states[0].history.name} of {working}"
            )
            assert unix_ms or len(allowed) == 1, "wrong history: the newest point of several needs --history"
        elif len(allowed) == 1 and self._clusters.keys() <= {f.history for f in self._files if f.is_backup}:
            assert not working or (
                self._bad and "--history" in refusal and len(self._clusters) > len(saved)
            ), f"the only history is refused: {refusal}"

    # -- find and verify -----------------------------------------------------------------------------

    def _check_find(self, cluster: Cluster) -> None:
        times = self._rng.choice((range(sys.maxsize), range(*sorted(self._any_time(cluster) for _ in "12"))))
        sound, states = archived(self._sound(cluster)), cluster.log.states
        files = list(filter(self._is_listed, self._of(cluster)))
        known = [states[each.last].offset_ms for each in files if each.is_backup or each == max(files)]
        if not all(min(known) <= states[index].offset_ms <= max(known) for index in sound):
            times = range(sys.maxsize)  # A search for a time knows only the clocks of these files.
        right = [each for index in sorted(sound) for each in _appends(cluster, index) if each[0] in times]
        listed = archived(self._of(cluster))
        left_out = [i for i in range(min(listed), max(listed) + 1) if i not in sound]
        for backwards in (False, True):
            reader, self._warnings = self._reader(), []
            history, query = reader.catalog.histories[cluster.history], Query(times, [b"APPEND"], [], [])
            matches = find(reader, [history], query, self.warn, backwards=backwards)
            found = [(each.unix_ms, each.entry, each.position, *each.args) for each in matches]
            wrong = sorted(set(found) ^ set(right)) or "the order"
            assert found == (right[::-1] if backwards else right), f"find in {times} is wrong about {wrong}"
            assert times.stop < sys.maxsize or not left_out or self._warnings, (
                f"find is silent about {left_out}"
            )

    def _check_verify(self) -> None:
        inspection = Inspection(self._reader(), self)
        inspection.verify(lambda point: point.replay(self._load))
        for name, cluster in () if inspection.problems else self._clusters.items():
            if self._of(cluster):
                refusal = self.restore(Target(history=name, group=cluster.group)).refusal
                assert not refusal, f"verify passes, but a restore is refused: {refusal}"
        named = {(str(each.file), each.kind) for each in inspection.problems if each.file}
        right = {(f.path, "unreadable" if f.path in self._store.cold else "damaged") for f in self._bad}
        assert named == right, f"verify is wrong about {sorted(named ^ right)}"
        for name, cluster in self._clusters.items():
            files = self._of(cluster)
            missing = [each.reason for each in inspection.problems if each.history == name and not each.file]
            backups, segments = [f for f in files if f.is_backup], [f for f in files if not f.is_backup]
            if self._bad or not backups or not segments:
                continue
            holes = set(range(min(backups).last + 1, max(files).last + 1)) - archived(files)
            wrong = [each for each in missing if not self._is_lacking(cluster, each)]
            assert holes or not wrong, f"verify fails a sound history: {wrong}"
            for hole in holes if not missing else ():
                before = {f.node_id for f in backups if f.last < hole and f.last > cluster.sharded_index}
                after = {f.node_id for f in segments if f.last > f.after >= hole}
                assert not before & after, f"verify misses that entry {hole} of {name} is lost"

    def _is_lacking(self, cluster: Cluster, reason: str) -> bool:
        """Tell whether `verify` is right about a problem that is no hole between two files."""

        def end_ms(group: Cluster) -> int:
            last = max(self._of(group))
            return last.until_ms + group.log.states[last.last].offset_ms

        if "Another one is saved until" in reason:
            return max(map(end_ms, self._clusters.values())) - end_ms(cluster) > planner.PRESUMED_MS
        if "lacks the outcome" in reason:
            return self._lacks_verdict(reason)
        has_lost = any(cluster.history in path and path.endswith(".backup") for path in self._store.lost)
        return has_lost and ("backup.keep promises" in reason or "lacks its end" in reason)


@contextmanager
def loaded(backup: Backup, advance: Callable[[int], object]) -> Iterator[Any]:
    content = bytearray()
    backup.unpack(SimpleNamespace(write=lambda _name, _at, data, _last: content.extend(data)), advance)
    disk = StateDisk.loaded(content)
    yield WatchedMachine(disk, lookup=lookup, rng=Random(0), workers=InPlaceWorkers()), disk


def values_of(state: Replayed) -> dict[bytes, bytes]:
    def read(*command: bytes) -> Any:
        time_ms = state.replay.last.time_ms
        return as_sent(state.machine.read([(0, list(command))], time_ms, time_ms)[0])

    return {key: read(b"GET", key) for key in read(b"KEYS", b"*")}


def _appends(cluster: Cluster, index: Index) -> list[tuple[Any, ...]]:
    """Return time, index, position and words of each APPEND that an entry has, executed or not."""
    entry, state = cluster.log.entries[index], cluster.log.states[index]
    commands = parse_commands(entry.payload)[0] if kind_of(entry) in (KIND_BATCH, KIND_LONG) else ()
    unix_ms = state.time_ms + state.offset_ms
    return [(unix_ms, index, at, *each) for at, each in enumerate(commands) if each[0] == b"APPEND"]
