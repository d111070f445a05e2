"""Long commands: simulated workers, faults at each step of the protocol, and its checks.

Few simulated commands reach a limit for work. So a run also declares random commands too long. Then the
checkers of all workloads see long ones. A job runs at once (`worker/inline.py`), but its task ends later,
or fails.
"""

import math
import random
from collections import Counter
from collections.abc import Callable
from enum import Enum
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from respraft.raft.message import KIND_NORMAL, Entry, Index
from respraft.replica.answer import Answer
from respraft.replica.payload import KIND_VERDICT, parse_header
from respraft.replica.state_machine import Verdict
from respraft.storage.state_batches import Step as StoreStep
from respraft.storage.state_interface import StateStore
from respraft.worker.inline import InlineWorkers
from respraft.worker.interface import Task, TaskState

if TYPE_CHECKING:
    from tests.simulation.node import SimulatedNode
    from tests.simulation.simulation import Simulation


class Step(Enum):
    """The moments of a long write on one node."""

    TOO_LONG = "an entry has ended in front of the write"
    COPYING = "the state is copied"
    RUNNING = "the worker runs"
    ENDED = "the worker has ended"
    DECIDED = "the verdict is appended"
    KEPT = "the changes are installed"
    DROPPED = "the write is dropped"


FAULTS: Final = ("crash", "new leader", "snapshot", "kill")

OVERTAKEN: Final = 0.3
"""See `LongCommands.continues`."""


class LongCommands:
    """The part of a run that concerns long commands."""

    def __init__(self, world: Simulation) -> None:
        self.struck: Counter[tuple[Step, str]] = Counter()
        self.verdicts: dict[Index, Verdict] = {}
        """Of the long entries that a node has applied."""
        self.strikes = False
        self._world = world
        self._rng = random.Random(f"long commands {world.seed}")
        self._cuts: dict[Index, int | None] = {}
        self._killed: set[Index] = set()  # A client was told so.
        self._asked: set[Index] = set()  # A client has asked to kill them.

    def cut(self, index: Index, writes: int) -> int | None:
        """Return the position of the write that counts as too long in an entry, the same for all nodes."""
        if index not in self._cuts:
            is_cut = writes and self._rng.random() < self._world.faults.long_writes
            self._cuts[index] = self._rng.randrange(writes) if is_cut else None
        return self._cuts[index]

    def is_long_read(self) -> bool:
        """Tell whether the next read of a node counts as too long."""
        return self._rng.random() < self._world.faults.long_reads

    def appended(self, node: SimulatedNode, entry: Entry) -> None:
        """A leader has created an entry."""
        if _verdict_of(entry) is not None:
            self.reached(node, Step.DECIDED)

    def applies(self, node: SimulatedNode, index: Index, verdict: Verdict) -> None:
        """A node is about to apply a long entry. It must obey the first verdict, which must be committed."""
        committed = self._world.durability.commit_index
        later = (_verdict_of(entry) for entry in node.core.log.iterate(index + 1) if entry.index <= committed)
        first = next((each[1] for each in later if each is not None and each[0] == index), None)
        assert verdict == first, f"n{node.id} applies entry {index} as {verdict!r}, not as {first!r}"
        assert verdict is Verdict.KILLED or index not in self._killed, f"entry {index} was said to be killed"
        assert verdict is not Verdict.KILLED or index in self._asked, f"nobody has killed entry {index}"
        self.verdicts[index] = verdict
        self.reached(node, Step.KEPT if verdict is Verdict.KEEP else Step.DROPPED)

    def told(self, index: Index, verdict: Verdict) -> None:
        """A client that wanted to kill a write has its answer."""
        assert self.verdicts.get(index, verdict) is verdict, f"a client got another verdict of {index}"
        if verdict is Verdict.KILLED:
            self._killed.add(index)

    def reached(self, node: SimulatedNode, step: Step) -> None:
        """A node is at a step. Perhaps let a fault follow at once, or within a few messages."""
        faults = self._world.faults
        if self.strikes and self._rng.random() < faults.long_faults:
            delay_us = self._rng.choice((0, 1, 4)) * faults.delay_us * self._rng.random()
            self._world.schedule.after(delay_us, partial(self._strike, node, step, self._rng.choice(FAULTS)))

    def continues(self, node: SimulatedNode) -> None:
        """A node sends the reads behind a long write to the leader. A snapshot may overtake them."""
        if self.strikes and self._world.faults.long_faults and self._rng.random() < OVERTAKEN:
            self._world.schedule.after(0, lambda: node.up and self._world.chaos.replace_state(node))

    def _strike(self, node: SimulatedNode, step: Step, fault: str) -> None:
        if not self.strikes or not node.up:
            return
        self.struck[step, fault] += 1
        node.say(f"{step.value}: {fault}")
        if fault == "crash":
            node.die("during a long write", killed=self._rng.random() < 0.5)
        elif fault == "new leader":
            self._world.chaos.depose_leader()
        elif fault == "snapshot":
            self._world.chaos.replace_state(node)
        else:
            node.give(partial(self._kill, node))

    def _kill(self, node: SimulatedNode) -> None:
        status = node.replica.status().long_write
        node.wake()
        if status is not None and node.replica.kill_long_write(_Killer(self, status.index)):
            self._asked.add(status.index)


