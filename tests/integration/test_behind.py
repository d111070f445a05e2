"""A node that is behind the others gives its clients the same guarantees."""

import socket
from collections.abc import Iterator

import pytest

from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.wire import Connection


@pytest.fixture
def connection(steady_cluster: Cluster) -> Iterator[Connection]:
    """A client of the first follower."""
    port = steady_cluster.nodes[steady_cluster.followers()[0]].client_port
    with socket.create_connection((LOOPBACK, port)) as stream:
        yield Connection(stream)


def test_exec_fails_if_an_absent_key_came_and_went(steady_cluster: Cluster, connection: Connection) -> None:
    leader, follower = steady_cluster.leader(), steady_cluster.followers()[0]
    connection.send("WATCH absent | MULTI | SET key 1")
    assert [connection.read() for _ in range(3)] == [b"OK", b"OK", b"QUEUED"]
    steady_cluster.pause(follower)
    with steady_cluster.client(leader) as client:
        client.set("absent", 1)
        client.delete("absent")
    connection.send("EXEC")
    steady_cluster.resume(follower)
    assert connection.read() is None


def test_no_message_overtakes_the_reply_to_exec(steady_cluster: Cluster, connection: Connection) -> None:
    """CLIENT KILL waits for a stalled node."""
    leader, other = steady_cluster.leader(), steady_cluster.followers()[1]
    connection.send("MULTI | SUBSCRIBE news | CLIENT KILL ID 999")
    assert [connection.read() for _ in range(3)] == [b"OK", b"QUEUED", b"QUEUED"]
    steady_cluster.pause(other)
    connection.send("EXEC")
    with steady_cluster.client(leader) as client:
        eventually(lambda: client.publish("news", "text"))
    assert connection.read() == [[b"subscribe", b"news", 1], 0]
    assert connection.read() == [b"message", b"news", b"text"]


def test_exec_fails_if_an_absent_key_comes_and_goes_while_exec_is_under_way(
    steady_cluster: Cluster, connection: Connection
) -> None:
    """Two clients count. One holds a lock for the time of its transaction, and the other watches the lock."""
    counted = 0
    with steady_cluster.client(steady_cluster.leader()) as client:
        client.set("count", 0)
        for _ in range(30):
            connection.send("WATCH lock | GET count")
            _, count = connection.read(), int(connection.read())
            connection.send(f"MULTI | SET count {count + 1} | EXEC")
            client.pipeline().set("lock", 1).incr("count").delete("lock").execute()
            replies = [connection.read() for _ in range(3)]
            counted += 1 if replies[-1] is None else 2
            assert client.get("count") == b"%d" % counted


@pytest.mark.quick
def test_trap_11_exec_fails_after_a_write_that_its_node_has_not_applied(
    steady_cluster: Cluster, connection: Connection
) -> None:
    """The follower gets EXEC while its own state still has the watched value."""
    leader, follower = steady_cluster.leader(), steady_cluster.followers()[0]
    connection.send("SET balance 10 | WATCH balance | MULTI | SET balance 9 | SET paid 1")
    assert [connection.read() for _ in range(5)] == [b"OK", b"OK", b"OK", b"QUEUED", b"QUEUED"]
    steady_cluster.pause(follower)
    with steady_cluster.client(leader) as client:
        client.set("balance", 0)
        connection.send("EXEC")
        steady_cluster.resume(follower)
        assert connection.read() is None
        assert client.mget("balance", "paid") == [b"0", None]


def test_trap_11_no_write_comes_between_the_commands_of_a_transaction(
    steady_cluster: Cluster, connection: Connection
) -> None:
    with steady_cluster.client(steady_cluster.leader()) as client:
        connection.send("MULTI | RPUSH order first")
        assert [connection.read() for _ in range(2)] == [b"OK", b"QUEUED"]
        assert client.rpush("order", "other") == 1
        connection.send("RPUSH order second | EXEC")
        assert [connection.read() for _ in range(2)] == [b"QUEUED", [2, 3]]
        assert client.lrange("order", 0, -1) == [b"other", b"first", b"second"]
