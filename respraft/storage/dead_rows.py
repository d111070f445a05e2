"""Estimates what a change of the state leaves behind in RocksDB's files.

A row is *dead* when it was deleted or overwritten. It takes space until a compaction rewrites its file, and a
deleted row also slows down the iterations that pass over it. RocksDB knows neither how large the dead rows
are nor where they lie. So a `Survey` reads some of the rows that a change is about to replace.

The estimates differ between nodes. They decide only when a node compacts.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from respraft.storage.state_batches import Block

SAMPLES: Final = 32
"""So many rows of a kind are all read. Then the distance between samples grows with the number of rows."""

SAMPLE_BYTES: Final = 256 << 10
SAMPLE_DISTANCE_MAX: Final = 32
"""The distance also grows by one with so many bytes that were read, up to this limit."""

BLOCK_ROWS_MIN: Final = 32
"""A block with so many rows has a sample, unless it lies among the keys of the last one."""

ROW_BYTES: Final = 8
"""What a file has for a row besides its key and its value."""

LARGE_BYTES: Final = 4 << 10
"""A dead row of this size counts for its space alone."""

BULKY_BYTES: Final = 512 << 10
"""A value of this size in a table file is in the way: each seek near it loads its block. A worker's file can
have such values. A compaction moves them to a blob file."""

ROWS_PER_BULKY_BYTE: Final = 8
"""Each byte of such a value counts as so many deleted rows that are in the way."""

PROBES: Final = 64
"""Deleted rows of a change whose neighbours are looked at."""


class Span(NamedTuple):
    """Dead rows with low <= key <= high."""

    low: bytes
    high: bytes
    size: float
    """Their bytes before compression."""
    in_the_way: float = 0
    """How many of them are deleted rows that lie next to each other. See also `ROWS_PER_BULKY_BYTE`."""


@dataclass(slots=True)
class Sample:
    """A row that a change replaces. It stands for `count` rows with low <= key <= high."""

    key: bytes
    low: bytes
    high: bytes
    size: int
    """0: there was no such row."""
    deleted: bool
    count: int = 0
    bulky_bytes: int = 0
    """Not 0: it stands for no dead row, but for a new value of this size in a table file."""


@dataclass(slots=True)
class _Kind:
    """The deleted rows, or the written rows, whose keys have the same first byte."""

    samples: list[Sample] = field(default_factory=list)
    rows: int = 0
    read_bytes: int = 0
    skipped: int = 0  # Rows before the next sample.


class Survey:
    """Takes the samples of one change."""

    def __init__(self, read: Callable[[bytes, bool], bytes | None]) -> None:
        """`read` returns the value of a key before the change. Its second argument: it may be large."""
        self._read = read
        self._kinds: dict[tuple[bytes, bool], _Kind] = {}

    @property
    def samples(self) -> list[Sample]:
        """The samples so far that have found a row."""
        return [sample for kind in self._kinds.values() for sample in kind.samples if sample.size]

    def passing(self, blocks: Iterable[Block]) -> Iterator[Block]:
        """Yield the blocks of the change, each after a look at it."""
        for block in blocks:
            self.look_at(*block)
            yield block

    def look_at(self, keys: Sequence[bytes], values: Sequence[bytes | None]) -> None:
        """Take the samples of a block that is not written yet."""
        if None in values:
            self._sample([key for key, value in zip(keys, values, strict=True) if value is None], True)
            keys = [key for key, value in zip(keys, values, strict=True) if value is not None]
        if keys:
            self._sample(keys, False)

    def _sample(self, keys: Sequence[bytes], deleted: bool) -> None:
        name, count = (keys[0][:1], deleted), len(keys)
        kind = self._kinds.get(name) or self._kinds.setdefault(name, _Kind())
        if kind.skipped >= count:
            last = kind.samples[-1]
            if count < BLOCK_ROWS_MIN or last.low <= keys[0] <= last.high:
                last.count += count
                kind.skipped -= count
                kind.rows += count
                return
        low, high, at = min(keys), max(keys), 0
        while at < count:
            large = not kind.samples or kind.samples[-1].size > LARGE_BYTES
            value = self._read(keys[at], large)
            size = 0 if value is None else len(keys[at]) + len(value) + ROW_BYTES
            kind.read_bytes += size
            distance = 1 + kind.rows // SAMPLES + min(kind.read_bytes // SAMPLE_BYTES, SAMPLE_DISTANCE_MAX)
            taken = min(distance, count - at)
            kind.samples.append(Sample(keys[at], low, high, size, deleted, taken))
            kind.skipped = distance - taken
            kind.rows += taken
            at += taken


def spans_of(samples: Sequence[Sample], begins_run: Callable[[Sample], bool | None]) -> list[Span]:
    """Return the dead rows of a change that is written.

    Args:
        samples: From `Survey`.
        begins_run: Tells whether several deleted rows follow each other from a sample on. None: it has met
            a large row, and further probes would cost too much.
    """
    spans = [
        Span(each.low, each.high, each.size * each.count, ROWS_PER_BULKY_BYTE * each.bulky_bytes)
        for each in samples
    ]
    small = [each for each in samples if each.deleted and each.size <= LARGE_BYTES]
    distance, passed = max(1, sum(each.count for each in small) // PROBES), 0
    for each in small:
        passed += each.count
        if passed >= distance:
            if (is_run := begins_run(each)) is None:
                break
            if is_run:
                spans.append(Span(each.low, each.high, 0, passed))
            passed = 0
    return spans
