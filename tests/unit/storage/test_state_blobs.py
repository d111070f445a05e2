"""Large values are in blob files: compactions leave them there, and their space comes back."""

import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

import pytest

from respraft.storage import reclaimer
from respraft.storage.interface import StartRefused, StorageFailed
from respraft.storage.reclaim_plan import MOVED_BYTES_MAX, BlobFile, TableFile, plan_for_blobs
from respraft.storage.rocksdb import compact, is_damaged, open_database
from respraft.storage.state import RocksStateStore, state_options
from respraft.storage.state_blobs import BLOB_BYTES_MIN, BLOB_FILE_BYTES, find_damaged
from respraft.storage.state_copy import CopyStateStore
from respraft.storage.state_interface import END
from tests.integration.eventually import eventually
from tests.unit.storage.test_damage import flip, truncate
from tests.unit.storage.test_reclaimer import MIB, change, open_store, reclaim, rows

SIZE: Final = BLOB_BYTES_MIN


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "state"


@pytest.fixture
def store(path: Path) -> Iterator[RocksStateStore]:
    with open_store(path) as opened:
        opened.allow_blob_files()
        yield opened


def blobs_in(path: Path) -> list[Path]:
    return sorted(path.glob("*.blob"))


def values_in(path: Path) -> int:
    """Return how many large values the files have."""
    return sum(file.stat().st_size for file in [*blobs_in(path), *path.glob("*.sst")]) // SIZE


def test_blob_files_begin_when_they_are_allowed_and_go_on_after_a_restart(path: Path) -> None:
    with open_store(path) as store:
        change(store, rows(b"a", 1, SIZE))
        assert not blobs_in(path)
        store.allow_blob_files()
        change(store, rows(b"b", 2, SIZE - 1))
        assert not blobs_in(path)
        change(store, rows(b"c", 1, SIZE))
    with open_store(path) as store:
        change(store, rows(b"d", 1, SIZE))
        expected = rows(b"a", 1, SIZE) | rows(b"b", 2, SIZE - 1) | rows(b"c", 1, SIZE) | rows(b"d", 1, SIZE)
        assert dict(store.iterate(b"", END)) == expected and len(blobs_in(path)) == 2


def test_a_compaction_leaves_live_values_where_they_are(store: RocksStateStore, path: Path) -> None:
    change(store, rows(b"b", 20, SIZE))
    staying = blobs_in(path)
    change(store, rows(b"a", 10, SIZE) | rows(b"c", 10, SIZE))
    change(store, dict.fromkeys(rows(b"a", 10, 0) | rows(b"c", 10, 0)))
    assert reclaim(store) and blobs_in(path) == staying and store.dead_bytes() == 0


@pytest.mark.parametrize("how", ["deleted", "overwritten", "range"])
def test_the_space_of_dead_values_among_live_ones_comes_back(
    store: RocksStateStore, path: Path, how: str
) -> None:
    going, older, staying = rows(b"b", 30, SIZE), rows(b"c", 3, SIZE), rows(b"a", 5, SIZE)
    change(store, older)
    change(store, going | staying)
    change(store, rows(b"d", 4, SIZE))
    newest = blobs_in(path)[-1]
    left = dict.fromkeys(going, b"") if how == "overwritten" else {}
    if how == "range":
        change(store, {}, (b"b", b"c"))
    else:
        change(store, dict.fromkeys(going) | left)
    assert reclaim(store) and values_in(path) == 12 and newest.exists()
    assert dict(store.iterate(b"", END)) == older | staying | left | rows(b"d", 4, SIZE)
    assert not reclaim(store) and store.dead_bytes() == 0
    files = blobs_in(path)
    change(store, rows(b"a\xff", 10, SIZE))
    change(store, dict.fromkeys(rows(b"a\xff", 10, 0)))
    assert reclaim(store) and blobs_in(path) == files, "later compactions move nothing"


def test_a_little_garbage_waits_and_is_not_forgotten(path: Path) -> None:
    with open_store(path) as store:
        store.allow_blob_files()
        change(store, rows(b"a", 60, SIZE))
        change(store, dict.fromkeys(rows(b"a", 9, 0)))
        assert store.reclaimer.reclaim(time.monotonic() - 60) and values_in(path) == 60
    with open_store(path) as store:
        assert store.dead_bytes() // SIZE == 9
        assert reclaim(store) and values_in(path) == 51


