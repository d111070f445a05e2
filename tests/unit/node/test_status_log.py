"""What a node logs about the leader and the members, and how often."""

import logging
from collections.abc import Callable
from dataclasses import replace

import msgspec
import pytest

from respraft.config import ClusterConfig
from respraft.net.limited_log import GRACE_S
from respraft.node.status_log import REMIND_S, SECRET_REMIND_S, StatusLog
from respraft.raft.configuration import Member
from respraft.replica.membership.conf_change import RemoveMember
from respraft.replica.status import ReplicaStatus
from tests.unit.peer.support import introduction
from tests.unit.replica.cluster import Cluster


class Watched:
    """The announcer of one node, with a clock that the test sets."""

    def __init__(self, cluster: Cluster, node_id: int) -> None:
        self.now = 0.0
        self.node_id = node_id
        self.status_log = StatusLog(cluster.config(node_id), clock=lambda: self.now)


@pytest.fixture
def logged(caplog: pytest.LogCaptureFixture) -> Callable[[], list[str]]:
    caplog.set_level(logging.INFO, logger="respraft.raft")

    def take() -> list[str]:
        lines = [record.message for record in caplog.records]
        caplog.clear()
        return lines

    return take


def status_of(cluster: Cluster, node_id: int) -> ReplicaStatus:
    return cluster.nodes[node_id].replica.status()


def test_each_leader_is_logged_once(logged: Callable[[], list[str]]) -> None:
    cluster = Cluster()
    leader, follower = cluster.leader(), cluster.followers()[0]
    for node, line in ((leader, "this node leads"), (follower, f"node {leader.id} leads")):
        watched = Watched(cluster, node.id)
        for _ in range(3):
            watched.status_log.log_changes(status_of(cluster, node.id), [1, 2, 3])
        assert logged() == [f"{line} in term {leader.core.term}"]


def test_without_a_leader_the_reason_is_logged_once_a_minute(
    logged: Callable[[], list[str]], caplog: pytest.LogCaptureFixture
) -> None:
    cluster = Cluster()
    survivor = cluster.followers()[0]
    for node in cluster.live():
        if node is not survivor:
            cluster.crash(node.id)
    cluster.until(lambda: survivor.core.leader == 0)
    watched = Watched(cluster, survivor.id)
    for second in range(int(GRACE_S + REMIND_S) + 5):
        watched.now = float(second)
        watched.status_log.log_changes(status_of(cluster, survivor.id), [])
    assert [each.levelname for each in caplog.records if "no leader" in each.message] == [
        "INFO",
        "WARNING",
        "WARNING",
    ]
    lines = logged()
    assert lines[0] == (
        "no leader for 1 s. This node reaches 1 of 3 voters, itself included. An election needs 2"
    )


def test_a_node_that_stops_misses_no_leader(logged: Callable[[], list[str]]) -> None:
    cluster = Cluster(form=False)
    watched = Watched(cluster, 1)
    watched.now = GRACE_S
    watched.status_log.log_changes(status_of(cluster, 1), [], is_stopping=True)
    assert logged() == []


def test_in_a_joint_configuration_both_majorities_are_named(logged: Callable[[], list[str]]) -> None:
    cluster = Cluster()
    cluster.lose = lambda sent: True
    cluster.change(1, RemoveMember(3))
    cluster.until(lambda: cluster.nodes[1].core.leader == 0)
    watched = Watched(cluster, 1)
    watched.now = 2.0
    watched.status_log.log_changes(status_of(cluster, 1), [3])
    assert "majorities of both the old voters (1, 2, 3) and the new ones (1, 2)" in logged()[-1]


@pytest.mark.parametrize(("voters", "connected"), [((1,), []), ((1, 2, 3), [2]), ((1, 2, 3), [2, 3])])
def test_a_quorum_that_is_reached_is_not_called_missing(
    logged: Callable[[], list[str]], voters: tuple[int, ...], connected: list[int]
) -> None:
    cluster = Cluster()
    watched, status, change = Watched(cluster, 1), status_of(cluster, 1), msgspec.structs.replace
    known = status.raft.configuration
    assert known is not None
    configuration = change(known, members=known.members[: len(voters)])
    watched.now = 2.0
    watched.status_log.log_changes(
        change(status, raft=replace(status.raft, leader=0, configuration=configuration)), connected
    )
    assert logged()[-1].startswith(
        f"no leader for 2 s, although enough voters are connected ({len(connected) + 1} of {len(voters)})"
    )


