"""The default of --max-pause leaves out only slots that are unusually large."""

import pytest

from respraft.keyspace.shard_map import SLOTS
from respraft.sharding.mover import ROWS_A_MS
from respraft.sharding.plans import PAUSE_MS_MIN, default_pause_ms


@pytest.mark.parametrize("weight", [0, 10**6, 2 * 10**8, 10**10])
def test_a_slot_of_twice_the_average_moves(weight):
    assert default_pause_ms(weight) * ROWS_A_MS > 2 * weight / SLOTS


def test_one_large_key_does_not_raise_the_default():
    assert default_pause_ms(10**7) == PAUSE_MS_MIN
