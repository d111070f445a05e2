"""`respraft shard status` counts each slot once."""

import pytest

from respraft.cli.shard.status import GroupState, count_unusable


@pytest.mark.parametrize(
    ("broken", "count"), [([], 0), ([""], 0), (["0-99,200"], 101), (["0-16383", "0-99"], 8192)]
)
def test_slots_that_a_restored_group_had_given_away_count_only_if_nobody_serves_them(broken, count):
    groups = [GroupState(1, "8192-16383", 0, None, 1, 1, 0, works=True, findings=[])]
    groups += [GroupState(2, slots, 0, None, 1, 1, 0, works=False, findings=[]) for slots in broken]
    assert count_unusable(groups) == count
