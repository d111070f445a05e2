"""The row cache keeps what is useful, counts its memory, and does all large work in short steps."""

import gc
import tracemalloc
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from respraft.keyspace import cache as cache_module
from respraft.keyspace.cache import ROWS_AT_ONCE
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows import row_cache
from respraft.keyspace.rows.ordered_map import ROW_OVERHEAD_BYTES
from respraft.keyspace.rows.row_cache import (
    ABSENT_KEYS_MAX,
    EVICTED_AT_ONCE,
    SHARDS,
    UNSPLIT_ROWS_MAX,
    RowCache,
)
from respraft.keyspace.rows.write_buffer import UNKNOWN
from respraft.storage.state_memory import MemoryStateStore
from tests.support.tally import check_tally, recount_cache
from tests.unit.keyspace.test_caches import LARGE, Node

KEYS = [b"key:%05d" % number for number in range(4 * EVICTED_AT_ONCE)]
ROW_BYTES = ROW_OVERHEAD_BYTES + 30
"""At least what the record of such a key takes, with a value of one byte."""


def filled(count, value=b"v"):
    cache = RowCache(ROW_OVERHEAD_BYTES)
    cache.add_many([b"%d" % number for number in range(count)], [value] * count)
    return cache


def turns(node, count=50):
    for _ in range(count):
        node.machine.takes_more()
    check_tally(node.keyspace)


def with_written_keys(**sizes):
    node = Node(**sizes)
    node.apply([[b"SET", key, b"v"] for key in KEYS])
    node.machine.flush()
    node.machine.flush()
    turns(node)
    return node


def cached_keys(node):
    cache = node.keyspace.databases[0].records._read
    return [key for key in KEYS if cache.get(key) not in (UNKNOWN, None)]


@pytest.mark.interpreted("it splits a small cache")
@settings(max_examples=60, deadline=None)
@given(st.lists(st.tuples(st.integers(0, 4), st.lists(st.integers(0, 30), max_size=8)), max_size=30))
def test_a_cache_has_what_was_added_and_neither_taken_nor_evicted(steps):
    stored = {b"%d" % number: b"v" * (number % 3) if number % 4 else None for number in range(31)}
    cache, model = RowCache(10), {}
    with patch.multiple(row_cache, UNSPLIT_ROWS_MAX=5, SHARDS=4):
        for kind, numbers in steps:
            keys, before = [b"%d" % number for number in numbers], cache.size
            if kind < 2:
                assert cache.add_many(keys, [stored[key] for key in keys]) == cache.size - before
                model |= {key: stored[key] for key in keys}
            elif kind == 2:
                for key in keys:
                    assert cache.take(key) is model.pop(key, UNKNOWN)
                list(cache.shrink())
            elif kind == 3:
                for key in set(keys) - model.keys():
                    model[key] = stored[key]
                    cache.add(key, stored[key])
            else:
                count = cache.evict(len(keys))
                left = {key: value for key, value in model.items() if cache.get(key) is not UNKNOWN}
                assert len(model) - len(left) == count == min(len(keys), len(model))
                model = left
            expected = [model.get(key, UNKNOWN) for key in stored]
            assert cache.get_many(list(stored)) == list(map(cache.get, stored)) == expected
            assert cache.size == sum(10 + len(key) + len(value or b"") for key, value in model.items())
            assert cache.size == recount_cache(cache)


