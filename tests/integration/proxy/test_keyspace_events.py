"""A proxied subscriber of keyspace notifications outlives real nodes."""

import socket

import pytest

from tests.integration.ports import LOOPBACK
from tests.integration.proxy.harness import ProxyProcess, addresses_of
from tests.integration.proxy.stage import ask
from tests.integration.wire import Connection


def node_of_subscriber(cluster):
    def subscribers(node_id):
        with cluster.client(node_id) as client:
            client.dbsize()  # It has caught up then.
            return client.info("clients")["pubsub_clients"]

    return max(cluster.nodes, key=subscribers)


@pytest.mark.parametrize(
    "lines",
    [
        "SUBSCRIBE news | SUBSCRIBE __keyevent@0__:set | PSUBSCRIBE __key*:expired",
        "MULTI | PSUBSCRIBE * | EXEC",
    ],
)
def test_each_event_comes_once_through_a_kill_a_stop_and_a_hang(make_cluster, lines):
    cluster = make_cluster().start().wait_for_features()
    with (
        ProxyProcess(addresses_of(cluster)) as proxy,
        proxy.wait_usable(3).client() as client,
        socket.create_connection((LOOPBACK, proxy.port), 60) as tcp,
    ):
        subscriber = Connection(tcp)
        ask(subscriber, lines)
        client.config_set("notify-keyspace-events", "E$x")
        for fail in (cluster.kill, cluster.stop, cluster.pause):
            node_id, key = node_of_subscriber(cluster), fail.__name__.encode()
            fail(node_id)
            client.pipeline().set(key, 1, px=1).publish("news", key).execute()
            for channel in (b"__keyevent@0__:set", b"news", b"__keyevent@0__:expired"):
                assert subscriber.read()[-2:] == [channel, key]
            (cluster.resume if fail == cluster.pause else cluster.start)(node_id)
        assert ask(subscriber, "PING") == [[b"pong", b""]]
