"""A sorted set of keys that is cheap to change.

Sorting for each iteration, or inserting into one long list, would take time in proportion to the number of
keys. So the keys are kept in short sorted lists, the *pieces*.

A search in a piece meets keys that the processor has not cached. So a piece only notes its changes, and sorts
them in when they are many, or when an iteration reaches it.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from typing import Final

PIECE_KEYS: Final = 512
"""Keys in a piece. A piece is split when it has twice as many."""


class _Piece:
    __slots__ = ("changes", "keys")

    def __init__(self, keys: list[bytes]) -> None:
        self.keys = keys
        self.changes: dict[bytes, bool] = {}
        """What `keys` does not show yet: whether each of these keys is there."""

    def settled(self) -> list[bytes]:
        """Sort the changes in, and return the keys."""
        keys, changes = self.keys, self.changes
        if 16 * len(changes) > len(keys):  # One pass takes less time than a search for each.
            keys = self.keys = [key for key in keys if key not in changes]
            keys += [key for key, is_there in changes.items() if is_there]
            keys.sort()
        else:
            for key, is_there in changes.items():
                at: int = bisect_left(keys, key)
                if at < len(keys) and keys[at] == key:
                    if not is_there:
                        del keys[at]
                elif is_there:
                    keys.insert(at, key)
        changes.clear()
        return keys


class SortedKeys:
    """A sorted set of keys."""

    __slots__ = ("_bounds", "_pieces")

    def __init__(self, keys: Iterable[bytes]) -> None:
        order = sorted(keys)
        self._pieces = [_Piece(order[at : at + PIECE_KEYS]) for at in range(0, len(order) or 1, PIECE_KEYS)]
        self._bounds = [piece.keys[-1] for piece in self._pieces[:-1]]
        """For each piece but the last: the highest key that belongs to it."""

    def add(self, key: bytes) -> None:
        """Add a key, unless it is there already."""
        self._change(key, is_there=True)

    def discard(self, key: bytes) -> None:
        """Remove a key, if it is there."""
        self._change(key, is_there=False)

    def between(self, low: bytes, high: bytes | None) -> Iterator[bytes]:
        """Yield the keys with low <= key < high, smallest first; `high` None: to the end.

        The keys must not change while this goes on.
        """
        first: int = bisect_left(self._bounds, low)
        for place in range(first, len(self._pieces)):
            keys = self._pieces[place].settled()
            for at in range(bisect_left(keys, low) if place == first else 0, len(keys)):
                if high is not None and keys[at] >= high:
                    return
                yield keys[at]

    def backwards(self, low: bytes, high: bytes | None) -> Iterator[bytes]:
        """Yield the keys with low <= key < high, largest first; `high` None: from the end.

        The keys must not change while this goes on.
        """
        last: int = len(self._bounds) if high is None else bisect_left(self._bounds, high)
        for place in range(last, -1, -1):
            keys = self._pieces[place].settled()
            end: int = bisect_left(keys, high) if high is not None and place == last else len(keys)
            for at in range(end - 1, -1, -1):
                if keys[at] < low:
                    return
                yield keys[at]

    def _change(self, key: bytes, *, is_there: bool) -> None:
        """Note a change. Only this method splits and removes pieces, so an iteration disturbs no other."""
        place: int = bisect_left(self._bounds, key)
        piece = self._pieces[place]
        piece.changes[key] = is_there
        if 2 * len(piece.changes) < len(piece.keys) < 2 * PIECE_KEYS:
            return
        keys = piece.settled()
        if len(keys) >= 2 * PIECE_KEYS:
            half = len(keys) // 2
            self._pieces[place : place + 1] = [_Piece(keys[:half]), _Piece(keys[half:])]
            self._bounds.insert(place, keys[half - 1])
        elif not keys and self._bounds:
            del self._pieces[place], self._bounds[min(place, len(self._bounds) - 1)]
