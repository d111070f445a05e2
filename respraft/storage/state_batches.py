"""Large atomic changes of a state store, written as a series of small write batches (*pieces*).

    {mark} and the ranges to delete | some rows | more rows | ... | {no mark}

One large write would block the interpreter for too long. The store makes the pieces durable together
(`state.py`). If that ever fails, a crash could leave a part of the change on disk: new rows with an old
applied index. The log would then apply commands twice. The mark reveals this at the next start, because the
first piece sets it and the last one deletes it.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Final, TypeAlias

from respraft.storage.pacing import FlushPace

HALF_WAY: Final = b"\0half"
"""The mark: a key that exists during a write in pieces. No other key begins with a zero byte."""

PUTS_AT_ONCE: Final = 256
"""Rows in a piece. It blocks other threads while it is written: neither rocksdict's `write` nor a compiled
loop releases the GIL.
"""

BYTES_AT_ONCE: Final = 256 << 10
"""Bytes in a piece. The kernel has to allocate and clear the pages of a larger batch each time
(`status/memory.py`).
"""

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
    pace: FlushPace | None = None
    """Slows the write down for the sake of clients. None: it only gives way between its pieces."""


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
