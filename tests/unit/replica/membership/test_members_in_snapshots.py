"""Snapshots and changes of the membership at the same time."""

from respraft.replica.membership.conf_change import AddMember, RemoveMember
from respraft.replica.membership.reconfiguration import ChangeDone
from respraft.resp.replies import OK
from tests.unit.replica.cluster import Cluster, Node
from tests.unit.replica.membership.test_membership import applied, change, linked, member


def compact_all(cluster: Cluster, leader: Node) -> None:
    """Cut a leader's log, although other nodes need the entries."""
    leader.machine.flush()
    leader.core.compact_to(leader.core.status().applied_index)
    cluster.settle()


def test_a_new_node_can_get_a_snapshot_from_before_it_was_added() -> None:
    """This snapshot does not have the node as a member, which is not a removal. The log after it does."""
    cluster = Cluster()
    leader = cluster.leader()
    cluster.ask(leader.id, "SET k old")
    compact_all(cluster, leader)
    snapshot = cluster.take_snapshot(leader, 4)
    newcomer = cluster.newcomer(4)
    assert change(cluster, leader.id, AddMember(member(4))) == ChangeDone(4, "", "")
    cluster.until(lambda: linked(cluster) and bool(leader.wants))
    leader.wants.clear()
    assert cluster.install(newcomer, snapshot)
    cluster.settle()
    leader.replica.snapshots.ended(4)
    cluster.until(lambda: linked(cluster) and applied(newcomer).is_voter(4))
    assert not newcomer.replica.status().removed
    cluster.until(lambda: newcomer.replica.status().session != 0)
    assert cluster.ask(4, "GET k", "SET k new", "GET k") == [b"old", OK, b"new"]


def test_a_node_that_was_removed_while_it_was_away_learns_it_from_a_snapshot() -> None:
    cluster = Cluster(4)
    leader, away = cluster.leader(), cluster.followers()[0]
    cluster.lose = lambda sent: away.id in (sent.to, sent.sender)
    assert change(cluster, leader.id, RemoveMember(away.id)) == ChangeDone(0, "", "")
    compact_all(cluster, leader)
    snapshot = cluster.take_snapshot(leader, away.id)
    cluster.lose = lambda sent: False
    assert cluster.install(away, snapshot)
    cluster.settle()
    assert away.replica.status().removed
    term = leader.core.term
    cluster.advance(5000)
    assert (leader.core.term, cluster.nodes[leader.id].core.leader) == (term, leader.id)


def test_the_session_of_a_removed_node_does_not_come_back_with_a_snapshot() -> None:
    cluster = Cluster(4)
    leader, behind, removed = cluster.leader(), cluster.followers()[0], cluster.followers()[1]
    cluster.ask(removed.id, "SET k v")
    cluster.lose = lambda sent: behind.id in (sent.to, sent.sender)
    assert change(cluster, leader.id, RemoveMember(removed.id)) == ChangeDone(0, "", "")
    compact_all(cluster, leader)
    snapshot = cluster.take_snapshot(leader, behind.id)
    cluster.lose = lambda sent: False
    assert behind.replica._applier.sessions.of(removed.id) is not None
    assert cluster.install(behind, snapshot)
    cluster.settle()
    assert behind.replica._applier.sessions.of(removed.id) is None
    assert applied(behind) == applied(leader)
