"""Requests for a change of the members that arrive late or more than once are carried out at most once."""

import pytest

from respraft.raft.configuration import CHANGES_KEPT, Configuration, Member
from respraft.raft.ready import Role
from respraft.replica.answer import Refusal
from respraft.replica.membership.conf_change import Action, AddMember, MoveMember, RemoveMember, SetMembers
from respraft.replica.membership.reconfiguration import ANSWERS_MAX, ChangeDone
from respraft.replica.message import AdminRequest, AdminResponse
from tests.unit.replica.cluster import Cluster, Node, Sent

DONE = ChangeDone(0, "", "")


def outcome(node: Node, client: object) -> object:
    """Return what the client was told, or None."""
    answers = node.answers.get(client, [])
    assert len(answers) <= 1
    return None if not answers else answers[0].refusal or answers[0].replies[0]


def configuration(node: Node) -> Configuration:
    current = node.core.configuration
    assert current is not None
    return current


def address(node: Node, member: int) -> str:
    found = configuration(node).member(member)
    assert found is not None
    return found.peer


def moved(member: int, number: int) -> MoveMember:
    """Return the action that gives a member an address with this number."""
    return MoveMember(member, f"10.0.0.{number}:7101", "")


def leading(cluster: Cluster) -> Node:
    """Return the leader, even if not all nodes know it."""
    return next(node for node in cluster.live() if node.core.role is Role.LEADER)


def hand_over(cluster: Cluster, to: Node) -> None:
    """Make another node the leader."""
    leading(cluster).replica.transfer_leadership(to.id, object())
    cluster.until(lambda: to.core.role is Role.LEADER and to.core.knows_commits)


def ask_leader(cluster: Cluster, sender: Node, number: int, action: Action) -> AdminResponse | None:
    """Send a request with this number as `sender` would, and return the response."""
    leader = leading(cluster)
    request = AdminRequest(sender.id, leader.core.term, (sender.lives, number), action)
    responses: list[AdminResponse] = []

    def lose(sent: Sent) -> bool:
        if isinstance(sent.message, AdminResponse):
            responses.append(sent.message)
        return isinstance(sent.message, AdminResponse)

    cluster.lose = lose
    cluster.deliver(Sent(leader.id, sender.id, sender.incarnation, request))
    cluster.settle()
    cluster.lose = lambda sent: False
    assert len(responses) <= 1
    return responses[0] if responses else None


@pytest.mark.parametrize("hears_before", [False, True])
def test_the_next_leader_does_not_repeat_a_change_that_was_undone(hears_before: bool) -> None:
    """The asking node does not learn that its change is complete. It asks the next leader, and its client is
    answered."""
    cluster = Cluster(4)
    old = cluster.leader()
    asker, member, heir = cluster.followers()
    cluster.lose = lambda sent: sent.to == asker.id
    first = cluster.change(asker.id, moved(member.id, 1))
    assert address(old, member.id) == "10.0.0.1:7101"
    second = cluster.change(old.id, moved(member.id, 2))
    assert outcome(old, second) == DONE
    hand_over(cluster, heir)
    if hears_before:
        # It knows the leader, but not what is committed, so it has to ask.
        cluster.lose = lambda sent: sent.to == asker.id and bool(getattr(sent.message, "entries", ()))
        cluster.advance(300)
    cluster.lose = lambda sent: False
    cluster.until(lambda: outcome(asker, first) is not None, ms=2000)
    cluster.advance(1000)
    assert outcome(asker, first) == DONE
    assert address(heir, member.id) == "10.0.0.2:7101"


def test_a_copy_from_before_an_election_is_ignored() -> None:
    """The client may have been told that nothing was changed."""
    cluster = Cluster()
    leader, (asker, other) = cluster.leader(), cluster.followers()
    late = AdminRequest(asker.id, leader.core.term, (asker.lives, 1), moved(other.id, 1))
    hand_over(cluster, other)
    hand_over(cluster, leader)
    before = configuration(leader)
    cluster.deliver(Sent(leader.id, asker.id, asker.incarnation, late))
    cluster.settle()
    assert configuration(leader) == before


