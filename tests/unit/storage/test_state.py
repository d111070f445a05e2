"""All state stores pass the same tests: order of keys, atomic writes, and the rows after a crash."""

import random
import re
import shutil
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Protocol

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from respraft.storage import pacing, state_batches
from respraft.storage.interface import StartRefused, StorageFailed
from respraft.storage.state import RocksStateStore
from respraft.storage.state_batches import Block, Step
from respraft.storage.state_interface import StateStore
from respraft.storage.state_memory import MemoryStateStore
from respraft.storage.state_thread import ThreadedStateStore
from tests.unit.storage.steps import step_of

LOW, HIGH = b"", b"\xff"


class Disk(Protocol):
    """Where a store keeps its rows. It can be reopened after `close` and after a crash."""

    store: StateStore

    def reopen(self) -> StateStore: ...

    def crash(self) -> StateStore: ...


class RocksDisk:
    """A directory. A crash is a copy of its files, without the rows in memory."""

    def __init__(self, path: Path) -> None:
        self._root = path
        self._lives = 0
        self.store = self._open()

    def reopen(self) -> StateStore:
        self.store.close()
        self.store = self._open()
        return self.store

    def crash(self) -> StateStore:
        before = self._path()
        self._lives += 1
        shutil.copytree(before, self._path())
        self.store.close()
        self.store = self._open()
        return self.store

    def _path(self) -> Path:
        return self._root / str(self._lives)

    def _open(self) -> StateStore:
        return RocksStateStore(self._path(), write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20)


class ThreadedDisk(RocksDisk):
    """A directory, for a store with a thread."""

    def _open(self) -> StateStore:
        return ThreadedStateStore(super()._open())


class MemoryDisk:
    def __init__(self, _path: Path) -> None:
        self.store = MemoryStateStore()

    def reopen(self) -> StateStore:
        self.store.close()
        return self.store

    def crash(self) -> StateStore:
        self.store.crash()
        return self.store


@pytest.fixture(params=[RocksDisk, ThreadedDisk, MemoryDisk])
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Disk:
    make: Callable[[Path], Disk] = request.param
    return make(tmp_path)


def everything(store: StateStore) -> dict[bytes, bytes]:
    return dict(store.iterate(LOW, HIGH))


def test_a_missing_value_is_not_an_empty_one(disk: Disk) -> None:
    disk.store.write({b"full": b"x", b"empty": b""})
    assert disk.store.get(b"full") == b"x"
    assert disk.store.get(b"empty") == b""
    assert disk.store.get(b"missing") is None
    assert disk.store.get_many([b"missing", b"full", b"empty", b"full"]) == [None, b"x", b"", b"x"]
    assert disk.store.get_many([]) == []


def test_none_deletes_a_key_if_it_exists(disk: Disk) -> None:
    disk.store.write({b"a": b"1", b"b": b"2"})
    disk.store.write({b"a": None, b"never": None})
    assert everything(disk.store) == {b"b": b"2"}


def test_a_write_deletes_ranges_first(disk: Disk) -> None:
    disk.store.write({b"a": b"1", b"b1": b"1", b"b2": b"1", b"c": b"1"})
    disk.store.write({b"b2": b"2"}, [(b"b", b"c")])
    assert everything(disk.store) == {b"a": b"1", b"b2": b"2", b"c": b"1"}
    assert disk.store.get_many([b"b1", b"b2"]) == [None, b"2"]


def test_an_iteration_is_in_byte_order(disk: Disk) -> None:
    keys = [b"\x00", b"a", b"a\x00", b"a\xff", b"b", b"b\x00", b"c"]
    disk.store.write({key: b"v" + key for key in reversed(keys)})
    assert list(disk.store.keys(LOW, HIGH)) == keys
    assert list(disk.store.keys(b"a", b"b")) == [b"a", b"a\x00", b"a\xff"]
    assert list(disk.store.iterate(b"a\x01", b"b\x00")) == [(b"a\xff", b"va\xff"), (b"b", b"vb")]
    assert list(disk.store.keys(b"d", b"e")) == list(disk.store.keys(b"b", b"b")) == []


