"""A repeated warning is logged once a minute, and the number of lines is limited."""

import pytest

from respraft.net.limited_log import LINES_PER_MINUTE_MAX, REPEAT_S, LimitedLog


class Clock:
    def __init__(self) -> None:
        self.now = 1000.0

    def __call__(self) -> float:
        return self.now


def test_each_text_is_logged_at_once_and_then_once_a_minute(caplog: pytest.LogCaptureFixture) -> None:
    clock = Clock()
    limited_log = LimitedLog(clock)
    for text in ("one", "one", "two", "one"):
        limited_log.warn(text)
    assert caplog.messages == ["one", "two"]
    clock.now += REPEAT_S - 1
    limited_log.warn("one")
    assert caplog.messages == ["one", "two"]
    clock.now += 1
    limited_log.warn("one")
    assert caplog.messages == ["one", "two", "one"]


def test_the_number_of_lines_per_minute_is_limited(caplog: pytest.LogCaptureFixture) -> None:
    clock = Clock()
    limited_log = LimitedLog(clock)
    for number in range(10 * LINES_PER_MINUTE_MAX):
        limited_log.warn(f"text {number}")
    assert len(caplog.messages) == LINES_PER_MINUTE_MAX
    clock.now += REPEAT_S
    limited_log.warn("news")
    assert caplog.messages[-1] == "news"
