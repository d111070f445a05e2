"""Sliced reads: a command that returns a large collection reads one slice a turn, so other clients go on.

In each turn the command's function runs from its beginning, and reads the next slice, which is encoded at
once. That is cheaper than a worker, which needs a copy of the state. If the key has changed in between, the
read begins anew, because a reply shows the state at one moment.

Any read also ends its turn when it has waited too long for the disk (`storage/disk_waits.py`). In the next
turn it runs from its beginning, finds those rows cached, and gets further. The more it has to repeat, the
further it may get, so its tries cost in proportion to its rows.

Nested commands and the reads in a log entry are not sliced, because the state must not change around them.
"""

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from respraft.engine.acl.users import AS
from respraft.engine.catalog.definition import Args
from respraft.engine.charges import spend_on_elements
from respraft.engine.context import Context
from respraft.engine.key_scan import all_keys, scan_keys
from respraft.keyspace.types.collection import Value
from respraft.resp.large_replies import Array, ArrayEncoder
from respraft.resp.replies import EncodedParts, size_of
from respraft.storage.disk_waits import SliceEnded

SLICE_ELEMENTS: Final = 10_000
"""Elements of a slice: about 10 ms."""

RESTARTS_MAX: Final = 3
"""A read that has begun anew so often is not sliced: writes to the key could keep it from ending. It runs in
a worker if it is long. If it may not be long, it takes one turn."""

COLD_PAGES_MAX: Final = 16_384
"""A read whose interrupted tries have fetched these 64 MiB runs to its end. The page cache may be too small
to keep its rows."""


class _Progress:
    """What a read has so far."""

    __slots__ = ("elements", "encoder", "held", "pauses", "position", "record", "restarts")

    def __init__(self, record: bytes | None = None, restarts: int = 0) -> None:
        self.record = record
        """The record of the key. Every change of the collection changes it."""
        self.restarts = restarts
        self.position = 0
        self.encoder = ArrayEncoder()
        """Has the slices of a collection."""
        self.elements: list[Any] = []
        """What was found among the keys."""
        self.pauses = 0
        self.held = 0
        """Bytes that the elements count for in the budget of each turn."""


class Resumed(list[bytes]):
    """The arguments of an unfinished read. They carry its progress, which ends with its client."""

    __slots__ = ("cold_pages", "progress", "seed")

    def __init__(self, args: Args, progress: _Progress | None) -> None:
        super().__init__(args)
        self.progress = progress
        self.cold_pages = 0
        """What the interrupted tries of the present slice have read from the disk."""
        self.seed = 0
        """For their random numbers, so that they need the same rows."""


class ResumedAs(list[bytes]):
    """An unfinished read with `AS user` in front. Each turn checks the rules of that user."""

    __slots__ = ("resumed",)

    def __init__(self, user: bytes, resumed: Args) -> None:
        super().__init__([AS, user, *resumed])
        self.resumed = resumed


class Unfinished(Exception):
    """A read needs more turns. Command functions let it pass."""

    def __init__(self, args: Args, progress: _Progress | None) -> None:
        super().__init__()
        self.command = Resumed(args, progress)
        """Continues the read."""

    def in_place_of(self, submitted: Args) -> Args:
        """Return what continues a read, with the same `AS user` in front."""
        return ResumedAs(submitted[1], self.command) if submitted[0] == AS else self.command


def interrupted(args: Args, pages: int, draws: random.Random) -> Unfinished:
    """Return what repeats a read whose slice has ended after so many pages from the disk."""
    unfinished = Unfinished(args, _take_progress(args))
    again = unfinished.command
    if isinstance(args, Resumed) and args.cold_pages:
        again.cold_pages, again.seed = args.cold_pages, args.seed
    else:
        again.seed = draws.getrandbits(64)
    again.cold_pages += max(pages, 1)
    return unfinished


def read_all[A: Array](
    ctx: Context, args: Args, found: Value, size: int, part: Callable[[int, int], A]
) -> A | EncodedParts:
    """Return a reply with all elements that a command asks for, however many they are.

    Args:
        ctx: The command's.
        args: The command, as its function has got it; args[1] is the key.
        found: The collection.
        size: Number of elements.
        part: Returns a reply with the elements from one position up to another one.

    Raises:
        Unfinished: There are more slices.
    """
    if size <= SLICE_ELEMENTS or not may_pause(ctx):
        spend_on_elements(ctx, found, size)
        return part(0, size)
    record = ctx.data.get(args[1])
    progress = _take_progress(args)
    if progress is None or progress.record != record:
        progress = _Progress(record, 0 if progress is None else progress.restarts + 1)
    if progress.restarts >= RESTARTS_MAX and ctx.budget.may_be_long:
        spend_on_elements(ctx, found, size)
        with _kept_if_interrupted(args, progress):
            return part(0, size)
    start = progress.position
    stop = min(size, start + SLICE_ELEMENTS) if progress.restarts < RESTARTS_MAX else size
    ctx.budget.set_held(ctx.budget.held + progress.held)
    with _kept_if_interrupted(args, progress):
        reply = part(start, stop)
    progress.encoder.add(reply)
    progress.held = ctx.budget.held
    progress.position = stop
    if stop < size:
        raise Unfinished(args, progress)
    return progress.encoder.reply()


def read_keys[E](
    ctx: Context, args: Args, part: Callable[[list[bytes]], list[E]], most: int | None = None
) -> list[E]:
    """Look at all keys of a database. If this takes several turns, keys that change meanwhile may be missed,
    as in SCAN.

    Args:
        ctx: The command's.
        args: The command, as its function has got it.
        part: Returns the elements for some of the keys.
        most: End after so many elements. None: look at all keys.

    Raises:
        Unfinished: There are more slices.
    """
    if not may_pause(ctx):
        return part(list(all_keys(ctx)))[:most]
    # If the scan meets a key that needs a log entry, the progress stays. So the next attempt meets it, too.
    earlier = args.progress if isinstance(args, Resumed) else None
    position, keys = scan_keys(ctx, 0 if earlier is None else earlier.position, SLICE_ELEMENTS)
    progress = _take_progress(args) or _Progress()
    with _kept_if_interrupted(args, progress):
        found = part(keys)
    progress.position = position
    progress.held += size_of(found)
    ctx.budget.set_held(0)  # The other keys of the slice are dropped.
    ctx.budget.hold(progress.held)
    progress.elements += found
    ctx.budget.spend(len(progress.elements))
    if progress.position and (most is None or len(progress.elements) < most):
        raise Unfinished(args, progress)
    return progress.elements[:most]


def may_pause(ctx: Context) -> bool:
    """Tell whether this is a client's own read, outside of a log entry."""
    return ctx.may_pause and not ctx.budget.is_nested


def _take_progress(args: Args) -> _Progress | None:
    """Return what a read has so far, once. If its outcome is dropped, the same command begins anew."""
    if not isinstance(args, Resumed):
        return None
    progress, args.progress = args.progress, None
    return progress


@contextmanager
def _kept_if_interrupted(args: Args, progress: _Progress) -> Iterator[None]:
    try:
        yield
    except SliceEnded:
        if isinstance(args, Resumed):
            args.progress = progress
        raise


def pause(args: Args, times_max: int) -> None:
    """Let a read run again in the next turn, unless it has paused so often. Ask `may_pause` first."""
    progress = (args.progress if isinstance(args, Resumed) else None) or _Progress()
    progress.pauses += 1
    if progress.pauses <= times_max:
        raise Unfinished(args, progress)