def test_a_refused_request_stays_refused_even_if_it_has_become_possible() -> None:
    cluster = Cluster()
    asker = cluster.followers()[0]
    newcomer = cluster.newcomer(4)
    refused = ask_leader(cluster, asker, 50, RemoveMember(4))
    assert refused is not None and refused.code == "UnknownMember"
    member = Member(4, "127.0.0.1:7104", "127.0.0.1:7004", newcomer.incarnation, voter=False)
    cluster.change(asker.id, AddMember(member))
    assert configuration(leading(cluster)).member(4) is not None
    assert ask_leader(cluster, asker, 50, RemoveMember(4)) == refused
    assert configuration(leading(cluster)).member(4) is not None


def test_a_request_that_needed_no_change_is_not_carried_out_later() -> None:
    """The answer is the same as before, although another client has changed the member since."""
    cluster = Cluster()
    asker, other = cluster.followers()
    cluster.change(asker.id, moved(other.id, 1))
    accepted = ask_leader(cluster, asker, 50, moved(other.id, 1))
    assert accepted is not None and not accepted.code
    cluster.change(asker.id, moved(other.id, 2))
    assert ask_leader(cluster, asker, 50, moved(other.id, 1)) == accepted
    assert address(leading(cluster), other.id) == "10.0.0.2:7101"


def test_a_request_that_may_have_been_forgotten_is_refused() -> None:
    """This also works if requests do not arrive in the order of their numbers."""
    cluster = Cluster()
    asker, other = cluster.followers()
    numbers = [10, 12, 11, *range(13, 11 + CHANGES_KEPT)]
    for number in numbers:
        accepted = ask_leader(cluster, asker, number, moved(other.id, number))
        assert accepted is not None and not accepted.code
    before = configuration(leading(cluster))
    assert [change.number for change in before.changes] == numbers[1:]
    hand_over(cluster, other)
    refused = ask_leader(cluster, asker, 10, moved(other.id, 10))
    assert refused is not None and refused.code == "ChangeForgotten"
    known = ask_leader(cluster, asker, 11, moved(other.id, 11))
    assert known is not None and not known.code
    assert configuration(leading(cluster)) == before


def test_a_leader_that_has_forgotten_an_answer_refuses_the_request() -> None:
    cluster = Cluster()
    asker = cluster.followers()[0]
    codes = {}
    for number in [*range(1, ANSWERS_MAX + 3), 2]:
        response = ask_leader(cluster, asker, number, RemoveMember(9))
        assert response is not None
        codes[number] = response.code
    assert codes[2] == "ChangeForgotten"
    assert {codes[number] for number in codes if number != 2} == {"UnknownMember"}


def test_the_client_of_a_forgotten_request_is_told_that_the_outcome_is_unknown() -> None:
    cluster = Cluster()
    leader, (asker, other) = cluster.leader(), cluster.followers()
    cluster.lose = lambda sent: isinstance(sent.message, AdminRequest)
    client = cluster.change(asker.id, moved(other.id, 1))
    cluster.lose = lambda sent: False
    token = (asker.lives, 1)
    forgotten = AdminResponse(leader.id, leader.core.term, token, 0, 0, "ChangeForgotten", "")
    cluster.deliver(Sent(asker.id, leader.id, leader.incarnation, forgotten))
    cluster.settle()
    assert outcome(asker, client) == Refusal.OUTCOME_UNKNOWN


def test_the_client_of_a_withdrawn_change_is_told() -> None:
    """The new voter never catches up, and another client removes it."""
    cluster = Cluster()
    leader, (asker, _) = cluster.leader(), cluster.followers()
    newcomer = cluster.newcomer(4)
    members = (*configuration(leader).members, Member(4, "127.0.0.1:7104", "127.0.0.1:7004", 0, voter=True))
    planned = cluster.change(asker.id, SetMembers(members))
    cluster.crash(newcomer.id)
    assert configuration(leader).planned_voters and outcome(asker, planned) is None
    withdrawing = cluster.change(leader.id, RemoveMember(4))
    cluster.advance(1000)
    assert outcome(leader, withdrawing) == DONE
    done = outcome(asker, planned)
    assert isinstance(done, ChangeDone) and done.code == "ChangeWithdrawn"
