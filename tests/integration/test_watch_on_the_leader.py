"""A leader that has applied all commits needs no read barrier to know what has happened to an absent key."""

import socket
from collections.abc import Iterator

import pytest

from tests.integration.cluster import Cluster
from tests.integration.ports import LOOPBACK
from tests.integration.wire import Connection


@pytest.fixture
def watcher(steady_cluster: Cluster) -> Iterator[Connection]:
    """A client of the leader that watches the absent key `lock`."""
    with connect(steady_cluster) as stream:
        connection = Connection(stream)
        connection.send("DEL lock done | WATCH lock")
        assert [connection.read() for _ in range(2)][-1] == b"OK"
        yield connection


def connect(cluster: Cluster) -> socket.socket:
    return socket.create_connection((LOOPBACK, cluster.nodes[cluster.leader()].client_port))


@pytest.mark.parametrize("through_follower", [False, True])
@pytest.mark.parametrize("key", ["lock", "other"])
def test_exec_fails_only_if_the_key_came_and_went(steady_cluster, watcher, key, through_follower) -> None:
    node_id = steady_cluster.followers()[0] if through_follower else steady_cluster.leader()
    with steady_cluster.client(node_id) as client:
        client.pipeline(transaction=False).set(key, 1).delete(key).execute()
    watcher.send("MULTI | SET done 1 | EXEC")
    assert [watcher.read() for _ in range(3)][-1] == (None if key == "lock" else [b"OK"])


def test_exec_fails_if_the_key_came_and_went_in_the_entry_of_the_command_before_it(steady_cluster, watcher):
    """The node runs EXEC while it delivers the answers of that entry, which precede its effects."""
    leader = steady_cluster.leader()
    with connect(steady_cluster) as stream:
        other = Connection(stream)
        other.send("PING")
        other.read()
        steady_cluster.pause(leader)
        other.send("SET lock 1 | DEL lock")
        watcher.send("SET before 1 | MULTI | SET done 1 | EXEC")
        steady_cluster.resume(leader)
        assert [watcher.read() for _ in range(4)] == [b"OK", b"OK", b"QUEUED", None]


def test_the_replies_in_front_of_exec_leave_with_its_own(steady_cluster) -> None:
    with connect(steady_cluster) as stream:
        for request in (b"SET done 0\r\n", b"WATCH absent\r\n"):
            stream.sendall(request)
            assert stream.recv(100) == b"+OK\r\n"
        stream.sendall(b"MULTI\r\nSET done 1\r\nEXEC\r\n")
        assert stream.recv(100) == b"+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n"


def test_a_large_flush_through_a_follower_does_not_fail_exec(steady_cluster, watcher) -> None:
    """The log cannot tell what it has deleted, and the follower may reply before the leader commits."""
    with steady_cluster.client(steady_cluster.followers()[0]) as client:
        client.mset(dict.fromkeys(range(2000), 1))
        client.flushdb()
    watcher.send("MULTI | SET done 1 | EXEC")
    assert [watcher.read() for _ in range(3)][-1] == [b"OK"]
