"""Large atomic changes of a state store, written as a series of small write batches (*pieces*).

    {mark} and the ranges to delete | some rows | more rows | ... | {no mark}

One large write would block the interpreter for too long. The store makes the pieces durable together
(`state.py`). If that ever fails, a crash could leave a part of the change on disk: new rows with an old
applied index. The log would then apply commands twice. The mark reveals this at the next start, because the
first piece sets it and the last one deletes it.
"""

import select
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from itertools import chain
from typing import Any, Final, TypeAlias

HALF_WAY: Final = b"\0half"
"""The mark: a key that exists during a write in pieces. No other key begins with a zero byte."""

PUTS_AT_ONCE: Final = 256
"""Rows in a piece. It blocks other threads while it is written: neither rocksdict's `write` nor a compiled
loop releases the GIL.
"""

BYTES_AT_ONCE: Final = 256 << 10
"""Bytes in a piece. The kernel has to allocate and clear the pages of a larger batch each time
(`server/stats/memory.py`).
"""

_PAUSE_S: Final = 10e-6
"""The kernel waits for 60 us. That is enough for another thread to wake up and take the GIL."""

REST: Final = 9
"""A write that has time rests for this multiple of the processor time that each piece has taken."""

RESTED_S_MAX: Final = 8.0
"""All rests of one write. The log is not compacted meanwhile."""

_WORKED_S_MAX: Final = 0.003
"""No more work counts for one rest, so that the write soon notices when it has no time any more."""

_awaited: Final[set[Future[None]]] = set()
"""See `hurry_until`."""

_expected: Final[set[Future[Any]]] = set()
"""See `end_rests_until`."""

Block: TypeAlias = tuple[Sequence[bytes], Sequence[bytes | None]]
"""Keys, and as many values. None deletes a key."""


@dataclass(slots=True)
class Step:
    """An atomic change of a state store. It can be used once, because its rows are built on the way."""

    rows: Iterator[Block]
    """New values. Each key occurs once."""
    cleared: Sequence[tuple[bytes, bytes]]
    """Ranges (low, high) to delete before the rows are written."""
    count: int
    """Approximate number of rows: at least half of them."""
    size: int
    """Upper limit for the bytes of all keys and values."""
    has_time: Callable[[float], bool] | None = None
    """Gets the share of the rows that is written. True: the write should slow down, for clients' sake."""


Piece: TypeAlias = tuple[Sequence[bytes], Sequence[bytes | None], Sequence[tuple[bytes, bytes]]]
"""Keys, values, and ranges to delete before, for one write."""


def in_order(keys: list[bytes], values: list[bytes | None]) -> tuple[list[bytes], list[bytes | None]]:
    """Return rows in the order of their keys."""
    places = sorted(range(len(keys)), key=keys.__getitem__)
    return list(map(keys.__getitem__, places)), list(map(values.__getitem__, places))


def in_pieces(step: Step, at_once: int) -> Iterator[Piece]:
    """Yield the pieces of a change, in the order in which they must be written.

    A piece has at most `at_once` rows. If it has several rows, it has at most `BYTES_AT_ONCE`.
    """
    yield (HALF_WAY,), (b"",), step.cleared
    for keys, values in step.rows:
        for start in range(0, len(keys) or 1, at_once):  # A write may rest after an empty block.
            yield from _within_bytes(keys[start : start + at_once], values[start : start + at_once])
    yield (HALF_WAY,), (None,), ()


def _within_bytes(keys: Sequence[bytes], values: Sequence[bytes | None]) -> Iterator[Piece]:
    start = size = 0
    if sum(map(len, chain(keys, filter(None, values)))) > BYTES_AT_ONCE:
        for place, (key, value) in enumerate(zip(keys, values, strict=True)):
            row = len(key) + len(value or b"")
            if place > start and size + row > BYTES_AT_ONCE:
                yield keys[start:place], values[start:place], ()
                start, size = place, 0
            size += row
    yield keys[start:], values[start:], ()


class Pace:
    """Spreads a write over the time that it has. At full speed, it would halve the rate of commands."""

    def __init__(self, step: Step) -> None:
        self._step = step
        self._rows = 0
        self._rested_s = 0.0
        self._used_s = time.thread_time()

    def rest(self, rows: int) -> None:
        """Let other threads run, after the work for so many more rows."""
        step, used_s = self._step, time.thread_time()
        self._rows += rows
        may_rest = not (_awaited or _expected) and self._rested_s < RESTED_S_MAX
        if may_rest and step.has_time is not None and step.has_time(self._rows / step.count):
            rest_s = REST * min(used_s - self._used_s, _WORKED_S_MAX)
            self._rested_s += rest_s
            pause(rest_s)
        else:
            give_way()
        self._used_s = used_s


def give_way() -> None:
    """Let other threads run between two pieces."""
    if not _awaited:
        pause()


def pause(seconds: float = _PAUSE_S) -> None:
    """Release the GIL, by default for a moment.

    `time.sleep` would fail under libfaketime, with which fault injection changes clocks: it sleeps until an
    absolute time, and raises EINVAL if that time is over. The flush would then fail, and end the node.
    """
    select.select((), (), (), seconds)


def end_rests_until(done: Future[Any]) -> None:
    """Let no write rest for a while, because somebody waits for the store. Writes still give way."""
    _expected.add(done)
    done.add_done_callback(_expected.discard)


def hurry_until(done: Future[None]) -> None:
    """Let `give_way` do nothing for a while, because all writes of clients wait for the store.

    On a busy host, each pause takes milliseconds. A thread that waits for the GIL still gets it after the
    switch interval, because this module is not compiled.
    """
    _awaited.add(done)
    done.add_done_callback(_awaited.discard)
