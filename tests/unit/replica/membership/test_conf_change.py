"""Which members an action leads to. `test_membership.py` tests whole changes."""

from respraft.raft.configuration import Configuration, Member
from respraft.replica.membership.conf_change import AddMember, wanted_members


def member(node_id: int, address: str, incarnation: int = 0) -> Member:
    return Member(node_id, f"{address}:1", f"{address}:2", incarnation or node_id, voter=True)


def test_a_replacing_node_removes_every_member_with_its_address() -> None:
    """Node 4 has replaced node 3 and then lost its disk as well. The configuration file still says 3."""
    before = Configuration((member(1, "a"), member(2, "b"), member(4, "c")))
    wanted = wanted_members(before, AddMember(member(5, "c", 55), replaces=3))
    assert wanted == (member(1, "a"), member(2, "b"), member(5, "c", 55))


def test_a_node_that_replaces_nobody_removes_nobody() -> None:
    """Both members stay in the list, and the core refuses the change."""
    before = Configuration((member(1, "a"), member(2, "b")))
    assert [each.id for each in wanted_members(before, AddMember(member(5, "b", 55)))] == [1, 2, 5]
