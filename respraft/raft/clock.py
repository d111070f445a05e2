"""The log's time: the timestamps that the leader puts on entries.

Everything in the state that depends on time, such as the expire time of a key, uses these stamps and never a
node's own clock. So all nodes agree. The stamps have these properties:

* They never decrease and never jump, also when the leader changes.
* They never stop. They advance at 50 to 110 % of the speed of the leader's monotonic clock.
* They follow the lower median of the voters' wall clocks, so one wrong clock has no effect.

**At an election**, the new leader continues the time of the old one. Followers hear the log's time with each
heartbeat and add the time that their own monotonic clock has counted since. A leader may have restarted and
heard nobody, so voters send what they know with their votes. The new leader must not take the median of the
wall clocks instead, because the time could jump: if three clocks are 2 s apart, each pair of voters has
another median, and keys would expire early. The median is only used if no voter has heard a leader since its
start, as after a restart of the whole cluster. In any case, the time never starts before the last entry's
stamp.

**While a node leads**, the log's time moves towards the median of the wall clocks. A clock that was heard
earlier is carried forward with the monotonic clock. If the log's time is behind the median, it runs faster,
otherwise slower. The correction is proportional to the distance, within the limits above. The time is
computed on demand, for an entry or a heartbeat.

This module reads no clock. The driver passes the time to `observe()` at the start of each turn.
"""

from collections.abc import Container
from typing import Final

from respraft.raft.message import NO_TIME, HeardTime, NodeId, Term

SPEED_MIN: Final = 0.5
SPEED_MAX: Final = 1.1

CORRECTION_MS: Final = 2_000_000.0
"""Correction of large errors: the speed changes by the error divided by this value. So an error of 2 s
changes it by 0.1 %. The correction is slow on purpose. At the full speed of 110 %, a TTL of 200 ms would end
18 ms early as long as the error lasts.
"""

SMALL_CORRECTION_MS: Final = 20_000.0
SMALL_CORRECTION_MAX: Final = 0.0005
"""Small errors are corrected a hundred times as fast, up to 0.05 %, which is how fast NTP adjusts a clock.
Elections while nodes start may leave an error of 30 ms. Without this, keys would expire that late for half an
hour."""


