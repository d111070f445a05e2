"""The feature level rises when all members support a higher one, and to the live level with a quorum."""

import pytest

from respraft.compat import FEATURE_LEVEL as NEW
from respraft.compat import LIVE_LEVEL_MIN as LIVE
from respraft.compat import TOO_OLD
from respraft.config import TICK_MS
from respraft.engine.multi import encode_transaction
from respraft.raft.message import AppendResponse
from respraft.replica.answer import Refusal
from respraft.replica.feature_level import WAIT_TICKS, UnsupportedLevel, decode_level
from respraft.replica.membership.conf_change import RemoveMember
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK
from tests.unit.replica.cluster import Cluster, Node


def levels(cluster: Cluster) -> set[int]:
    """The feature level on each node that runs."""
    return {node.replica.status().level for node in cluster.live()}


def upgrade(cluster: Cluster, node: Node, level: int = NEW) -> None:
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
    cluster = Cluster(level=LIVE)
    for node in list(cluster.nodes.values()):
        assert levels(cluster) == {LIVE}
        upgrade(cluster, node)
    assert levels(cluster) == {NEW}
    assert all(node.replica.allows(NEW) for node in cluster.live())


def test_the_level_stays_while_a_member_is_away() -> None:
    cluster = Cluster(level=LIVE)
    away, *others = cluster.followers()
    upgrade(cluster, away)
    cluster.crash(away.id)
    for node in (*others, cluster.leader()):
        upgrade(cluster, node)
    assert levels(cluster) == {LIVE}
    cluster.restart(away.id)
    cluster.advance(1000)
    assert levels(cluster) == {NEW}


def test_the_level_survives_a_restart() -> None:
    cluster = upgraded()
    for node in cluster.live():
        node.machine.flush()
        upgrade(cluster, node)
    assert levels(cluster) == {NEW}


def test_a_node_with_an_older_release_is_refused_after_that() -> None:
    cluster = upgraded()
    leader, follower = cluster.leader(), cluster.followers()[0]
    cluster.crash(follower.id)
    follower.level = LIVE
    objection = leader.replica.check_peer(cluster.identity(follower))
    assert objection is not None
    assert f"supports feature level {LIVE}, but the cluster uses level {NEW}" in objection.text


def test_a_node_with_an_older_release_stops_at_the_entry_that_raised_the_level() -> None:
    cluster = upgraded()
    follower = cluster.followers()[0]
    cluster.crash(follower.id)
    follower.level = LIVE
    cluster.restart(follower.id)
    with pytest.raises(UnsupportedLevel, match=f"uses feature level {NEW}, .* supports levels up to {LIVE}"):
        cluster.advance(1000)


def test_the_level_stays_while_a_removed_node_with_an_older_release_still_gets_the_log() -> None:
    """Otherwise the removed node would apply its removal, and then stop at the higher level."""
    cluster = Cluster(level=LIVE)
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
    assert old.replica.status().level == LIVE
    assert leader.replica.status().level == NEW


@pytest.mark.slow
def test_a_transaction_counts_for_what_the_level_at_its_place_in_the_log_says() -> None:
    cluster = Cluster()
    leader = cluster.leader()
    commands = [b"GEODIST none a b".split()] * 20_000
    allowed = encode_transaction([[b"SET", b"old", b"1"], *commands], [0] * 20_001)
    refused = encode_transaction([[b"SET", b"new", b"1"], *commands], [0] * 20_001)
    assert cluster.ask(leader.id, allowed) == [[OK, *[None] * 20_000]]
    stop_all_and_start(cluster, 1, 2, 3, level=2)  # Later levels would give it to a worker.
    cluster.until(lambda: levels(cluster) == {2})
    cluster.advance(100)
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
    """A cluster that has gone from the live level to the newest one."""
    cluster = Cluster(level=LIVE)
    for node in list(cluster.nodes.values()):
        upgrade(cluster, node)
    assert levels(cluster) == {NEW}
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
    cluster = new_cluster(NEW, NEW, NEW)
    node = cluster.nodes[node_id]
    cluster.submit(node_id, "writer", ["MSETEX 1 k v"])
    cluster.submit(node_id, "reader", ["GET other"])
    cluster.connect()
    cluster.until(lambda: bool(node.answers))
    assert node.replica.allows(NEW)
    cluster.advance(100)
    assert (node.replies("writer"), node.replies("reader")) == ([1], [None])


