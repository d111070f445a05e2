"""`member add` waits as long as the new node copies the data."""

from dataclasses import replace

import pytest

from respraft.cli.member.actions import Member, wait_for_new

OLD = Member(1, "leader", True, "a:1", "a:2", True, None)
NEW = Member(2, "learner", False, "b:1", "b:2", True, "voter")
VOTER = replace(NEW, voter=True, becoming=None)


@pytest.mark.parametrize("address", ["b:1", "alias:1"])
@pytest.mark.parametrize(
    ("end", "result"), [([VOTER], 2), ([replace(NEW, connected=False)], None), ([], None)]
)
def test_it_waits_for_an_hour_until_the_node_votes_or_is_gone(address, end, result):
    slept = []
    assert (
        wait_for_new([OLD], lambda: [OLD, *([NEW] if sum(slept) < 3600 else end)], address, slept.append)
        == result
    )
    assert sum(slept) >= 3600


def test_it_does_not_wait_for_another_node():
    assert wait_for_new([OLD, NEW], lambda: [OLD, NEW], "c:1", pytest.fail) is None
