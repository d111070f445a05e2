"""Ranks count as a sorted list does, whatever comes and goes."""

import random
from bisect import bisect_left, insort

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from respraft.keyspace.rows import rank_index, ranks
from respraft.keyspace.rows.ordered_map import Rows, Tally
from respraft.keyspace.rows.ranks import PART_ROWS_MAX, Ranks
from respraft.keyspace.rows.write_buffer import StoreWrite
from respraft.storage.state_memory import MemoryStateStore

KEYS = st.binary(min_size=1, max_size=2)


def _rows(store: MemoryStateStore | None = None) -> Rows:
    return Rows(store or MemoryStateStore(), b"o", Tally(), [])


NAMES = st.builds(bytes.__mul__, st.binary(max_size=2), st.sampled_from([1, 127, 40_000]))


@given(st.lists(NAMES, min_size=1, max_size=6), st.none() | NAMES, st.data())
def test_a_name_is_spliced_into_its_row_as_into_a_list(names, name, data):
    removed = data.draw(st.integers(0, 1))
    position = data.draw(st.integers(0, len(names) - removed))
    spliced = rank_index._spliced(rank_index._packed(names), position, removed, name)
    names[position : position + removed] = [] if name is None else [name]
    assert spliced == rank_index._packed(names)


class RanksMachine(RuleBasedStateMachine):
    """Random keys come and go, in parts and pages that are so small that all of them divide and join."""

    def __init__(self) -> None:
        super().__init__()
        self.patch = pytest.MonkeyPatch()
        for module, name, value in (
            (ranks, "DISCARDED_MIN", 3),
            (ranks, "PART_ROWS", 3),
            (ranks, "PART_ROWS_MAX", 4),
            (ranks, "PART_ROWS_MIN", 2),
            (rank_index, "PAGE_PARTS", 3),
            (rank_index, "PAGE_PARTS_MAX", 4),
            (rank_index, "PAGE_PARTS_MIN", 2),
        ):
            self.patch.setattr(module, name, value)
        self.rows = _rows()
        self.ranks = Ranks(self.rows, self.rows)
        self.keys: list[bytes] = []

    def teardown(self) -> None:
        self.patch.undo()

    @initialize(keys=st.sets(KEYS, min_size=1))
    def create(self, keys: set[bytes]) -> None:
        self.keys = sorted(b"k" + key for key in keys)
        for key in self.keys:
            self.rows.put(key, b"")
        self.ranks = Ranks(self.rows, self.rows, b"\0")
        self.ranks.create(self.keys)

    @rule(keys=st.lists(KEYS, min_size=1, max_size=10))
    def add(self, keys: list[bytes]) -> None:
        for key in keys:
            if b"k" + key not in self.keys:
                insort(self.keys, b"k" + key)
                self.rows.put(b"k" + key, b"")
                self.ranks.add(b"k" + key)

    @rule(keys=st.sets(KEYS, max_size=40))
    def add_many(self, keys: set[bytes]) -> None:
        new = sorted({b"k" + key for key in keys}.difference(self.keys))
        for key in new:
            self.rows.put(key, b"")
        self.ranks.add_many(new)
        self.keys = sorted(self.keys + new)

    def _discard(self, position: int) -> None:
        key = self.keys.pop(position)
        self.rows.delete(key)
        self.ranks.discard(key)

    @rule(positions=st.lists(st.integers(0, 1 << 16), max_size=10))
    def discard(self, positions: list[int]) -> None:
        for position in positions:
            if self.keys:
                self._discard(position % len(self.keys))

    @rule(start=st.integers(0, 30), number=st.integers(1, 40), step=st.integers(1, 3))
    def discard_many(self, start: int, number: int, step: int) -> None:
        gone = self.keys[start : start + number : step]
        if 0 < len(gone) < len(self.keys):
            del self.keys[start : start + number : step]
            self.rows.delete_all(gone)
            self.ranks.discard_many(gone)

    @precondition(lambda self: self.keys)
    @rule(number=st.integers(1, 30), end=st.sampled_from([0, -1]))
    def take_from_an_end(self, number: int, end: int) -> None:
        for _ in range(min(number, len(self.keys))):
            self._discard(end)

    @rule(key=KEYS)
    def rank(self, key: bytes) -> None:
        if self.keys:
            assert self.ranks.rank(b"k" + key) == bisect_left(self.keys, b"k" + key)

    @rule(position=st.integers(0, 1 << 16), reverse=st.booleans())
    def iterate(self, position: int, reverse: bool) -> None:
        if self.keys:
            position %= len(self.keys)
            expected = self.keys[position::-1] if reverse else self.keys[position:]
            assert [key for key, _ in self.ranks.items(position, reverse=reverse)] == expected

    @invariant()
    def bounds_are_right(self) -> None:
        assert len(self.ranks) == len(self.keys)
        if self.keys:
            low, high = self.ranks.bounds()
            assert low <= self.keys[0]
            assert high is None or high > self.keys[-1]


