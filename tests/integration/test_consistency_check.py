"""Nodes compare their data. A node whose data differs from that of the majority gets the right data."""

from typing import Final

import pytest
import redis

from respraft.keyspace.rows.record import RECORDS
from respraft.storage.state import RocksStateStore
from respraft.storage.state_directory import mark_wrong
from tests.integration.cluster import Cluster, ClusterFactory
from tests.integration.eventually import eventually

OFTEN: Final = {"storage": {"compare_interval_s": 1}}
NEVER: Final = {"storage": {"compare_interval_s": 0}}


def falsify(cluster: Cluster, node_id: int, key: bytes, old: bytes, new: bytes) -> None:
    """Change the value of a key on the disk of a node that has stopped."""
    (path,) = (cluster.nodes[node_id].data / "state").iterdir()
    store = RocksStateStore(path, write_buffer_bytes=8 << 20, block_cache_bytes=8 << 20)
    rows = [row for row in store.iterate(RECORDS, RECORDS + b"\xff") if row[0].endswith(key)]
    assert rows, "the node has applied the write"
    store.write({name: value.replace(old, new) for name, value in rows})
    store.close()


@pytest.mark.quick
def test_a_node_with_wrong_data_gets_that_of_the_leader(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(settings=OFTEN).start()
    victim, other = cluster.followers()
    with cluster.client(victim) as client:
        client.set("key", "right")
    with cluster.client(other) as client:
        assert cluster.stop(victim) == 0
        falsify(cluster, victim, b"key", b"right", b"wrong")
        cluster.start(victim)
        eventually(lambda: "this node has copied the data" in cluster.log_text(victim))
        client.set("other", "1")
    with cluster.client(victim) as client:
        assert client.mget("key", "other") == [b"right", b"1"]
    assert "differs from that of the majority" in cluster.log_text(victim)
    assert f"the data of node {victim} differs from that of the majority" in cluster.log_text(other)
    assert cluster.status(victim)["node_id"] == victim
    assert not (cluster.nodes[victim].data / "wrong-state").exists()


def test_a_leader_with_wrong_data_transfers_leadership_first(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(settings=NEVER).start()
    victim = cluster.followers()[0]
    with cluster.client(victim) as client:
        client.set("key", "right")
    assert cluster.stop(victim) == 0
    falsify(cluster, victim, b"key", b"right", b"wrong")
    cluster.configure(victim, **OFTEN)  # So there is a comparison when this node leads.
    cluster.start(victim)
    with cluster.client(victim) as client:
        assert client.get("key") == b"wrong"
        client.execute_command("RAFT.TRANSFER_LEADER", victim)
        eventually(lambda: "this node has copied the data" in cluster.log_text(victim))
        eventually(lambda: client.get("key") == b"right")
    assert cluster.leader() != victim


def test_without_a_majority_nothing_is_replaced(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(settings=OFTEN).start()
    with cluster.client(1) as client:
        client.set("key", "value 1")
    for node_id in cluster.nodes:
        with cluster.client(node_id) as client:
            assert client.get("key") == b"value 1"
    for node_id in cluster.nodes:
        assert cluster.stop(node_id) == 0
        falsify(cluster, node_id, b"key", b"value 1", b"value %d" % node_id)
    cluster.start()
    eventually(lambda: "no majority has the same" in cluster.log_text(1))
    for node_id in cluster.nodes:
        with cluster.client(node_id) as client:
            assert client.get("key") == b"value %d" % node_id
    with cluster.client(1) as client:
        assert client.info("raft")["raft_data_differs"] == "yes"


@pytest.mark.parametrize("leads", [False, True])
def test_the_first_write_that_shows_wrong_data_heals_the_node(make_cluster, leads):
    cluster = make_cluster(settings=NEVER).start()
    victim, other = cluster.followers()
    with cluster.client(victim) as client:
        client.set("key", "right")
    assert cluster.stop(victim) == 0
    falsify(cluster, victim, b"key", b"right", b"wrong")
    cluster.start(victim)
    with cluster.client(other) as client:
        if leads:
            client.execute_command("RAFT.TRANSFER_LEADER", victim)
        client.set("key", "unchanged", nx=True, get=True)
    eventually(lambda: "this node has copied the data" in cluster.log_text(victim))
    with cluster.client(victim) as client:
        assert client.get("key") == b"right"
    assert "this node's fingerprint differs from that of the majority" in cluster.log_text(victim)
    assert f"node {victim}'s fingerprint differs" in cluster.log_text(other)
    assert "respraft_fingerprint_mismatches_total 1.0" in cluster.http(victim, "/metrics")[1]


def test_a_node_that_waits_for_the_right_data_tells_its_clients_why(make_cluster):
    cluster = make_cluster(settings=NEVER).start()
    for node_id in cluster.nodes:
        assert cluster.stop(node_id) == 0
    mark_wrong(cluster.nodes[1].data)
    cluster.launch(1)
    cluster.wait_listening(1)
    with (
        cluster.client(1) as client,
        pytest.raises(redis.BusyLoadingError, match="differs from that of the majority"),
    ):
        client.get("key")
