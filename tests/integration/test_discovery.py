"""Clients in Sentinel mode and in Cluster mode find the leader, and follow it when it dies."""

from typing import Any

import pytest
from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import RedisError
from redis.sentinel import Sentinel

from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK


def _written(client: Any, value: str) -> bool:
    try:
        client.set("key", value)
        return bool(client.get("key") == value.encode())
    except RedisError:
        return False


@pytest.mark.quick
def test_a_sentinel_waits_for_the_next_leader(steady_cluster: Cluster) -> None:
    cluster = steady_cluster
    leader = cluster.leader()
    others = cluster.others(leader)
    sentinels = [Sentinel([(LOOPBACK, cluster.nodes[other].client_port)]) for other in others]
    cluster.kill(leader)
    found = {sentinel.discover_master("mymaster") for sentinel in sentinels}
    assert found == {(LOOPBACK, cluster.nodes[cluster.leader()].client_port)}


def test_the_slots_name_the_next_leader_and_no_dead_node(steady_cluster: Cluster) -> None:
    cluster = steady_cluster
    leader = cluster.leader()
    others = cluster.others(leader)
    with cluster.client(others[0]) as client:
        client.ping()
        cluster.kill(leader)
        [[_, _, *nodes]] = client.execute_command("CLUSTER", "SLOTS")
    expected = sorted(others, key=cluster.leader().__ne__)
    assert [node[1] for node in nodes] == [cluster.nodes[each].client_port for each in expected]


def test_clients_follow_the_leader(steady_cluster: Cluster) -> None:
    cluster = steady_cluster
    addresses = [(LOOPBACK, node.client_port) for node in cluster.nodes.values()]
    sentinel = Sentinel(addresses, socket_timeout=5.0)
    master = sentinel.master_for("mymaster", socket_timeout=5.0)
    node: Any = ClusterNode
    clustered = RedisCluster(startup_nodes=[node(*address) for address in addresses], socket_timeout=5.0)
    leader = cluster.leader()
    assert sentinel.discover_master("mymaster") == (LOOPBACK, cluster.nodes[leader].client_port)
    assert len(sentinel.discover_slaves("mymaster")) == 2
    assert _written(master, "one")
    subscriber = cluster.client(next(iter(cluster.others(leader)))).pubsub(ignore_subscribe_messages=True)
    subscriber.subscribe("+switch-master")
    subscriber.get_message(timeout=5.0)
    assert _written(clustered, "two")
    cluster.kill(leader)
    eventually(lambda: _written(master, "three"))
    eventually(lambda: _written(clustered, "four"))
    assert sentinel.discover_master("mymaster") != (LOOPBACK, cluster.nodes[leader].client_port)
    message = eventually(lambda: subscriber.get_message(timeout=5.0))
    old_port, new_port = (cluster.nodes[each].client_port for each in (leader, cluster.leader()))
    assert message["data"] == f"mymaster {LOOPBACK} {old_port} {LOOPBACK} {new_port}".encode()
