"""The space of deleted and overwritten rows comes back. The tests give the time, and no thread looks."""

import random
import shutil
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from respraft.storage.dead_rows import Span, Survey
from respraft.storage.reclaim_plan import Regions, TableFile
from respraft.storage.reclaimer import DEAD_ROWS_FILE, SPARE_IN_A_ROW
from respraft.storage.state import RocksStateStore
from respraft.storage.state_batches import Block, Step
from respraft.storage.state_interface import END

MIB = 1 << 20


def open_store(path: Path) -> closing[RocksStateStore]:
    return closing(RocksStateStore(path, write_buffer_bytes=64 * MIB, block_cache_bytes=MIB))


@pytest.fixture
def store(tmp_path: Path) -> Iterator[RocksStateStore]:
    with open_store(tmp_path / "state") as opened:
        yield opened


def rows(prefix: bytes, count: int, size: int, seed: int = 0) -> dict[bytes, bytes | None]:
    rng = random.Random(seed)
    return {b"%b%06d" % (prefix, number): rng.randbytes(size) for number in range(count)}


def blocks(puts: dict[bytes, bytes | None]) -> Iterator[Block]:
    keys, values = list(puts), list(puts.values())
    return ((keys[at : at + 256], values[at : at + 256]) for at in range(0, len(keys), 256))


def change(store: RocksStateStore, puts: dict[bytes, bytes | None], *cleared: tuple[bytes, bytes]) -> None:
    size = sum(len(key) + len(value or b"") for key, value in puts.items())
    store.write_down(Step(blocks(puts), cleared, len(puts), size))


def reclaim(store: RocksStateStore, after_s: float = 60) -> bool:
    store.reclaim_soon()
    return store.reclaimer.reclaim(time.monotonic() + after_s)


def size_of(path: Path) -> int:
    return sum(file.stat().st_size for file in path.glob("*.sst"))


@pytest.mark.parametrize(("count", "size"), [(25_000, 50), (300, 5000), (1, 2 * MIB)])
@pytest.mark.parametrize("how", ["deleted", "overwritten", "range"])
def test_the_space_of_dead_rows_comes_back(
    store: RocksStateStore, tmp_path: Path, count: int, size: int, how: str
) -> None:
    going, staying = rows(b"b", count, size), rows(b"a", 100, 100) | rows(b"c", 100, 100)
    change(store, going | staying)
    full = size_of(tmp_path / "state")
    assert not reclaim(store) and store.dead_bytes() == 0
    left = dict.fromkeys(going, b"") if how == "overwritten" else {}
    if how == "range":
        change(store, {}, (b"b", b"c"))
    else:
        change(store, dict.fromkeys(going) | left)
    assert 0.8 * full < store.dead_bytes() < 1.3 * full
    assert reclaim(store) and size_of(tmp_path / "state") < full / 4
    assert dict(store.iterate(b"", END)) == staying | left
    assert not reclaim(store) and store.dead_bytes() == 0


def test_ranges_that_are_too_large_to_read_count_their_files_once(store: RocksStateStore) -> None:
    prefixes = [b"%02d" % number for number in range(20)]
    change(store, {key: value for each in prefixes for key, value in rows(each, 100, 10_000).items()})
    store.write({}, [(each, each + b"\xff") for each in prefixes])
    assert 20e6 <= store.dead_bytes() < 30e6


@pytest.mark.parametrize("how", ["restart", "crash", "snapshot", "earlier release", "damage"])
def test_dead_rows_are_not_forgotten(tmp_path: Path, how: str) -> None:
    path = tmp_path / ("copy" if how in ("crash", "snapshot") else "state")
    with open_store(tmp_path / "state") as store:
        change(store, rows(b"a", 10, 100_000))
        change(store, dict.fromkeys(rows(b"a", 10, 0)))
        if how == "snapshot":
            store.checkpoint(path)
        elif how == "crash":
            shutil.copytree(tmp_path / "state", path)
    assert (path / DEAD_ROWS_FILE).exists()
    if how == "earlier release":
        (path / DEAD_ROWS_FILE).unlink()
    elif how == "damage":
        (path / DEAD_ROWS_FILE).write_bytes(bytes(4) + b"\x90")  # An empty list.
    with open_store(path) as store:
        assert reclaim(store) and size_of(path) < 10_000


def test_a_small_part_is_reclaimed_a_few_times_only(store: RocksStateStore) -> None:
    change(store, rows(b"a", 60, 100_000))
    done = []
    for seed in range(SPARE_IN_A_ROW + 1):
        change(store, rows(b"a", 4, 100_000, seed))
        assert not reclaim(store, after_s=-60), "more rows may follow"
        done.append(reclaim(store))
    assert done == [True] * SPARE_IN_A_ROW + [False]


