"""What drivers learn about a cluster, in the order and the form in which they ask."""

import re
import socket
from contextlib import ExitStack

import pytest

from tests.integration import wire
from tests.integration.cluster import STEADY
from tests.integration.ports import LOOPBACK, free_ports


@pytest.fixture
def connect():
    with ExitStack() as stack:
        yield lambda port: wire.Connection(stack.enter_context(socket.create_connection((LOOPBACK, port))))


def ask(connection, pipeline):
    connection.send(pipeline)
    return [connection.read() for _ in pipeline.split(" | ")]


def test_the_slow_write_of_a_client_of_another_node_has_a_host_and_a_port(shared_cluster, connect):
    one, other = [connect(shared_cluster.nodes[each].client_port) for each in (1, 2)]
    ask(other, "CONFIG SET slowlog-log-slower-than 0")
    ask(one, "SET k v")
    _, entries, _ = ask(other, "GET k | SLOWLOG GET 100 | CONFIG SET slowlog-log-slower-than 10000")
    assert [entry[4] for entry in entries if entry[3][0] == b"SET"] == [b"?:0"]
    assert all(re.fullmatch(rb".+:\d+", entry[4]) for entry in entries)


def test_the_sentinel_port_carries_only_the_events_of_sentinel(make_cluster, connect):
    cluster, [port] = make_cluster(settings=STEADY), free_ports(1)
    cluster.configure(1, client={"sentinel_listen": f"{LOOPBACK}:{port}"})
    old = cluster.start().wait_for_features().nodes[cluster.leader()].client_port
    events, client = connect(port), connect(cluster.nodes[1].client_port)
    ask(client, "CONFIG SET notify-keyspace-events KEA")
    ask(events, "HELLO 3 | CLIENT TRACKING ON BCAST | PSUBSCRIBE * | PSUBSCRIBE o* | SUBSCRIBE orders")
    assert ask(events, "SUBSCRIBE +switch-master") == [[b"subscribe", b"+switch-master", 4]]
    assert ask(client, "PUBLISH orders a | PUBLISH +switch-master b | INCR k") == [0, 0, 1]
    assert ask(client, "PUBSUB NUMPAT | PUBSUB CHANNELS | RAFT.TRANSFER_LEADER") == [0, [], b"OK"]
    addresses = f"{LOOPBACK} {old} {LOOPBACK} {cluster.nodes[cluster.leader()].client_port}"
    assert [events.read() for _ in range(4)] == [
        [*start, b"+switch-master", f"{name} {addresses}".encode()]
        for start in ([b"pmessage", b"*"], [b"message"])
        for name in ("mymaster", "test")
    ]
    assert ask(events, "PUNSUBSCRIBE * | RESET") == [[b"punsubscribe", b"*", 3], b"RESET"]
