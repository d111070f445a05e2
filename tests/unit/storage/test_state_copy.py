"""A worker's copy behaves like any state store, and a node takes its changes completely or not at all."""

import shutil
import threading
from contextlib import closing

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from respraft.storage.dead_rows import Sample
from respraft.storage.interface import StorageFailed
from respraft.storage.state import INGESTED_FILE, RocksStateStore
from respraft.storage.state_copy import CopyStateStore
from respraft.storage.state_interface import END
from respraft.storage.state_memory import MemoryStateStore
from respraft.storage.state_thread import ThreadedStateStore

KEYS = [first + second for first in (b"a", b"b", b"c") for second in (b"", b"\0", b"x")]
ROWS = {key: b"stored" for key in KEYS if key != b"b\0"}

keys = st.sampled_from(KEYS)
ranges = st.lists(st.sampled_from([*KEYS, END]), min_size=2, max_size=2).map(lambda pair: tuple(sorted(pair)))
writes = st.tuples(st.dictionaries(keys, st.sampled_from([None, b"", b"new"])), st.lists(ranges, max_size=2))


def opened(path):
    return closing(RocksStateStore(path, write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20))


def rows_of(store):
    return dict(store.iterate(b"", END))


@pytest.fixture(scope="module")
def checkpoint(tmp_path_factory):
    directory = tmp_path_factory.mktemp("copy")
    with opened(directory / "state") as store:
        store.write(ROWS)
        store.checkpoint(directory / "checkpoint")
    return directory / "checkpoint"


@settings(max_examples=60)
@given(st.lists(writes, max_size=3), ranges)
def test_a_copy_reads_like_a_store_in_memory(checkpoint, changes, part):
    model = MemoryStateStore()
    model.write(ROWS)
    with closing(CopyStateStore(checkpoint, block_cache_bytes=1 << 20)) as copy:
        earlier = iter(()), iter(())
        for change in changes:
            copy.write(*change)
            model.write(*change)
            assert list(earlier[0]) == list(earlier[1])
            earlier = copy.iterate(b"", END), model.iterate(b"", END)
        assert [copy.get(key) for key in KEYS] == copy.get_many(KEYS) == model.get_many(KEYS)
        for reverse in (False, True):
            assert list(copy.iterate(*part, reverse=reverse)) == list(model.iterate(*part, reverse=reverse))
            assert list(copy.keys(*part, reverse=reverse)) == list(model.keys(*part, reverse=reverse))


@pytest.fixture
def changed(checkpoint, tmp_path):
    """Return the ranges of a change. Its table file is `changes`, and the state before it is `state`."""
    shutil.copytree(checkpoint, tmp_path / "state")
    with closing(CopyStateStore(checkpoint, block_cache_bytes=1 << 20)) as copy:
        copy.write({b"bx": b"new", b"cx": None}, [(b"a", b"cx")])
        assert copy.save(tmp_path / "changes")
    return copy.cleared


def test_an_ingested_change_survives_a_crash(changed, tmp_path):
    with opened(tmp_path / "state") as store:
        store.ingest(tmp_path / "changes", changed)
        shutil.copytree(tmp_path / "state", tmp_path / "crashed")
    with opened(tmp_path / "crashed") as store:
        assert rows_of(store) == {b"bx": b"new"}


def test_a_node_does_not_wait_while_the_dead_rows_of_a_change_are_examined(changed, tmp_path):
    has_returned = threading.Event()

    class SlowSample:
        def __getattr__(self, name):
            assert name != "key" or has_returned.wait(5), "the caller waits for this probe"
            return getattr(Sample(b"cx", b"cx", b"cx", 1000, deleted=True, count=1), name)

    with closing(ThreadedStateStore(opened(tmp_path / "state").thing)) as store:
        store.ingest(tmp_path / "changes", changed, [SlowSample()])
        assert rows_of(store) == {b"bx": b"new"}
        has_returned.set()
        store.flush()
        assert store.dead_bytes() >= 1000


def test_a_start_finishes_a_change_of_which_only_the_ranges_are_deleted(changed, tmp_path):
    (tmp_path / "unreadable").write_bytes(b"RocksDB refuses this file, so the change stops half-way.")
    with opened(tmp_path / "state") as store, pytest.raises(StorageFailed):
        store.ingest(tmp_path / "unreadable", changed)
    (tmp_path / "changes").replace(tmp_path / "state" / INGESTED_FILE)
    with opened(tmp_path / "state") as store:
        assert rows_of(store) == {b"bx": b"new"}
    assert not (tmp_path / "state" / INGESTED_FILE).exists()


def test_a_start_drops_a_change_of_which_only_the_file_has_arrived(changed, tmp_path):
    (tmp_path / "changes").replace(tmp_path / "state" / INGESTED_FILE)
    with opened(tmp_path / "state") as store:
        assert rows_of(store) == ROWS
    assert not (tmp_path / "state" / INGESTED_FILE).exists()
