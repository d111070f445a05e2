"""Runs with entries that hang or crash nodes and their workers, beside all other faults.

A *defect* belongs to one entry, and strikes in its commands or in its upkeep. One that is *final* strikes
each node each time, so the entry must be dropped. Any other one spares some nodes, the workers or the first
execution, and ends with the other faults. The operator sends RAFT.SKIP only for a final defect, and only when
the status asks for it. So no run may lose a write.

The workers of some entries, long or suspect, take their node along, as in a container without enough memory.
"""

import random
from collections import Counter
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple
from unittest.mock import patch

from respraft.commands.registry import lookup
from respraft.compat import LIVE_LEVEL_MIN
from respraft.engine import quarantine
from respraft.engine.long.writes import NO_LIMIT
from respraft.keyspace.settings import DEFAULTS, QUARANTINE_TIME
from respraft.raft.message import KIND_NORMAL
from respraft.replica import supervisor
from respraft.replica.bad_entries.ruling import Ruling
from respraft.replica.payload import KIND_RULING, parse_ruling
from respraft.watchdog.underway import Underway
from respraft.worker.interface import TaskState
from tests.simulation.long_commands import SimulatedTask, SimulatedWorkers
from tests.simulation.machine import WatchedMachine
from tests.simulation.node import ProcessDied, SimulatedNode
from tests.simulation.simulation import TICKS, Simulation
from tests.support.marks import MemoryMarks

QUARANTINE_MS = 300
OPERATOR_US = 200_000
RECOVERY_MS = 20_000


class Defect(NamedTuple):
    strikes: str  # "final", "some nodes", "event loops" or "replays".
    victims: int  # For "some nodes": a bit for each id.
    in_upkeep: bool
    hangs: bool


class Struck(ProcessDied):
    """Its argument is the defect."""


class Marks(MemoryMarks):
    def __init__(self, node):
        super().__init__()
        self._node = node

    def save(self, marks):
        for content in (self.marks, marks):  # The power may fail before and after.
            super().save(content)
            if self._node.up:
                self._node.storage_point()
        self._node.say(f"marks {marks}")


class DefectiveMachine(WatchedMachine):
    node: DefectiveNode
    in_worker = False

    def apply(self, batch):
        outcomes = super().apply(batch)
        self.node.world.strike(self, batch.index, in_upkeep=False)
        return outcomes

    def avoid(self, *arguments):
        super().avoid(*arguments)
        self.avoided = [*self.avoided, arguments]

    def commit(self, meta):
        if not self.in_worker and (entry := self.node.replica.suspects.entry) is not None:
            self.node.world.dropped(self.node, entry)
        return super().commit(meta)

    def _copier(self):
        def open_copy(store):
            copy = self._copy = DefectiveMachine(store, lookup=lookup, changed_bytes_max=NO_LIMIT)
            copy.node, copy.cut, copy.in_worker = self.node, self.cut, True
            copy.watch_entry = copy._finished
            return copy

        return open_copy

    def _finished(self, *entry):
        self.node.world.strike(self, entry[0], in_upkeep=True)
        self.finished = entry

    def begin_entry(self, apply, trace):
        node, run = self.node, super().begin_entry(apply, trace)
        if node.rng.random() < 0.8:  # Otherwise the node never sees the worker in the entry.
            trace.write(trace.read() or trace.steps[-1])
        copy, keep = self._copy, run.keep

        def keep_watched():
            node.world.executed(SimpleNamespace(id=node.id, machine=copy), *copy.finished)
            node.world.counts["in workers"] += 1
            return keep()

        run.keep = keep_watched
        return run


class DefectiveWorkers(SimulatedWorkers):
    def start_write(self, store, job):
        self._node.risk_container()
        try:
            return super().start_write(store, job)
        except Struck as struck:
            end = TaskState.RUNNING if struck.args[0].hangs else TaskState.DIED
            return SimulatedTask(self._node, self.open, None, writes=True, end=end)


class DefectiveNode(SimulatedNode):
    machine_type, workers_type = DefectiveMachine, DefectiveWorkers

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self._marks = {}  # By incarnation, like the next one.
        self._left = {}  # What the activity record has.
        self._underway = b""
        self.struck = None

    def before_turns(self):
        self.machine.node = self
        self.replica.suspects._worker_ms = self.rng.choice((20, 200))
        marks = self._marks.setdefault(self.incarnation, Marks(self))
        step, shown, has_hung = self._left.get(self.incarnation, (None, None, False))
        self.replica.suspects.resume(marks, step, shown, has_hung=has_hung)
        left = Underway(self._underway if self.incarnation in self._left else b"")
        self.replica.deaths.resume(marks, left, self.lives, is_crash=has_hung)

    def risk_container(self):
        """A worker starts."""
        life = self.lives
        if self.world.ends_container(self):
            self.world.schedule.after(
                0, lambda: self.up and self.lives == life and self.die("with its worker", killed=True)
            )

    def die(self, why, *, killed=False):
        defect, self.struck, activity = self.struck, None, self.machine.activity
        if defect is not None:
            why, killed = f"in {activity.step.place()}", self.rng.random() < 0.97
        self._left.clear()
        self._underway = bytes(activity.underway.record)
        if killed:
            self._left[self.incarnation] = activity.step, activity.shown, bool(defect and defect.hangs)
        super().die(why, killed=killed)


