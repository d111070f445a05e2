"""A sorted set of keys that is cheap to change.

Sorting for each iteration, or inserting into one long list, would take time in proportion to the number of
keys. So the keys are kept in a list of short sorted lists.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from typing import Final

PIECE_KEYS: Final = 512
"""Keys in a piece. A piece is split when it has twice as many."""


class SortedKeys:
    """A sorted set of keys."""

    __slots__ = ("_lasts", "_pieces")

    def __init__(self, keys: Iterable[bytes]) -> None:
        order = sorted(keys)
        self._pieces = [order[at : at + PIECE_KEYS] for at in range(0, len(order), PIECE_KEYS)] or [[]]
        self._lasts = [piece[-1] for piece in self._pieces if piece] or [b""]
        """The last key of each piece."""

    def add(self, key: bytes) -> None:
        """Add a key, unless it is there already."""
        lasts = self._lasts
        place = bisect_left(lasts, key, 0, len(lasts) - 1)
        piece = self._pieces[place]
        at = bisect_left(piece, key)
        if at < len(piece) and piece[at] == key:
            return
        piece.insert(at, key)
        lasts[place] = piece[-1]
        if len(piece) == 2 * PIECE_KEYS:
            self._pieces[place : place + 1] = [piece[:PIECE_KEYS], piece[PIECE_KEYS:]]
            lasts[place : place + 1] = [piece[PIECE_KEYS - 1], piece[-1]]

    def discard(self, key: bytes) -> None:
        """Remove a key, if it is there."""
        lasts = self._lasts
        place = bisect_left(lasts, key, 0, len(lasts) - 1)
        piece = self._pieces[place]
        at = bisect_left(piece, key)
        if at == len(piece) or piece[at] != key:
            return
        del piece[at]
        if piece:
            lasts[place] = piece[-1]
        elif len(lasts) > 1:
            del self._pieces[place], lasts[place]

    def between(self, low: bytes, high: bytes | None) -> Iterator[bytes]:
        """Yield the keys with low <= key < high, smallest first; `high` None: to the end.

        The keys must not change while this goes on.
        """
        place = bisect_left(self._lasts, low)
        if place == len(self._pieces):
            return
        at = bisect_left(self._pieces[place], low)
        while place < len(self._pieces):
            for key in self._pieces[place][at:]:
                if high is not None and key >= high:
                    return
                yield key
            at = 0
            place += 1

    def backwards(self, low: bytes, high: bytes | None) -> Iterator[bytes]:
        """Yield the keys with low <= key < high, largest first; `high` None: from the end.

        The keys must not change while this goes on.
        """
        place = len(self._pieces) - 1
        if high is not None:
            place = min(bisect_left(self._lasts, high), place)
        end = None if high is None else bisect_left(self._pieces[place], high)
        while place >= 0:
            for key in reversed(self._pieces[place][:end]):
                if key < low:
                    return
                yield key
            end = None
            place -= 1