def test_a_large_cache_has_only_small_dictionaries_and_evicts_old_rows():
    cache = filled(UNSPLIT_ROWS_MAX + 1)
    assert max(map(len, cache._shards)) < 2 * UNSPLIT_ROWS_MAX // SHARDS
    cache.evict(UNSPLIT_ROWS_MAX // 2)
    assert cache.get_many([b"0", b"%d" % UNSPLIT_ROWS_MAX]) == [UNKNOWN, b"v"]


def test_the_garbage_collector_does_not_track_the_rows():
    cache = with_written_keys().keyspace.databases[0].records._read
    cache.add(b"absent", None)
    assert not any(map(gc.is_tracked, [cache._absent, *cache._shards]))


def test_the_garbage_collector_does_not_track_them_after_a_split_or_shrinking():
    cache = filled(UNSPLIT_ROWS_MAX + 1)
    cache.add_many([b"absent %d" % number for number in range(1000)], [None] * 1000)
    first = [cache._absent, *cache._shards]
    cache.evict(UNSPLIT_ROWS_MAX + 900)
    cache.age()
    last = [cache._absent, *cache._shards]
    assert first[0] is not last[0] and first[1] is not last[1]
    assert not any(map(gc.is_tracked, first + last))


def test_the_size_covers_the_allocated_memory_also_after_deletions():
    tracemalloc.start()
    try:
        cache = RowCache(ROW_OVERHEAD_BYTES)
        for number in range(6000):
            cache.add(b"%16d" % number, b"%100d" % number)
        assert 0.7 * cache.size < tracemalloc.get_traced_memory()[0] < cache.size
        for number in range(200, 6000):
            cache.take(b"%16d" % number)
        list(cache.shrink())
        assert tracemalloc.get_traced_memory()[0] < 1.5 * cache.size
    finally:
        tracemalloc.stop()


def test_absent_keys_have_a_limit_of_their_own():
    assert filled(ABSENT_KEYS_MAX + 5000, None).size < ABSENT_KEYS_MAX * (ROW_OVERHEAD_BYTES + 6)


def test_written_rows_return_to_the_cache_and_do_not_age():
    node = with_written_keys()
    for _ in range(20):
        node.machine.age_cache()
        node.machine.flush()
        turns(node, 2)
    assert cached_keys(node) == KEYS


def test_written_rows_return_within_the_limit():
    node = with_written_keys(read_bytes_max=2000 * ROW_BYTES)
    assert 0 < node.keyspace.cache.read_bytes <= 2000 * ROW_BYTES


def test_maps_with_changes_do_not_end_an_eviction():
    node = with_written_keys(read_bytes_max=10 * ROW_BYTES)
    node.run("SETEX key 100 v", f"SET large {LARGE}")
    node.machine.read([(0, [b"MGET", *KEYS])], 0, 0)
    assert node.keyspace.cache.read_bytes <= 10 * ROW_BYTES


def test_written_rows_return_in_steps_that_keep_up_with_new_changes():
    node = Node()
    node.apply([[b"SET", key, b"v"] for key in KEYS])
    node.machine.flush()
    node.machine.flush()
    assert len(cached_keys(node)) == ROWS_AT_ONCE
    node.apply([[b"SET", b"other" + key, b"v"] for key in KEYS])
    assert cached_keys(node) == KEYS


def test_deleted_and_expired_keys_leave_the_cache():
    node = with_written_keys()
    node.apply([[b"DEL", *KEYS[::2]], *[[b"PEXPIRE", key, b"1"] for key in KEYS[1::2]]])
    for _ in range(2):
        node.machine.flush()
        turns(node)
    assert cached_keys(node) == KEYS[1::2]
    while node.machine.sizes():
        node.machine.expire(node.index, 1 << 50)
        node.machine.commit({})
    for _ in range(2):
        node.machine.flush()
        turns(node)
    assert node.keyspace.cache.read_bytes < 10 * ROW_BYTES


@pytest.mark.parametrize(
    "drop", [lambda node: node.run("FLUSHALL"), Node.restart], ids=["FLUSHALL", "snapshot"]
)
def test_a_dropped_cache_counts_until_it_is_freed_in_steps(drop):
    node = with_written_keys()
    full = node.keyspace.cache.read_bytes
    drop(node)
    assert not cached_keys(node)
    turns(node, 1)
    assert full // 4 < node.keyspace.cache.read_bytes < full
    turns(node)
    assert node.keyspace.cache.read_bytes < 10 * ROW_BYTES


def test_a_dropped_cache_makes_room_before_a_row_is_evicted():
    node = with_written_keys(read_bytes_max=len(KEYS) * ROW_BYTES)
    node.restart()
    node.machine.read([(0, [b"MGET", *KEYS])], 0, 0)
    assert cached_keys(node) == KEYS
    assert node.keyspace.cache.read_bytes <= len(KEYS) * ROW_BYTES


def test_the_map_of_a_collection_ages_unless_it_has_cached_rows():
    node = Node()
    node.run(f"RPUSH read {LARGE}", f"RPUSH unread {LARGE}")
    node.restart()
    node.run("LINDEX read 0")
    database = node.keyspace.databases[0]
    read, unread = database.rows(1), database.rows(2)
    node.machine.age_cache()
    turns(node)
    assert read in database.collections.values()
    assert unread not in database.collections.values()


@pytest.mark.interpreted("it lowers the limit")
def test_idle_maps_have_a_limit_of_their_own(monkeypatch):
    monkeypatch.setattr(cache_module, "IDLE_MAPS_MAX", 100)
    keyspace = Keyspace(MemoryStateStore())
    for number in range(1, 300):
        keyspace.databases[0].rows(number)
    keyspace.cache.trim()
    check_tally(keyspace)
    assert len(keyspace.databases[0].collections) == 100
    assert keyspace.cache.evicted_bytes == 0, "more memory would not have kept them"
