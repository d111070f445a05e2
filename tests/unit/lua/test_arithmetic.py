"""Nodes can tell whether `math.sin` and other functions give them the same results."""

from respraft.lua.arithmetic import fingerprint


def test_the_fingerprint_is_the_same_each_time_and_fits_into_an_introduction() -> None:
    assert 0 < fingerprint() == fingerprint() < 1 << 64
