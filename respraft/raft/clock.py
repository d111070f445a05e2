"""The log's time: the timestamps that the leader puts on entries.

Everything in the state that depends on time, such as the expire time of a key, uses these stamps and never a
node's own clock. So all nodes agree. The stamps are steady: they never decrease, never stop and never jump,
also when the leader changes or wall clocks are set. The log's time plus an *offset* is Unix time. If the wall
clocks of a majority are set, the offset follows them (`replica/wall_offset.py`).

**At an election**, the new leader continues the time of the old one. Followers hear the log's time with each
heartbeat and add the time that their own monotonic clock has counted since. A leader may have restarted and
heard nobody, so voters send what they know with their votes. The new leader must not take the voters' wall
clocks instead, because the time could jump, and keys would expire early.

**A message may be late**, so the time in it is only a lower bound. Within a term, a node keeps the higher
estimate, less what the leader's clock may have been slower than its own. Nothing tells the age of the first
heartbeat of a term or of a process, so a new leader can still lag. That only prolongs TTLs, unless a later
leader catches up. Two rules prevent that, and neither lets a wall clock advance the log's time:

* A leader that begins behind the wall clocks of a majority adds its lag to the offset, with its first entry.
  So each log with a stamp of this term has that offset, too.
* A leader that knows the time of another term than that of its last entry does not begin ahead of the wall
  clocks of a majority, less the offset.

**After a restart of a majority**, perhaps no node that votes for the new leader has heard the old one. Then
the time begins at the latest time that the wall clocks of a majority have reached, and never before the last
entry's stamp. If the first voters disagree, the candidate waits a little for the others.

**While a node leads**, the time runs with its monotonic clock, and a little faster or slower if a majority of
the wall clocks is ahead or behind. A minority has no effect. A clock that was heard earlier is carried
forward with the monotonic clock. The time is computed on demand, for an entry or a heartbeat.

This module reads no clock. The driver passes the time to `observe()` at the start of each turn.
"""

from collections import deque
from collections.abc import Callable, Collection
from typing import Final

from respraft.raft.message import NO_TIME, HeardTime, NodeId, Term

TOLERANCE_MS: Final = 1000
"""Clocks that differ by no more than this agree."""

LAG_MS_MAX: Final = 100
"""A new leader leaves so much lag out of the offset. So a TTL can end this much early (docs/settings.md)."""

SMALL_CORRECTION_MS: Final = 20_000.0
SMALL_CORRECTION_MAX: Final = 0.0005
"""The speed changes by the error divided by the first value, and at most by 0.05 %, which is how fast NTP
adjusts a clock. So an error of 30 ms is gone after two minutes."""

CORRECTION_MS: Final = 2_000_000.0
SPEED_MIN: Final = 0.5
SPEED_MAX: Final = 1.1
"""Where no offset corrects large errors, the speed changes by the error divided by `CORRECTION_MS`, within
these limits. An error of 2 s changes it by 0.1 %."""

SPEED_LASTS_MS: Final = 10.0
"""A busy leader compares the wall clocks so often, and not for each request."""

SLOWER_MAX: Final = 0.25
"""A steady leader's time may fall behind a follower's count by this share. It is far above any drift, so that
no follower runs ahead. A stall of any length costs this share of one heartbeat interval."""

ECHO_MS_MAX: Final = 500.0
"""An echo of an older heartbeat says nothing about its sender's wall clock: it may have waited."""
ROUND_NOTED_MS: Final = 100.0
"""The time of at most one round of heartbeats is noted in this time."""
READING_LASTS_MS: Final = 10_000.0
"""The wall clock of a voter counts for so long after it was heard."""
PATIENCE_MS: Final = 2000.0
"""How long a candidate waits for more voters if the clocks of the first ones disagree."""


