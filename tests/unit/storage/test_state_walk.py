"""Iterations jump over deleted rows, and still yield exactly the rows that are there."""

import random
import tracemalloc
from contextlib import closing
from itertools import islice

import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.storage.key_ranges import KeyRanges
from respraft.storage.state import RocksStateStore
from respraft.storage.state_batches import Step
from respraft.storage.state_copy import CopyStateStore
from respraft.storage.state_walk import STEP_BYTES_MAX, STEPS_BYTES_MAX, Walker

BOUNDS = st.sampled_from([bytes([number]) for number in range(8)])


def key(number):
    return b"k%05d" % number


def change(store, puts, cleared=()):
    store.write_down(Step(iter([(list(puts), list(puts.values()))]), cleared, len(puts), 0))


@pytest.fixture
def store(tmp_path):
    store = RocksStateStore(tmp_path / "state", write_buffer_bytes=8 << 20, block_cache_bytes=1 << 20)
    yield store
    store.close()


@given(st.lists(st.tuples(st.booleans(), BOUNDS, BOUNDS | st.none())), BOUNDS, BOUNDS | st.none())
def test_key_ranges_are_a_set_of_keys(changes, low, high):
    def keys_of(low, high):
        return {bytes([number]) for number in range(low[0], 9 if high is None else high[0])}

    ranges, model = KeyRanges(), set()
    for adds, start, end in changes:
        (ranges.add if adds else ranges.remove)(start, end)
        model = model | keys_of(start, end) if adds else model - keys_of(start, end)
    assert set(filter(ranges.has, keys_of(b"\0", None))) == model
    outside = keys_of(low, high) - model
    for reverse, outermost in ((False, min), (True, max)):
        gap = ranges.gap(low, high, reverse=reverse)
        assert (gap is None) == (not outside)
        if gap is not None:
            assert outermost(outside) in keys_of(*gap) and keys_of(*gap) <= outside
            assert not {bytes([(gap[0][0] - 1) % 256]), gap[1]} & outside, "it is whole"


@pytest.mark.parametrize("kind", ["store", "copy"])
@pytest.mark.parametrize("seed", range(3))
def test_iterations_over_churned_rows_equal_those_of_a_dictionary(store, tmp_path, kind, seed):
    draw = random.Random(seed)
    model = {key(number): b"first" for number in range(1500)}
    change(store, model)
    if kind == "copy":
        store.checkpoint(tmp_path / "copy")
        store = CopyStateStore(tmp_path / "copy", block_cache_bytes=1 << 20)
    for step in range(10):
        start = draw.randrange(1500)
        cleared = [(key(start), key(start + 30))] if step % 3 == 0 else []
        model = {k: value for k, value in model.items() if not any(a <= k < b for a, b in cleared)}
        puts = {key(number): None for number in range(start, start + 400) if draw.random() < 0.97}
        puts |= {key(draw.randrange(1500)): b"%d" % step for _ in range(8)}
        store.write(puts, cleared) if step % 2 else change(store, puts, cleared)
        model = {k: value for k, value in sorted((model | puts).items()) if value is not None}
        for _ in range(30):
            low, high = sorted(key(draw.randrange(1600)) + draw.choice([b"", b"\0"]) for _ in range(2))
            reverse, most = draw.random() < 0.5, draw.choice([1, 5, None])
            rows = sorted((row for row in model.items() if low <= row[0] < high), reverse=reverse)[:most]
            assert list(islice(store.iterate(low, high, reverse=reverse), most)) == rows
            assert list(islice(store.keys(low, high, reverse=reverse), most)) == [k for k, _ in rows]
    store.close() if kind == "copy" else None


@pytest.mark.parametrize("reverse", [False, True])
def test_each_run_of_deleted_rows_is_searched_once(store, reverse):
    class Counting(Walker):
        searches = 0

        def _search(self, *args, **options):
            self.searches += 1
            return super()._search(*args, **options)

    change(store, {key(number): b"" for number in range(5000)})
    change(store, {key(number): None for number in range(5000) if number % 500 != 250})
    walker = Counting(store._database)
    for _ in range(3):
        walk = walker.backwards if reverse else walker.forwards
        assert sorted(walk(b"k", b"l", values=False)) == [key(number) for number in range(250, 5000, 500)]
        assert walker.searches == 11


def test_remembered_steps_change_no_iteration(store):
    draw = random.Random(0)
    keys = [b"", *(key(number) + end for number in range(12) for end in (b"", b"\0"))]
    model = {each: bytes(draw.choice([0, 1, 2, STEP_BYTES_MAX])) for each in keys if draw.random() < 0.7}
    change(store, model)
    walker = Walker(store._database, slow_s=0)
    for _ in range(3000):
        low, high = draw.choices(keys, k=2)
        reverse, values, most = draw.random() < 0.5, draw.random() < 0.5, draw.choice([1, 3, None])
        rows = sorted((row for row in model.items() if low <= row[0] < high), reverse=reverse)[:most]
        found = list(islice(walker.walk(low, high, reverse=reverse, values=values), most))
        assert found == (rows if values else [each for each, _ in rows])


@pytest.mark.parametrize("reverse", [False, True])
def test_open_iterations_hold_no_steps_beyond_the_limit(store, reverse):
    size = STEP_BYTES_MAX // 2
    keys = sorted(map(key, range(STEPS_BYTES_MAX // size - 4)), reverse=reverse)
    change(store, dict.fromkeys(keys, bytes(size)))
    walker, begun = Walker(store._database, slow_s=0), []
    tracemalloc.start()
    try:
        for high in (b"l", b"m", b"n", b"o"):  # The steps of each range nearly reach the limit.
            assert [each for each, _ in walker.walk(b"k", high, reverse=reverse, values=True)] == keys
            begun.append(walker.walk(b"k", high, reverse=reverse, values=True))
            next(begun[-1])
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 1.25 * STEPS_BYTES_MAX
    for rows in begun:
        assert [each for each, _ in rows] == keys[1:]


@pytest.mark.parametrize("cleared", [[], [(key(0), key(10))]])
@pytest.mark.parametrize("reverse", [False, True])
def test_rows_that_a_worker_adds_to_a_passed_run_are_found(store, tmp_path, reverse, cleared):
    change(store, {key(number): b"" for number in range(200)})
    change(store, {key(number): None for number in range(200)})
    assert list(store.keys(b"k", b"l", reverse=reverse)) == []
    store.checkpoint(tmp_path / "copy")
    with closing(CopyStateStore(tmp_path / "copy", block_cache_bytes=1 << 20)) as copy:
        copy.write({key(100): b"new"}, cleared)
        assert copy.save(tmp_path / "changes")
    store.ingest(tmp_path / "changes", copy.cleared)
    assert list(store.keys(b"k", b"l", reverse=reverse)) == [key(100)]
