"""CONFIG SET on a cluster: what one node is told holds on all of them, through restarts and snapshots."""

import socket
from functools import partial
from typing import Final

import pytest
import redis

from tests.integration.cluster import Cluster, ClusterFactory
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.test_snapshots import CUT_OFTEN, left_behind

NAME: Final = "hash-max-listpack-entries"


def assert_set(cluster: Cluster, node_id: int, value: str) -> None:
    with cluster.client(node_id, decode_responses=True) as client:
        assert client.config_get(NAME) == {NAME: value}


def test_a_replicated_setting_holds_on_every_node(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(settings=CUT_OFTEN).start()
    follower = cluster.followers()[0]
    with cluster.client(follower, decode_responses=True) as client:
        client.config_set(NAME, 3)
    for node_id in cluster.nodes:
        assert_set(cluster, node_id, "3")
    left_behind(cluster, follower)
    with cluster.client(cluster.leader(), decode_responses=True) as client:
        client.config_set(NAME, 1)
        client.hset("h", mapping={"f": 1, "g": 2})
    cluster.start(follower)
    eventually(lambda: "installed a snapshot" in cluster.log_text(follower))
    assert_set(cluster, follower, "1")
    with cluster.client(follower, decode_responses=True) as client:
        assert client.object("encoding", "h") == "hashtable"
    cluster.kill(*cluster.nodes)
    cluster.start()
    for node_id in cluster.nodes:
        assert_set(cluster, node_id, "1")


def test_keyspace_notifications_are_published_on_every_node(steady_cluster: Cluster) -> None:
    subscribers = []
    for node_id in steady_cluster.nodes:
        subscriber = steady_cluster.client(node_id).pubsub(ignore_subscribe_messages=True)
        subscriber.subscribe("__keyevent@0__:set")
        assert subscriber.get_message(timeout=5.0) is None
        subscribers.append(subscriber)
    with steady_cluster.client(1) as client:
        client.config_set("notify-keyspace-events", "KEA")
    with steady_cluster.client(2, decode_responses=True) as client:
        assert client.config_get("notify-keyspace-events") == {"notify-keyspace-events": "AKE"}
        client.set("key", "value")
    for subscriber in subscribers:
        message = eventually(partial(subscriber.get_message, timeout=5.0))
        assert (message["channel"], message["data"]) == (b"__keyevent@0__:set", b"key")
        subscriber.close()


def test_settings_of_one_node_change_while_it_runs(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(nodes=1).start()
    address = (LOOPBACK, cluster.nodes[1].client_port)
    subscriber, idle = socket.create_connection(address), socket.create_connection(address)
    with cluster.client(1, decode_responses=True) as client, subscriber, idle:
        subscriber.sendall(b"SUBSCRIBE channel\r\n")
        assert subscriber.recv(1000).startswith(b"*3\r\n$9\r\nsubscribe\r\n")
        client.config_set("maxclients", 3)
        with pytest.raises(redis.ConnectionError, match="max number of clients reached"):
            cluster.client(1).ping()
        client.config_set("timeout", 1)
        assert idle.recv(1) == b""
        # Subscribers wait for others, so they are not idle.
        with cluster.client(1) as publisher:
            assert publisher.publish("channel", "text") == 1


def test_config_rewrite_keeps_the_settings_of_a_node_and_the_comments(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(nodes=1).start()
    file = cluster.nodes[1].directory / "respraft.toml"
    file.write_text("# the first node\n" + file.read_text("utf-8"), "utf-8")
    with cluster.client(1) as client:
        client.config_set("maxclients", 123)
        client.config_set("notify-keyspace-events", "KEA")
        client.config_set("client-output-buffer-limit", "pubsub 3 2 1")
        client.config_rewrite()
    cluster.kill(1)
    cluster.start()
    with cluster.client(1, decode_responses=True) as client:
        assert client.config_get("maxclients") == {"maxclients": "123"}
        assert client.config_get("notify-keyspace-events") == {"notify-keyspace-events": "AKE"}
        assert client.config_get("client-output*")["client-output-buffer-limit"].endswith("pubsub 3 2 1")
    assert file.read_text("utf-8").startswith("# the first node\n")


def test_a_small_row_cache_evicts_rows_and_changes_no_reply(make_cluster: ClusterFactory) -> None:
    storage = {"row_cache_bytes": 64 << 10, "state_write_buffer_bytes": 1 << 20}
    values = {b"%d" % number: b"%4000d" % number for number in range(200)}
    cluster = make_cluster(nodes=1, settings={"storage": storage}).start()
    with cluster.client(1) as client:
        client.mset(values)
    cluster.stop(1)
    with cluster.start().client(1) as client:
        assert {key: client.get(key) for key in values} == values
        assert client.info("stats")["row_cache_evicted_bytes"] > 500_000
