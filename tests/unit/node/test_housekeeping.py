"""When a node flushes its state and compacts its log because time has passed."""

from collections.abc import Callable

from respraft.node.housekeeping import Housekeeping
from respraft.replica.wall_offset import STAMP_MS

MIB = 1 << 20


def flush_times(applied_at: Callable[[int], int]) -> list[int]:
    housekeeping, durable, times = Housekeeping(8 * MIB, 0), 0, []
    for now_s in range(70):
        if housekeeping.flush_is_due(applied_at(now_s), durable, now_s):
            durable = applied_at(now_s)
            times.append(now_s)
    return times


def cuts(applied_at: Callable[[int], int], log_bytes: int, away: range = range(0)) -> dict[int, int]:
    housekeeping = Housekeeping(8 * MIB, 0)
    found = {
        now_s: housekeeping.unneeded_index(applied_at(now_s), log_bytes, now_s, all_there=now_s not in away)
        for now_s in range(50)
    }
    return {now_s: index for now_s, index in found.items() if index}


def test_a_node_flushes_once_soon_after_its_last_write() -> None:
    assert flush_times(lambda now_s: 0) == []
    assert flush_times(lambda now_s: int(now_s >= 30)) == [32]


def test_a_busy_node_flushes_regularly() -> None:
    assert flush_times(lambda now_s: now_s) == [20, 41, 62]


def test_rare_writes_are_not_flushed_one_by_one() -> None:
    assert flush_times(lambda now_s: now_s // 3)[:3] == [5, 11, 17]


def test_old_entries_go_unless_the_log_is_small() -> None:
    assert cuts(lambda now_s: now_s, 2 * MIB) == {20: 10, 30: 20, 40: 30}
    assert cuts(lambda now_s: now_s, MIB // 2) == {}


def test_the_margin_stays_for_a_member_that_is_away_or_has_just_come_back() -> None:
    assert cuts(lambda now_s: now_s, 20 * MIB, away=range(5, 25)) == {40: 30}


def test_large_entries_do_not_stay_for_a_member_that_is_away() -> None:
    assert cuts(lambda now_s: 7, 10 * MIB, away=range(50)) == {}
    assert cuts(lambda now_s: 7, 20 * MIB, away=range(50))[20] == 7


def test_the_stamps_of_an_idle_leader_do_not_keep_large_entries() -> None:
    assert cuts(lambda now_s: 7 + now_s * 1000 // STAMP_MS, 20 * MIB, away=range(50))[20] == 9
