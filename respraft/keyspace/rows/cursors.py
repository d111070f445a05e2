"""Cursors of SCAN, HSCAN, SSCAN and ZSCAN.

A cursor names a place (`record.py`), so it means the same on every node, and nothing is kept for it. Below
feature level 3 it is the place of the next element, which has 32 bits. A *short* cursor has 31, because some
drivers parse it as a signed integer. Its pages end only where a *bucket* of 256 places begins, so the
last byte is free to stand in for the highest bit:

    place of the bucket    cursor
    below 2^31             the place
    from 2^31 on           the place - 2^31 + 128

Both kinds of scan can go on with a cursor of the other kind:

* A short cursor is never above its place. So a node that takes it for a place repeats elements, and skips
  none.
* A place is taken as it is, unless it is below 2^31 and ends with the byte 128. Then the element decides that
  an old cursor points to: no short cursor is returned that is the place of an element. So only one in 512 old
  cursors can be misread, and only if its element is deleted just then.
"""

from collections.abc import Callable
from typing import Final

from respraft.keyspace.rows.ordered_map import Rows
from respraft.keyspace.rows.record import PLACES, place_start

_BUCKET_PLACES: Final = 256
_HALF: Final = PLACES // 2
_UPPER: Final = 128


def short_page[E](
    rows: Rows, cursor: int, count: int, read: Callable[[int, int, int], tuple[int, list[E]]]
) -> tuple[int, list[E]]:
    """Return the next short cursor, and about `count` elements from a cursor of either kind on.

    Args:
        rows: In the order of their places.
        cursor: Any number.
        count: At least 1.
        read: Takes a place, a count and the places of a bucket. Returns the place of the next bucket that has
            a row, or 0, and the elements up to there.
    """
    if cursor < _HALF and cursor % _BUCKET_PLACES == _UPPER and not _is_taken(rows, cursor):
        cursor += _HALF - _UPPER
    place, found = read(cursor, count, _BUCKET_PLACES)
    while place >= _HALF and _is_taken(rows, place - _HALF + _UPPER):
        place, more = read(place, 1, _BUCKET_PLACES)
        found += more
    return place if place < _HALF else place - _HALF + _UPPER, found


def _is_taken(rows: Rows, place: int) -> bool:
    return next(rows.keys(place_start(place), place_start(place + 1), held=False), None) is not None
