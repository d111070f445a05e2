"""The search of all orders: breadth first, so that the path to a fault is short.

A state is a `Situation` and the messages under way. Those arrive in any order, or never. So losing one needs
no step, and a state is skipped if its situation was reached with the same messages and more.
"""

from collections import deque
from collections.abc import Iterator
from functools import cache
from typing import NamedTuple, TypeAlias

from respraft.raft.message import Index, NodeId
from tests.explore import invariants
from tests.explore.bounds import Bounds, Event
from tests.explore.invariants import History
from tests.explore.node_state import NodeState
from tests.explore.order_scenes import OrderScene
from tests.explore.outcome import Fault, Limit, Outcome
from tests.explore.steps import Input, Mail, Steps

Budget: TypeAlias = tuple[Event, ...]
Path: TypeAlias = "tuple[Path, NodeId, Input] | None"
"""The earlier steps, and the last one."""


class Situation(NamedTuple):
    """A state of the cluster without its messages."""

    nodes: tuple[NodeState, ...]  # By id, from 1.
    history: History
    budget: Budget  # What is left of it.
    read_floor: Index  # What was applied when the waiting read began. 0: none waits.


class OrderSearch:
    """One search of a scene within bounds."""

    def __init__(self, scene: OrderScene, bounds: Bounds) -> None:
        self._steps = Steps(scene, bounds)
        self._record = cache(invariants.record)
        self._check_power_loss = cache(invariants.check_power_loss)
        self._seen: dict[Situation, tuple[Mail, ...]] = {}  # None of these sets contains another one.
        self._queue: deque[tuple[Situation, Mail, Path]] = deque()
        nodes, history = self._steps.first_nodes, History()
        for node in sorted(nodes, key=lambda node: node.committed.first_index):
            history = self._record(history, node)
        self._reach(Situation(nodes, history, tuple(sorted(bounds.budget)), 0), self._steps.first_mail, None)

    def run(self, must_stop: Limit) -> Outcome:
        """Visit all states.

        Raises:
            Fault: An invariant does not hold, or the core has raised an exception.
        """
        states = 0
        while self._queue:
            situation, mail, path = self._queue.popleft()
            if mail not in self._seen[situation]:
                continue  # It was reached with more messages since.
            if must_stop(states):
                return Outcome(states, is_complete=False)
            states += 1
            for node, given, budget, other_mail in self._choices(situation, mail):
                longer = (path, node.id, given)
                try:
                    self._reach(*self._after(situation, node, given, budget, other_mail), longer)
                except Exception as error:
                    raise Fault(f"{type(error).__name__}: {error}\n{self._describe(longer)}") from error
        return Outcome(states, is_complete=True)

    def _choices(self, situation: Situation, mail: Mail) -> Iterator[tuple[NodeState, Input, Budget, Mail]]:
        """Yield each possible input with its node, and the budget and messages that it leaves."""
        nodes, _, budget, _ = situation
        rest = mail
        while rest:
            number = rest.bit_length() - 1
            rest ^= 1 << number
            to, _ = self._steps.messages[number]
            yield nodes[to - 1], number, budget, mail ^ (1 << number)
        for node in nodes:
            for event, left in _affordable(node.events, budget):
                yield node, event, left, mail

    def _after(
        self, situation: Situation, node: NodeState, given: Input, budget: Budget, mail: Mail
    ) -> tuple[Situation, Mail]:
        """Take one step, and check it."""
        nodes, before, _, read_floor = situation
        changed, sent, read_index = self._steps.take(node, given)
        if given is Event.READ:
            read_floor = before.applied_index
        elif changed is node and not sent and read_index is None:
            return situation, mail  # The input was ignored or refused, and costs no budget.
        if read_index is not None:
            invariants.check_read(read_index, read_floor)
            read_floor = 0
        nodes = (*nodes[: node.id - 1], changed, *nodes[node.id :])
        history = self._record(before, changed)
        if changed.stored.entries != node.stored.entries or history.committed != before.committed:
            self._check_power_loss(tuple([each.stored for each in nodes]), history.committed)
        mail |= sent
        for receiver in nodes if sent else (changed,):
            mail &= ~self._steps.outdated(receiver)
        return Situation(nodes, history, budget, read_floor), mail

    def _reach(self, situation: Situation, mail: Mail, path: Path) -> None:
        known = self._seen.get(situation, ())
        for other in known:
            if mail & other == mail:
                return
        self._seen[situation] = (mail, *[other for other in known if mail & other != other])
        self._queue.append((situation, mail, path))

    def _describe(self, path: Path) -> str:
        lines = []
        while path is not None:
            path, node_id, given = path
            lines.append(f"n{node_id} {self._steps.describe(given)}")
        return "\n".join(f"{number:4}. {line}" for number, line in enumerate(reversed(lines), 1))


@cache
def _affordable(events: tuple[Event, ...], budget: Budget) -> list[tuple[Event, Budget]]:
    """Return the events that the budget allows, each with what it leaves."""
    choices = []
    for event in events:
        if event in (Event.SYNC, Event.TRANSFER_TIMEOUT):
            choices.append((event, budget))
        elif event in budget:
            place = budget.index(event)
            choices.append((event, budget[:place] + budget[place + 1 :]))
    return choices
