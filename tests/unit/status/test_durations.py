"""How long something has been so."""

from respraft.status.durations import RECENT_S, Duration, RecentRise


def test_a_duration_begins_anew_after_a_break():
    duration = Duration(iter(range(5)).__next__)
    assert [duration.look(holds=each == "y") for each in "yynyy"] == [1, 1000, 0, 1, 1000]


def test_a_rise_is_recent_for_a_while():
    count, now_s = 3, 0
    rise = RecentRise(lambda: count, lambda: now_s)
    assert not rise.look()
    count += 1
    assert rise.look() and rise.look()
    now_s += RECENT_S
    assert not rise.look()