class LogClock:
    """What one node knows about the log's time. Call `observe()` first in each turn."""

    def __init__(self) -> None:
        self.monotonic_ms = 0.0
        self.wall_ms = 0
        self.leading = False
        self.offset_ms = 0
        """Unix time less the log's time. On a leader, it is the newest offset in the log."""
        self._offset_in_log: Callable[[], int] = int
        self._record_lag: Callable[[int], bytes] | None = None
        self.is_steady = False
        """The offset follows the wall clocks, so the speed corrects only small errors."""
        self._time_ms = 0.0  # While leading: the log's time at `_time_at`.
        self._time_at = 0.0  # On the monotonic clock.
        self._led_speed = 1.0
        self._speed_until_ms = 0.0
        self._term: Term = 0  # The node's term.
        self._followed_ms = 0  # The log's time that was last heard from a leader.
        self._followed_at: float | None = None  # When it was so, on the monotonic clock. None: never.
        self._arrived_at = 0.0  # When it was heard, which may be much later.
        self._followed_term: Term = 0  # Term of the leader that sent it.
        self._input_waited = False  # Until the next tick, messages may be old: the process was paused.
        # The other voters' wall clocks: each one less this node's monotonic clock, and when it was heard.
        self._readings: dict[NodeId, tuple[float, float]] = {}
        self._voters = 0  # How many there are, heard or not.
        self._rounds: deque[tuple[int, float]] = deque()  # Some recent rounds, and when they were sent.
        self._asked_at = 0.0  # When this node's last election began.
        self._waits_since: float | None = None  # When this node first waited for more voters.

    def attach(self, offset_in_log: Callable[[], int], record_lag: Callable[[int], bytes]) -> None:
        """Take the functions that deal with payloads, which the core neither reads nor writes.

        Args:
            offset_in_log: Returns the newest offset in this node's log and state.
            record_lag: Adds to `offset_ms`, and returns the payload that says so. Empty: there is no offset.
        """
        self._offset_in_log = offset_in_log
        self._record_lag = record_lag

    def observe(self, monotonic_ms: float, wall_ms: int) -> None:
        """Note the present time: monotonic, and wall clock in Unix time. Call this at the start of a turn."""
        assert monotonic_ms >= self.monotonic_ms, "the monotonic clock ran backwards"
        self.monotonic_ms = monotonic_ms
        self.wall_ms = wall_ms

    def now_ms(self) -> int:
        """The log's time now. On a node that does not lead this is an estimate, and no entry may use it."""
        return int(self.exact_ms())

    def exact_ms(self) -> float:
        """`now_ms` with its fraction."""
        return self._led_now_ms() if self.leading else self._followed_now_ms()

    @property
    def skew_ms(self) -> int:
        """Largest distance of a voter's wall clock from the cluster's Unix time. 0 unless this node leads."""
        if not self.leading:
            return 0
        walls, now_ms = self._walls_ms(), self._led_now_ms() + self.offset_ms
        return round(max(now_ms - walls[0], walls[-1] - now_ms))

    @property
    def error_ms(self) -> int:
        """While leading: how far the wall clocks of a majority are ahead of the cluster's Unix time."""
        return round(self._error_ms(self._led_now_ms()))

    @property
    def knows_time(self) -> bool:
        """Whether this process has led, or has heard a leader."""
        return self.leading or self._followed_at is not None

    # Following

    def follow(self, time_ms: int) -> None:
        """Take the log's time from a leader's heartbeat.

        A lower value than the last one comes from an old message and is ignored. The first value of a new
        leader counts even if it is lower, because this leader now stamps the entries. If this node kept the
        older, higher time and led next, the log's time would jump by the difference.
        """
        if self._input_waited:
            return
        if self._followed_term != self._term or self._followed_at is None:
            self._continue(self._term, time_ms, self.monotonic_ms)
        else:
            self.follow_entry(time_ms)

    def follow_entry(self, time_ms: int) -> None:
        """Take the log's time from an entry that was appended here.

        The entry may be old, so its stamp counts only if it is later than the last heartbeat. If this node
        has heard no heartbeat yet, entries do not tell it the present time.
        """
        if self._followed_at is None or time_ms <= self._followed_ms or self._input_waited:
            return
        # After a stall, the first message is hardly newer, and the others arrive hardly later.
        passed_ms = min(float(time_ms - self._followed_ms), self.monotonic_ms - self._arrived_at)
        latest_at = self._followed_at + (time_ms - self._followed_ms) + self._slower_ms(passed_ms)
        self._continue(self._followed_term, time_ms, min(self.monotonic_ms, latest_at))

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
        """Note the wall clock of another voter."""
        self._readings[voter] = wall_ms - self.monotonic_ms, self.monotonic_ms

    def hear_vote(self, voter: NodeId, wall_ms: int) -> None:
        """Note the wall clock of another voter from its vote, which may have waited since the election began.

        That wait counts if the two clocks then agree. Otherwise this node's wall clock may be the wrong one.
        """
        behind_ms, waited_ms = self.wall_ms - wall_ms, int(self.monotonic_ms - self._asked_at)
        if 0 < behind_ms <= waited_ms + TOLERANCE_MS:
            wall_ms += min(behind_ms, waited_ms)
        self.hear(voter, wall_ms)

    def round_sent(self, number: int) -> None:
        """Note that a round of heartbeats is being sent."""
        if not self._rounds or self.monotonic_ms - self._rounds[-1][1] >= ROUND_NOTED_MS:
            self._forget_old_rounds()
            self._rounds.append((number, self.monotonic_ms))

    def hear_echo(self, voter: NodeId, wall_ms: int, number: int) -> None:
        """Note the wall clock of another voter from its echo of a round, unless the round is old."""
        self._forget_old_rounds()
        if self._rounds and number >= self._rounds[0][0]:
            self.hear(voter, wall_ms)

    def learn(self, known: HeardTime) -> None:
        """Take over what a voter knows of the log's time if it knows more than this node.

        The higher time is not always the better one. A node that was cut off for long estimates by its own
        clock, while the others have followed another time since. If this process was paused, a vote that
        waited says how long ago a time was heard *before* the pause. So what this node knows from the same
        term is better.
        """
        if self._input_waited and known.term == self._followed_term:
            return
        known_at = self.monotonic_ms - known.ago_ms
        if known.term > self._followed_term:
            self._continue(known.term, known.said_ms, known_at)
        elif known.term == self._followed_term and self._followed_at is not None:
            both = sorted([(known.said_ms, known_at), (self._followed_ms, self._followed_at)])
            older_ms, older_at = both[0]
            newer_ms, newer_at = both[1]
            passed_ms = float(newer_ms - older_ms)
            latest_at = older_at + passed_ms + self._slower_ms(passed_ms)
            self._continue(known.term, newer_ms, min(newer_at, latest_at))

    def forget_voters(self) -> None:
        """Forget all wall clocks, because an election begins. Only the clocks of its voters count."""
        self._readings.clear()
        self._asked_at = self.monotonic_ms

    def keep_voters(self, voters: Collection[NodeId]) -> None:
        """Note who the voters are, and forget the wall clocks of other nodes."""
        self._voters = len(voters)
        self._readings = {voter: reading for voter, reading in self._readings.items() if voter in voters}

    def needs_more_voters(self) -> bool:
        """Tell whether a candidate with enough votes should wait, because it cannot tell the time yet."""
        walls = self._walls_ms()
        earliest_ms, latest_ms = self._of_majority(walls)
        if self.knows_time or len(walls) >= self._voters or latest_ms - earliest_ms <= TOLERANCE_MS:
            return False
        if self._waits_since is None:
            self._waits_since = self.monotonic_ms
        return self.monotonic_ms - self._waits_since < PATIENCE_MS

    def lead(self, last_time_ms: int, last_term: Term = 0) -> bytes:
        """Start to lead behind an entry with this stamp and term. Return the payload of the first entry."""
        self.offset_ms = self._offset_in_log()
        earliest_ms, latest_ms = self._of_majority(self._walls_ms())
        time_ms = self._followed_now_ms()
        if self._followed_at is not None and not self.is_steady:  # The old leader may have slowed down.
            speed = min(self._speed(self._error_ms(time_ms)), 1.0)
            time_ms = self._followed_ms + (time_ms - self._followed_ms) * speed
        if last_term and last_term != self._followed_term:
            time_ms = min(time_ms, latest_ms - self.offset_ms)
        self._time_ms = max(float(last_time_ms), time_ms)
        self._time_at = self._speed_until_ms = self.monotonic_ms
        self._followed_term = self._term
        self.leading = True
        lag_ms = int(earliest_ms - self.offset_ms - self._time_ms)
        return self._record_lag(lag_ms) if lag_ms > LAG_MS_MAX and self._record_lag is not None else b""

    def step_down(self) -> None:
        """Stop leading. This node's own time is the latest that it knows of the log's time."""
        self._continue(self._followed_term, int(self._led_now_ms()), self.monotonic_ms)
        self.leading = False

    def _continue(self, term: Term, time_ms: int, at: float) -> None:
        """Count from here on: the time of `term` was `time_ms` when the monotonic clock showed `at`."""
        self._followed_term, self._followed_ms, self._followed_at = term, time_ms, at
        self._arrived_at = self.monotonic_ms

    def _slower_ms(self, passed_ms: float) -> float:
        """Return how far the leader's time may fall behind this node's count while `passed_ms` pass."""
        return passed_ms * (SLOWER_MAX if self.is_steady else 1 / SPEED_MIN)

    def _led_now_ms(self) -> float:
        """While leading: advance the log's time to the present and return it."""
        elapsed_ms = self.monotonic_ms - self._time_at
        if elapsed_ms > 0:
            if self.monotonic_ms >= self._speed_until_ms:
                self._led_speed = self._speed(self._error_ms(self._time_ms + elapsed_ms))
                self._speed_until_ms = self.monotonic_ms + SPEED_LASTS_MS
            self._time_ms += elapsed_ms * self._led_speed
            self._time_at = self.monotonic_ms
        return self._time_ms

    def _followed_now_ms(self) -> float:
        if self._followed_at is None:
            return self._of_majority(self._walls_ms())[0] - self.offset_ms
        return self._followed_ms + (self.monotonic_ms - self._followed_at)

    def _speed(self, error_ms: float) -> float:
        small = min(max(error_ms / SMALL_CORRECTION_MS, -SMALL_CORRECTION_MAX), SMALL_CORRECTION_MAX)
        large = error_ms / CORRECTION_MS
        if self.is_steady or abs(small) > abs(large):
            return 1.0 + small
        return min(max(1.0 + large, SPEED_MIN), SPEED_MAX)

    def _error_ms(self, time_ms: float) -> float:
        """Return the least change of a log time after which no majority is ahead of it or behind it."""
        walls = self._walls_ms()
        if 2 * len(walls) <= self._voters:
            return 0.0
        earliest_ms, latest_ms = self._of_majority(walls)
        unix_ms = time_ms + self.offset_ms
        return min(max(unix_ms, earliest_ms), latest_ms) - unix_ms

    def _of_majority(self, walls: list[float]) -> tuple[float, float]:
        """Return the latest time that a majority has reached, and the earliest one that it has not passed.

        If all of an odd number of voters were heard, both are the median.
        """
        majority = min(max(self._voters, len(walls)) // 2 + 1, len(walls))
        return walls[-majority], walls[majority - 1]

    def _walls_ms(self) -> list[float]:
        """Return what the wall clocks of this node and of the voters that it has heard show now, sorted."""
        now_ms = self.monotonic_ms
        walls = [now_ms + ahead for ahead, at in self._readings.values() if now_ms - at <= READING_LASTS_MS]
        walls.append(float(self.wall_ms))
        walls.sort()
        return walls

    def _forget_old_rounds(self) -> None:
        while self._rounds and self.monotonic_ms - self._rounds[0][1] > ECHO_MS_MAX:
            self._rounds.popleft()
