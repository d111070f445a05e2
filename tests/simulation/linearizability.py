"""Finds out whether one order of the operations on a key explains all replies.

The search follows Wing and Gong ("Testing and verifying concurrent objects", 1993), with the cache of Lowe
("Testing for linearizability", 2017). It builds the order one operation at a time. An operation can come next
if no other remaining operation had returned before it began. Each combination of finished operations and
resulting state is examined once.

If the log shows the order in which operations ran, the search tries this order first, and leaves out
operations that the log does not have. This only makes the search shorter. Any order that explains all replies
is a valid proof.

An operation with an unknown outcome never returns: it may take effect at any time after it began, or never.
Operations of the same pipelined bundle on the same key keep their order.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from tests.simulation.model import MISSING, KeyState, Reply, outcomes

NEVER: Final = 1 << 62

BUDGET: Final = 100_000
"""Steps of the search. They take about a second."""


@dataclass(slots=True)
class Operation:
    """One command of one client on one key. Times are positions in the order of all events of the run."""

    command: tuple[bytes, ...]
    invoked: int
    before: Operation | None = None  # The previous operation of the same bundle on this key.
    returned: int | None = None  # None: the outcome is unknown.
    reply: Reply = None
    log_place: int = NEVER  # Position in the log, if known. It only guides the search.

    @property
    def key(self) -> bytes:
        """The key of the command."""
        return self.command[1]


class Verdict(Enum):
    """The result of a search."""

    LINEARIZABLE = auto()
    VIOLATED = auto()
    UNDECIDED = auto()  # The search took too many steps. This does not count as passed.


class _Search:
    """The operations on one key, numbered in the order in which they began. Sets of them are bit masks."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        ordered = sorted(operations, key=lambda operation: operation.invoked)
        self.operations = ordered
        self.before = _places_before(ordered)
        self.closed = [place for place, each in enumerate(ordered) if each.returned is not None]
        self.open = [place for place, each in enumerate(ordered) if each.returned is None]
        self.goal = sum(1 << place for place in self.closed)
        self.rank = {place: rank for rank, place in enumerate(self.closed)}
        # Try the order of the log first, if it is known. Reads come before writes, because the remaining
        # reads are only those that found a fading key gone.
        self.likelihood = [
            (-1 if each.command[0] == b"GET" else each.log_place, each.returned or NEVER) for each in ordered
        ]

    def next_states(self, done: int, state: KeyState) -> Iterator[tuple[int, KeyState]]:
        """Yield each possible next operation and the resulting state, likely ones first.

        If a read fits the present state, it is the only choice: if there is any valid order, there is one
        with this read here.
        """
        candidates = self._candidates(done)
        for place in candidates:
            operation = self.operations[place]
            if operation.command[0] == b"GET" and operation.reply == state.value:
                yield done | 1 << place, state
                return
        for place in candidates:
            operation = self.operations[place]
            for after, reply in outcomes(state, operation.command):
                if operation.returned is None or reply == operation.reply:
                    yield done | 1 << place, after

    def _candidates(self, done: int) -> list[int]:
        operations, before = self.operations, self.before
        limit = NEVER  # The earliest return among the remaining operations.
        found: list[int] = []
        left = self.goal & ~done
        for place in self.closed[self.rank[(left & -left).bit_length() - 1] :]:
            if done >> place & 1:
                continue
            operation = operations[place]
            if operation.invoked > limit:
                break
            assert operation.returned is not None
            limit = min(limit, operation.returned)
            if before[place] < 0 or done >> before[place] & 1:
                found.append(place)
        seen: set[tuple[bytes, ...]] = set()
        for place in self.open:
            operation = operations[place]
            if operation.invoked > limit:
                break
            if done >> place & 1 or operation.command in seen:
                continue  # One of several equal operations without an outcome is enough.
            if before[place] < 0 or done >> before[place] & 1:
                seen.add(operation.command)
                found.append(place)
        found.sort(key=self.likelihood.__getitem__)
        return found


def _places_before(ordered: Sequence[Operation]) -> list[int]:
    """Return for each operation the position of the previous one in its bundle, or -1."""
    number = {id(operation): place for place, operation in enumerate(ordered)}
    places = []
    for each in ordered:
        before = each.before
        while before is not None and id(before) not in number:
            before = before.before  # A read without a reply is not part of the history.
        places.append(-1 if before is None else number[id(before)])
    return places


def check(operations: Sequence[Operation], budget: int = BUDGET) -> Verdict:
    """Search for a valid order of the operations on one key. At the start the key is missing."""
    likely = [each for each in operations if each.returned is not None or each.log_place != NEVER]
    if len(likely) < len(operations) and _search(likely, budget) is Verdict.LINEARIZABLE:
        return Verdict.LINEARIZABLE
    return _search(operations, budget)


def _search(operations: Sequence[Operation], budget: int) -> Verdict:
    search = _Search(operations)
    if not search.goal:
        return Verdict.LINEARIZABLE
    seen = {(0, MISSING)}
    path = [search.next_states(0, MISSING)]
    while path:
        step = next(path[-1], None)
        if step is None:
            path.pop()
            continue
        if step in seen:
            continue
        seen.add(step)
        done, state = step
        if done & search.goal == search.goal:
            return Verdict.LINEARIZABLE
        if len(seen) > budget:
            return Verdict.UNDECIDED
        path.append(search.next_states(done, state))
    return Verdict.VIOLATED


def shortest_violation(operations: Sequence[Operation]) -> list[Operation]:
    """Return the operations up to the first return that no order explains."""
    returns = sorted(each.returned for each in operations if each.returned is not None)
    low, high = 0, len(returns) - 1
    while low < high:
        middle = (low + high) // 2
        if check(_until(operations, returns[middle])) is Verdict.VIOLATED:
            high = middle
        else:
            low = middle + 1
    return _until(operations, returns[low])


def _until(operations: Sequence[Operation], stamp: int) -> list[Operation]:
    """Return the history up to `stamp`. Operations that returned later have no outcome yet."""
    copies: dict[int, Operation] = {}
    for each in sorted(operations, key=lambda operation: operation.invoked):
        if each.invoked > stamp:
            continue
        returned = each.returned if each.returned is not None and each.returned <= stamp else None
        before = copies.get(id(each.before)) if each.before is not None else None
        reply = each.reply if returned is not None else None
        copies[id(each)] = Operation(each.command, each.invoked, before, returned, reply, each.log_place)
    return list(copies.values())
