"""When a node saves."""

import random

import pytest

from respraft.services.saving.save_points import LATE_S, RETRY_S, SLOW_S, Schedule

POINTS = [(60, 1), (10, 100)]


@pytest.mark.parametrize(
    ("now_s", "changes", "is_due"),
    [(999, 0, False), (59, 99, False), (9, 100, False), (60, 1, True), (10, 100, True)],
)
def test_a_point_needs_its_time_and_its_changes(now_s, changes, is_due):
    assert Schedule(0, changes).is_due(POINTS, now_s) == is_due


def test_a_change_during_a_save_counts_for_the_next_one():
    schedule = Schedule(0, 100)
    schedule.begin(10)
    schedule.changes += 1
    schedule.end(11, has_saved=True)
    assert not schedule.is_due(POINTS, 70) and schedule.is_due(POINTS, 71)


def test_a_failed_save_is_repeated():
    schedule = Schedule(0, 100)
    schedule.begin(10)
    schedule.end(10, has_saved=False)
    assert not schedule.is_due(POINTS, 11) and schedule.is_due(POINTS, 10 + RETRY_S)


def test_a_save_that_hangs_is_reported():
    schedule = Schedule(0, 1)
    assert schedule.is_due(POINTS, 60)
    schedule.begin(60)
    assert not schedule.late_s(100) and schedule.late_s(61 + SLOW_S)


@pytest.mark.parametrize("seed", range(10))
def test_saves_take_a_tenth_of_the_time_and_each_delay_is_reported(seed):
    rng, schedule = random.Random(seed), Schedule(0, 0)
    now_s = saving_s = saved_s = 0
    while now_s < 10_000:
        now_s, schedule.changes = now_s + 1, schedule.changes + 1
        is_due = schedule.is_due([(1, 1)], now_s)
        assert bool(schedule.late_s(now_s)) == (now_s - saved_s > 1 + LATE_S)
        if is_due:
            assert saving_s <= now_s / 10
            schedule.begin(now_s)
            took_s, has_saved = rng.choice([0, 1, 30]), rng.random() < 0.8
            now_s, saving_s = now_s + took_s, saving_s + took_s
            schedule.end(now_s, has_saved=has_saved)
            saved_s = now_s if has_saved else saved_s
    assert saving_s > now_s / 11
