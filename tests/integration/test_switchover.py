"""A transfer or a stop of the leader doubles no write of a client that does what go-redis does."""

import select
import socket
from contextlib import ExitStack, closing

import pytest

from tests.integration import wire
from tests.integration.cluster import STEADY, merged
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports
from tests.integration.proxy.harness import ProxyProcess, addresses_of
from tests.integration.transfers import connect_to, transfer


@pytest.mark.parametrize("command", ["RAFT.TRANSFER_LEADER", "SHUTDOWN", "RAFT.NODE DEMOTE {}"])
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
        operator.sendall(command.format(leader).encode() + b"\r\n")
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


@pytest.mark.parametrize("at_sentinel", [False, True])
@pytest.mark.parametrize(
    "greeting",
    ["PING", "HELLO 3 | CLIENT SETINFO lib-name Lettuce | CLIENT SETINFO lib-ver 6.5.5.RELEASE/cb02888"],
)
def test_the_pattern_of_lettuce_turns_on_the_hold(make_cluster, greeting, at_sentinel):
    """This is all that it sends after a reconnect."""
    cluster, [port] = make_cluster(settings=STEADY), free_ports(1)
    cluster.configure(1, client={"sentinel_listen": f"{LOOPBACK}:{port}"})
    cluster.start().wait_for_features()
    with closing(connect_to(port if at_sentinel else cluster.nodes[1].client_port)) as events:
        subscribe(events, f"{greeting} | PSUBSCRIBE *")
        assert transfer(cluster).was_long
        assert events.read()[:3] == [b"pmessage", b"*", b"+switch-master"]


def test_the_patterns_of_applications_do_not_turn_on_the_hold(steady_cluster):
    cluster = steady_cluster.wait_for_features()
    with ExitStack() as stack:
        proxy = stack.enter_context(ProxyProcess(addresses_of(cluster))).wait_usable(3)
        for port, line in (
            (cluster.nodes[1].client_port, "psubscribe *"),
            (proxy.port, "PSUBSCRIBE *"),
            (proxy.port, "SUBSCRIBE +switch-master"),
        ):
            subscribe(stack.enter_context(closing(connect_to(port))), line)
        client = stack.enter_context(cluster.client(2))
        messages = stack.enter_context(client.pubsub())
        messages.psubscribe("*")
        assert messages.get_message(timeout=wire.TIMEOUT_S)["type"] == "psubscribe"
        key = transfer(cluster).key
        eventually(lambda: client.get(key) == b"1", 10, what="the write of the client that has closed")


@pytest.mark.parametrize("is_proxied", [True, False], ids=["the proxy", "standalone"])
def test_a_plain_redis_announces_a_new_leader_only_to_those_who_name_the_event(make_cluster, is_proxied):
    cluster = make_cluster(settings=merged(STEADY, {"client": {"standalone": not is_proxied}}))
    cluster.start().wait_for_features()
    with ExitStack() as stack:
        port = cluster.nodes[1].client_port
        if is_proxied:
            port = stack.enter_context(ProxyProcess(addresses_of(cluster))).wait_usable(3).port
        events = stack.enter_context(closing(connect_to(port)))
        subscribe(events, "PSUBSCRIBE * | PSUBSCRIBE *switch* | SUBSCRIBE +switch-master")
        transfer(cluster)
        announced = sorted(events.read()[:2] for _ in range(4))  # The master has two names.
        assert announced == [[b"message", b"+switch-master"]] * 2 + [[b"pmessage", b"*switch*"]] * 2
        with cluster.client(1) as client:
            client.publish("+switch-master", "of an application")
        assert [events.read()[-1] for _ in range(3)] == [b"of an application"] * 3


def subscribe(connection, pipeline):
    connection.send(pipeline)
    assert [connection.read() for _ in pipeline.split(" | ")][-1][0].endswith(b"subscribe")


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
