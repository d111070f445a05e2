"""What this node has counted in the last second, for the rates in INFO."""

from collections.abc import Callable

from respraft.status.node_status import Counters


class Rates:
    def __init__(self, totals: Callable[[], Counters], clock_s: Callable[[], float]) -> None:
        """Begin without counts.

        Args:
            totals: Returns the counters since the start of the process. The first call is in `tick`.
            clock_s: Monotonic time.
        """
        self.counted = self._totals = Counters()
        """Between the last two calls of `tick`."""
        self.seconds = 1.0
        """The time between these calls."""
        self._read = totals
        self._clock_s = clock_s
        self._last_s = clock_s()

    def tick(self) -> None:
        """Note what was counted since the last call. The server calls this once a second."""
        now_s, totals = self._clock_s(), self._read()
        if now_s > self._last_s:
            self.counted, self.seconds = totals.since(self._totals), now_s - self._last_s
            self._totals, self._last_s = totals, now_s
