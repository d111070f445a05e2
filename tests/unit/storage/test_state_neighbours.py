"""A read costs the same, whatever lies next to its rows. The measure is what the thread reads from files."""

import random
import sys
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from rocksdict import ReadOptions

from respraft.storage.rocksdb import set_bounds
from respraft.storage.state import RocksStateStore
from respraft.storage.state_copy import CopyStateStore
from respraft.storage.state_walk import Walker
from tests.unit.storage.test_reclaimer import MIB, change, reclaim, rows

LARGE = random.Random(0).randbytes(2 * MIB)
OWN = rows(b"m", 100, 10)


def bytes_read():
    return int(Path("/proc/thread-self/io").read_text().split()[1])


@contextmanager
def reading_less_than(size=MIB // 8):
    before = bytes_read()
    yield
    assert bytes_read() - before < size


@pytest.fixture
def store(tmp_path):
    if not Path("/proc/thread-self/io").exists():
        pytest.skip("this kernel does not count what a thread reads")
    store = RocksStateStore(tmp_path / "state", write_buffer_bytes=32 * MIB, block_cache_bytes=MIB)
    store.allow_blob_files()
    yield store
    store.close()


def copy_of(store, tmp_path):
    store.checkpoint(tmp_path / "copy")
    return closing(CopyStateStore(tmp_path / "copy", block_cache_bytes=MIB))


def assert_cheap(store, keys):
    for reverse in (True, False, True):
        with reading_less_than():
            assert list(store.keys(b"m", b"n", reverse=reverse)) == sorted(keys, reverse=reverse)
            assert len(list(store.iterate(b"m", b"n", reverse=reverse))) == len(keys)


@pytest.mark.parametrize("deleted", [slice(0), slice(3), slice(50), slice(50, 100), slice(100)], ids=str)
@pytest.mark.parametrize("neighbours", ["blobs", "tombstones"])
def test_an_iteration_reads_nothing_of_its_neighbours(store, tmp_path, neighbours, deleted):
    dead = rows(b"l", 500, 1000) | rows(b"n", 500, 1000) if neighbours == "tombstones" else {}
    change(store, {b"l": LARGE, b"n": LARGE} | OWN | dead)
    gone = list(OWN)[deleted]
    change(store, dict.fromkeys([*gone, *dead]))
    assert_cheap(store, OWN.keys() - gone)
    with copy_of(store, tmp_path) as copy:
        assert_cheap(copy, OWN.keys() - gone)


def test_the_search_for_the_last_row_does_not_load_the_first_one(store):
    change(store, {b"m": LARGE} | OWN)
    change(store, dict.fromkeys(list(OWN)[1:]))
    with reading_less_than():
        assert next(store.keys(b"m", b"n", reverse=True)) == min(OWN)


def test_a_flush_of_deletions_does_not_load_the_row_behind_them(store):
    change(store, OWN | {b"n": LARGE})
    with reading_less_than():
        change(store, dict.fromkeys(list(OWN)[-3:]))


def test_a_flush_of_deletions_among_large_rows_loads_at_most_one(store):
    keys = list(OWN)[:4]
    change(store, OWN | {key + b"+": LARGE for key in keys})
    with reading_less_than(2 * len(LARGE)):
        change(store, dict.fromkeys(keys))


def test_large_rows_of_a_worker_leave_the_blocks_of_their_neighbours(store, tmp_path):
    with copy_of(store, tmp_path) as copy:
        copy.write({b"l": LARGE, b"n": LARGE} | OWN)
        assert copy.save(tmp_path / "changes")
        store.ingest(tmp_path / "changes", (), copy.samples())()
    assert store.dead_bytes() == 0 and reclaim(store)
    assert_cheap(store, OWN)
    assert store.get(b"l") == store.get(b"n") == LARGE and not reclaim(store)


@pytest.mark.parametrize("values", [False, True])
@pytest.mark.parametrize("reverse", [False, True])
def test_slow_steps_beside_long_keys_are_made_once(store, reverse, values):
    change(store, {b"l" + LARGE: b"", b"n" + LARGE: b""} | OWN)
    walker = Walker(store._database, slow_s=0)
    first = list(walker.walk(b"m", b"n", reverse=reverse, values=values))
    with reading_less_than():
        assert list(walker.walk(b"m", b"n", reverse=reverse, values=values)) == first


def test_options_hold_one_reference_to_each_bound():
    low, high, options = bytes(5), bytes(6), ReadOptions()
    before = sys.getrefcount(low)
    set_bounds(options, low, high)
    assert sys.getrefcount(low) == sys.getrefcount(high) == before + 1
    del options
    assert sys.getrefcount(low) == sys.getrefcount(high) == before