class BadEntrySimulation(Simulation):
    node_type = DefectiveNode

    def __init__(self, seed, *, ticks=TICKS, overrides=None, **options):
        """The faults last half as long. Most seeds have no costly workload."""
        cheap = {"churn": 0.0, "all_types": 0.0, "stalls": 0.0}
        overrides = {**(cheap if seed % 5 else {}), **(overrides or {})}
        super().__init__(seed, ticks=ticks // 2, overrides=overrides, **options)
        self.counts = Counter()
        self._own_rng = random.Random(f"bad entries {seed}")
        self._share = self._own_rng.choice((0.04, 0.15))
        self._is_faulty = False
        self._defects = {}
        self._fatal = {}  # By index: whose container the worker ends, with a bit for each id.
        self._executed_by = {}
        self._rulings = {}  # The first committed one of each entry.

    def run(self):
        # The clients' models know no refusal of equal arguments.
        with (
            patch.dict(DEFAULTS, {QUARANTINE_TIME: QUARANTINE_MS}),
            patch.object(supervisor, "RETRY_MS_MAX", 500.0),
            patch.object(supervisor, "DOUBLINGS_MAX", 2),
            patch.object(quarantine.Quarantine, "_has_equal", lambda *_: False),
        ):
            result = super().run()
        result.options = " --bad-entries"
        result.suspects = self.counts + Counter(ruling.name for ruling in self._rulings.values())
        return result

    def start_faults(self):
        super().start_faults()
        self._is_faulty = True
        self._operate()

    def settle(self, before):
        self._is_faulty = False
        for node in self.nodes.values():
            for task in node.workers.open if node.up else ():
                task.end_if_endless()
        self.wait(RECOVERY_MS, self._recovered)
        self._pass_ms(2 * QUARANTINE_MS)
        super().settle(before)

    def _recovered(self):
        last = max([index for index, defect in self._defects.items() if defect], default=0)
        last = max([last, *[index for index, victims in self._fatal.items() if victims]])
        for node in self.members():
            assert node.up and node.replica.applied_index >= last, f"n{node.id} does not get past {last}"

    def strike(self, machine, index, *, in_upkeep):
        """Raise Struck if this part of an entry has a defect for a node or its worker."""
        if index not in self._defects:
            self._defects[index] = self._draw(in_upkeep)
        defect, node = self._defects[index], machine.node
        if defect is None or defect.in_upkeep != in_upkeep:
            return
        strikes = {
            "some nodes": defect.victims >> node.id & 1,
            "event loops": not machine.in_worker,
            "replays": index in self._executed_by,
        }
        if defect.strikes == "final" or (self._is_faulty and strikes[defect.strikes]):
            node.struck = None if machine.in_worker else defect
            raise Struck(defect)

    def ends_container(self, node):
        """A long write that ends all nodes does so for ever. Other workers do until the faults end."""
        index = node.replica.applied_index + 1
        if index not in self._fatal:
            rng = random.Random(f"containers {self.seed} {index}")
            victims = rng.choice((-1 if node.replica.gate.is_closed else 0, rng.getrandbits(32)))
            self._fatal[index] = victims if self._is_faulty and rng.random() < self._share else 0
        return self._fatal[index] == -1 or (self._is_faulty and self._fatal[index] >> node.id & 1)

    def _draw(self, in_upkeep):
        rng = self._own_rng
        if not self._is_faulty or self.reference.level < LIVE_LEVEL_MIN or rng.random() >= self._share:
            return None
        kinds = ["some nodes"] * 3 + ["event loops", "replays"] + ["final"] * 3
        victims = rng.getrandbits(32) | rng.getrandbits(32)
        defect = Defect(rng.choice(kinds), victims, in_upkeep or rng.random() < 0.2, rng.random() < 0.5)
        self.say(f"the next entry has {defect}")
        return defect

    def _operate(self):
        self.schedule.after(OPERATOR_US, self._operate)
        for node in self.nodes.values():
            if node.up and not node.paused and node.replica.suspects.entry is not None:
                node.give(partial(self._look_at, node))

    def _look_at(self, node):
        node.wake()
        status = node.replica.status().suspect
        if status is None or not status.is_waiting:
            return
        defect = self._defects.get(status.index)
        ask = partial(node.replica.suspects.ask, SimpleNamespace(answered=lambda _: None))
        if defect and defect.strikes == "final" and (status.silent or status.unsure):
            ask(Ruling.SKIP, node.driver.now_ms)
        elif self._is_faulty and self._own_rng.random() < 0.1:
            ask(Ruling.DROP, node.driver.now_ms)

    # -- Checks ----------------------------------------------------------------------------------------

    def committed(self, node):
        known = self.durability.commit_index
        super().committed(node)
        if known < node.core.commit_index:
            for entry in node.core.log.entries(known + 1, node.core.commit_index + 1, 1 << 40):
                if entry.kind == KIND_NORMAL and entry.payload[:1] == bytes([KIND_RULING]):
                    index, ruling, _ = parse_ruling(entry)
                    self.say(f"entry {entry.index}: {ruling.name} {index}")
                    assert ruling is Ruling.KEEP or index not in self._rulings, f"{index} is dropped late"
                    self._rulings.setdefault(index, ruling)
                    self._check(index)

    def applied(self, node, index, time_ms, batch):
        self.strike(node.machine, index, in_upkeep=True)
        self.executed(node, index, time_ms, batch)

    def executed(self, node, index, time_ms, batch):
        self._executed_by[index] = node.id
        self._check(index)
        super().applied(node, index, time_ms, batch)

    def dropped(self, node, entry):
        ruling = self._rulings.get(entry.index)
        assert ruling in (Ruling.DROP, Ruling.SKIP), f"n{node.id} drops {entry.index}, which has {ruling}"
        if entry.index > self.reference.index:
            self.exactly_once.executed(entry.index, 0)
        self.reference.applied(node, entry.index, entry.time_ms, None, is_dropped=True)

    def _check(self, index):
        if self._rulings.get(index, Ruling.KEEP) is not Ruling.KEEP:
            assert index not in self._executed_by, (
                f"n{self._executed_by[index]} has executed the dropped {index}"
            )
