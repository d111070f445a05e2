"""Sets of key ranges, and iteration over changes that lie over other rows.

Deleted rows differ between nodes, so no command can be charged for passing them. Instead an iteration
remembers each long run that it has passed, and later ones jump over it. This module does that for changes in
memory, and `state_walk.py` for RocksDB.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator
from typing import Final, TypeAlias

RUN_ROWS_MIN: Final = 8
"""To pass so many rows takes as long as to jump over them."""

Row: TypeAlias = tuple[bytes, bytes]


class KeyRanges:
    """A set of keys. A range has the keys with low <= key < high, and no end if `high` is None."""

    __slots__ = ("_bounds",)

    def __init__(self, ranges: Iterable[tuple[bytes, bytes]] = ()) -> None:
        self._bounds: list[bytes] = []  # Ascending: low, high, low, high.
        for low, high in ranges:
            self.add(low, high)

    def __bool__(self) -> bool:
        return bool(self._bounds)

    def ranges(self) -> list[tuple[bytes, bytes]]:
        """Return the ranges in order. None touches another one, and all must have an end."""
        return list(zip(self._bounds[::2], self._bounds[1::2], strict=True))

    def has(self, key: bytes) -> bool:
        """Tell whether a key lies in a range."""
        return bisect_right(self._bounds, key) % 2 == 1

    def add(self, low: bytes, high: bytes | None) -> None:
        """Add the keys of a range."""
        self._set(low, high, 1)

    def remove(self, low: bytes, high: bytes | None) -> None:
        """Remove the keys of a range."""
        self._set(low, high, 0)

    def gap(self, low: bytes, high: bytes | None, *, reverse: bool) -> tuple[bytes, bytes | None] | None:
        """Return the first part of a range that has no key of the set, or the last one, if there is any."""
        bounds = self._bounds
        if reverse:
            at: int = len(bounds) if high is None else bisect_left(bounds, high)
            if at % 2:
                at -= 1
                high = bounds[at]
            if at and bounds[at - 1] > low:
                low = bounds[at - 1]
        else:
            at = bisect_right(bounds, low)
            if at % 2:
                if at == len(bounds):
                    return None
                low = bounds[at]
                at += 1
            if at < len(bounds) and (high is None or bounds[at] < high):
                high = bounds[at]
        return (low, high) if high is None or low < high else None

    def _set(self, low: bytes, high: bytes | None, inside: int) -> None:
        if high is not None and high <= low:
            return
        bounds = self._bounds
        first: int = bisect_left(bounds, low)
        last: int = len(bounds) if high is None else bisect_right(bounds, high)
        new = [] if first % 2 == inside else [low]
        if high is not None and last % 2 != inside:
            new.append(high)
        bounds[first:last] = new


def overlaid(
    changes: dict[bytes, bytes | None],
    present: Iterator[bytes],
    hidden: KeyRanges,
    below: Callable[[bytes, bytes | None], Iterator[Row]],
    low: bytes,
    high: bytes | None,
    *,
    reverse: bool,
    prefix_bytes: int = 0,
    place_bytes: int = 0,
) -> Iterator[Row]:
    """Yield the rows of a range, with changes in the place of the rows below them.

    Args:
        changes: New values. None: the row is deleted.
        present: The keys of the range whose change is a value, in the order of the iteration.
        hidden: Where no row below counts. It gets the runs of changed rows that this iteration passes. So
            whoever takes back a change must remove its key.
        below: Yields the rows below in a range, in the order of the iteration.
        low: Where the range begins.
        high: Where it ends.
        reverse: True: the largest key first.
        prefix_bytes: So many bytes in front of the keys of `below` are no part of the key.
        place_bytes: So many bytes in front of a key are left out in `changes`.
    """
    changed = next(present, None)
    last: bytes | None = None  # The last row below that counts.
    passed = 0  # Rows since then. A jump counts for half a run.
    gap = hidden.gap(low, high, reverse=reverse)
    while gap is not None:
        start, end = gap
        for key, value in below(start, end):
            if prefix_bytes:
                key = key[prefix_bytes:]  # noqa: PLW2901
            if (key[place_bytes:] if place_bytes else key) in changes:
                passed += 1
                continue
            if passed >= RUN_ROWS_MIN:
                if reverse:
                    hidden.add(key + b"\0", high if last is None else last)
                else:
                    hidden.add(low if last is None else last + b"\0", key)
            last, passed = key, 0
            while changed is not None and (changed > key if reverse else changed < key):
                yield changed, _value(changes, changed, place_bytes)
                changed = next(present, None)
            yield key, value
        if reverse:
            gap = hidden.gap(low, start, reverse=True)
        else:
            gap = None if end is None else hidden.gap(end, high, reverse=False)
        if gap is not None:
            passed += (RUN_ROWS_MIN + 1) // 2
    if passed >= RUN_ROWS_MIN:
        if reverse:
            hidden.add(low, high if last is None else last)
        else:
            hidden.add(low if last is None else last + b"\0", high)
    while changed is not None:
        yield changed, _value(changes, changed, place_bytes)
        changed = next(present, None)


def _value(changes: dict[bytes, bytes | None], key: bytes, place_bytes: int) -> bytes:
    value = changes[key[place_bytes:] if place_bytes else key]
    assert value is not None, "the changes must stay as they are during an iteration"
    return value
