"""A node whose disk hangs says so, clients are sent to other nodes, and it comes back by itself."""

import pytest
import redis

from tests.integration.cluster import Cluster, ClusterFactory
from tests.integration.commands import address, respraft
from tests.integration.eventually import eventually
from tests.integration.injection import hanging

pytestmark = pytest.mark.requires_tool("strace")


def is_offered(cluster: Cluster, asked: int, node_id: int) -> bool | None:
    """Tell whether a reply of SENTINEL or CLUSTER names a node. None: there is no leader."""
    questions = ("SENTINEL MASTERS", "SENTINEL REPLICAS mymaster", "CLUSTER SLOTS", "CLUSTER SHARDS")
    port = cluster.nodes[node_id].client_port
    with cluster.client(asked) as client:
        client.response_callbacks.clear()
        try:
            replies = str([client.execute_command(*question.split()) for question in questions])
        except redis.ResponseError, redis.BusyLoadingError:
            return None
    return f"b'{port}'" in replies or f" {port}," in replies


def test_the_others_take_over_from_a_leader_whose_disk_hangs(cluster: Cluster) -> None:
    old = cluster.leader()
    others = cluster.others(old)
    eventually(lambda: is_offered(cluster, others[0], old))
    with hanging(cluster.pid(old)):
        eventually(lambda: all(is_offered(cluster, each, old) is False for each in others))
        with cluster.client(cluster.leader(among=others)) as client:
            assert client.set("key", "value")
    eventually(lambda: all(is_offered(cluster, each, old) for each in others))
    cluster.wait_ready(old)
    with cluster.client(old) as client:
        assert client.get("key") == b"value"


def test_a_flush_that_hangs_makes_a_node_unready(cluster: Cluster) -> None:
    node = cluster.leader()
    [state] = (cluster.nodes[node].data / "state").iterdir()
    with cluster.client(node) as client, hanging(cluster.pid(node), "fsync", state):
        client.set("key", "value")
        flushing = redis.Connection(port=cluster.nodes[node].client_port)
        flushing.send_command("RAFT.SNAPSHOT", "NOW")
        eventually(
            lambda: cluster.http(node, "/readyz") == (503, "its disk hangs: the state cannot be written\n")
        )
        assert cluster.status(node)["stall"] == "state"
        eventually(lambda: cluster.leader() != node and is_offered(cluster, node, node) is False)
        advice = " ".join(respraft("status", address(cluster, node)).stdout.split())
        assert f"The disk of node {node} hangs" in advice
    flushing.disconnect()
    cluster.wait_ready(node)
    eventually(lambda: "works again" in cluster.log_text(node))


def test_a_single_idle_node_notices_that_its_disk_hangs_and_serves_reads(
    make_cluster: ClusterFactory,
) -> None:
    cluster = make_cluster(nodes=1).start().wait_for_features()
    with cluster.client(1) as client:
        client.set("key", "value")
        with hanging(cluster.pid(1)):
            eventually(
                lambda: cluster.http(1, "/readyz") == (503, "its disk hangs: the log cannot be written\n")
            )
            assert client.get("key") == b"value"
        cluster.wait_ready(1)
        assert client.set("key", "other")
