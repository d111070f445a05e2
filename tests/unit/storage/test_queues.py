"""A queue beside much other data: its pops stay cheap, and that data is not rewritten for it."""

import random
import time
from contextlib import closing
from pathlib import Path

import pytest
from rocksdict import WriteOptions

from respraft.storage.dead_runs import DeadRuns
from respraft.storage.rocksdb import compact, open_database
from respraft.storage.state import state_options
from respraft.storage.state_interface import END
from respraft.storage.state_levels import SHRINK_EVERY_STEPS, STEPS, FirstLevel
from respraft.storage.state_walk import hasty
from tests.unit.storage.test_reclaimer import MIB, change, open_store, rows

JOBS = 3000


def jobs(turn: int) -> list[bytes]:
    return [b"e%09d" % (10**6 + turn * JOBS + number) for number in range(JOBS)]


@pytest.mark.parametrize("direction", [1, -1])
def test_pops_pass_few_deleted_rows_although_nothing_is_compacted(tmp_path: Path, direction: int) -> None:
    with open_store(tmp_path) as store:
        change(store, rows(b"r", 1000, 20_000) | dict.fromkeys(jobs(-direction), b"job"))
        compact(store._database, b"", END)
        for turn in range(0, 8 * direction, direction):
            change(store, dict.fromkeys(jobs(turn - direction)) | dict.fromkeys(jobs(turn), b"job"))
            assert not store.reclaimer.reclaim(time.monotonic() + 60)
            place = store._database.iter(hasty(JOBS // 10))
            place.seek(b"e") if direction == 1 else place.seek_for_prev(b"f")
            assert place.valid() and list(store.keys(b"e", b"f")) == jobs(turn)
            del place


def test_a_store_with_small_flushes_gets_a_small_first_level(tmp_path: Path) -> None:
    with open_store(tmp_path) as store:
        change(store, rows(b"r", 1000, 20_000))
        for _ in range(STEPS):
            change(store, {b"e": b"job"})
        assert "max_bytes_for_level_base=16777216" in max(tmp_path.glob("OPTIONS-*")).read_text()


def test_the_first_level_shrinks_slowly_and_grows_at_once() -> None:
    level = FirstLevel(256 * MIB)
    assert {level.wanted_after(14 * MIB) for _ in range(2 * STEPS)} == {256 * MIB}
    sizes = [level.wanted_after(MIB) for _ in range(STEPS)]
    assert (sizes[STEPS // 2], sizes[-1]) == (256 * MIB, 16 * MIB)
    level.resized(sizes[-1])
    assert level.wanted_after(60 * MIB) == 256 * MIB


def test_bursts_of_writes_seldom_change_the_first_level() -> None:
    level, changes = FirstLevel(256 * MIB), 0
    for step in range(SHRINK_EVERY_STEPS):
        size = level.wanted_after(60 * MIB if step % (2 * STEPS) == 0 else 1000)
        changes += size != level.size
        level.resized(size)
    assert changes == 2


def test_a_trimmed_range_does_not_count_as_the_file_around_it(tmp_path: Path) -> None:
    with open_store(tmp_path) as store:
        change(store, rows(b"e", 25_000, 5) | rows(b"r", 500, 20_000))
        change(store, {}, (b"e", b"f"))
        assert store.dead_bytes() == 25_000 * 20


def test_a_busy_store_reclaims_a_small_part_when_the_deletions_have_ended(tmp_path: Path) -> None:
    with open_store(tmp_path) as store:
        change(store, rows(b"a", 60, 100_000))
        change(store, dict.fromkeys(rows(b"a", 4, 0)))
        assert not store.reclaimer.reclaim(time.monotonic() + 60)
        change(store, rows(b"b", 1, 1))
        assert store.reclaimer.reclaim(time.monotonic() + 60)


@pytest.mark.parametrize("seed", range(3))
def test_covering_changes_no_row_whatever_keys_it_is_given(tmp_path: Path, seed: int) -> None:
    rng, keys, live = random.Random(seed), list(rows(b"e", 6000, 0)), set()
    with closing(open_database(tmp_path, state_options(8 * MIB, MIB))) as database:
        runs, covered = DeadRuns(database, WriteOptions()), 0
        for _ in range(12):
            gone, back = keys[rng.randrange(3000) :][:3000], rng.sample(keys, 2)
            for key in gone:
                del database[key]
            for key in back:
                database[key] = b""
            live = live.difference(gone).union(back)
            before = database.latest_sequence_number()
            runs.cover(rng.sample(keys, 20) + back[:1], [])
            covered += database.latest_sequence_number() - before
            if rng.random() < 0.5:
                database.flush()
            assert list(database.keys()) == sorted(live)
        assert covered