class LogClock:
    """What one node knows about the log's time. Call `observe()` first in each turn."""

    def __init__(self) -> None:
        self.monotonic_ms = 0.0
        self.wall_ms = 0
        self.leading = False
        self._time_ms = 0.0  # While leading: the log's time at `_time_at`.
        self._time_at = 0.0  # On the monotonic clock.
        self._term: Term = 0  # The node's term.
        self._followed_ms = 0  # The log's time that was last heard from a leader.
        self._followed_at: float | None = None  # When it was heard, on the monotonic clock. None: never.
        self._followed_term: Term = 0  # Term of the leader that sent it.
        self._input_waited = False  # Until the next tick, messages may be old: the process was paused.
        # The voters' wall clocks. Each value is the wall clock less this node's monotonic clock when it was
        # heard.
        self._offsets: dict[NodeId, float] = {}

    def observe(self, monotonic_ms: float, wall_ms: int) -> None:
        """Note the present time: monotonic, and wall clock in Unix time. Call this at the start of a turn."""
        assert monotonic_ms >= self.monotonic_ms, "the monotonic clock ran backwards"
        self.monotonic_ms = monotonic_ms
        self.wall_ms = wall_ms

    def now_ms(self) -> int:
        """The log's time now. On a node that does not lead this is an estimate, and no entry may use it."""
        return int(self._led_now_ms() if self.leading else self._followed_now_ms())

    @property
    def skew_ms(self) -> int:
        """Largest distance of a voter's wall clock from the median. 0 unless this node leads."""
        if not self.leading:
            return 0
        offsets = self._sorted_offsets()
        median = offsets[(len(offsets) - 1) // 2]
        return int(max(median - offsets[0], offsets[-1] - median))

    # Following

    def follow(self, time_ms: int) -> None:
        """Take the log's time from a leader's heartbeat.

        A lower value than the last one comes from an old message and is ignored. The first value of a new
        leader counts even if it is lower, because this leader now stamps the entries. If this node kept the
        older, higher time and led next, the log's time would jump by the difference.
        """
        if self._input_waited:
            return
        if self._followed_term != self._term or time_ms >= self._followed_ms:
            self._followed_term = self._term
            self._followed_ms = time_ms
            self._followed_at = self.monotonic_ms

    def follow_entry(self, time_ms: int) -> None:
        """Take the log's time from an entry that was appended here.

        The entry may be old, so its stamp counts only if it is later than the last heartbeat. If this node
        has heard no heartbeat yet, entries do not tell it the present time.
        """
        if self._followed_at is not None and time_ms >= self._followed_ms and not self._input_waited:
            self._followed_ms = time_ms
            self._followed_at = self.monotonic_ms

    def resume(self) -> None:
        """Note that this process was paused. Messages that arrive before the next tick may be old.

        The monotonic clock went on during the pause. If this node took an old heartbeat for a new one and
        told a candidate so, the log's time would stall for as long as the pause was.
        """
        self._input_waited = True

    def tick(self) -> None:
        """Note that all messages that arrived during a pause have been handled."""
        self._input_waited = False

    def enter_term(self, term: Term) -> None:
        """Note a new term. The last leader's time goes on until the new leader is heard."""
        self._term = term

    def heard(self) -> HeardTime:
        """What this node knows of the log's time. It sends this to a candidate that it votes for."""
        if self._followed_at is None:
            return NO_TIME
        return HeardTime(self._followed_term, self._followed_ms, int(self.monotonic_ms - self._followed_at))

    # Electing and leading

    def hear(self, voter: NodeId, wall_ms: int) -> None:
        """Note the wall clock of another voter, from its vote or its answer to a heartbeat."""
        self._offsets[voter] = wall_ms - self.monotonic_ms

    def learn(self, known: HeardTime) -> None:
        """Take over what a voter knows of the log's time if it knows more than this node.

        The higher time is not always the better one. A node that was cut off for long estimates by its own
        clock, while the others have followed another time since. If this process was paused, a vote that
        waited says how long ago a time was heard *before* the pause. So what this node knows from the same
        term is better.
        """
        if self._input_waited and known.term == self._followed_term:
            return
        if (known.term, known.said_ms) > (self._followed_term, self._followed_ms):
            self._followed_term, self._followed_ms = known.term, known.said_ms
            self._followed_at = self.monotonic_ms - known.ago_ms

    def forget_voters(self) -> None:
        """Forget all wall clocks, because an election begins. Only the clocks of its voters count."""
        self._offsets.clear()

    def keep_voters(self, voters: Container[NodeId]) -> None:
        """Forget the wall clocks of nodes that have lost their vote."""
        self._offsets = {voter: offset for voter, offset in self._offsets.items() if voter in voters}

    def lead(self, last_time_ms: int) -> None:
        """Start to lead. `last_time_ms` is the stamp of the last entry in the log."""
        self._time_ms = max(float(last_time_ms), self._followed_now_ms())
        self._time_at = self.monotonic_ms
        self._followed_term = self._term
        self.leading = True

    def step_down(self) -> None:
        """Stop leading. This node's own time is the latest that it knows of the log's time."""
        self._followed_ms = int(self._led_now_ms())
        self._followed_at = self.monotonic_ms
        self.leading = False

    def _led_now_ms(self) -> float:
        """While leading: advance the log's time to the present and return it."""
        elapsed_ms = self.monotonic_ms - self._time_at
        if elapsed_ms > 0:
            error_ms = self._median_ms() - (self._time_ms + elapsed_ms)
            speed = 1.0 + _correction(error_ms)
            self._time_ms += elapsed_ms * min(max(speed, SPEED_MIN), SPEED_MAX)
            self._time_at = self.monotonic_ms
        return self._time_ms

    def _followed_now_ms(self) -> float:
        if self._followed_at is None:
            return self._median_ms()
        return self._followed_ms + (self.monotonic_ms - self._followed_at)

    def _median_ms(self) -> float:
        offsets = self._sorted_offsets()
        return self.monotonic_ms + offsets[(len(offsets) - 1) // 2]

    def _sorted_offsets(self) -> list[float]:
        return sorted([self.wall_ms - self.monotonic_ms, *self._offsets.values()])


def _correction(error_ms: float) -> float:
    """Return how much faster the log's time must run to correct an error, as a fraction. Negative: slower."""
    small = min(max(error_ms / SMALL_CORRECTION_MS, -SMALL_CORRECTION_MAX), SMALL_CORRECTION_MAX)
    large = error_ms / CORRECTION_MS
    return small if abs(small) > abs(large) else large
