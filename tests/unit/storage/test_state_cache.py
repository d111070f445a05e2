"""Indexes and filters have bounded memory, and a lookup reads little of them."""

import random
import shutil
from contextlib import closing
from pathlib import Path

import pytest
from rocksdict import BlockBasedOptions, Options

from respraft.storage.reclaim_plan import TableFile, plan_to_rewrite
from respraft.storage.rocksdb import compact, open_database
from respraft.storage.state import RocksStateStore
from respraft.storage.state_cache import Metadata, read_metadata
from respraft.storage.state_interface import END
from tests.unit.storage.test_reclaimer import MIB, change, reclaim, rows

KEYS = 150_000
CACHE_BYTES = 64 << 10


def earlier_options() -> Options:
    """Return the table options of releases up to 0.5.0."""
    options, tables = Options(raw_mode=True), BlockBasedOptions()
    tables.set_bloom_filter(10, False)
    options.set_block_based_table_factory(tables)
    return options


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path, options = tmp_path_factory.mktemp("earlier"), earlier_options()
    options.set_target_file_size_base(MIB // 4)
    with closing(open_database(path, options)) as database:
        for key, value in rows(b"a", KEYS, 1).items():
            database[key] = value
        compact(database, b"", END)
    return path


@pytest.fixture
def earlier(original: Path, tmp_path: Path) -> Path:
    return shutil.copytree(original, tmp_path / "state")


def opened(path: Path, **more) -> closing[RocksStateStore]:
    return closing(RocksStateStore(path, write_buffer_bytes=64 * MIB, block_cache_bytes=CACHE_BYTES, **more))


def bytes_per_miss(store) -> float:
    """Return what a lookup of a missing key reads, once the cache is warm."""
    rng, counts = random.Random(0), []
    for _ in range(2):
        assert not any(store.get(b"a%06d." % rng.randrange(KEYS)) for _ in range(1000))
        counts.append(int(Path("/proc/thread-self/io").read_text().split()[1]))
    return (counts[1] - counts[0]) / 1000


def test_a_state_that_becomes_large_gets_partitions_and_room_for_them(tmp_path: Path) -> None:
    with opened(tmp_path, index_bytes_max=MIB // 2) as store:
        change(store, rows(b"a", KEYS, 1))
        assert not any(read_metadata(file).is_partitioned for file in tmp_path.glob("*.sst"))
        change(store, rows(b"a", 1, 1))
        compact(store._database, b"", END)
        assert all(read_metadata(file).is_partitioned for file in tmp_path.glob("*.sst"))
        assert not reclaim(store) and bytes_per_miss(store) < 200
        assert len(list(store.keys(b"", END))) == KEYS
        assert KEYS < store.blocks.cache.get_usage() < CACHE_BYTES + MIB // 2


@pytest.mark.parametrize("limit", [MIB // 2, 64 * MIB])
def test_files_of_an_earlier_release_stay_if_their_filters_fit(earlier: Path, limit: int) -> None:
    with opened(earlier, index_bytes_max=limit) as store:
        assert bytes_per_miss(store) < 200 and not reclaim(store)


def test_a_worker_reads_the_filters_of_an_earlier_release_once(earlier: Path) -> None:
    with opened(earlier, read_only=True) as store:
        assert bytes_per_miss(store) < 200


def test_filters_that_do_not_fit_are_partitioned_and_an_earlier_release_reads_them(earlier: Path) -> None:
    with opened(earlier, index_bytes_max=0) as store:
        assert bytes_per_miss(store) > 16_000
        assert store._database.property_int_value("rocksdb.estimate-table-readers-mem") < KEYS / 10
        assert reclaim(store) and not reclaim(store)
        assert bytes_per_miss(store) < 8000 and store.blocks.cache.get_usage() < 1.5 * CACHE_BYTES
    with closing(open_database(earlier, earlier_options())) as database:
        expected = rows(b"a", KEYS, 1)
        assert database.get(list(expected)) == list(expected.values())


@pytest.mark.parametrize(("open_files", "is_enough"), [(32, False), (200, True)])
def test_files_stay_open_or_the_node_warns_once(earlier: Path, caplog, open_files, is_enough) -> None:
    options = earlier_options()
    options.set_target_file_size_base(16 << 10)
    with closing(open_database(earlier, options)) as database:
        compact(database, b"", END)
    with opened(earlier, open_files=open_files) as store:
        assert (bytes_per_miss(store) < 200) == is_enough
        assert not reclaim(store) and not reclaim(store)
    assert caplog.text.count("LimitNOFILE") == (not is_enough)


def test_a_damaged_or_missing_file_raises_nothing(earlier: Path) -> None:
    file = min(earlier.glob("*.sst"))
    with file.open("r+b", buffering=0) as writer:
        for back in range(1500, 0, -7):
            writer.seek(-back, 2)
            writer.write(b"\xff")
            read_metadata(file)
    assert read_metadata(file) == read_metadata(earlier / "gone") == Metadata()


def test_files_are_rewritten_a_gigabyte_at_a_time_if_there_is_room() -> None:
    files = [TableFile(6, bytes((n,)), bytes((n, 255)), 64 * MIB, n) for n in range(100)]
    assert plan_to_rewrite(files, range(10, 100), 4096 * MIB)[:2] == (files[10].low, files[26].high)
    assert plan_to_rewrite(files, {10, 90}, 4096 * MIB)[:2] == (files[10].low, files[10].high)
    assert plan_to_rewrite(files, {10}, 1024 * MIB) is None
