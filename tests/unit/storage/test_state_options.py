"""On a slow disk, the options of the state change only if that cannot wait: the change holds the GIL."""

import time
from pathlib import Path

import pytest

from respraft.storage import reclaimer, state_options
from respraft.storage.state_blobs import BLOB_BYTES_MIN
from respraft.storage.state_levels import STEPS
from tests.unit.storage.test_reclaimer import MIB, change, open_store, reclaim, rows
from tests.unit.storage.test_state_cache import KEYS, opened


@pytest.fixture
def slow(monkeypatch: pytest.MonkeyPatch) -> pytest.MonkeyPatch:
    """Each sync counts as slow, until `undo`."""
    monkeypatch.setattr(state_options, "SLOW_SYNC_S", 0.0)
    return monkeypatch


def options_file(path: Path) -> Path:
    return max(path.glob("OPTIONS-*"))


def test_the_first_level_and_blob_files_wait_for_a_fast_disk(tmp_path: Path, slow) -> None:
    with open_store(tmp_path) as store:
        store.allow_blob_files()
        first = options_file(tmp_path)
        change(store, rows(b"r", 1000, 20_000))
        for _ in range(STEPS):
            change(store, {b"e": b"job"})
        assert options_file(tmp_path) == first
        slow.undo()
        change(store, rows(b"b", 1, BLOB_BYTES_MIN))
        assert "max_bytes_for_level_base=16777216" in options_file(tmp_path).read_text()
        assert list(tmp_path.glob("*.blob"))


@pytest.mark.parametrize(("limit", "waits"), [(MIB // 2, True), (MIB // 16, False)])
def test_partitions_wait_until_the_indexes_reach_their_limit(tmp_path: Path, slow, limit, waits) -> None:
    with opened(tmp_path, index_bytes_max=limit) as store:
        first = options_file(tmp_path)
        change(store, rows(b"a", KEYS, 1))
        change(store, rows(b"a", 1, 1))
        assert (options_file(tmp_path) == first) is waits


def test_garbage_in_blob_files_waits_until_it_is_much(tmp_path: Path, monkeypatch) -> None:
    with open_store(tmp_path) as store:
        store.allow_blob_files()
        change(store, rows(b"a", 60, BLOB_BYTES_MIN))
        change(store, dict.fromkeys(rows(b"a", 30, 0)))
        monkeypatch.setattr(state_options, "SLOW_SYNC_S", 0.0)
        before = options_file(tmp_path)
        reclaim(store)
        assert options_file(tmp_path) == before and store.dead_bytes()
        monkeypatch.setattr(reclaimer, "GARBAGE_BYTES_MIN", 20 * BLOB_BYTES_MIN)
        assert store.reclaimer.reclaim(time.monotonic()) and not store.dead_bytes()


def test_the_state_does_not_rely_on_syncs_of_ranges(tmp_path: Path) -> None:
    """The wheel of rocksdict lacks `sync_file_range`, so `bytes_per_sync` would do nothing."""
    with open_store(tmp_path):
        assert "bytes_per_sync=0" in options_file(tmp_path).read_text().split()
