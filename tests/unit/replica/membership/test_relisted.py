"""Which address of a member a node dials, if `cluster.members` and the log disagree."""

from respraft.raft.configuration import Configuration, Member
from respraft.replica.membership.relisted import TRY_MS, Relisted


def dialled(address, *, has_moved, linked_at=""):
    """Return the address of node 2 in each period, at a node that has a leader."""
    stored = Configuration(members=(Member(2, address, "client:1", 1, voter=True),), origin=1)
    relisted, found = Relisted({2: "listed:1"}, stored, has_moved=has_moved), []
    for period in range(4):
        relisted.tick(period * TRY_MS, stored, [2] if found[-1:] == [linked_at] else [], has_leader=True)
        found.append(relisted.addresses.get(2, address))
    return found


def test_a_node_that_has_moved_keeps_looking_for_a_late_member():
    assert dialled("stored:1", has_moved=True) == ["listed:1", "stored:1"] * 2


def test_it_stays_with_the_address_that_answers():
    assert dialled("stored:1", has_moved=True, linked_at="stored:1") == ["listed:1"] + ["stored:1"] * 3
    assert dialled("stored:1", has_moved=True, linked_at="listed:1") == ["listed:1"] * 4


def test_another_node_takes_its_list_for_outdated():
    assert dialled("stored:1", has_moved=False) == ["stored:1"] * 4


def test_a_member_that_has_given_up_its_address_is_dialled_at_the_listed_one():
    assert dialled("moving-2.invalid:1", has_moved=False) == ["listed:1"] * 4