TestRanks = RanksMachine.TestCase
TestRanks.settings = settings(max_examples=100, stateful_step_count=40, deadline=None)


@pytest.mark.parametrize("reverse", [False, True])
def test_a_queue_has_few_deleted_rows_between_its_bounds(reverse: bool) -> None:
    """Keys come at one end and go at the other one, or at the same end."""
    rows = _rows()
    ranks = Ranks(rows, rows)
    keys = [b"%08d" % number for number in range(5000)]
    for key in keys:
        rows.put(key, b"")
    ranks.create(keys)
    gone = keys[1000:][::-1] if reverse else keys[:-1000]
    for number, key in enumerate(gone):
        rows.delete(key)
        ranks.discard(key)
        if number % 100 == 99:
            low, high = ranks.bounds()
            passed = [
                other for other in gone[: number + 1] if low <= other and (high is None or other < high)
            ]
            assert len(passed) <= PART_ROWS_MAX


def test_a_change_writes_little_however_many_keys_there_are() -> None:
    rows = _rows()
    ranks = Ranks(rows, rows)
    rng = random.Random(1)
    keys = sorted({b"k%010d" % rng.randrange(10**10) for _ in range(100_000)})
    for key in keys:
        rows.put(key, b"")
    ranks.create(keys)
    rows.hand_over(StoreWrite())
    rows.put(b"k5", b"")
    ranks.add(b"k5")
    assert sum(len(value or b"") for value in rows.hand_over(StoreWrite()).rows.values()) < 1000


@pytest.mark.interpreted("mypyc compiles the sizes of parts and pages into the code")
def test_a_move_to_another_part_stores_the_rows_of_a_discard_and_an_add(monkeypatch):
    for module, prefix, sizes in ((ranks, "PART_ROWS", (6, 8, 2)), (rank_index, "PAGE_PARTS", (3, 4, 2))):
        for suffix, size in zip(("", "_MAX", "_MIN"), sizes, strict=True):
            monkeypatch.setattr(module, prefix + suffix, size)
    rng = random.Random(0)
    keys = [b"k%03d" % number for number in range(100, 200)]
    maps = [_rows(), _rows()]
    moved, repeated = (Ranks(rows, rows, b"\0") for rows in maps)
    for rows, counts in zip(maps, (moved, repeated), strict=True):
        for key in keys:
            rows.put(key, b"")
        counts.create(keys)
    for step in range(600):
        old, new = keys.pop(rng.randrange(len(keys))), b"k%03d.%d" % (rng.randrange(300), step)
        keys.append(new)
        for rows in maps:
            rows.put(new, b"")
            rows.delete(old)
        moved.move(old, new)
        if not repeated._counts.find(old) == repeated._counts.find(new) != (0, 0):
            repeated.discard(old)
            repeated.add(new)
        assert list(maps[0].items(high=b"k")) == list(maps[1].items(high=b"k"))
