"""The silence timeout: when a follower gives up a leader that it no longer hears.

The election timeout is long enough for slow networks and busy hosts, but clients with default settings do not
wait for so long. So a leader sends its heartbeats more often, and names a shorter timeout in them. When that
ends, a follower acts as if the leader's process had ended (`election.peer_gone`). All else keeps the election
timeout, and so does a follower whose leader has named none. Thus the nodes need not begin at the same time.

The timeout grows, so that a healthy cluster keeps its leader:

* With the round trip. Distant followers keep the election timeout.
* When a heartbeat is nearly too late, whether the leader, the network or this node was slow.
* For a while after a very large entry, which holds the event loops of all nodes several times.
* After a *false alarm*: a leader that was given up is heard again soon. A silence that no election timeout
  would have outlasted is a real fault, and changes nothing.

A new leader passes on what it has learned as a follower. After a calm minute, the timeout shrinks.

Safety depends on none of these times. A promise for a lease (`lease.py`) holds beyond the timeout.
"""

from typing import Final

from respraft.config import TICK_MS, RaftConfig
from respraft.raft.message import NOBODY, NodeId

LEAST_PERCENT: Final = 40
MOST_PERCENT: Final = 130
"""Of the election timeout: 200 and 650 ms. The first of two random election timeouts ends after about the
longer time."""

HEARTBEATS: Final = 3
"""So many are sent within the least timeout."""

ROUND_TRIPS: Final = 2
"""So many are added, because TCP needs them to repeat a lost packet."""

LARGE_BYTES: Final = 1 << 20
BYTES_PER_MS: Final = 64 << 10
LARGE_LASTS_MS: Final = 30_000
"""An entry from this size on adds its time at this speed for so long, up to the longest election timeout."""

RECOVERY_MS: Final = 3000
"""A node that returns from a fault is busy catching up. For so long, late heartbeats do not count."""

CALM_MS: Final = 60_000
SHRINK_MS_PER_S: Final = 5


class Silence:
    """The silence timeout of one node. All times are on the monotonic clock."""

    def __init__(self, config: RaftConfig) -> None:
        self.is_on = False
        """The driver sets this, and never takes it back."""
        self.ticks = 0
        """The timeout for the leader of this term. 0: the election timeout counts."""
        self._election_ms = config.election_timeout_ms
        self._least_ms = max(self._election_ms * LEAST_PERCENT // 100, HEARTBEATS * TICK_MS)
        self._most_ms = self._election_ms * MOST_PERCENT // 100
        self.heartbeat_ticks = min(config.heartbeat_ticks, self._least_ms // HEARTBEATS // TICK_MS)
        self.lost_leader: NodeId = NOBODY
        """The leader that was given up last, until it is heard again."""
        self._lost_leader_heard_ms = 0.0
        self._heard_ms = 0.0
        self._recovered_ms = 0.0
        self._grown_ms = 0.0
        self._grown_at_ms = 0.0
        self._large_ms = 0
        self._large_until_ms = 0.0

    def offer_ms(self, round_trip_ms: float, now_ms: float) -> int:
        """Return the timeout that a leader names to a follower, or 0. An unknown round trip is infinite."""
        least_ms = self._least_ms + ROUND_TRIPS * round_trip_ms
        if not self.is_on or least_ms >= self._election_ms:
            return 0
        return int(max(least_ms, self._learned_ms(now_ms)))

    def follow(self, offer_ms: int, now_ms: float) -> None:
        """Take the timeout that the leader has named."""
        wanted_ms = max(offer_ms, int(self._learned_ms(now_ms))) if offer_ms and self.is_on else 0
        self.ticks = min(wanted_ms, 2 * self._election_ms) // TICK_MS

    def hear_leader(self, now_ms: float) -> None:
        """Note a message of the leader. The timeout becomes at least twice its delay."""
        gap_ms, self._heard_ms = now_ms - self._heard_ms, now_ms
        wanted_ms = 2 * (gap_ms - self.heartbeat_ticks * TICK_MS)
        if self._is_fault(gap_ms):
            self._recovered_ms = now_ms + RECOVERY_MS
        elif wanted_ms > self._least_ms and self.ticks and now_ms >= self._recovered_ms:
            self._grow(wanted_ms, now_ms)

    def note_large_entry(self, size: int, now_ms: float) -> None:
        """Note that the log has got an entry of at least `LARGE_BYTES`."""
        wanted_ms = min(self._least_ms + size // BYTES_PER_MS, 2 * self._election_ms)
        if wanted_ms >= self._large_ms or now_ms >= self._large_until_ms:
            self._large_ms, self._large_until_ms = wanted_ms, now_ms + LARGE_LASTS_MS

    def has_ended(self, now_ms: float) -> bool:
        """Whether the timeout has passed on the clock. The ticks of a busy node can run ahead of it."""
        return now_ms - self._heard_ms >= (self.ticks - 1) * TICK_MS

    def give_up(self, leader: NodeId) -> None:
        """Note that the timeout for a leader has ended."""
        self.lost_leader, self._lost_leader_heard_ms = leader, self._heard_ms

    def hear_lost_leader(self, now_ms: float) -> None:
        """Note a message of `lost_leader`, of any kind and term."""
        self.lost_leader = NOBODY
        gap_ms = now_ms - self._lost_leader_heard_ms
        if not self._is_fault(gap_ms):
            self._grow(2 * gap_ms, now_ms)

    def _is_fault(self, gap_ms: float) -> bool:
        return gap_ms >= 2 * self._election_ms

    def _grow(self, wanted_ms: float, now_ms: float) -> None:
        wanted_ms = min(wanted_ms, float(self._most_ms))
        if wanted_ms >= self._shrunk_ms(now_ms):
            self._grown_ms, self._grown_at_ms = wanted_ms, now_ms

    def _learned_ms(self, now_ms: float) -> float:
        return max(self._shrunk_ms(now_ms), float(self._large_ms if now_ms < self._large_until_ms else 0))

    def _shrunk_ms(self, now_ms: float) -> float:
        calm_s = max(0.0, now_ms - self._grown_at_ms - CALM_MS) / 1000
        return self._grown_ms - SHRINK_MS_PER_S * calm_s
