"""The feature level of the cluster rises when all members support a higher one."""

import pytest

from respraft.engine.multi import encode_transaction
from respraft.raft.message import AppendResponse
from respraft.replica.feature_level import UnsupportedLevel, decode_level
from respraft.replica.membership.conf_change import RemoveMember
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK
from tests.unit.replica.cluster import Cluster, Node


def levels(cluster: Cluster) -> set[int]:
    """The feature level on each node that runs."""
    return {node.replica.status().level for node in cluster.live()}


def upgrade(cluster: Cluster, node: Node, level: int = 2) -> None:
    """Restart a node with a release that supports `level`."""
    cluster.crash(node.id)
    node.level = level
    cluster.restart(node.id)
    cluster.until(lambda: cluster.leader_id() != 0)
    cluster.advance(1000)


def test_a_new_cluster_has_level_1() -> None:
    cluster = Cluster()
    assert levels(cluster) == {1}
    assert cluster.leader().replica.allows(1) and not cluster.leader().replica.allows(2)


def test_the_level_rises_when_the_last_member_is_upgraded() -> None:
    cluster = Cluster()
    for node in list(cluster.nodes.values()):
        assert levels(cluster) == {1}
        upgrade(cluster, node)
    assert levels(cluster) == {2}
    assert all(node.replica.allows(2) for node in cluster.live())


def test_the_level_stays_while_a_member_is_away() -> None:
    cluster = Cluster()
    away, *others = cluster.followers()
    upgrade(cluster, away)
    cluster.crash(away.id)
    for node in (*others, cluster.leader()):
        upgrade(cluster, node)
    assert levels(cluster) == {1}
    cluster.restart(away.id)
    cluster.advance(1000)
    assert levels(cluster) == {2}


def test_the_level_survives_a_restart() -> None:
    cluster = upgraded()
    for node in cluster.live():
        node.machine.flush()
        upgrade(cluster, node)
    assert levels(cluster) == {2}


def test_a_node_with_an_older_release_is_refused_after_that() -> None:
    cluster = upgraded()
    leader, follower = cluster.leader(), cluster.followers()[0]
    cluster.crash(follower.id)
    follower.level = 1
    objection = leader.replica.check_peer(cluster.identity(follower))
    assert objection is not None
    assert f"node id {follower.id} supports feature level 1, but the cluster uses level 2" in objection.text


def test_a_node_with_an_older_release_stops_at_the_entry_that_raised_the_level() -> None:
    cluster = upgraded()
    follower = cluster.followers()[0]
    cluster.crash(follower.id)
    follower.level = 1
    cluster.restart(follower.id)
    with pytest.raises(UnsupportedLevel, match="uses feature level 2, .* supports levels up to 1"):
        cluster.advance(1000)


def test_the_level_stays_while_a_removed_node_with_an_older_release_still_gets_the_log() -> None:
    """Otherwise the removed node would apply its removal, and then stop at the higher level."""
    cluster = Cluster()
    old = cluster.followers()[0]
    for node in list(cluster.nodes.values()):
        if node is not old:
            upgrade(cluster, node)
    cluster.crash(old.id)  # So that another node leads.
    cluster.until(lambda: cluster.leader_id() != 0)
    cluster.restart(old.id)
    cluster.until(lambda: cluster.leader_id() != 0)
    leader = cluster.leader()
    core = leader.core

    def is_removed() -> bool:
        return core.configuration is not None and core.configuration.member(old.id) is None

    cluster.lose = lambda sent: isinstance(sent.message, AppendResponse) and is_removed()
    cluster.change(core.node_id, RemoveMember(old.id))
    cluster.advance(50)
    assert is_removed() and core.configurations.index > core.commit_index
    cluster.lose = lambda sent: False
    cluster.advance(1000)
    assert old.replica.status().level == 1
    assert leader.replica.status().level == 2


@pytest.mark.slow
def test_a_transaction_counts_for_what_the_level_at_its_place_in_the_log_says() -> None:
    cluster = Cluster()
    leader = cluster.leader()
    commands = [b"GEODIST none a b".split()] * 20_000
    allowed = encode_transaction([[b"SET", b"old", b"1"], *commands], [0] * 20_001)
    refused = encode_transaction([[b"SET", b"new", b"1"], *commands], [0] * 20_001)
    assert cluster.ask(leader.id, allowed) == [[OK, *[None] * 20_000]]
    for node in list(cluster.nodes.values()):
        upgrade(cluster, node)
    assert levels(cluster) == {2}
    [reply] = cluster.ask(leader.id, refused)
    assert isinstance(reply, ReplyError) and "too much work" in reply.text
    flushed, replays, _ = cluster.nodes.values()
    flushed.machine.flush()
    for node in (flushed, replays):  # The state of the second one is empty, and its log is complete.
        cluster.crash(node.id)
        cluster.restart(node.id)
        cluster.until(lambda: cluster.leader_id() != 0)
    [reply] = cluster.ask(flushed.id, refused)
    assert isinstance(reply, ReplyError)
    assert cluster.ask(flushed.id, "EXISTS old", "EXISTS new") == [1, 0]
    cluster.advance(100)
    assert len({node.machine.digest() for node in cluster.live()}) == 1


def test_a_state_with_a_higher_level_is_refused() -> None:
    assert decode_level(None, 1) == 1
    assert decode_level(b"2", 3) == 2
    with pytest.raises(UnsupportedLevel, match="Start this node with a newer release"):
        decode_level(b"4", 3)


def upgraded() -> Cluster:
    """A cluster whose level is 2."""
    cluster = Cluster()
    for node in list(cluster.nodes.values()):
        upgrade(cluster, node)
    assert levels(cluster) == {2}
    return cluster


def new_cluster(*supported: int) -> Cluster:
    """Start nodes that wait for their level, as the server does. They are not connected yet."""
    cluster = Cluster(form=False)
    for node, level in zip(cluster.live(), supported, strict=True):
        cluster.crash(node.id)
        node.level = level
        cluster.boot(node)
        node.replica.level_wait.begin()
    return cluster


@pytest.mark.parametrize("node_id", [1, 2, 3])
def test_the_first_commands_of_a_new_cluster_run_at_the_level_of_its_members(node_id: int) -> None:
    cluster = new_cluster(3, 3, 3)
    node = cluster.nodes[node_id]
    cluster.submit(node_id, "writer", ["MSETEX 1 k v"])
    cluster.submit(node_id, "reader", ["GET other"])
    cluster.connect()
    cluster.until(lambda: bool(node.answers))
    assert node.replica.allows(3)
    cluster.advance(100)
    assert (node.replies("writer"), node.replies("reader")) == ([1], [None])


def test_a_new_cluster_with_an_older_member_does_not_wait_for_the_level() -> None:
    cluster = new_cluster(3, 3, 1)
    cluster.connect()
    cluster.advance(20)
    assert not any(node.replica.level_wait.active for node in cluster.live())


def test_a_new_cluster_that_loses_a_member_serves_at_level_1() -> None:
    cluster = new_cluster(3, 3, 3)
    cluster.connect()
    cluster.crash(3)
    cluster.until(lambda: not cluster.nodes[2].replica.level_wait.active)
    cluster.advance(100)
    assert cluster.ask(2, "SET k v") == [OK]
    assert levels(cluster) == {1}
