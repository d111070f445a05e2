"""Tells how long a condition of a node has held. The node looks each second, when it makes its report."""

from collections.abc import Callable
from math import inf
from typing import Final

RECENT_S: Final = 2 * 3600
"""The alerts for the same counters look back as far."""


class Duration:
    def __init__(self, monotonic_s: Callable[[], float]) -> None:
        self._monotonic_s = monotonic_s
        self._since_s = inf

    def look(self, *, holds: bool) -> int:
        """Return for how many milliseconds a condition has held, which is at least 1. 0: it does not hold."""
        now_s = self._monotonic_s()
        self._since_s = min(self._since_s, now_s) if holds else inf
        return max(1, round(1000 * (now_s - self._since_s))) if holds else 0


class RecentRise:
    def __init__(self, count: Callable[[], float], monotonic_s: Callable[[], float]) -> None:
        self._count = count
        self._monotonic_s = monotonic_s
        self._last = count()
        self._risen_s = -inf

    def look(self) -> bool:
        """Tell whether the counter has risen within `RECENT_S`."""
        before, self._last = self._last, self._count()
        if self._last > before:
            self._risen_s = self._monotonic_s()
        return self._monotonic_s() - self._risen_s < RECENT_S