def test_missing_members_of_a_new_cluster_are_logged(logged: Callable[[], list[str]]) -> None:
    cluster = Cluster(form=False)
    watched = Watched(cluster, 1)
    watched.now = 5.0
    watched.status_log.log_changes(status_of(cluster, 1), [2])
    assert logged() == [
        "the cluster has not formed yet: no connection to node 3. All members must run for the first start"
    ]


def test_a_refused_node_and_a_node_without_a_cluster_log_the_reason(logged: Callable[[], list[str]]) -> None:
    cluster = Cluster(form=False)
    watched = Watched(cluster, 2)
    watched.now = 5.0
    cluster.nodes[2].replica.refused(1, "its directory was replaced", removed=False)
    watched.status_log.log_changes(status_of(cluster, 2), [1, 3])
    assert logged() == ["the cluster refuses this node: its directory was replaced"]
    config = cluster.config(1)
    alone = StatusLog(
        type(config)(
            node=config.node,
            client=config.client,
            peer=config.peer,
            http=config.http,
            cluster=ClusterConfig(id="test"),
        ),
        clock=lambda: watched.now,
    )
    watched.now = 50.0
    alone.log_changes(msgspec.structs.replace(status_of(cluster, 1)), [])
    assert logged() == [
        "this node belongs to no cluster and serves no clients. Send it RAFT.CLUSTER INIT to create a "
        "cluster, or RAFT.CLUSTER JOIN host:port to join one"
    ]


def test_changes_of_the_members_are_logged(logged: Callable[[], list[str]]) -> None:
    cluster = Cluster()
    watched = Watched(cluster, 1)
    status = status_of(cluster, 1)
    configuration = status.applied_configuration
    assert configuration is not None
    learner = Member(4, "", "", 104, voter=False)
    planned = msgspec.structs.replace(
        configuration, members=(*configuration.members, learner), planned_voters=(1, 2, 3, 4)
    )
    joint = msgspec.structs.replace(
        planned,
        members=(*configuration.members, msgspec.structs.replace(learner, voter=True)),
        planned_voters=(),
        old_voters=(1, 2, 3),
    )
    for each in (configuration, configuration, planned, joint):
        watched.status_log.log_changes(msgspec.structs.replace(status, applied_configuration=each), [1, 2, 3])
    assert [line for line in logged() if line.startswith("voters")] == [
        "voters: 1, 2, 3; learners: 4; waiting for 4 to catch up",
        "voters: 1, 2, 3, 4; changing the voters from 1, 2, 3 to 1, 2, 3, 4",
    ]


def test_a_new_feature_level_is_logged(logged: Callable[[], list[str]]) -> None:
    cluster = Cluster()
    watched = Watched(cluster, 1)
    status = status_of(cluster, 1)
    for level in (1, 1, 2, 2):
        watched.status_log.log_changes(msgspec.structs.replace(status, level=level), [1, 2, 3])
    assert logged()[1:] == ["the cluster uses feature level 2 now"]


def test_a_peer_with_other_floating_point_functions_is_logged_once(logged: Callable[[], list[str]]) -> None:
    status_log = StatusLog(Cluster().config(1), clock=lambda: 0.0)
    for peer in (introduction(2), introduction(2, arithmetic=7), introduction(3, arithmetic=8)):
        status_log.compare_arithmetic(7, peer)
    status_log.compare_arithmetic(0, introduction(3, arithmetic=8))
    status_log.compare_arithmetic(7, introduction(3, arithmetic=8))
    [line] = logged()
    assert line.startswith("math.sin or other functions return a different last digit on node 3")


def test_an_optional_secret_is_warned_of_again_and_again(logged: Callable[[], list[str]]) -> None:
    cluster = Cluster()
    node_id = cluster.leader().id
    config = cluster.config(node_id)
    config = replace(config, cluster=replace(config.cluster, secret="s" * 16, secret_optional=True))
    times = [0.0]
    status_log = StatusLog(config, clock=lambda: times[-1])
    for now in (1, SECRET_REMIND_S, SECRET_REMIND_S + 1, 2 * SECRET_REMIND_S):
        times.append(now)
        status_log.log_changes(status_of(cluster, node_id), [1, 2, 3])
    assert sum("cluster.secret_optional" in line for line in logged()) == 2