@settings(max_examples=60, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(
    rows=st.dictionaries(st.binary(max_size=3), st.binary(max_size=3)),
    flushed=st.booleans(),
    deleted=st.sets(st.binary(max_size=3)),
    low=st.binary(max_size=3),
    high=st.binary(max_size=3),
)
def test_iterating_in_reverse_yields_the_same_rows_from_the_last_to_the_first(
    disk: Disk, rows: dict[bytes, bytes], flushed: bool, deleted: set[bytes], low: bytes, high: bytes
) -> None:
    store = disk.store
    store.write(rows, [(b"", b"\xff" * 4)])
    if flushed:
        store.flush()
    store.write(dict.fromkeys(deleted))
    expected = sorted((key, rows[key]) for key in rows.keys() - deleted if low <= key < high)
    assert list(store.iterate(low, high)) == expected
    assert list(store.iterate(low, high, reverse=True)) == expected[::-1]
    assert list(store.keys(low, high, reverse=True)) == [key for key, _ in reversed(expected)]


def test_an_iteration_in_reverse_may_end_early(disk: Disk) -> None:
    disk.store.write({b"%03d" % number: b"v" for number in range(200)})
    keys = disk.store.keys(b"050", b"150", reverse=True)
    assert [next(keys) for _ in range(3)] == [b"149", b"148", b"147"]


def test_a_scan_shows_no_later_writes(disk: Disk) -> None:
    disk.store.write({b"a": b"1", b"b": b"1"})
    rows = disk.store.begin_scan().result()
    disk.store.write({b"b": b"2", b"c": b"2", b"a": None})
    assert list(rows) == [(b"a", b"1"), (b"b", b"1")]


def test_an_iteration_keeps_its_bound_in_memory(disk: Disk) -> None:
    # RocksDB does not copy the bound, and Python reuses the memory of deleted objects.
    disk.store.write({b"a%03d" % number: b"v" for number in range(200)} | {b"b": b"v"})
    for length in range(40):
        keys = disk.store.keys(b"a", b"b" + bytes(length)[:-1])
        rows = disk.store.iterate(b"a", b"b" + bytes(length)[:-1])
        others = [b"a" * size for size in range(2, 100)]
        backwards = disk.store.keys(b"a", b"b" + bytes(length)[:-1], reverse=True)
        others += [b"c" * size for size in range(2, 100)]
        within = 200 + (length > 1)
        assert [len(list(keys)), len(list(rows)), len(list(backwards))] == [within, within, within]
        assert len(others) == 196


def test_close_flushes_everything(disk: Disk) -> None:
    disk.store.write({b"a": b"1"})
    disk.store.write({b"b": b"2"}, [(b"a", b"b")])
    assert everything(disk.reopen()) == {b"b": b"2"}


def test_a_crash_removes_unflushed_writes_only(disk: Disk) -> None:
    disk.store.write({b"a": b"1", b"b": b"1"})
    disk.store.flush()
    disk.store.write({b"a": b"2", b"c": b"2"}, [(b"b", b"c")])
    store = disk.crash()
    assert everything(store) == {b"a": b"1", b"b": b"1"}
    store.write({b"a": b"3"})
    store.flush()
    assert everything(disk.crash()) == {b"a": b"3", b"b": b"1"}


def test_write_down_makes_all_writes_durable(disk: Disk) -> None:
    disk.store.write({b"a": b"1", b"b1": b"1", b"c": b"1"})
    many = {b"%05d" % number: b"2" for number in range(2000)}
    disk.store.write_down(step_of(many | {b"a": None, b"b2": b"2"}, [(b"b", b"c")]))
    disk.store.write({b"c": b"3"})
    assert everything(disk.crash()) == many | {b"b2": b"2", b"c": b"1"}


@pytest.mark.parametrize("awaited", [False, True])
def test_a_write_rests_while_it_has_time_and_nothing_waits_behind_it(tmp_path, monkeypatch, awaited):
    rests, queued = [], threading.Event()
    monkeypatch.setattr(pacing, "pause", lambda *seconds: rests.extend(seconds))
    monkeypatch.setattr(pacing, "_expected", set())
    store = ThreadedStateStore(
        RocksStateStore(tmp_path, write_buffer_bytes=64 << 20, block_cache_bytes=1 << 20)
    )
    step = step_of({b"%05d" % number: b"1" for number in range(10 * state_batches.PUTS_AT_ONCE)})
    step.pace = pacing.FlushPace(lambda: 53, buffer_bytes=100)  # The write is ahead from 55 % of its rows.
    written = store.begin_write_down(lambda: queued.wait() and step)
    if awaited:
        store.begin_checkpoint(tmp_path / "copy")
    queued.set()
    written.result()
    store.close()
    assert len(rests) == (0 if awaited else 6), "after the last five pieces and the end of the mark"


def breaking() -> Iterator[Block]:
    """Yield 3,000 rows, and raise an exception instead of the others."""
    for start in range(0, 3000, 100):
        yield [b"%05d" % number for number in range(start, start + 100)], [b"2"] * 100
    raise StorageFailed("no more")


def test_an_incomplete_large_write_does_not_survive_a_crash(tmp_path: Path) -> None:
    path, copy = tmp_path / "state", tmp_path / "copy"
    store = RocksStateStore(path, write_buffer_bytes=64 << 20, block_cache_bytes=1 << 20)
    store.write({b"a": b"1"})
    with pytest.raises(StorageFailed, match="no more"):
        store.write_down(Step(breaking(), [(b"a", b"b")], 4000, 24_000))
    assert store.get(b"02000") == b"2", "it is written in pieces"
    store.close()
    shutil.copytree(path, copy)
    store = RocksStateStore(copy, write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20)
    assert everything(store) == {b"a": b"1"}
    store.close()


def test_a_start_with_a_flushed_incomplete_write_is_refused(tmp_path: Path) -> None:
    store = RocksStateStore(tmp_path, write_buffer_bytes=64 << 20, block_cache_bytes=1 << 20)
    with pytest.raises(StorageFailed, match="no more"):
        store.write_down(Step(breaking(), (), 4000, 24_000))
    store.flush()  # RocksDB does this when a full disk has space again.
    shutil.copytree(tmp_path, tmp_path / "copy")
    with pytest.raises(StartRefused, match="an incomplete write"):
        RocksStateStore(tmp_path / "copy", write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20)


def test_another_thread_can_flush_during_writes(disk: Disk) -> None:
    disk.store.write({b"before": b"1"})
    flusher = threading.Thread(target=disk.store.flush)
    flusher.start()
    for number in range(100):
        disk.store.write({b"during": b"%d" % number})
    flusher.join()
    assert disk.store.get(b"during") == b"99"
    assert disk.crash().get(b"before") == b"1"


def test_more_rows_than_the_write_buffer_holds(disk: Disk) -> None:
    rng = random.Random(0)
    expected: dict[bytes, bytes] = {}
    for _ in range(40):
        puts = {b"%05d" % rng.randrange(20_000): rng.randbytes(1000) for _ in range(100)}
        disk.store.write(puts)
        expected |= puts
    keys = sorted(expected)
    assert list(disk.store.keys(LOW, HIGH)) == keys
    assert disk.store.get_many(keys) == [expected[key] for key in keys]


def test_a_crash_in_memory_can_keep_some_writes() -> None:
    store = MemoryStateStore()
    store.write({b"a": b"1"})
    store.flush()
    for number in (2, 3, 4):
        store.write({b"a": b"%d" % number, b"b": b"%d" % number})
    assert store.unflushed_writes == 3
    store.crash(writes_kept=2)
    assert everything(store) == {b"a": b"3", b"b": b"3"}
    store.crash()
    assert everything(store) == {b"a": b"3", b"b": b"3"}, "what survives a crash is durable"


def test_a_directory_that_is_in_use_cannot_be_opened(tmp_path: Path) -> None:
    store = RocksStateStore(tmp_path, write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20)
    with pytest.raises(StorageFailed, match=str(tmp_path)):
        RocksStateStore(tmp_path, write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20)
    store.close()


def test_a_start_is_refused_if_rocksdb_would_hang(tmp_path: Path) -> None:
    RocksStateStore(tmp_path, write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20).close()
    (manifest,) = tmp_path.glob("MANIFEST-*")
    data = bytearray(manifest.read_bytes())
    data[6] = 5  # The type of the first record: now that of a recycled file.
    manifest.write_bytes(data)
    with pytest.raises(StartRefused, match=r"MANIFEST-\d+ at byte 0"):
        RocksStateStore(tmp_path, write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20)


@pytest.mark.parametrize(
    "use",
    [
        lambda store: list(store.keys(LOW, HIGH)),
        lambda store: list(store.iterate(LOW, HIGH)),
        lambda store: list(store.keys(LOW, HIGH, reverse=True)),
        lambda store: list(store.iterate(LOW, HIGH, reverse=True)),
        lambda store: store.get_many([b"%05d" % number for number in range(5000)]),
    ],
)
def test_a_damaged_file_does_not_look_like_the_end_of_the_data(
    use: Callable[[StateStore], object], tmp_path: Path
) -> None:
    store = RocksStateStore(tmp_path, write_buffer_bytes=64 << 20, block_cache_bytes=1 << 20)
    rng = random.Random(0)
    store.write({b"%05d" % number: rng.randbytes(100) for number in range(5000)})
    store.close()
    (path,) = tmp_path.glob("*.sst")
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)

    store = RocksStateStore(tmp_path, write_buffer_bytes=64 << 20, block_cache_bytes=1 << 20)
    with pytest.raises(StorageFailed, match="Corruption"):
        use(store)
    store.close()