def test_a_new_cluster_with_an_older_member_waits_only_for_the_level_of_that() -> None:
    cluster = new_cluster(NEW, NEW, LIVE)
    cluster.connect()
    cluster.until(lambda: levels(cluster) == {LIVE})
    cluster.advance(20)
    assert not any(node.replica.level_wait.active for node in cluster.live())


def test_a_new_cluster_that_loses_a_member_serves_at_the_live_level() -> None:
    cluster = new_cluster(NEW, NEW, NEW)
    cluster.connect()
    cluster.crash(3)
    cluster.until(lambda: not cluster.nodes[2].replica.level_wait.active)
    cluster.advance(100)
    assert cluster.ask(2, "SET k v") == [OK]
    assert levels(cluster) == {LIVE}


def stop_all_and_start(cluster: Cluster, *node_ids: int, level: int = NEW) -> None:
    """Kill all nodes, and start some with a release that supports `level`."""
    for node in cluster.live():
        cluster.crash(node.id)
        node.level = level
    for node_id in node_ids:
        cluster.restart(node_id)


@pytest.mark.parametrize("old", range(1, LIVE))
def test_a_quorum_raises_old_data_to_the_live_level_before_it_serves(old: int) -> None:
    cluster = Cluster(level=old)
    assert cluster.ask(1, "SET k old") == [OK]
    stop_all_and_start(cluster, 1, 2)
    node = cluster.nodes[2]
    cluster.submit(2, "writer", ["APPEND k !"])
    cluster.submit(2, "reader", ["EXISTS k"])
    cluster.until(lambda: bool(node.answers))
    assert node.replica.status().level == LIVE
    cluster.advance(100)
    assert (node.replies("writer"), node.replies("reader")) == ([4], [1])
    assert levels(cluster) == {LIVE}
    cluster.restart(3)
    cluster.until(lambda: levels(cluster) == {NEW})
    cluster.advance(100)
    assert cluster.ask(3, "GET k") == [b"old!"]


def test_a_peer_from_before_the_live_level_is_refused_with_the_remedy() -> None:
    cluster = Cluster(level=LIVE - 1)
    old = cluster.identity(cluster.nodes[2])
    stop_all_and_start(cluster, 1)
    objection = cluster.nodes[1].replica.check_peer(old)
    assert objection is not None and objection.text == f"node 2 runs {TOO_OLD}"


def test_old_data_is_not_served_for_as_long_as_a_peer_holds_its_level() -> None:
    cluster = Cluster(level=LIVE - 2)
    cluster.nodes[3].held_level = LIVE - 1
    stop_all_and_start(cluster, 3, 1, 2)
    node = cluster.nodes[1]
    node.replica.readiness.start()
    cluster.submit(1, "writer", ["SET k v"])
    cluster.advance(3 * WAIT_TICKS * TICK_MS)
    assert cluster.leader_id() and levels(cluster) == {LIVE - 2}
    assert [answer.refusal for answer in node.answers["writer"]] == [Refusal.NO_LEADER]
    is_ready, reason = node.replica.readiness.check()
    assert not is_ready and reason.startswith(f"node 3 holds the feature level below {LIVE}")


def test_a_founder_with_a_low_hold_names_its_setting() -> None:
    cluster = Cluster(1, form=False, level=NEW)
    node = cluster.nodes[1]
    cluster.crash(1)
    node.held_level = LIVE - 1
    cluster.restart(1)
    cluster.until(lambda: cluster.leader_id() == 1)
    assert "Remove cluster.feature_level_max" in node.replica.readiness.check()[1]