def test_a_busy_store_does_not_rest_from_much_garbage(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with open_store(path) as store, monkeypatch.context() as full_disk:
        store.allow_blob_files()
        change(store, rows(b"a", 60, SIZE))
        change(store, dict.fromkeys(rows(b"a", 30, 0)))
        usage = shutil.disk_usage(path)._replace(free=reclaimer.FREE_BYTES_MIN + 10 * SIZE)
        full_disk.setattr(shutil, "disk_usage", lambda _: usage)
        now_s = time.monotonic()
        assert store.reclaimer.reclaim(now_s) and values_in(path) == 60, "no space for the live values"
        full_disk.undo()
        assert not store.reclaimer.reclaim(now_s + 1)
        monkeypatch.setattr(reclaimer, "GARBAGE_BYTES_MIN", 20 * SIZE)
        assert store.reclaimer.reclaim(now_s + 1) and values_in(path) == 30


def test_small_files_without_garbage_are_merged_when_they_are_many(
    store: RocksStateStore, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each flush with a large value adds a file, and a snapshot or backup cannot have any number of them."""
    monkeypatch.setattr(reclaimer, "SPARE_BLOB_FILES", 5)
    expected: dict[bytes, bytes] = {}
    for _ in range(3):
        while len(blobs_in(path)) <= 5:
            assert not reclaim(store)
            new = rows(b"%d." % len(expected), 1, SIZE)
            change(store, new)
            expected |= new
        assert reclaim(store) and len(blobs_in(path)) <= 2
    assert dict(store.iterate(b"", END)) == expected and values_in(path) == len(expected)


def test_a_checkpoint_keeps_its_values_and_a_worker_can_change_them(
    store: RocksStateStore, tmp_path: Path
) -> None:
    before, changed = rows(b"a", 12, SIZE), rows(b"a", 10, SIZE, seed=1)
    change(store, before)
    store.checkpoint(tmp_path / "checkpoint")
    with closing(CopyStateStore(tmp_path / "checkpoint", block_cache_bytes=MIB)) as copy:
        copy.write(changed)
        assert copy.save(tmp_path / "changes.sst")
        store.ingest(tmp_path / "changes.sst", (), copy.samples())()
    assert reclaim(store) and values_in(tmp_path / "state") == 12
    assert dict(store.iterate(b"", END)) == before | changed
    with open_store(tmp_path / "checkpoint") as checkpoint:
        assert dict(checkpoint.iterate(b"", END)) == before


def test_a_crash_before_the_manifest_names_a_blob_file_loses_only_that_step(
    store: RocksStateStore, path: Path, tmp_path: Path
) -> None:
    change(store, rows(b"a", 2, SIZE))
    crashed = shutil.copytree(path, tmp_path / "crashed")
    change(store, rows(b"a", 3, SIZE, seed=1))
    shutil.copy(blobs_in(path)[-1], crashed)
    with open_store(crashed) as after:
        assert dict(after.iterate(b"", END)) == rows(b"a", 2, SIZE)


@pytest.mark.parametrize(
    ("damage", "problem"), [(Path.unlink, "is missing"), (lambda file: truncate(file, 1), "has .* bytes")]
)
def test_a_missing_or_truncated_file_is_refused(
    path: Path, damage: Callable[[Path], None], problem: str
) -> None:
    with open_store(path) as store:
        store.allow_blob_files()
        for prefix in (b"a", b"b"):
            change(store, rows(prefix, 1, SIZE))
    file = blobs_in(path)[1]
    damage(file)
    with pytest.raises(StartRefused, match=f"{file} {problem}.*respraft repair --rejoin"):
        open_store(path)


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_file_that_a_compaction_deletes_during_the_check_is_not_missing(path: Path, is_lost) -> None:
    class Compacting(type(path)):
        def stat(self):
            compact(database, b"", END)
            eventually(lambda: not any(file.exists() for file in dead))
            return super().stat()

    with open_store(path) as store:
        store.allow_blob_files()
        for seed in range(3):
            change(store, rows(b"a", 1, SIZE, seed=seed))
    *dead, live = blobs_in(path)
    assert len(dead) == 2
    if is_lost:
        live.unlink()
    with closing(open_database(path, state_options(MIB, MIB))) as database:
        assert find_damaged(database, Compacting(path)) == (f"{live} is missing" if is_lost else None)


def test_a_damaged_value_is_never_returned_and_repair_finds_it(path: Path) -> None:
    with open_store(path) as store:
        store.allow_blob_files()
        change(store, rows(b"a", 3, SIZE))
    assert not is_damaged(path, state_options(MIB, MIB))
    flip(blobs_in(path)[0], SIZE + 1000, 0)
    assert is_damaged(path, state_options(MIB, MIB))
    with open_store(path) as store:
        for read in (lambda: store.get(b"a000001"), lambda: list(store.iterate(b"", END))):
            with pytest.raises(StorageFailed, match="Corruption"):
                read()


def test_garbage_behind_live_files_is_freed_in_bounded_steps_or_not_at_all() -> None:
    size, tables = BLOB_FILE_BYTES, [TableFile(6, b"a", b"b", MIB, 7), TableFile(6, b"c", b"d", MIB, 8)]
    live = [BlobFile(number, size, 0, (7,)) for number in range(20)]
    blobs = [*live, *[BlobFile(number, size, size - MIB, (8,)) for number in range(20, 24)], *live]
    assert plan_for_blobs(blobs, tables, 4, 100 * size) is None
    for room, count in ((100 * size, MOVED_BYTES_MAX // size), (3 * size, 2)):
        plan = plan_for_blobs(blobs, tables, 10, room)
        assert plan is not None and int(plan.blob_share * len(blobs)) == count
        assert [(span.low, span.high) for span in plan.ranges] == [(b"a", b"b")]
    assert plan_for_blobs(blobs, tables, 10, size) is None, "the disk is too full"
    assert plan_for_blobs(blobs[20:], tables, 10, 4 * MIB) is not None, "only live values need space"
