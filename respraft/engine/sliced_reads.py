"""Long reads: a command that returns a large collection runs in slices, so that other clients do not wait.

Each slice has a turn of its own. In each turn the command runs from its beginning. It gets the elements of
the earlier slices from here, and reads the next ones. If the key has changed in between, it begins anew,
because a reply shows the state at one moment.

A command of a transaction or a script has no slices, because all their commands see the same state.
"""

from collections.abc import Callable
from typing import Any, Final, TypeVar

from respraft.engine.context import Context
from respraft.engine.costs import spend_on_elements
from respraft.engine.key_scan import all_keys, scan_keys
from respraft.keyspace.collection import Value
from respraft.resp.replies import size_of

SLICE_ELEMENTS: Final = 10_000
"""Elements of a slice: about 10 ms."""

RESTARTS_MAX: Final = 3
"""A read that has begun anew so often reads the rest in one turn. Otherwise writes to the key could keep it
from ending."""

IDLE_TURNS_MAX: Final = 1000
"""A read that has not gone on for so many turns is forgotten: its client has disconnected."""

_Element = TypeVar("_Element")


class Unfinished(Exception):
    """A read needs more turns. Command functions let it pass."""


class _Progress:
    """What a read has so far."""

    __slots__ = ("args", "elements", "held", "idle_turns", "position", "record", "restarts")

    def __init__(self, args: list[bytes], record: bytes | None, restarts: int) -> None:
        self.args = args
        """The command. While it is kept here, no other command has its identity."""
        self.record = record
        """The record of the key. Every change of the collection changes it."""
        self.restarts = restarts
        self.position = 0
        self.elements: list[Any] = []
        self.held = 0
        """What the elements count for in the budget of each turn."""
        self.idle_turns = 0


def read_all(
    ctx: Context, args: list[bytes], found: Value, size: int, part: Callable[[int, int], list[_Element]]
) -> list[_Element]:
    """Return all elements that a command asks for, however many they are.

    Args:
        ctx: The command's.
        args: The command; args[1] is the key.
        found: The collection.
        size: Number of elements.
        part: Returns the elements from one position up to another one.

    Raises:
        Unfinished: There are more slices.
    """
    reads = _reads_of(ctx)
    if size <= SLICE_ELEMENTS or reads is None:
        spend_on_elements(ctx, found, size)
        return part(0, size)
    identity, record = id(ctx.request), ctx.data.get(args[1])
    progress = reads.get(identity)
    if progress is None or progress.record != record:
        restarts = 0 if progress is None else progress.restarts + 1
        progress = reads[identity] = _Progress(ctx.request, record, restarts)
    start = progress.position
    stop = min(size, start + SLICE_ELEMENTS) if progress.restarts < RESTARTS_MAX else size
    ctx.budget.held += progress.held
    progress.elements += part(start, stop)
    progress.held = ctx.budget.held
    progress.position = stop
    progress.idle_turns = 0
    if stop < size:
        raise Unfinished
    del reads[identity]
    elements: list[_Element] = progress.elements
    return elements


def read_keys(
    ctx: Context, part: Callable[[list[bytes]], list[_Element]], most: int | None = None
) -> list[_Element]:
    """Look at all keys of a database. If this takes several turns, keys that change meanwhile may be missed,
    as in SCAN.

    Args:
        ctx: The command's.
        part: Returns the elements for some of the keys.
        most: End after so many elements. None: look at all keys.

    Raises:
        Unfinished: There are more slices.
    """
    reads = _reads_of(ctx)
    if reads is None:
        return part(list(all_keys(ctx)))[:most]
    progress = reads.setdefault(id(ctx.request), _Progress(ctx.request, None, 0))
    progress.position, keys = scan_keys(ctx, progress.position, SLICE_ELEMENTS)
    found = part(keys)
    progress.held += size_of(found)
    ctx.budget.held = 0  # The other keys of the slice are dropped.
    ctx.budget.hold(progress.held)
    progress.elements += found
    progress.idle_turns = 0
    ctx.spend(len(progress.elements))
    if progress.position and (most is None or len(progress.elements) < most):
        raise Unfinished
    del reads[id(ctx.request)]
    elements: list[_Element] = progress.elements[:most]
    return elements


def _reads_of(ctx: Context) -> dict[int, Any] | None:
    """Return what long reads have so far. None: the present command must end in this turn."""
    return None if ctx.inside else ctx.long_reads


def begin_turn(reads: dict[int, Any]) -> None:
    """Forget the oldest read if its client has gone."""
    if reads:
        identity, oldest = next(iter(reads.items()))
        oldest.idle_turns += 1
        if oldest.idle_turns > IDLE_TURNS_MAX:
            del reads[identity]
