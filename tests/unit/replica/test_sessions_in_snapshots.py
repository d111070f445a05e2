"""A node learns from a snapshot which session it has."""

from respraft.raft.message import AppendRequest
from respraft.replica.message import ForwardRequest
from tests.unit.replica.cluster import Cluster, Node


def compact_all(cluster: Cluster, leader: Node) -> None:
    """Cut a leader's log, although other nodes need the entries."""
    leader.machine.flush()
    leader.core.compact_to(leader.core.status().applied_index)
    cluster.settle()


def catch_up(cluster: Cluster) -> None:
    """Let the network work again, but deliver batches only after snapshots."""
    cluster.lose = lambda sent: isinstance(sent.message, ForwardRequest)
    for _ in range(20):
        cluster.advance(50)
        cluster.catch_up()
    cluster.lose = lambda sent: False
    for _ in range(20):
        cluster.advance(50)
        cluster.catch_up()


def test_a_session_that_a_snapshot_contains_is_used() -> None:
    """The leader appends no second OPEN with the same nonce, so the node could wait for it forever."""
    cluster = Cluster()
    leader, proposer = cluster.leader(), cluster.followers()[0]
    cluster.crash(proposer.id)
    cluster.lose = lambda sent: sent.to == proposer.id and isinstance(sent.message, AppendRequest)
    cluster.restart(proposer.id)
    cluster.submit(proposer.id, "early", ["INCR n"])
    cluster.advance(300)
    session = leader.replica._applier.sessions.of(proposer.id)
    assert session is not None and session.nonce == proposer.replica.identity.nonce
    assert proposer.replica.status().session == 0
    compact_all(cluster, leader)
    catch_up(cluster)
    assert proposer.replica.counters.snapshots_installed == 1
    assert proposer.replica.status().session == session.number
    assert proposer.replies("early") == [1]


def test_a_batch_of_an_earlier_leader_that_gets_a_snapshot_is_applied_once() -> None:
    """The batch is only in that leader's own log, which the snapshot replaces. So it is sent to the next
    leader."""
    cluster = Cluster()
    old, *others = cluster.leader(), *cluster.followers()
    cluster.lose = lambda sent: old.id in (sent.to, sent.sender)
    cluster.submit(old.id, "late", ["INCR n"])
    cluster.settle()
    assert old.core.last_index > old.core.commit_index
    cluster.until(lambda: any(node.core.leader in (others[0].id, others[1].id) for node in others))
    new = next(node for node in others if node.core.leader == node.id)
    cluster.until(lambda: new.core.commit_index == new.core.last_index)
    assert cluster.ask(new.id, "INCR n") == [1]
    compact_all(cluster, new)
    catch_up(cluster)
    assert old.replica.counters.snapshots_installed == 1
    assert old.replies("late") == [2]
    assert cluster.ask(old.id, "GET n") == [b"2"]
    assert len({node.machine.digest() for node in cluster.live()}) == 1
