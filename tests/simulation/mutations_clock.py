"""Deliberate errors in how the log's time deals with late messages."""

from respraft.engine.state_machine import KeyspaceMachine
from respraft.raft.clock import LogClock
from respraft.replica.wall_offset import WallOffset
from tests.simulation.faults import RIGHT_CLOCKS
from tests.simulation.mutations import Mutation

HELD = {**RIGHT_CLOCKS, "holds": 1.0, "nodes": 3, "clients": 1}
HELD |= dict.fromkeys(("loss", "cuts", "partitions", "crashes", "storage_crashes", "changes"), 0.0)
EARLY = "a TTL from .* ms early"


def _late_is_now():
    def follow_entry(self, time_ms):
        if self._followed_at is not None and time_ms >= self._followed_ms and not self._input_waited:
            self._continue(self._followed_term, time_ms, self.monotonic_ms)

    return [(LogClock, "follow_entry", follow_entry)]


def _lag_is_not_recorded():
    return [(WallOffset, "_record_lag", lambda *_: b"")]


def _any_term_goes_on():
    def lead(self, last_time_ms, last_term, right=LogClock.lead):
        return right(self, last_time_ms)

    return [(LogClock, "lead", lead)]


def _late_vote_is_now():
    return [(LogClock, "hear_vote", LogClock.hear)]


def _all_messages_are_now():
    return [*_late_is_now(), *_lag_is_not_recorded(), *_any_term_goes_on(), *_late_vote_is_now()]


def _reads_expire_ahead():
    def read(self, commands, log_time_ms, now_ms, right=KeyspaceMachine.read):
        return right(self, commands, now_ms + 300, now_ms + 300)

    return [(KeyspaceMachine, "read", read)]


CLOCK_MUTATIONS = tuple(
    Mutation(breaks, 400, replacements, HELD, shows=shows)
    for breaks, replacements, shows in (
        ("every message tells the present time", _all_messages_are_now, EARLY),
        ("a late heartbeat tells the present time", _late_is_now, "a late message sets"),
        ("a new leader does not record its lag", _lag_is_not_recorded, EARLY),
        ("a late vote tells the present time", _late_vote_is_now, EARLY),
        ("reads expire keys ahead of the log", _reads_expire_ahead, r"lock\d+ on .* ms early"),
    )
)
