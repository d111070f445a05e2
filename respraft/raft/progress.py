"""What a leader knows about one peer's log, and what it may send to that peer next.

A peer is in one of three states:

* **probing**: The leader does not know where the logs agree. It sends one append at a time. The answer
  confirms the place, or names a better place to try.
* **streaming**: The leader expects that everything it sends fits. It sends appends without waiting for
  answers, within a limit for appends and bytes in flight. A refusal means that a message was lost. Then the
  leader probes again.
* **snapshot**: The peer needs entries that the leader's log no longer has. The leader sends it no entries
  until the transfer of a snapshot has ended, or until the peer confirms that it has the base of the log. This
  confirmation may get lost, so the leader asks again with each heartbeat that the peer answers.

A peer that does not answer gets only heartbeats. When it answers one, the leader repeats an unanswered probe.
Entries that wait for a slow peer stay in the log. They are not copied into a queue for each peer.

`measure_round()` finds out whether a learner *keeps up* and may get a vote (`membership.py`).
"""

from collections import deque
from math import inf
from typing import Final

from respraft.raft.message import Index

RISE_ANSWERS: Final = 8
"""A peer's usual answer time follows slower answers over about so many of them, and a faster one at once."""

LEAST_WINDOW_MS: Final = 2000.0
"""A peer's least answer time is that of the last one or two such periods."""


class AnswerTime:
    """Measures how long a peer takes to answer one kind of message. It times one message at a time."""

    def __init__(self) -> None:
        self.last_ms = inf  # Infinite: no answer yet.
        self.usual_ms = inf
        self.least_ms = inf
        self._window_least_ms = inf
        self._window_end_ms = 0.0
        self._number = 0  # The message that is being timed. 0: none.
        self._sent_ms = 0.0

    def sent(self, number: int, now_ms: float) -> None:
        """Note that message `number` is being sent. Numbers increase."""
        if not self._number:
            self._number = number
            self._sent_ms = now_ms

    def answered(self, number: int, now_ms: float) -> None:
        """Note that the peer has answered message `number`, and so all earlier ones."""
        if self._number and number >= self._number:
            self._number = 0
            self.last_ms = last_ms = now_ms - self._sent_ms
            usual_ms = min(self.usual_ms, last_ms)
            self.usual_ms = usual_ms + (last_ms - usual_ms) / RISE_ANSWERS
            if now_ms >= self._window_end_ms:
                self.least_ms, self._window_least_ms = self._window_least_ms, inf
                self._window_end_ms = now_ms + LEAST_WINDOW_MS
            if last_ms < self._window_least_ms:
                self._window_least_ms, self.least_ms = last_ms, min(self.least_ms, last_ms)

    def missing_ms(self, now_ms: float) -> float:
        """How long the current answer is missing."""
        return now_ms - self._sent_ms if self._number else 0.0