@pytest.mark.parametrize(
    "use",
    [
        lambda store: store.get(b"a"),
        lambda store: store.get_many([b"a"]),
        lambda store: list(store.iterate(LOW, HIGH)),
        lambda store: list(store.keys(LOW, HIGH)),
        lambda store: store.write({b"a": b"1"}),
        lambda store: store.flush(),
    ],
)
def test_errors_of_rocksdb_become_storage_failed(use: Callable[[StateStore], object], tmp_path: Path) -> None:
    store = RocksStateStore(tmp_path, write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20)
    store.close()
    with pytest.raises(StorageFailed, match="state database"):
        use(store)


def test_a_checkpoint_does_not_change(disk: Disk, tmp_path: Path) -> None:
    disk.store.write({b"a": b"1", b"b": b"1"})
    disk.store.checkpoint(tmp_path / "copy")
    disk.store.write({b"a": b"2", b"b": None})
    disk.store.flush()
    copy = opened(disk.store, tmp_path / "copy")
    assert everything(copy) == {b"a": b"1", b"b": b"1"}
    copy.write({b"a": b"3"})
    copy.flush()
    assert everything(disk.store) == {b"a": b"2"}, "the store does not change with the checkpoint"
    copy.close()


def test_a_checkpoint_outlives_the_store(disk: Disk, tmp_path: Path) -> None:
    rng = random.Random(0)
    puts = {b"%05d" % number: rng.randbytes(300) for number in range(10_000)}
    disk.store.write(puts)
    disk.store.checkpoint(tmp_path / "copy")
    disk.store.write(dict.fromkeys(puts))
    disk.reopen()
    copy = opened(disk.store, tmp_path / "copy")
    assert everything(copy) == puts
    copy.close()


