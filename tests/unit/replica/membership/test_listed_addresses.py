"""Which address of a member a node dials, if `cluster.members` and the log disagree."""

from types import SimpleNamespace

from respraft.raft.configuration import Configuration, Member
from respraft.raft.ready import Role
from respraft.replica.membership.addresses import TRY_MS, PeerAddresses


def dialled(address, *, has_moved, linked_at="", has_leader=True):
    """Return the address of node 2 in each period."""
    stored = Configuration(members=(Member(2, address, "client:1", 1, voter=True),), origin=1)
    history = SimpleNamespace(
        known=lambda: [stored], member=stored.member, current=stored, committed=stored, index=1
    )
    core = SimpleNamespace(node_id=1, role=Role.FOLLOWER, configurations=history)
    addresses, found = PeerAddresses(core, {2: "listed:1"}, has_moved=has_moved), []
    for period in range(4):
        addresses.chosen()
        addresses.tick(period * TRY_MS, [2] if found[-1:] == [linked_at] else [], has_leader=has_leader)
        found.append(addresses.chosen()[2])
    return found


def test_a_node_that_has_moved_keeps_looking_for_a_late_member():
    assert dialled("stored:1", has_moved=True) == ["listed:1", "stored:1"] * 2


def test_it_stays_with_the_address_that_answers():
    assert dialled("stored:1", has_moved=True, linked_at="stored:1") == ["listed:1"] + ["stored:1"] * 3
    assert dialled("stored:1", has_moved=True, linked_at="listed:1") == ["listed:1"] * 4


def test_another_node_takes_its_list_for_outdated():
    assert dialled("stored:1", has_moved=False) == ["stored:1"] * 4


def test_without_a_leader_any_node_tries_its_list():
    assert dialled("stored:1", has_moved=False, has_leader=False) == ["stored:1", "listed:1"] * 2


def test_a_member_that_has_given_up_its_address_is_dialled_at_the_listed_one():
    assert dialled("moving-2.invalid:1", has_moved=False) == ["listed:1"] * 4
