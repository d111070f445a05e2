"""Rows behave as a dictionary that is kept in order, whatever of them is in memory, on its way, or in the
store."""

from collections.abc import Callable
from itertools import chain, islice

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from respraft.keyspace.rows.ordered_map import Journal, Rows, Tally, end_of, undo
from respraft.keyspace.rows.record import placed
from respraft.keyspace.rows.write_buffer import UNKNOWN, StoreWrite, WriteBuffer
from respraft.storage import key_ranges
from respraft.storage.key_ranges import RUN_ROWS_MIN
from respraft.storage.state_memory import MemoryStateStore
from tests.support.tally import recount_cache, recount_changes, weigh_read

PREFIX = b"p\xff"
KEYS = st.sampled_from([b"", b"a"]) | st.binary(max_size=2)
"""Some keys come often, so that much happens to the same row."""


class RowsMachine(RuleBasedStateMachine):
    """Random changes, hand-overs, writes and undone commands."""

    placed = False

    def __init__(self) -> None:
        super().__init__()
        self.store = MemoryStateStore()
        self.store.write({b"p\xfe": b"neighbour", b"q": b"neighbour"})
        self.tally = Tally()
        self.journal: Journal = []
        self.rows = Rows(self.store, PREFIX, self.tally, self.journal, placed=self.placed)
        self.model: dict[bytes, bytes] = {}
        self.committed: dict[bytes, bytes] = {}
        self.used: set[bytes] = set()
        self.on_way: list[tuple[StoreWrite, WriteBuffer]] = []

    @initialize(run=st.sampled_from([1, 1, 2]))
    def remember_short_runs(self, run: int) -> None:
        key_ranges.RUN_ROWS_MIN = run

    def teardown(self) -> None:
        key_ranges.RUN_ROWS_MIN = RUN_ROWS_MIN

    def ordered(self, key: bytes) -> bytes:
        """Return what decides the place of a key in iterations."""
        return placed(key) if self.placed else key

    @rule(key=KEYS, value=st.binary(max_size=1))
    def put(self, key: bytes, value: bytes) -> None:
        self.rows.put(key, value, new=key not in self.model)
        self.model[key] = value

    @rule(key=KEYS)
    def delete(self, key: bytes) -> None:
        self.rows.delete(key)
        self.model.pop(key, None)

    @rule(rows=st.dictionaries(KEYS, st.binary(max_size=1), max_size=3))
    def replace_many(self, rows: dict[bytes, bytes]) -> None:
        self.end_command()
        assert self.rows.replace_many(rows) == [self.model.get(key) for key in rows]
        self.model |= rows
        self.end_command()

    @rule(keys=st.sets(KEYS, max_size=3))
    def create_many(self, keys: set[bytes]) -> None:
        self.end_command()
        new = [key for key in keys if key not in self.model]
        self.rows.create_many(new, [b"new"] * len(new))
        self.model |= dict.fromkeys(new, b"new")
        self.end_command()

    @rule(keys=st.sets(KEYS, max_size=3))
    def delete_many(self, keys: set[bytes]) -> None:
        self.end_command()
        known = [key for key in keys if key in self.model]
        self.rows.delete_many(known)
        for key in known:
            del self.model[key]
        self.end_command()

    @rule(low=KEYS, high=KEYS)
    def delete_range(self, low: bytes, high: bytes) -> None:
        low, high = self.ordered(low), self.ordered(high)
        due = [key for key in self.model if low <= self.ordered(key) < high]
        assert self.rows.delete_range(low, high) == len(due)
        for key in due:
            del self.model[key]

    @precondition(lambda self: not self.placed)
    @rule(low=KEYS, high=KEYS)
    def drop_range(self, low: bytes, high: bytes) -> None:
        if low < high:
            self.rows.drop_range(low, high)
            self.model = {key: value for key, value in self.model.items() if not low <= key < high}

    @rule(keys=st.lists(KEYS, max_size=3, unique=True))
    def put_new(self, keys: list[bytes]) -> None:
        new = [key for key in keys if key not in self.model]
        self.rows.put_new(new, [b"new"] * len(new))
        self.model |= dict.fromkeys(new, b"new")

    @rule(step=st.integers(1, 3))
    def delete_all(self, step: int) -> None:
        known = list(self.model)[::step]
        self.rows.delete_all(known)
        for key in known:
            del self.model[key]

    @rule(keys=st.lists(KEYS, max_size=3))
    def get(self, keys: list[bytes]) -> None:
        expected = [self.model.get(key) for key in keys]
        assert self.rows.get_many(keys) == expected
        assert [self.rows.get(key) for key in keys] == expected

    @rule(low=KEYS, high=KEYS | st.none(), reverse=st.booleans())
    def iterate(self, low: bytes, high: bytes | None, reverse: bool) -> None:
        low, high = self.ordered(low), None if high is None else self.ordered(high)
        rows = [(self.ordered(key), value) for key, value in self.model.items()]
        expected = sorted(
            [row for row in rows if low <= row[0] and (high is None or row[0] < high)], reverse=reverse
        )
        assert list(self.rows.items(low, high, reverse=reverse)) == expected

    @rule(reverse=st.booleans())
    def pop(self, reverse: bool) -> None:
        expected = sorted(self.model, key=self.ordered, reverse=reverse)[:2]
        assert list(islice(self.rows.keys(reverse=reverse), 2)) == list(map(self.ordered, expected))
        for key in expected[:1]:
            self.delete(key)

    @rule()
    def end_command(self) -> None:
        self.journal.clear()
        self.committed = dict(self.model)

    @rule()
    def undo_command(self) -> None:
        undo(self.journal)
        self.model = dict(self.committed)

    @rule()
    def hand_over(self) -> None:
        self.end_command()
        write = StoreWrite()
        self.on_way.append((write, self.rows.hand_over(write)))

    @rule()
    def write(self) -> None:
        if self.on_way:
            write, changes = self.on_way.pop(0)
            self.store.write(
                {PREFIX + self.ordered(key): value for key, value in changes.rows.items()},
                [(PREFIX + low, PREFIX + high) for low, high in changes.ranges],
            )
            write.done = True

    @rule(rows_max=st.integers(0, 3), keep=st.booleans())
    def return_written(self, rows_max: int, keep: bool) -> None:
        self.end_command()
        self.rows.retire_written()
        self.rows.return_written(rows_max, keep=keep)

    @rule()
    def flush(self) -> None:
        self.hand_over()
        while self.on_way:
            self.write()

    @rule(rows_max=st.integers(0, 3))
    def age(self, rows_max: int) -> None:
        list(self.rows.age())
        self.tally.free_dropped(rows_max)

    @rule(rows_max=st.integers(0, 3))
    def forget(self, rows_max: int) -> None:
        self.rows.forget(rows_max)

    @invariant()
    def no_row_that_was_read_has_a_recent_change(self) -> None:
        assert all(self.rows._read.get(key) is UNKNOWN for key in self.rows._recent.rows)

    @invariant()
    def memory_has_no_stale_row(self) -> None:
        for key in self.used:
            value = self.rows._recent.rows.get(key, self.rows._find_below(key))
            assert value is UNKNOWN or value == self.model.get(key)
        self.used.update(self.model)

    @invariant()
    def memory_is_counted(self) -> None:
        assert self.tally.changed_bytes >= self.rows.weigh() == recount_changes(self.rows)
        dropped = sum(recount_cache(cache) for cache in self.tally.dropped)
        assert self.tally.read_bytes == weigh_read(self.rows) + dropped


