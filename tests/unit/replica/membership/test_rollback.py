"""A node that was set back within its last life stops voting when a heartbeat proves it, and heals."""

from collections.abc import Callable

import pytest

from respraft.config import RaftConfig
from respraft.raft.message import AppendRequest
from respraft.raft.ready import Role
from respraft.replica.message import ForwardRequest
from tests.unit.replica.cluster import Cluster, Node, Sent


def snapshot_of(cluster: Cluster, node: Node) -> Callable[[], None]:
    """Copy the disk of a running node. Return the function that starts the node on the copy."""
    content, mark = bytes(node.disk.content), node.disk.mark

    def set_back() -> None:
        cluster.crash(node.id)
        node.disk.content[:] = content
        node.disk.synced_bytes, node.disk.mark = len(content), mark
        cluster.restart(node.id)

    return set_back


def is_append(sent: Sent) -> bool:
    return isinstance(sent.message, AppendRequest)


def with_lost_write() -> tuple[Cluster, Node, Node, Node]:
    """Return a cluster, the only node with a write, the node that knows it has lost it, and the third."""
    cluster = Cluster()
    leader, (victim, behind) = cluster.leader(), cluster.followers()
    set_back = snapshot_of(cluster, victim)
    cluster.crash(behind.id)
    cluster.ask(leader.id, "SET key acknowledged")
    cluster.lose = is_append
    set_back()
    cluster.until(lambda: victim.core.rollback is not None)
    return cluster, leader, victim, behind


@pytest.mark.parametrize("compacts", [False, True], ids=["from the log", "from a snapshot"])
def test_a_node_that_was_set_back_heals_under_the_same_leader(compacts: bool) -> None:
    cluster = Cluster(raft=RaftConfig(keep_entries=1))
    leader, (victim, _) = cluster.leader(), cluster.followers()
    set_back, term = snapshot_of(cluster, victim), leader.core.term
    for _ in range(10):
        cluster.ask(leader.id, "INCR key")
    cluster.advance(50)
    if compacts:
        cluster.compact(leader)
    set_back()
    cluster.until(lambda: victim.core.rollback is not None)
    assert bool(leader.wants) == compacts
    cluster.catch_up()
    cluster.until(lambda: victim.core.rollback is None)
    assert cluster.ask(victim.id, "GET key") == [b"10"]
    assert (cluster.leader(), leader.core.term) == (leader, term)


def test_it_forms_no_quorum_with_a_node_that_lacks_the_write() -> None:
    cluster, leader, victim, behind = with_lost_write()
    cluster.crash(leader.id)
    cluster.lose = lambda _: False
    cluster.restart(behind.id)
    cluster.advance(5000)
    assert Role.LEADER not in (victim.core.role, behind.core.role)

    cluster.crash(behind.id)
    cluster.restart(leader.id)  # It gets the vote, so a cluster of two nodes heals, too.
    cluster.until(lambda: victim.core.rollback is None)
    assert cluster.ask(victim.id, "GET key") == [b"acknowledged"]


def test_entries_of_an_older_term_on_the_copy_are_not_committed() -> None:
    cluster = Cluster()
    victim = cluster.leader()
    cluster.lose = is_append
    for client in range(12):
        cluster.submit(victim.id, client, ["SET key never-committed"])
        cluster.advance(10)
    set_back = snapshot_of(cluster, victim)
    cluster.crash(victim.id)
    cluster.lose = lambda _: False
    cluster.until(cluster.leader_id)
    cluster.ask(cluster.leader_id(), "SET other 1")
    cluster.lose = lambda sent: isinstance(sent.message, ForwardRequest)  # No peer learns of this life.
    cluster.restart(victim.id)
    cluster.advance(300)
    cluster.lose = lambda _: False
    set_back()
    cluster.advance(1000)
    assert cluster.ask(victim.id, "GET key", "GET other") == [None, b"1"]


def test_entries_of_an_older_term_are_not_committed_if_the_copy_has_entered_the_new_one() -> None:
    cluster = Cluster()
    victim = cluster.leader()
    cluster.lose = is_append
    cluster.submit(victim.id, 0, ["SET key never-committed"])
    cluster.advance(10)
    for _ in range(10):
        victim.core.propose(b"")
    cluster.advance(20)
    cluster.crash(victim.id)
    cluster.lose = lambda _: False
    cluster.until(cluster.leader_id)
    cluster.ask(cluster.leader_id(), "SET other 1")
    cluster.lose = lambda sent: isinstance(sent.message, ForwardRequest) or is_append(sent)
    cluster.restart(victim.id)
    cluster.advance(300)
    assert victim.core.term == cluster.leader().core.term
    set_back = snapshot_of(cluster, victim)
    cluster.lose = lambda sent: isinstance(sent.message, ForwardRequest)  # No peer learns of this life.
    cluster.advance(300)
    cluster.lose = lambda _: False
    set_back()
    cluster.advance(1000)
    assert cluster.ask(victim.id, "GET key", "GET other") == [None, b"1"]


def test_it_does_not_elect_that_leader_without_the_write() -> None:
    cluster = Cluster()
    leader, (victim, other) = cluster.leader(), cluster.followers()
    lose_unsynced, set_back = snapshot_of(cluster, leader), snapshot_of(cluster, victim)
    cluster.ask(leader.id, "SET key acknowledged")  # Two followers commit it without the leader's disk.
    cluster.advance(50)
    cluster.lose = is_append
    set_back()
    cluster.until(lambda: victim.core.rollback is not None)
    cluster.crash(other.id)
    lose_unsynced()
    cluster.lose = lambda _: False
    cluster.advance(5000)
    assert leader.core.role is not Role.LEADER

    cluster.restart(other.id)
    cluster.until(lambda: victim.core.rollback is None)
    assert cluster.ask(victim.id, "GET key") == [b"acknowledged"]


def test_if_the_leader_does_not_hear_of_the_loss_it_waits_for_the_next_one() -> None:
    cluster, leader, victim, behind = with_lost_write()
    cluster.crash(leader.id)
    cluster.restart(leader.id)
    cluster.lose = lambda sent: getattr(sent.message, "lost_index", 0) > 0
    cluster.restart(behind.id)
    cluster.until(lambda: victim.core.rollback is None)
    assert cluster.ask(victim.id, "GET key") == [b"acknowledged"]


def test_a_node_that_a_peer_refuses_as_an_older_copy_never_votes_again() -> None:
    cluster = Cluster()
    leader, (refused, other) = cluster.leader(), cluster.followers()
    refused.replica.membership.give_up_vote()
    cluster.ask(leader.id, "SET key 1")
    cluster.advance(100)
    cluster.crash(leader.id)
    cluster.advance(5000)
    assert Role.LEADER not in (refused.core.role, other.core.role)
