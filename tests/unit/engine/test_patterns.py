"""Patterns match the same channels as in Redis, and have a limit for the work that they cause."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.engine.parsing.glob import PATTERN_BYTES_MAX, PatternMatcher
from respraft.engine.patterns import CHANNEL_BYTES_MAX, COMPILED_BYTES_MAX, Patterns
from respraft.resp.errors import ReplyError

TEXTS = st.one_of(st.text("ab*", max_size=8), st.text("ab*?[]\\", max_size=6)).map(str.encode)


@given(names=st.sets(TEXTS, max_size=8), removed=st.sets(TEXTS, max_size=8), channel=TEXTS)
def test_a_channel_gets_the_patterns_that_match_it(
    names: set[bytes], removed: set[bytes], channel: bytes
) -> None:
    patterns = Patterns()
    for name in names | removed:
        patterns.add(name)
    for name in removed:
        patterns.remove(name)
    expected = {name for name in names - removed if PatternMatcher(name).matches(channel)}
    found = patterns.matching(channel)
    assert set(found) == expected and len(found) == len(expected)
    assert set(patterns) == names - removed


def test_many_patterns_with_one_star_cost_little() -> None:
    patterns = Patterns()
    for number in range(100_000, 150_000):
        patterns.add(b"user:%d:*" % number)
    assert patterns.matching(b"user:123456:news") == [b"user:123456:*"]
    assert patterns.steps == 1


def test_compiled_patterns_have_a_limit() -> None:
    patterns = Patterns()
    names = [b"%d" % number + b"x" * (PATTERN_BYTES_MAX - 2) + b"?" for number in range(9)]
    for name in names[: COMPILED_BYTES_MAX // PATTERN_BYTES_MAX - 1]:
        patterns.add(name)
    with pytest.raises(ReplyError, match="too many patterns"):
        patterns.add(names[-1])
    patterns.remove(names[0])
    patterns.add(names[-1])


def test_a_very_long_channel_matches_only_patterns_with_one_star() -> None:
    patterns = Patterns()
    patterns.add(b"x*")
    patterns.add(b"*x*")
    assert patterns.matching(b"x" * CHANNEL_BYTES_MAX) == [b"x*", b"*x*"]
    assert patterns.matching(b"x" * (CHANNEL_BYTES_MAX + 1)) == [b"x*"]


def test_a_pattern_counts_for_the_steps_that_it_takes() -> None:
    patterns = Patterns()
    patterns.add(b"*" + b"?" * 4000 + b"1*")
    patterns.matching(b"a" * CHANNEL_BYTES_MAX)
    assert patterns.steps > 100_000
    with pytest.raises(ReplyError, match="too many patterns"):
        patterns.add(b"*" + b"?" * 4000 + b"2*")