class Progress:
    """One peer, as its leader sees it. It is dropped when the leader steps down."""

    __slots__ = (
        "acked_round",
        "acks",
        "awaited_commit",
        "check_due",
        "echoes",
        "heard_tick",
        "hint_index",
        "in_fast_majority",
        "inflight",
        "inflight_bytes",
        "keeps_up",
        "link_ended",
        "match_index",
        "next_index",
        "paused",
        "probe_last",
        "probing",
        "refused_index",
        "removal_index",
        "removal_tick",
        "round_index",
        "round_tick",
        "sent_commit",
        "sent_tick",
        "snapshot",
        "vouched_index",
    )

    def __init__(self, next_index: Index, tick: int) -> None:
        self.match_index: Index = 0  # The logs agree up to here, and the peer has it on disk.
        self.next_index = next_index  # First entry of the next append. Always above match_index.
        self.probing = True
        self.paused = False  # Probing: a probe is not answered yet.
        self.snapshot = False  # Waits for the transfer of a snapshot. `probing` is then also set.
        self.probe_last: Index = next_index - 1  # Last index of the current probe, or the next probe's base.
        self.check_due = False  # An answer is overdue. Ask what the peer has.
        self.inflight: deque[tuple[Index, int]] = deque()  # Last index and bytes of each unanswered append.
        self.inflight_bytes = 0
        self.hint_index: Index = 0  # Snapshot: the end of the peer's log in its last answer.
        self.sent_tick = tick  # When the last append was sent.
        # When the peer last answered. A new leader gives every peer one election timeout.
        self.heard_tick = tick
        self.link_ended = False  # The link has ended, and the peer has not answered since.
        self.acked_round = 0  # Highest heartbeat round that the peer has echoed.
        self.echoes = AnswerTime()  # Heartbeats, numbered by round.
        self.acks = AnswerTime()  # Appends with entries, numbered by last index.
        self.in_fast_majority = True  # See `leader.py`.
        self.sent_commit: Index = 0  # Highest index that an append has committed, or has vouched for.
        self.refused_index: Index = 0  # The base of the last append that the peer has refused.
        self.vouched_index: Index = 0  # The peer may have committed up to here by itself (`vouching.py`).
        self.awaited_commit: Index = 0  # Clients of this peer wait for the commit of entries up to here.
        # The current round of catching up ends when the peer has this entry.
        self.round_index: Index = next_index
        self.round_tick = tick  # When that round began.
        self.keeps_up = False  # The last round was short enough, and the current one is not too long yet.
        self.removal_index: Index = 0  # Index of the configuration that removed this peer. 0: it is a member.
        self.removal_tick = 0  # When that configuration was appended.

    def is_alive(self, oldest_tick: int) -> bool:
        """Whether the peer has answered after `oldest_tick`, and its link has not ended since."""
        return self.heard_tick > oldest_tick and not self.link_ended

    def heard(self, tick: int) -> None:
        """Note that the peer has answered something."""
        self.heard_tick = tick
        self.link_ended = False

    def answer_ms(self, now_ms: float) -> float:
        """How long this peer takes to answer. The slower kind of answer counts."""
        last_ms = max(self.echoes.last_ms, self.acks.last_ms)
        return max(last_ms, self.missing_ms(now_ms))

    def missing_ms(self, now_ms: float) -> float:
        """How long an answer of this peer is missing."""
        return max(self.echoes.missing_ms(now_ms), self.acks.missing_ms(now_ms))

    def sent(self, last_index: Index, size: int, tick: int) -> None:
        """Note that an append is being sent. `last_index` is its last entry, or its base if there is none.

        While streaming, each append also asks whether all earlier ones arrived.
        """
        self.sent_tick = tick
        self.check_due = False
        if self.probing:
            self.paused = True
            self.probe_last = last_index
        elif last_index >= self.next_index:
            self.next_index = last_index + 1
            self.inflight.append((last_index, size))
            self.inflight_bytes += size

    def asked(self, tick: int) -> None:
        """Note that the peer is being asked whether it has the base of the log."""
        self.sent_tick = tick
        self.check_due = False

    def accepted(self, match_index: Index) -> bool:
        """Note that the peer has everything up to `match_index` on disk. Return whether this is new.

        Probing ends only when the probe itself is answered. A refusal can overtake earlier confirmations,
        because confirmations wait for the peer's disk. If such a late confirmation ended the probe, the
        leader would send the same entries again each time.
        """
        news = match_index > self.match_index
        if news:
            self.match_index = match_index
        inflight = self.inflight
        while inflight and inflight[0][0] <= match_index:
            self.inflight_bytes -= inflight.popleft()[1]
        if self.probing and not self.snapshot and match_index >= self.probe_last:
            self.probing = self.paused = False
            self.next_index = self.match_index + 1
        self.next_index = max(self.next_index, self.match_index + 1)
        return news

    def refused(self, reject_index: Index, retry_index: Index) -> None:
        """Note that the peer lacks the entry at `reject_index`. `retry_index` is the best place to try next.

        After a late refusal of an older append, only the commit that it has reported is told again, once.
        """
        if reject_index != self.refused_index:
            self.refused_index, self.sent_commit = reject_index, 0
        if self.snapshot:
            return
        if reject_index <= self.match_index or (self.probing and reject_index != self.next_index - 1):
            return
        self.probe(max(self.match_index, min(retry_index, reject_index - 1)) + 1)

    def probe(self, next_index: Index) -> None:
        """Stop streaming and find out where the logs agree. The next append starts at `next_index`."""
        self.next_index = next_index
        self.probe_last = next_index - 1
        self.probing = True
        self.paused = self.check_due = self.snapshot = False
        self.inflight.clear()
        self.inflight_bytes = 0

    def forget_match(self, next_index: Index) -> None:
        """Note that the peer has lost entries that it had confirmed. Probe it from `next_index` backwards."""
        self.match_index = self.sent_commit = 0
        if not self.snapshot:
            self.probe(next_index)

    def await_snapshot(self) -> None:
        """Note that the log no longer has the entries that the peer needs. Send it none until `probe()`."""
        self.probe(self.next_index)
        self.snapshot = True

    def measure_round(self, last_index: Index, tick: int, ticks_max: int) -> None:
        """Check whether the current round of catching up has ended, and whether it is too long.

        A round ends when the peer has on disk what the log contained when the round began (Raft dissertation,
        section 4.2.1). It may take `ticks_max`. `tick` is the present time, and the log ends at `last_index`.
        """
        took_ticks = tick - self.round_tick
        if self.match_index >= self.round_index:
            self.keeps_up = took_ticks <= ticks_max
            self.round_index = last_index
            self.round_tick = tick
        elif took_ticks > ticks_max:
            self.keeps_up = False

    def answered_heartbeat(self, tick: int, timeout_ticks: int) -> None:
        """Note that the peer is alive. An append that is unanswered for `timeout_ticks` may be lost."""
        if tick - self.sent_tick < timeout_ticks:
            return
        if self.snapshot:
            self.check_due = True
        elif self.probing:
            self.paused = False
        elif self.inflight:
            self.check_due = True
