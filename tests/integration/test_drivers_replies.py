"""What drivers learn about a cluster, in the order and the form in which they ask."""

import re
import socket
from contextlib import ExitStack

import pytest

from tests.integration import wire
from tests.integration.cluster import STEADY
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports
from tests.unit.commands.redis_server import REFERENCE, reference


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


@pytest.mark.requires_tool(REFERENCE)
def test_memory_stats_has_the_fields_of_an_empty_redis(shared_cluster, connect):
    with reference(REFERENCE) as redis, redis.connect() as there:
        clients = connect(shared_cluster.nodes[1].client_port), wire.Connection(there)
        ours, theirs = [ask(each, "HELLO 3 | MEMORY STATS")[1].items() for each in clients]
    assert [(name, type(value)) for name, value in ours] == [(name, type(value)) for name, value in theirs]


def test_replicas_and_sentinels_have_the_fields_of_their_kinds(shared_cluster, connect):
    client = connect(shared_cluster.nodes[1].client_port)
    _, replicas, sentinels = ask(client, "HELLO 3 | SENTINEL REPLICAS mymaster | SENTINEL SENTINELS mymaster")
    assert replicas[0].keys() >= {b"master-link-down-time", b"replica-announced"}
    assert sentinels[0].keys() >= {b"last-hello-message", b"voted-leader", b"voted-leader-epoch"}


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


DISCOVERY = (
    "CONFIG GET databases | SENTINEL MASTERS | INFO replication | INFO server | CLUSTER NODES | GET tie"
)


@pytest.mark.parametrize(
    "greeting",
    [
        "CLIENT SETNAME web1(SE.Redis-v2.6.66)",
        "CLIENT SETNAME shop | CLIENT SETINFO lib-name SE.Redis",
        "HELLO 3 SETNAME web1(SE.Redis-v2.8.0)",
        "CLIENT SETINFO lib-name SE.Redis-aspnet-DC | CLIENT SETINFO lib-name other",
    ],
)
def test_stackexchange_redis_finds_only_the_node_that_it_was_given(shared_cluster, connect, greeting):
    for node in shared_cluster.nodes.values():
        *_, masters, replication, server, nodes, _ = ask(
            connect(node.client_port), f"{greeting} | {DISCOVERY}"
        )
        assert masters.startswith("error: ERR unknown command")
        assert b"role:master\r\nconnected_slaves:0\r\n" in replication
        assert b"redis_mode:standalone" in server
        assert nodes == "error: ERR This instance has cluster support disabled"


@pytest.mark.parametrize("library", ["go-redis(,go1.26)", "rueidis", "Lettuce"])
def test_other_drivers_find_a_sentinel_and_a_cluster(shared_cluster, connect, library):
    client = connect(shared_cluster.nodes[1].client_port)
    *_, masters, _, _, nodes, _ = ask(client, f"CLIENT SETINFO lib-name {library} | {DISCOVERY}")
    assert masters[0][:2] == [b"name", b"mymaster"]
    assert b"myself" in nodes


OPENINGS = {
    "client.cluster_replies = false": "HELLO 3 | CLIENT SETINFO LIB-NAME rueidis | CLUSTER SLOTS",
    "client.sentinel_listen": "CLIENT SETINFO LIB-NAME redis-rs | ROLE",
    'client.follower_role = "replica"': "PING | PING | INFO REPLICATION | INFO REPLICATION",
}
HARMLESS = ("CLIENT SETINFO LIB-NAME redis-rs | GET k | ROLE", "PING | GET k | PING | INFO | INFO")


@pytest.mark.parametrize("has_settings", [False, True])
def test_a_node_logs_once_which_setting_a_driver_lacks(make_cluster, connect, has_settings):
    address = f"{LOOPBACK}:{free_ports(1)[0]}"
    settings = {"cluster_replies": False, "sentinel_listen": address, "follower_role": "replica"}
    cluster = make_cluster(nodes=1, settings={"client": settings if has_settings else {}}).start()
    for opening in (*HARMLESS, *OPENINGS.values(), *OPENINGS.values(), DISCOVERY):
        ask(connect(cluster.nodes[1].client_port), opening)
    eventually(lambda: "client.standalone = true" in cluster.log_text(1))
    *lines, _ = [line for line in cluster.log_text(1).splitlines() if "the client at" in line]
    for line, setting in zip(lines, [] if has_settings else OPENINGS, strict=True):
        assert setting in line
