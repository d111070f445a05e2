"""Decides which ranges of the state are worth a compaction. No I/O.

The files of RocksDB's last level divide the keys into *regions*. A compaction rewrites whole regions, and all
files of the first levels besides. That is its *cost*. It is worth it if the dead rows (`dead_rows.py`) are a
certain part of the cost. So the work follows what is deleted, however much stays.

Garbage in blob files (`state_blobs.py`) is weighed in the same way. But RocksDB can only empty the oldest
files, so the cost includes the live values of all files that are older than the garbage.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Container, Iterable, Sequence
from itertools import accumulate, dropwhile, takewhile
from typing import Final, NamedTuple

from respraft.storage.dead_rows import Span

IN_THE_WAY_BYTES: Final = 1 << 10
IN_THE_WAY_BYTES_MAX: Final = 2 << 20
"""A deleted row that iterations have to pass over counts as so many dead bytes, up to this sum. So such rows
bring only a small compaction forward. In a larger state, `dead_runs.py` takes them out of the way."""

DELETION_BYTES: Final = 128
"""What each of them counts for besides. That bounds the runs that are too short to be covered."""

DEAD_BYTES_MIN: Final = 256 << 10
"""Less is never worth a compaction."""

NARROW_LEVEL_BYTES: Final = 64 << 20
"""A smaller level may be one file that spans all keys. Then the next one is among the first levels too."""

PLANNED_BYTES_MAX: Final = 4 << 30
"""A plan ends after so many live bytes. Then the node notes its progress, and checks the free space again."""

MOVED_BYTES_MAX: Final = 512 << 20
"""Blob files that one compaction empties, unless it has to rewrite more of table files."""


class TableFile(NamedTuple):
    """A file of RocksDB, with the rows low <= key <= high."""

    level: int
    low: bytes
    high: bytes
    size: int
    number: int = 0


class BlobFile(NamedTuple):
    """A blob file of RocksDB."""

    number: int
    size: int
    """Of all its values, with the garbage."""
    garbage: int
    tables: tuple[int, ...]
    """The numbers of the table files that refer to this blob file, and to no older one."""


class ReclaimPlan(NamedTuple):
    """Compactions that are worth their cost."""

    ranges: list[Span]
    """In order, each with the dead rows that it frees."""
    rest: list[Span]
    cost: float
    """About how many bytes are read."""
    blob_share: float = 0
    """The share of the blob files that they empty, from the oldest one on."""


def weight(spans: Sequence[Span]) -> float:
    """Return what it is worth to be rid of dead rows, in bytes."""
    size, rows = sum([span.size for span in spans]), sum([span.in_the_way for span in spans])
    return size + DELETION_BYTES * rows + min(IN_THE_WAY_BYTES * rows, IN_THE_WAY_BYTES_MAX)


class Regions:
    """The regions of the files that RocksDB has at one moment."""

    def __init__(self, files: Sequence[TableFile]) -> None:
        levels = sorted({file.level for file in files} - {0})
        self._starts = [b"", *sorted(file.low for file in files if levels and file.level == levels[-1])[1:]]
        self._sizes = [1.0] * len(self._starts)
        for file in files:
            touched = self._touched(file.low, file.high)
            for region in touched:
                self._sizes[region] += file.size / len(touched)
        self._first_levels = sum(file.size for file in files if file.level == 0)
        for level in levels:
            sizes = [file.size for file in files if file.level == level]
            if level != levels[0] and sum(sizes) > MOVED_BYTES_MAX:
                break
            self._first_levels += sum(sizes)
            if sum(sizes) > NARROW_LEVEL_BYTES:
                break

    def gather(self, spans: Iterable[Span]) -> dict[int, Span]:
        """Return the dead rows by region. A span is divided among its regions by their sizes."""
        alike: dict[range, Span] = {}
        for span in spans:
            touched = self._touched(span.low, span.high)
            alike[touched] = _joined(alike.get(touched), span)
        below = list(accumulate(self._sizes, initial=0.0))
        found: dict[int, Span] = {}
        # Many spans may cover thousands of regions. So their inner regions are filled in one pass, from the
        # changes at each region: in the number of spans, and in their dead bytes and rows for each byte.
        changes: dict[int, list[tuple[int, float, float]]] = defaultdict(list)
        for touched, span in alike.items():
            first, last, total = touched[0], touched[-1], below[touched.stop] - below[touched.start]
            if first == last:
                found[first] = _joined(found.get(first), span)
                continue
            size, rows = span.size / total, span.in_the_way / total
            self._add(found, first, Span(span.low, _before(self._starts[first + 1]), size, rows))
            self._add(found, last, Span(self._starts[last], span.high, size, rows))
            changes[first + 1].append((1, size, rows))
            changes[last].append((-1, -size, -rows))
        count, size, rows = 0, 0.0, 0.0
        for region in range(min(changes, default=0), max(changes, default=0)):
            for change in changes.get(region, ()):
                count, size, rows = count + change[0], size + change[1], rows + change[2]
            if count:
                low, high = self._starts[region], _before(self._starts[region + 1])
                self._add(found, region, Span(low, high, max(0.0, size), max(0.0, rows)))
        return found

    def _add(self, found: dict[int, Span], region: int, per_byte: Span) -> None:
        (low, high, size, rows), region_bytes = per_byte, self._sizes[region]
        part = Span(low, max(low, high), size * region_bytes, rows * region_bytes)
        found[region] = _joined(found.get(region), part)

    def plan(self, spans: Iterable[Span], cost_per_byte: int) -> ReclaimPlan | None:
        """Return the compactions that cost at most so many bytes for a dead one; None: there are none."""
        ranges: list[Span] = []
        rest: list[Span] = []
        cost, live, previous = float(self._first_levels), 0.0, None
        for region, span in sorted(self.gather(spans).items()):
            if live >= PLANNED_BYTES_MAX or weight([span]) * cost_per_byte < self._sizes[region]:
                rest.append(span)
                continue
            ranges.append(_joined(ranges.pop() if previous == region - 1 else None, span))
            cost, previous = cost + self._sizes[region], region
            live += max(0, self._sizes[region] - span.size)
        cost = min(cost, sum(self._sizes))
        return (
            ReclaimPlan(ranges, rest, cost)
            if weight(ranges) >= max(DEAD_BYTES_MIN, cost / cost_per_byte) or live >= PLANNED_BYTES_MAX
            else None
        )

    def _touched(self, low: bytes, high: bytes) -> range:
        return range(bisect_right(self._starts, low) - 1, bisect_right(self._starts, high))


def plan_for_blobs(
    blobs: Sequence[BlobFile], files: Sequence[TableFile], cost_per_byte: int, room: int
) -> ReclaimPlan | None:
    """Return the next compaction for the garbage that is worth its cost; None: there is none.

    Args:
        blobs: All blob files, the oldest first.
        files: All table files.
        cost_per_byte: How many bytes may be rewritten for a byte of garbage.
        room: The disk space that the compaction may use.
    """
    # A file earns `cost_per_byte` for each byte of garbage, and costs its live bytes. Only the oldest files
    # can be emptied, so take those with the highest sum.
    gains = list(accumulate([each.garbage * (cost_per_byte + 1) - each.size for each in blobs], initial=0))
    worthwhile = blobs[: gains.index(max(gains))]
    garbage = sum(each.garbage for each in worthwhile)
    if garbage < DEAD_BYTES_MIN or not files:
        return None
    _, tables = _referring(worthwhile, files)
    if tables > max(gains):
        return None
    return plan_to_empty(blobs, len(worthwhile), files, room)


def plan_to_empty(
    blobs: Sequence[BlobFile], wanted: int, files: Sequence[TableFile], room: int
) -> ReclaimPlan | None:
    """Return the next compaction towards emptying the `wanted` oldest blob files; None: there is no room."""
    oldest = blobs[:wanted]
    _, tables = _referring(oldest, files)
    room -= min(tables, 2 * MOVED_BYTES_MAX)  # The table files are rewritten in jobs.
    if blobs[0].size - blobs[0].garbage > room:
        return None
    sizes = list(accumulate([each.size for each in oldest]))
    count = max(1, bisect_right(sizes, min(room, max(MOVED_BYTES_MAX, tables))))
    span, _ = _referring(blobs[:count], files)
    cost = tables + sizes[-1] - sum(each.garbage for each in oldest)
    return ReclaimPlan([span], [], cost, min(1.0, (count + 0.5) / len(blobs)))  # RocksDB rounds down.


def plan_to_rewrite(files: Sequence[TableFile], numbers: Container[int], room: int) -> Span | None:
    """Return the next range to compact, until the table files with these numbers are gone.

    It begins in the last level, where a file has the narrowest range. None: there are none, or no room.
    """
    level = max((file.level for file in files if file.number in numbers), default=None)
    neighbours = sorted(file for file in files if file.level == level)
    from_first = dropwhile(lambda file: file.number not in numbers, neighbours)
    run = list(takewhile(lambda file: file.number in numbers, from_first))
    if not run or room < min(sum(file.size for file in files), 4 * MOVED_BYTES_MAX):
        return None
    count = 1 + bisect_right(list(accumulate([file.size for file in run])), 2 * MOVED_BYTES_MAX)
    return Span(run[0].low, max(file.high for file in run[:count]), 0)


def _referring(oldest: Sequence[BlobFile], files: Sequence[TableFile]) -> tuple[Span, int]:
    """Return the range with all references to the oldest blob files, and the size of its table files."""
    numbers = {number for each in oldest for number in each.tables}
    found = [file for file in files if file.number in numbers] or files  # A compaction may have just ended.
    low, high = min(file.low for file in found), max(file.high for file in found)
    return Span(low, high, 0), sum(file.size for file in files if file.low <= high and low <= file.high)


def _joined(first: Span | None, second: Span) -> Span:
    if first is None:
        return second
    low, high = min(first.low, second.low), max(first.high, second.high)
    return Span(low, high, first.size + second.size, first.in_the_way + second.in_the_way)


def _before(key: bytes) -> bytes:
    """Return a key that is just below another one, which is not empty."""
    return key[:-1] + (bytes((key[-1] - 1,)) + b"\xff" * 16 if key[-1] else b"")
