"""Decides when the next request of a queue may leave. A request is a batch of writes, or a read barrier.

**Without distance**, the time of a request is work of processors and disks. More requests would only make
more work. So one is in flight at a time, and the next one waits for more clients (`group_commit.py`).

**With distance**, a command that waited for the request in flight would lose half a round trip. So requests
overlap: the next one leaves a *gap* after the last one. The gap is a small part of the usual time of a
request. It grows with the share of that time which is not spent on the network, because that share shows
queues in front of processors and disks. Above `BUSY_SHARE_MAX`, requests stop overlapping.
"""

from typing import Final

from respraft.replica.group_commit import HOLD_MS, GroupCommit

IN_FLIGHT_MAX: Final = 32
"""Overlapping requests of one queue. The gap allows so many only if the answers stop."""

GAP_SHARE_MIN: Final = 1 / 16
"""The gap if all time is spent on the network. A command waits for half of it on average."""

BUSY_SHARE_MAX: Final = 2 / 3

TIMER_MS: Final = 1.0
"""The resolution of the event loop's timers. A request leaves up to half of it early rather than late."""

SMOOTHING: Final = 8
"""The usual time follows about so many requests."""


class Window:
    def __init__(self) -> None:
        """Begin without distance."""
        self.distance_ms = 0.0
        """See `RaftState.distance_ms`."""
        self.overlaps = False
        self.hold_ms = 0.0
        """A request waits, and may leave in a turn after this time. 0: none waits for a time."""
        self._gathering = GroupCommit()
        self._usual_ms = 0.0
        self._gap_ms = 0.0
        self._next_ms = 0.0

    def opens(self, in_flight: int, gathered: int, now_ms: float) -> bool:
        """Return whether a request for `gathered` clients leaves now. Otherwise this may set `hold_ms`."""
        if in_flight >= (IN_FLIGHT_MAX if self.overlaps else 1):
            return False
        if not self.overlaps:
            if gathered and self._gathering.holds(gathered, now_ms):
                self.hold_ms = HOLD_MS
                return False
        elif in_flight and now_ms < self._next_ms:
            self.hold_ms = max(TIMER_MS, self._next_ms - now_ms)
            return False
        self._next_ms = now_ms + self._gap_ms
        return True

    def is_shut(self, in_flight: int, gathered: int) -> bool:
        """Return whether a request for `gathered` clients waits for an answer, a time or more clients."""
        if self.overlaps:
            return in_flight >= IN_FLIGHT_MAX or self.hold_ms > 0
        return in_flight > 0 or self._gathering.lacks(gathered)

    def took(self, time_ms: float) -> None:
        """Note how long a request was in flight."""
        distance_ms = self.distance_ms
        if not distance_ms:
            self.overlaps = False
            return
        usual_ms = max(self._usual_ms, distance_ms)
        # One long command or one election says little about the next request.
        self._usual_ms = usual_ms = usual_ms + (min(time_ms, 2 * usual_ms) - usual_ms) / SMOOTHING
        busy_share = max(0.0, 1 - distance_ms / usual_ms)
        self.overlaps = busy_share < BUSY_SHARE_MAX
        self._gap_ms = usual_ms * (GAP_SHARE_MIN + busy_share * busy_share) - TIMER_MS / 2

    def answered(self, count: int, gathered: int, now_ms: float) -> None:
        """Note that `count` clients were answered, and that `gathered` others wait for the next request."""
        if not self.overlaps:
            self._gathering.answered(count, gathered, now_ms)

    def gathered(self, count: int) -> None:
        """Set `hold_ms` after the number of waiting clients has changed within a turn."""
        self.hold_ms = HOLD_MS if not self.overlaps and self._gathering.lacks(count) else 0.0
