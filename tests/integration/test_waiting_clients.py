"""What blocked clients, subscribers and other clients see of a node that stops or is cut off."""

import os
import signal
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Final

import pytest

from tests.integration import wire
from tests.integration.cluster import Cluster, ClusterFactory
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK

CLOSED: Final = "the connection is closed"

BLOCKING: Final = (
    "BLPOP jobs 0",
    "BRPOP jobs 600",
    "BLMOVE jobs taken LEFT LEFT 0",
    "BZPOPMIN ranked 0",
    "XREAD BLOCK 0 STREAMS events $",
    "XREADGROUP GROUP workers me BLOCK 0 STREAMS events >",
)
SUBSCRIBING: Final = ("SUBSCRIBE news", "PSUBSCRIBE n*", "SSUBSCRIBE news", "RAFT.WATCH config")

Send = Callable[[Cluster, int, str], wire.Connection]


@pytest.fixture
def send() -> Iterator[Send]:
    """Return a function that sends commands to a node on a new connection."""
    with ExitStack() as stack:

        def connect(cluster: Cluster, node_id: int, commands: str) -> wire.Connection:
            stream = socket.create_connection((LOOPBACK, cluster.nodes[node_id].client_port))
            connection = wire.Connection(stack.enter_context(stream))
            connection.send(commands)
            return connection

        yield connect


def waiting(send: Send, cluster: Cluster, node_id: int) -> list[wire.Connection]:
    """Return a client of each kind that waits."""
    with cluster.client(node_id) as client:
        client.xgroup_create("events", "workers", mkstream=True)
        subscribers = [send(cluster, node_id, command) for command in SUBSCRIBING]
        assert all(isinstance(each.read(), list) for each in subscribers)
        blocked = [send(cluster, node_id, command) for command in BLOCKING]
        eventually(lambda: client.info("clients")["blocked_clients"] == len(blocked))
    return subscribers + blocked


def last_word(connection: wire.Connection) -> object:
    """Read past the position that a stopping node tells a client of RAFT.WATCH."""
    reply = connection.read()
    return connection.read() if isinstance(reply, list) and reply[::2] == [b"change", []] else reply


@pytest.mark.quick
def test_a_stopping_node_answers_a_whole_pipeline_and_closes_waiting_clients(
    make_cluster: ClusterFactory, send: Send
) -> None:
    cluster = make_cluster(nodes=1).start()
    clients = waiting(send, cluster, 1)
    # A local command ends a group, so most of the pipeline is not in flight when the node stops.
    pipeline = send(cluster, 1, "SHUTDOWN" + " | INCR count | SELECT 0" * 10 + " | BLPOP jobs 0 | INCR count")
    assert [pipeline.read() for _ in range(20)][::2] == list(range(1, 11))
    assert {last_word(each) for each in (pipeline, *clients)} == {CLOSED}
    assert cluster.wait(1) == 0


def test_a_draining_leader_hands_over_turns_unready_and_serves_until_a_second_signal(
    make_cluster: ClusterFactory, send: Send
) -> None:
    cluster = make_cluster(settings={"node": {"drain_ms": 600_000}}).start()
    leader = cluster.leader()
    worker = send(cluster, leader, "BLPOP jobs 0 | BLPOP jobs 0")
    os.kill(cluster.pid(leader), signal.SIGTERM)
    eventually(lambda: cluster.http(leader, "/readyz")[0] == 503)
    assert cluster.leader() != leader
    assert send(cluster, leader, "RPUSH jobs one").read() == 1
    assert worker.read() == [b"jobs", b"one"]
    assert cluster.stop(leader) == 0
    assert worker.read() == CLOSED


def test_a_node_ends_by_itself_after_its_drain_time(make_cluster: ClusterFactory, send: Send) -> None:
    cluster = make_cluster(nodes=1, settings={"node": {"drain_ms": 200}}).start()
    clients = waiting(send, cluster, 1)
    assert cluster.stop(1) == 0
    assert {last_word(each) for each in clients} == {CLOSED}


def test_a_node_that_is_cut_off_closes_waiting_clients_and_takes_none_until_it_is_back(
    make_cluster: ClusterFactory, send: Send
) -> None:
    cluster = make_cluster(settings={"client": {"park_ms": 500, "request_timeout_ms": 20_000}}).start()
    node_id = cluster.followers()[0]
    clients = [*waiting(send, cluster, node_id), send(cluster, node_id, "WAIT 3 0")]
    other = send(cluster, node_id, "PING")
    assert other.read() == b"PONG"
    for each in cluster.others(node_id):
        cluster.pause(each)
    clients.append(send(cluster, node_id, "BLPOP jobs 0.01"))
    assert {each.read() for each in clients} == {CLOSED}
    assert {send(cluster, node_id, command).read() for command in BLOCKING + SUBSCRIBING} == {CLOSED}
    other.send("SET key value")
    assert other.read().startswith("error: CLUSTERDOWN")

    for each in cluster.others(node_id):
        cluster.resume(each)
    cluster.wait_ready(node_id)
    assert send(cluster, node_id, "SUBSCRIBE news").read() == [b"subscribe", b"news", 1]
