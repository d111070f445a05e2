"""Ranks: how many rows of a map lie before a key, and which key lies at a position.

Sparse counts answer both: the rows are divided into parts of 64 to 128 in the order of their keys, and
`rank_index.py` keeps how many rows each part has. So a rank takes a few additions and a walk inside one part.

The counts depend on nothing but the changes of the map, in their order. So they are the same on every node.

Deleted rows slow down an iteration that passes over them until the store has compacted them. A queue leaves
many at one end. So there is always a bound after which the first row lies, with few deleted rows in between,
and one at the end (`bounds`). Iterations begin and end there.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import islice
from typing import Final

from respraft.costs import SPLIT_STEPS
from respraft.keyspace.rows.ordered_map import Rows
from respraft.keyspace.rows.rank_index import Place, RankIndex

PART_ROWS: Final = 96
"""Rows in a part after `create`, and at most after two parts have become one."""

PART_ROWS_MAX: Final = 128
"""A part with more rows becomes two."""

PART_ROWS_MIN: Final = 32
"""A part with fewer rows joins the next one, if both together are small enough."""

DISCARDED_MIN: Final = 64
ROWS_PER_DISCARDED: Final = 250
"""`discard_many` writes all counts anew. That pays from so many rows on, and from one in so many."""


def are_many(discarded: int, size: int) -> bool:
    """Tell whether `discard_many` is quicker than `discard` for so many of `size` rows."""
    return discarded >= DISCARDED_MIN and discarded * ROWS_PER_DISCARDED >= size


class Ranks:
    """The owner of the map calls `add` or `add_many` for new rows, and `discard` or `discard_many` for
    deleted ones."""

    __slots__ = ("_counts", "_rows")

    def __init__(self, rows: Rows, counts: Rows, prefix: bytes = b"") -> None:
        """Open the counts of a map.

        Args:
            rows: The map. All of its rows are counted, from the smallest key that `create` or `add` has got.
            counts: A map that keeps the counts.
            prefix: What the counts' keys begin with. Nothing else in `counts` has it. If `counts` is `rows`,
                all other keys must be greater.
        """
        self._rows = rows
        self._counts = RankIndex(counts, prefix)

    def create(self, keys: list[bytes]) -> None:
        """Begin to count. `keys` are those of all rows, in order, and there is at least one."""
        self._counts.create(*_parts(keys))

    def add(self, key: bytes) -> None:
        """Count a new row."""
        counts = self._counts
        place = counts.find(key)
        if place == (0, 0) and key < counts.name(place):
            counts.rename(place, key)
        if counts.change(place, 1) > PART_ROWS_MAX:
            self._split(place)

    def add_many(self, keys: list[bytes]) -> None:
        """Count new rows, whose keys are in order. Each page of the counts changes once."""
        counts = self._counts
        end = len(keys)
        for page in range(counts.pages() - 1, -1, -1):
            start = bisect_left(keys, counts.name((page, 0)), 0, end) if page else 0
            if start == end:
                continue
            names, sizes = counts.parts(page)
            if keys[start] < names[0]:
                names[0] = keys[start]
            for key in keys[start:end]:
                sizes[bisect_right(names, key) - 1] += 1
            for part in range(len(names) - 1, -1, -1):
                if sizes[part] > PART_ROWS_MAX:
                    divided = _parts(list(islice(self._rows.keys(names[part]), sizes[part])))
                    names[part + 1 : part + 1] = divided[0][1:]
                    sizes[part : part + 1] = divided[1]
            counts.replace(page, names, sizes)
            end = start

    def discard(self, key: bytes) -> None:
        """Stop counting a deleted row. Once no row is left, the counts cannot be used again."""
        place = self._counts.find(key)
        count = self._counts.change(place, -1)
        if count < PART_ROWS_MIN:
            if count:
                self._join(place, count)
            else:
                self._remove(place)

    def discard_many(self, keys: list[bytes]) -> None:
        """Stop counting deleted rows, whose keys are in order. Other rows are left."""
        if not are_many(len(keys), len(self)):
            for key in keys:
                self.discard(key)
            return
        old = [(name, count) for _, name, count in self._counts.walk((0, 0))]
        starts = [0, *[bisect_left(keys, name) for name, _ in old[1:]], len(keys)]
        left = [count - (starts[part + 1] - starts[part]) for part, (_, count) in enumerate(old)]
        last = max([part for part, count in enumerate(left) if count])
        names: list[bytes] = []
        counts: list[int] = []
        for part, count in enumerate(left[: last + 2]):
            if len(counts) > 1 and part < last and counts[-1] + count <= PART_ROWS:  # See `_join`.
                counts[-1] += count
            elif count or part > last:  # See `_remove`.
                names.append(old[part][0])
                counts.append(count)
        self._counts.recreate(names, counts)

    def move(self, old: bytes, new: bytes) -> None:
        """Count the new row in place of one that was deleted."""
        counts = self._counts
        source, target = counts.find(old), counts.find(new)
        if target == (0, 0) or (source != target and counts.count(source) <= PART_ROWS_MIN):
            self.discard(old)  # A part may go, or the first one may get another name.
            self.add(new)
        elif source != target and counts.transfer(source, target) > PART_ROWS_MAX:
            self._split(target)

    def __len__(self) -> int:
        return self._counts.total()

    def rank(self, key: bytes) -> int:
        """Return how many rows have a smaller key."""
        counts = self._counts
        place = counts.find(key)
        return counts.before(place) + sum(1 for _ in self._rows.keys(counts.name(place), key, held=False))

    def key_at(self, rank: int) -> bytes:
        """Return the key of the row that has `rank` rows before it."""
        return next(self._walk(rank))[0]

    def items(self, rank: int, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Yield key and value of the row that has `rank` rows before it, and of all rows after it.

        With `reverse`: of all rows before it, the largest key first. The map must not change while this goes
        on.
        """
        budget = self._rows.budget
        for item in self._walk(rank, reverse=reverse):
            budget.hold(len(item[0]) + len(item[1]))
            yield item

    def _walk(self, rank: int, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Yield what `items` yields, for a caller that charges the rows which it keeps."""
        counts = self._counts
        page, part, skipped = counts.find_at(rank)
        if not reverse:
            # Stop after the last row. Looking for another one would pass over deleted rows.
            return islice(
                self._rows.items(counts.name((page, part)), held=False),
                skipped,
                skipped + counts.total() - rank,
            )
        high = counts.next((page, part))
        items = self._rows.items(
            self.bounds()[0], None if high is None else counts.name(high), reverse=True, held=False
        )
        return islice(items, counts.count((page, part)) - 1 - skipped, None)

    def items_at(self, positions: list[int]) -> list[tuple[bytes, bytes]]:
        """Return key and value of the rows at some positions, which are in ascending order and may repeat."""
        found: list[tuple[bytes, bytes]] = []
        items: Iterator[tuple[bytes, bytes]] = iter(())
        item = (b"", b"")
        passed = -PART_ROWS_MAX  # Position of `item`.
        for position in positions:
            ahead = position - passed
            if ahead >= PART_ROWS_MAX:
                items = self._walk(position)
                ahead = 1
            if ahead:
                item = next(islice(items, ahead - 1, None))
                self._rows.budget.hold(len(item[0]) + len(item[1]))
            passed = position
            found.append(item)
        return found

    def bounds(self) -> tuple[bytes, bytes | None]:
        """Return keys so that low <= key < high for each row. `high` is None if there is no bound."""
        counts = self._counts
        last = counts.last()
        return counts.name((0, 0)), None if counts.count(last) else counts.name(last)

    def _split(self, place: Place) -> None:
        """Make two parts out of one."""
        self._rows.budget.step(SPLIT_STEPS)
        counts = self._counts
        half = PART_ROWS_MAX // 2
        before, after = islice(self._rows.keys(counts.name(place), held=False), half - 1, half + 1)
        moved = half - counts.count(place)
        counts.change(place, moved)
        page, part = place
        counts.insert((page, part + 1), _between(before, after), -moved)

    def _join(self, place: Place, count: int) -> None:
        """Let a part have the rows of the next one, unless they are too many.

        The parts with the first and the last rows never join another one: they must vanish once they are
        empty, so that `bounds` follows.
        """
        counts = self._counts
        if place == (0, 0):
            return
        following = counts.next(place)
        if following is None or following[0] != place[0]:
            return
        moved = counts.count(following)
        behind = counts.next(following)
        if count + moved <= PART_ROWS and behind is not None and counts.count(behind):
            counts.remove(following)
            counts.change(place, moved)

    def _remove(self, place: Place) -> None:
        """Remove an empty part. The last one stays, because its name is the upper bound."""
        counts = self._counts
        following = counts.next(place)
        if following is None:
            return
        counts.remove(following if counts.count(following) == 0 else place)


def _parts(keys: list[bytes]) -> tuple[list[bytes], list[int]]:
    """Divide rows into parts; return the names of the parts and their numbers of rows."""
    starts = range(0, len(keys), PART_ROWS)
    names = [keys[0]] + [_between(keys[start - 1], keys[start]) for start in starts[1:]]
    return names, [len(keys[start : start + PART_ROWS]) for start in starts]


def _between(before: bytes, after: bytes) -> bytes:
    """Return the shortest key with before < key <= after."""
    low, high = 1, len(after)  # Bisection, because keys may share megabytes.
    while low < high:
        length = (low + high) // 2
        if after[:length] <= before:
            low = length + 1
        else:
            high = length
    return after[:low]