def test_an_idle_store_reclaims_a_smaller_part(store: RocksStateStore) -> None:
    change(store, rows(b"a", 30, 100_000))
    change(store, dict.fromkeys(rows(b"a", 5, 0)))
    now_s = time.monotonic()
    assert not store.reclaimer.reclaim(now_s - 60)
    store.reclaim_soon()
    assert store.reclaimer.reclaim(now_s - 60)


def test_a_busy_store_rests_between_compactions(store: RocksStateStore) -> None:
    for seed in range(2):
        change(store, rows(b"a", 4, 100_000, seed))
    now_s = time.monotonic()
    assert store.reclaimer.reclaim(now_s)
    change(store, rows(b"a", 4, 100_000))
    assert not store.reclaimer.reclaim(now_s + 1) and store.reclaimer.reclaim(now_s + 600)


@pytest.mark.parametrize(("distance", "is_compacted"), [(1, True), (10, False)])
def test_few_bytes_are_compacted_if_iterations_pass_over_them(
    store: RocksStateStore, distance: int, is_compacted: bool
) -> None:
    small = rows(b"b", 2000 * distance, 1)
    change(store, rows(b"a", 30, 100_000) | small)
    change(store, dict.fromkeys(list(small)[::distance]))
    assert reclaim(store) == is_compacted


def test_a_compaction_never_makes_a_part_of_a_step_durable(store: RocksStateStore, tmp_path: Path) -> None:
    """It is asked for in the middle of each step, and the next step begins while it runs."""
    change(store, rows(b"a", 2000, 300))
    compactions: list[threading.Thread] = []

    def interrupted(seed: int) -> Iterator[Block]:
        for number, block in enumerate(blocks(rows(b"a", 2000, 300, seed))):
            if number == 3:
                compactions.append(threading.Thread(target=reclaim, args=(store,)))
                compactions[-1].start()
            yield block

    for seed in range(1, 6):
        store.write_down(Step(interrupted(seed), (), 2000, 620_000))
    for compaction in compactions:
        compaction.join()
    text = "".join(file.read_text() for file in (tmp_path / "state").glob("LOG*"))
    flushes = [line for line in text.splitlines() if '"flush_started"' in line]
    counts = {int(line.partition('"num_entries": ')[2].partition(",")[0]) for line in flushes}
    assert counts == {1, 2002}, "the row that begins a compaction, or a step with its two marks"


def test_a_store_can_be_closed_during_a_compaction(tmp_path: Path) -> None:
    with open_store(tmp_path) as store:
        for seed in range(3):
            change(store, rows(b"a", 100, 20_000, seed))
        store.reclaimer.start(print)
    with open_store(tmp_path) as store:
        reclaim(store)
        assert dict(store.iterate(b"", END)) == rows(b"a", 100, 20_000, 2) and size_of(tmp_path) < 3 * MIB


def test_a_survey_reads_few_rows_of_a_large_change() -> None:
    reads: list[bytes] = []
    survey = Survey(lambda key, _: reads.append(key) or bytes(85))
    for block in blocks(dict.fromkeys(rows(b"a", 100_000, 0))):
        survey.look_at(*block)
    assert len(reads) < 1000
    assert sum(sample.size * sample.count for sample in survey.samples) == 100 * 100_000


def test_only_the_regions_with_many_dead_rows_are_compacted() -> None:
    files = [TableFile(6, bytes((number,)), bytes((number, 255)), 64 * MIB) for number in range(1, 101)]
    regions = Regions([*files, TableFile(5, b"\1", b"\x65", 100 * MIB)])
    everywhere, dense = Span(b"\1", b"\x65", 200 * MIB), Span(b"\x10a", b"\x12a", 150 * MIB)
    assert regions.plan([everywhere], 4) is None
    plan = regions.plan([everywhere, dense], 4)
    assert plan is not None and plan.cost < 300 * MIB
    assert [(span.low[0], span.high[0]) for span in plan.ranges] == [(0x10, 0x12)]
    assert sum(span.size for span in plan.ranges + plan.rest) == pytest.approx(350 * MIB)


@pytest.mark.parametrize(("dead_mib", "planned"), [(17, 88), (64, 1600)])
def test_a_large_state_is_rewritten_in_parts(dead_mib: int, planned: int) -> None:
    files = [TableFile(6, b"%04d" % number, b"%04dz" % number, 64 * MIB) for number in range(1600)]
    plan = Regions(files).plan([Span(b"", END, 1600 * dead_mib * MIB)], 4)
    assert plan is not None and len(plan.rest) == 1600 - planned
