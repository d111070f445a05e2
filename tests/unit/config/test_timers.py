"""Which configurations leave the timers to the node."""

import pytest

from respraft.config import RaftConfig
from respraft.config.loader import load, parse
from respraft.config.printing import effective, example


@pytest.mark.parametrize("text", ["", "[raft]\nlease_ms = 30", example()], ids=["empty", "other", "example"])
def test_timers_that_nobody_has_set_are_automatic_also_in_the_printed_settings(text):
    assert parse(text).automatic_timers
    assert parse(effective(parse(text))).automatic_timers


@pytest.mark.parametrize("key", ["heartbeat_ms", "election_timeout_ms"])
def test_a_timer_that_is_set_to_its_default_counts(key):
    value = getattr(RaftConfig(), key)
    for config in parse(f"[raft]\n{key} = {value}"), load(None, {f"RESPRAFT_RAFT_{key.upper()}": str(value)}):
        assert not config.automatic_timers
        assert not parse(effective(config)).automatic_timers
