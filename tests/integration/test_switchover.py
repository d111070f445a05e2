"""A transfer or a stop of the leader doubles no write of a client that does what go-redis does."""

import select
import socket
from contextlib import ExitStack

import pytest

from tests.integration import wire
from tests.integration.ports import LOOPBACK


@pytest.mark.parametrize("command", ["RAFT.TRANSFER_LEADER", "SHUTDOWN"])
def test_the_writes_that_are_unanswered_at_the_announcement_never_run(steady_cluster, command):
    cluster = steady_cluster.wait_for_features()
    leader, follower = cluster.leader(), cluster.followers()[0]
    with ExitStack() as stack:

        def connect(node_id):
            address = LOOPBACK, cluster.nodes[node_id].client_port
            return stack.enter_context(socket.create_connection(address, wire.TIMEOUT_S))

        events, operator, *writers = connect(follower), *[connect(leader) for _ in range(5)]
        sentinel = wire.Connection(events)
        sentinel.send("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster | DBSIZE | SUBSCRIBE +switch-master")
        assert [sentinel.read() for _ in range(3)][-1][0] == b"subscribe"
        acknowledged, ready = 0, writers
        operator.sendall(command.encode() + b"\r\n")
        while events not in ready:
            for each in ready:
                each.sendall(b"INCR count\r\n")
            ready = select.select([events, *writers], [], [], wire.TIMEOUT_S)[0]
            assert ready, "no reply and no event"
            acknowledged += sum(each.recv(100).startswith(b":") for each in ready if each is not events)
        for each in writers:
            each.close()
        if command == "SHUTDOWN":
            assert cluster.wait(leader) == 0
        else:  # This write is held, too, so the others would have run by its end.
            staying = wire.Connection(operator)
            assert staying.read() == b"OK"
            staying.send("INCR other")
            assert staying.read() == 1
    with cluster.client(follower) as client:
        assert int(client.get("count")) == acknowledged


def test_a_stopping_node_does_not_reset_a_client_that_keeps_sending(make_cluster):
    """Lettuce drops its unread replies when a send fails, and sends their commands again."""
    cluster = make_cluster(nodes=1).start()
    address = LOOPBACK, cluster.nodes[1].client_port
    with (
        socket.create_connection(address, wire.TIMEOUT_S) as client,
        socket.create_connection(address) as other,
    ):
        client.sendall(b"INCR count\r\n")
        assert client.recv(100) == b":1\r\n"
        other.sendall(b"SHUTDOWN\r\n")
        assert client.recv(100) == b""
        for _ in range(3):
            client.sendall(b"INCR count\r\n")
    assert cluster.wait(1) == 0
    with cluster.start().client(1) as client:
        assert client.get("count") == b"1"
