"""In a failover, no later command passes a SUBSCRIBE. The clock is simulated."""

import pytest

from respraft.proxy import wire
from respraft.proxy.subscribers import HOLD_S
from respraft.proxy.wire import Cause
from tests.unit.proxy.test_pauses import Cluster

SUBSCRIBE = b"*2\r\n$9\r\nSUBSCRIBE\r\n$1\r\nc\r\n"
PING, GET = b"PING\r\n", b"GET result\r\n"


def copies(cluster, command):
    return sum(each.endswith(command) for each in cluster.sent)


def answer(client):
    """Let its node answer all that it has got."""
    flags, end = wire.FRAME | wire.SERVED, client._kept.sent
    client.on_frames([((flags, 0, 0, end, end, end, wire.NUMBER_MAX, 0), b"")])


def idle(cluster):
    client = cluster.client(PING)
    answer(client)
    return client


def lose_node(cluster):
    cluster.fields[1]["leader"] = 0
    assert cluster.used_after(0.3) == 2


@pytest.mark.parametrize("verb", [b"SUBSCRIBE", b"subscribe", b"PSUBSCRIBE", b"ssubscribe"])
def test_a_later_command_goes_to_the_next_node_when_the_subscription_is_confirmed(verb):
    cluster, subscribe = Cluster(), b"*2\r\n$%d\r\n%b\r\n$1\r\nc\r\n" % (len(verb), verb)
    reader, subscriber = idle(cluster), idle(cluster)
    subscriber.data_received(subscribe)
    reader.data_received(GET)
    assert (copies(cluster, subscribe), copies(cluster, GET)) == (1, 1)
    lose_node(cluster)
    assert (copies(cluster, subscribe), copies(cluster, GET)) == (2, 1)
    answer(subscriber)
    assert copies(cluster, GET) == 2


@pytest.mark.parametrize("is_linking", [False, True])
def test_the_same_holds_for_a_subscriber_that_was_idle_when_it_lost_its_link(is_linking):
    cluster = Cluster()
    reader, subscriber = idle(cluster), idle(cluster)
    subscriber._unlink()
    if is_linking:
        subscriber.link()
    subscriber.data_received(SUBSCRIBE)
    reader.data_received(GET)
    cluster.used_after(0.05)
    assert (copies(cluster, SUBSCRIBE), copies(cluster, GET)) == (1, 0)
    answer(subscriber)
    assert copies(cluster, GET) == 1


@pytest.mark.parametrize("end", ["time", "subscriber closed", "reader closed"])
def test_a_subscriber_without_an_answer_holds_nobody_for_long(end):
    cluster = Cluster()
    reader, subscribers = idle(cluster), [idle(cluster) for _ in range(3)]
    for each in subscribers:
        each.data_received(SUBSCRIBE)
    reader.data_received(GET)
    lose_node(cluster)
    assert (copies(cluster, SUBSCRIBE), copies(cluster, GET)) == (6, 1)
    if end == "time":
        cluster.used_after(HOLD_S + 0.1)
    elif end == "reader closed":
        reader.peer_closed(is_gone=False)
    else:
        for each in subscribers:
            each.close(Cause.CLIENT)
    assert copies(cluster, GET) == 2


@pytest.mark.parametrize("command", [SUBSCRIBE.replace(b"9\r\n", b"11\r\nUN"), b"INCR subscribers\r\n"])
def test_nothing_waits_for_another_command(command):
    cluster = Cluster()
    reader, other = idle(cluster), idle(cluster)
    other.data_received(command)
    reader.data_received(GET)
    lose_node(cluster)
    assert copies(cluster, GET) == 2
