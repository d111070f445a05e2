"""Large atomic changes of a state store, written as a series of small write batches (*pieces*).

    {mark} and the ranges to delete | some rows | more rows | ... | {no mark}

One large write would block the interpreter for too long. The store makes the pieces durable together
(`state.py`). If that ever fails, a crash could leave a part of the change on disk: new rows with an old
applied index. The log would then apply commands twice. The mark reveals this at the next start, because the
first piece sets it and the last one deletes it.
"""

import select
from collections.abc import Iterator, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Final, TypeAlias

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

_awaited: Final[set[Future[None]]] = set()
"""See `hurry_until`."""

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


Piece: TypeAlias = tuple[Sequence[bytes], Sequence[bytes | None], Sequence[tuple[bytes, bytes]]]
"""Keys, values, and ranges to delete before, for one write."""


def in_pieces(step: Step, at_once: int) -> Iterator[Piece]:
    """Yield the pieces of a change, in the order in which they must be written.

    A piece has at most `at_once` rows. If it has several rows, it has at most `BYTES_AT_ONCE`.
    """
    yield (HALF_WAY,), (b"",), step.cleared
    for keys, values in step.rows:
        start = size = 0
        for place, (key, value) in enumerate(zip(keys, values, strict=True)):
            row = len(key) + len(value or b"")
            if place > start and (place - start == at_once or size + row > BYTES_AT_ONCE):
                yield keys[start:place], values[start:place], ()
                start, size = place, 0
            size += row
        if start < len(keys):
            yield keys[start:], values[start:], ()
    yield (HALF_WAY,), (None,), ()


def give_way() -> None:
    """Let other threads run between two pieces."""
    if not _awaited:
        pause()


def pause() -> None:
    """Release the GIL for a moment.

    `time.sleep` would fail under libfaketime, with which fault injection changes clocks: it sleeps until an
    absolute time, and raises EINVAL if that time is over. The flush would then fail, and end the node.
    """
    select.select((), (), (), _PAUSE_S)


def hurry_until(done: Future[None]) -> None:
    """Let `give_way` do nothing for a while, because all writes of clients wait for the store.

    On a busy host, each pause takes milliseconds. A thread that waits for the GIL still gets it after the
    switch interval, because this module is not compiled.
    """
    _awaited.add(done)
    done.add_done_callback(_awaited.discard)