class PlacedRowsMachine(RowsMachine):
    """The same with a placed map."""

    placed = True


SETTINGS = settings(max_examples=150, stateful_step_count=40, deadline=None)
TestRows = RowsMachine.TestCase
TestRows.settings = SETTINGS
TestPlacedRows = PlacedRowsMachine.TestCase
TestPlacedRows.settings = SETTINGS


@given(st.binary(min_size=1, max_size=3).filter(lambda prefix: prefix.strip(b"\xff")), st.binary(max_size=3))
def test_the_end_of_a_prefix_is_behind_all_of_its_keys(prefix: bytes, key: bytes) -> None:
    assert prefix + key < end_of(prefix)
    assert not end_of(prefix).startswith(prefix)


def _rows() -> Rows:
    return Rows(MemoryStateStore(), b"e", Tally(), [])


@pytest.mark.parametrize("look", [lambda rows: rows.get(b"key"), lambda rows: None])
def test_a_row_that_came_and_went_leaves_nothing_to_be_written(look: Callable[[Rows], object]) -> None:
    rows = _rows()
    look(rows)
    rows.put(b"key", b"value", new=True)
    rows.delete(b"key")
    assert not rows.hand_over(StoreWrite()).rows


def test_a_row_that_was_missed_during_an_undone_command_is_found_once_it_is_written() -> None:
    store = MemoryStateStore()
    journal: Journal = []
    rows = Rows(store, b"e", Tally(), journal)
    rows.put(b"key", b"value", new=True)
    journal.clear()
    rows.delete(b"key")
    assert rows.get(b"key") is None
    undo(journal)
    write = StoreWrite()
    store.write({b"e" + key: value for key, value in rows.hand_over(write).rows.items()})
    write.done = True
    rows.retire_written()
    rows.return_written(1, keep=False)
    assert rows.get(b"key") == b"value"


