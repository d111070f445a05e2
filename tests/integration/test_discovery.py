"""Clients in Sentinel mode and in Cluster mode find the leader, and follow it when it dies."""

from typing import Any

import pytest
import redis
from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import RedisError
from redis.sentinel import Sentinel

from tests.integration.cluster import STEADY, Cluster, ClusterFactory
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports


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


def test_a_sentinel_port_is_only_a_sentinel(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(settings=STEADY)
    ports = dict(zip(cluster.nodes, free_ports(3), strict=True))
    for node_id, port in ports.items():
        cluster.configure(node_id, client={"sentinel_listen": f"{LOOPBACK}:{port}"})
    leader = cluster.start().leader()
    asked, third = cluster.others(leader)
    with redis.Redis(LOOPBACK, ports[asked], protocol=3, socket_timeout=60) as client:
        assert client.execute_command("ROLE") == [b"sentinel", [b"mymaster", b"test"]]
        assert client.execute_command("HELLO")[b"mode"] == b"sentinel"
        info = client.info()
        assert (info["redis_mode"], info["tcp_port"]) == ("sentinel", ports[asked])
        assert "role" not in info
        for refused in (
            "GET key",
            "SET key value",
            "MULTI",
            "CLUSTER SLOTS",
            "CONFIG GET port",
            "RAFT.STATUS",
        ):
            with pytest.raises(redis.ResponseError, match="unknown command"):
                client.execute_command(refused)

        def sentinels() -> set[int]:
            return {
                int(each[b"port"]) for each in client.execute_command("SENTINEL", "SENTINELS", "mymaster")
            }

        eventually(lambda: sentinels() == {ports[leader], ports[third]})
        master = Sentinel([(LOOPBACK, ports[asked])]).master_for("mymaster")
        assert master.incr("count") == 1
        cluster.kill(leader)
        eventually(lambda: _written(master, "after"))
        eventually(lambda: sentinels() == {ports[third]})


def test_info_role_and_wait_count_the_same_replicas(shared_cluster: Cluster) -> None:
    for node_id in shared_cluster.nodes:
        with shared_cluster.client(node_id, single_connection_client=True) as client:
            eventually(lambda: client.info("replication")["connected_slaves"] == 2)
            eventually(lambda: len(client.execute_command("ROLE")[2]) == 2)
            client.incr("count")
            assert client.wait(2, 0) == 2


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
