"""The rates in INFO."""

from respraft.status.node_status import Counters
from respraft.status.rates import Rates


def test_the_last_period_counts() -> None:
    now_s, totals = 10.0, Counters()
    lately = Rates(lambda: totals, lambda: now_s)
    assert lately.counted.commands == 0
    now_s, totals = 11.0, Counters(commands=100, input_bytes=5000)
    lately.tick()
    now_s, totals = 13.0, Counters(commands=140, input_bytes=5000)
    lately.tick()
    assert (lately.counted, lately.seconds) == (Counters(commands=40), 2.0)


def test_a_clock_that_stands_still_divides_nothing_by_zero() -> None:
    totals = Counters(commands=1)
    lately = Rates(lambda: totals, lambda: 1.0)
    lately.tick()
    assert lately.seconds > 0