@pytest.mark.parametrize("is_written", [False, True])
@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda rows: rows.put(b"b", b"new"), [b"old", b"new"]),
        (lambda rows: rows.delete(b"b"), [b"old", None]),
        (lambda rows: rows.drop_range(b"b", b"c"), [b"old", None]),
        (lambda rows: (rows.drop_range(b"a", b"c"), rows.put_new([b"a", b"b"], [b"1", b"2"])), [b"1", b"2"]),
    ],
)
def test_a_row_that_returns_to_the_cache_hides_no_later_change(
    change: Callable[[Rows], object], expected: list[bytes | None], is_written: bool
) -> None:
    store = MemoryStateStore()
    rows = Rows(store, b"e", Tally(), [])

    def write() -> None:
        changes = rows.hand_over(StoreWrite())
        ranges = [(b"e" + low, b"e" + high) for low, high in changes.ranges]
        store.write({b"e" + key: value for key, value in changes.rows.items()}, ranges)
        changes.write.done = True

    rows.replace_many({b"a": b"old", b"b": b"old"})
    write()
    change(rows)
    if is_written:
        write()
    for _ in range(2):
        rows.retire_written()
        while rows.return_written(1, keep=True):
            assert [rows.get(b"a"), rows.get(b"b")] == rows.get_many([b"a", b"b"]) == expected
        write()
    assert rows.get_many([b"a", b"b"]) == expected


def test_a_deleted_row_of_the_store_is_written_as_deleted() -> None:
    rows = _rows()
    rows.put(b"key", b"value")
    rows.hand_over(StoreWrite())
    rows.delete(b"key")
    assert rows.hand_over(StoreWrite()).rows == {b"key": None}


class CountingStore(MemoryStateStore):
    """Counts the rows that iterations read, and the iterations."""

    steps = 0

    def keys(self, low, high, *, reverse=False):
        self.steps += 1
        for key in super().keys(low, high, reverse=reverse):
            self.steps += 1
            yield key


def _filled(count: int) -> tuple[CountingStore, Rows, Journal]:
    store, journal = CountingStore(), []
    store.write({b"e%04d" % number: b"" for number in range(count)})
    return store, Rows(store, b"e", Tally(), journal), journal


@pytest.mark.parametrize("reverse", [False, True])
def test_a_queue_passes_over_few_deleted_rows(reverse: bool) -> None:
    store, rows, _ = _filled(500)
    for _ in range(500):
        rows.delete(next(rows.keys(reverse=reverse)))
    assert store.steps < 500 * (RUN_ROWS_MIN + 2)
    rows.put(b"0100", b"", new=True)
    assert list(rows.keys(reverse=reverse)) == [b"0100"]


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("meanwhile", ["nothing", "hand-over", "new rows", "undo"])
def test_deleted_rows_between_others_are_passed_once(reverse: bool, meanwhile: str) -> None:
    store, rows, journal = _filled(5000)
    rows.delete_all([b"%04d" % number for number in range(5000) if number % 500])
    assert len(list(rows.keys())) == 10
    journal.clear()
    if meanwhile == "hand-over":
        rows.hand_over(StoreWrite())
    elif meanwhile == "new rows":
        rows.create_many([b"0001", b"0002x"], [b"", b""])
        rows.delete_many([b"0001", b"0002x"])
    elif meanwhile == "undo":
        rows.delete(b"0500")
        assert len(list(rows.keys())) == 9
        undo(journal)
    store.steps = 0
    assert len(list(rows.keys(reverse=reverse))) == 10
    assert store.steps <= 20


def test_iterations_that_begin_ever_earlier_pass_each_deleted_row_once() -> None:
    store, rows, _ = _filled(5000)
    rows.delete_all([b"%04d" % number for number in range(4999)])
    for number in range(4900, 0, -100):
        assert next(rows.keys(b"%04d" % number)) == b"4999"
    assert store.steps < 5200


def test_a_map_is_idle_once_everything_is_written() -> None:
    rows = _rows()
    rows.put(b"key", b"value")
    assert not rows.idle
    write = StoreWrite()
    rows.hand_over(write)
    assert not rows.idle
    write.done = True
    assert rows.idle


def test_an_empty_map_never_asks_the_store() -> None:
    store = MemoryStateStore()
    store.write({b"e1": b"of a map that was deleted"})
    rows = Rows(store, b"e", Tally(), [], empty=True)
    rows.put(b"2", b"")
    assert list(chain(rows.keys(), [rows.get(b"1")])) == [b"2", None]