class _Killer:
    def __init__(self, owner: LongCommands, index: Index) -> None:
        self._owner = owner
        self._index = index

    def answered(self, answer: Answer) -> None:
        if answer.refusal is None:
            self._owner.told(self._index, answer.replies[0])


def _verdict_of(entry: Entry) -> tuple[Index, Verdict] | None:
    if entry.kind != KIND_NORMAL or not entry.payload or entry.payload[0] != KIND_VERDICT:
        return None
    _, index, verdict = parse_header(entry.payload)
    return index, Verdict(verdict)


class SimulatedWorkers:
    """The workers of one life."""

    def __init__(self, node: SimulatedNode) -> None:
        self.open: list[SimulatedTask] = []
        self.read_us = -1
        """When the last long read began."""
        self._node = node
        self._inline = InlineWorkers()

    def start_write(self, store: StateStore, job: Callable[[StateStore], Any]) -> Task[Any]:
        assert not any(task.writes for task in self.open), "one long write runs at a time"
        return SimulatedTask(self._node, self.open, self._inline.start_write(store, job), writes=True)

    def start_read(
        self, store: StateStore, job: Callable[[StateStore], Any], buffered: Callable[[], StoreStep]
    ) -> Task[Any]:
        self.read_us = self._node.world.schedule.now_us
        return SimulatedTask(
            self._node, self.open, self._inline.start_read(store, job, buffered), writes=False
        )


class SimulatedTask:
    """A job that has run, and that pretends to take time."""

    def __init__(
        self,
        node: SimulatedNode,
        open_tasks: list[SimulatedTask],
        done: Task[Any],
        *,
        writes: bool,
        end: TaskState | None = None,
    ):
        self.state = TaskState.PREPARING
        self.writes = writes
        self._node = node
        self._life = node.lives
        self._open = open_tasks
        self._done = done
        open_tasks.append(self)
        faults, rng = node.world.faults, node.rng
        fails = rng.random() < faults.worker_failures
        self._end = end or (
            rng.choice((TaskState.DIED, TaskState.OUT_OF_MEMORY)) if fails else TaskState.DONE
        )
        copy_us = faults.worker_us * rng.random() ** 3
        self.busy_ms = 0.0 if end is None and int(copy_us) % 3 == 0 else math.inf  # It may starve.
        self._become(TaskState.PREPARING, Step.COPYING)
        node.world.schedule.after(copy_us, partial(self._become, TaskState.RUNNING, Step.RUNNING))
        end_us = copy_us + 1 + faults.worker_us * rng.random() ** 2
        node.world.schedule.after(end_us, lambda: self._become(self._end, Step.ENDED))

    def __getattr__(self, name: str) -> Any:
        assert self.state is TaskState.DONE and self in self._open, f"{name} needs a worker that is done"
        return getattr(self._done, name)

    def close(self) -> None:
        self._open.remove(self)

    def end_if_endless(self) -> None:
        if self._end is TaskState.RUNNING:
            self.state = self._end = TaskState.DIED

    def _become(self, state: TaskState, step: Step) -> None:
        node = self._node
        if node.up and node.lives == self._life and self in self._open:
            self.state = state
            if self.writes:
                node.world.long_commands.reached(node, step)