def test_a_failed_checkpoint_does_no_harm(disk: Disk, tmp_path: Path) -> None:
    disk.store.write({b"a": b"1"})
    disk.store.checkpoint(tmp_path / "copy")
    with pytest.raises(OSError, match="copy"):
        disk.store.checkpoint(tmp_path / "copy")
    assert everything(disk.crash()) == {b"a": b"1"}, "a checkpoint flushes the store"


def opened(store: StateStore, path: Path) -> StateStore:
    """Open a checkpoint of a store."""
    if isinstance(store, MemoryStateStore):
        return MemoryStateStore.loaded(store.checkpoints[path])
    return RocksStateStore(path, write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20)


def test_options_are_those_of_this_start(tmp_path: Path) -> None:
    """rocksdict would otherwise use those of the first start."""
    for cache_bytes, write_buffer_bytes in ((20 << 20, 8 << 20), (10 << 20, 4 << 20)):
        store = RocksStateStore(
            tmp_path / "state", write_buffer_bytes=write_buffer_bytes, block_cache_bytes=cache_bytes
        )
        store.write({b"key": b"value"})
        said = (tmp_path / "state" / "LOG").read_text()
        assert set(re.findall(r"^ +capacity : (\d+)$", said, re.MULTILINE)) == {str(cache_bytes)}
        assert set(re.findall(r"Options.write_buffer_size: (\d+)", said)) == {str(write_buffer_bytes)}
        assert set(re.findall(r"filter_policy: (\w+)", said)) == {"bloomfilter"}
        store.close()


def test_a_get_never_reads_a_whole_filter(tmp_path: Path) -> None:
    """With filters in a small cache, each SET read 100 KB when there were 2 million keys."""

    def bytes_read() -> int:
        lines = Path("/proc/thread-self/io").read_text().splitlines()
        return int(lines[0].removeprefix("rchar: "))

    count = 600_000
    store = RocksStateStore(tmp_path, write_buffer_bytes=64 << 20, block_cache_bytes=1 << 20)
    keys = [b"%d" % number for number in range(count)]
    store.write_down(step_of(dict.fromkeys(keys, b"v")))
    store._database.compact_range(None, None)  # RocksDB always keeps the filters of level 0 in memory.
    assert store.get(b"none") is None
    before = bytes_read()
    for number in range(0, count, count // 200):
        assert store.get(b"%d.5" % number) is None
    assert bytes_read() - before < 200 * (64 << 10)
    store.close()


@pytest.mark.parametrize(
    ("memory_bytes", "first_level", "ratio", "files"), [(256 << 20, 32 << 20, 4, 6), (0, 256 << 20, 10, 12)]
)
def test_a_small_node_has_small_levels(tmp_path, memory_bytes, first_level, ratio, files):
    sizes = {"write_buffer_bytes": 8 << 20, "block_cache_bytes": 1 << 20, "memory_bytes": memory_bytes}
    RocksStateStore(tmp_path / "state", **sizes).close()
    options = dict(re.findall(r"(\w+)=(\d+)", max((tmp_path / "state").glob("OPTIONS-*")).read_text()))
    names = "max_bytes_for_level_base", "max_bytes_for_level_multiplier", "level0_file_num_compaction_trigger"
    assert [int(options[name]) for name in names] == [first_level, ratio, files]
