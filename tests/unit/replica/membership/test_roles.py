"""A member's role changes only on request, and never so that the cluster stops."""

import pytest

from respraft.compat import FEATURE_LEVEL
from respraft.raft.configuration import Configuration, Member
from respraft.raft.message import NOBODY, AppendResponse
from respraft.replica.membership.conf_change import AddMember, DemoteMember, PromoteMember, wanted_members
from respraft.replica.membership.reconfiguration import ChangeDone
from tests.unit.replica.cluster import Cluster
from tests.unit.replica.membership.test_membership import applied, change, member

DONE = ChangeDone(NOBODY, "", "")


@pytest.mark.parametrize("asks_for_vote", [False, True])
@pytest.mark.parametrize(
    ("is_voter", "planned", "replaces", "gets_vote"),
    [
        (False, (), 2, False),
        (True, (), 2, True),
        (False, (1, 2), 2, True),  # It was lost while it caught up.
        (False, (), 9, False),  # Only the address tells which member it is.
    ],
)
def test_a_replacement_has_the_role_of_the_member(asks_for_vote, is_voter, planned, replaces, gets_vote):
    lost = member(2, voter=is_voter, incarnation=2)
    before = Configuration((member(1, incarnation=1), lost), planned_voters=planned)
    new = Member(3, lost.peer, lost.client, 3, asks_for_vote)
    after = wanted_members(before, AddMember(new, replaces))
    assert [(each.id, each.voter) for each in after] == [(1, True), (3, gets_vote)]


def test_a_demoted_leader_hands_over_and_stays_a_member():
    cluster = Cluster(level=FEATURE_LEVEL)
    old = cluster.leader()
    for _ in range(2):
        assert change(cluster, old.id, DemoteMember(old.id)) == DONE
    cluster.advance(100)
    assert cluster.leader() is not old
    assert applied(old).member(old.id) and not applied(old).is_voter(old.id)
    assert not old.replica.membership.closed
    assert change(cluster, old.id, PromoteMember(old.id)) == DONE


def test_all_voters_but_the_last_can_be_demoted_without_a_pause():
    cluster = Cluster(level=FEATURE_LEVEL)
    for _ in range(2):
        leader = cluster.leader_id()
        assert change(cluster, leader, DemoteMember(leader)) == DONE
        cluster.advance(10)
    assert change(cluster, 1, DemoteMember(cluster.leader_id())).code == "WrongMembers"
    assert change(cluster, 1, DemoteMember(9)).code == "UnknownMember"


@pytest.mark.parametrize("silent_ms", [0, 2000])
def test_a_demotion_that_needs_a_silent_voter_is_refused(silent_ms):
    cluster = Cluster(level=FEATURE_LEVEL)
    leader = cluster.leader_id()
    other, silent = [each for each in cluster.nodes if each != leader]
    cluster.lose = lambda sent: sent.sender == silent
    cluster.advance(silent_ms)
    assert change(cluster, leader, DemoteMember(other)).code == "QuorumAtRisk"
    assert change(cluster, leader, DemoteMember(silent)) == DONE


def test_a_demotion_that_needs_a_voter_that_is_behind_is_refused():
    cluster = Cluster(level=FEATURE_LEVEL)
    leader = cluster.leader_id()
    other, behind = [each for each in cluster.nodes if each != leader]
    cluster.lose = lambda sent: sent.sender == behind and isinstance(sent.message, AppendResponse)
    cluster.ask(leader, "SET k v")
    cluster.advance(2000)
    assert f"behind, down or cannot write: {behind}" in change(cluster, leader, DemoteMember(other)).text


def test_a_learner_that_has_just_fallen_silent_is_not_promoted():
    cluster = Cluster()
    cluster.newcomer(4)
    change(cluster, 1, AddMember(member(4, voter=False)))
    cluster.advance(200)
    cluster.lose = lambda sent: sent.sender == 4
    assert change(cluster, 1, PromoteMember(4)).code == "NotCaughtUp"
