"""A node that holds its event loop for reads from the disk prevents elections, and promises nothing."""

import pytest

from respraft.config import TICK_MS
from respraft.replica.replica import KEEPALIVE_MS_MAX
from tests.unit.replica.cluster import WALL_MS, Cluster, Sent


def hold(cluster, nodes, ms):
    """Let time pass in which these nodes only send keepalives."""
    for node in nodes:
        node.up = False
    for _ in range(ms // TICK_MS):
        for node in nodes:
            for to, message in node.replica.keepalives(cluster.now_ms, WALL_MS + int(cluster.now_ms)):
                cluster.wire.append(Sent(to, node.id, node.incarnation, message))
        cluster.advance(TICK_MS)


@pytest.mark.parametrize("held", ["leader", "followers"])
def test_the_leader_stays(held):
    cluster = Cluster()
    leader, term = cluster.leader(), cluster.leader().core.term
    hold(cluster, [leader] if held == "leader" else cluster.followers(), 3000)
    assert {(node.core.leader, node.core.term) for node in cluster.live()} == {(leader.id, term)}


def test_they_confirm_no_read():
    cluster = Cluster()
    leader = cluster.leader()
    cluster.submit(leader.id, "client", ["GET a"])
    hold(cluster, cluster.followers(), 1000)
    assert not leader.replies("client")


def test_a_leader_that_never_returns_is_replaced():
    cluster = Cluster()
    leader = cluster.leader()
    hold(cluster, [leader], KEEPALIVE_MS_MAX + 3000)
    assert cluster.leader() is not leader
