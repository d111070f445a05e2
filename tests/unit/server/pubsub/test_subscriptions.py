"""Subscribers cannot fill the memory of a node, and their patterns cannot make messages slow."""

from collections.abc import Callable, Iterator
from unittest.mock import patch

import pytest

from respraft.engine import patterns
from respraft.engine.effect_types import Message
from respraft.engine.effects import MESSAGE
from respraft.keyspace.revision_clock import PLACE_BITS
from respraft.resp.errors import ReplyError
from respraft.resp.replies import RESP2, Reply, encode
from respraft.runtime.deferred import Deferred
from respraft.runtime.effect_queue import EffectQueue
from respraft.server.pubsub import subscriptions as module
from respraft.server.pubsub.held_messages import START
from respraft.server.pubsub.remote_subscribers import NAME_BYTES_MAX
from respraft.server.pubsub.subscriptions import Subscriptions
from tests.unit.server.commands import fakes
from tests.unit.server.commands.fakes import FakeClient, FakeServer, make_output_limits


@pytest.fixture(autouse=True)
def limits() -> Iterator[None]:
    with (
        patch.object(module, "NAMES_BYTES_MAX", 2 * module.NAME_BYTES + 10),
        patch.object(module, "ALL_NAMES_BYTES_MAX", 3 * module.NAME_BYTES),
        patch.object(patterns, "STEPS_MAX", 3),
    ):
        yield


@pytest.fixture
def much_memory(limits: None) -> Iterator[None]:
    with (
        patch.object(module, "NAMES_BYTES_MAX", 1 << 30),
        patch.object(module, "ALL_NAMES_BYTES_MAX", 1 << 30),
    ):
        yield


def make_subscriptions(steps: list[Callable[[], None]], inherited_index: int = 0) -> Subscriptions:
    """Return subscriptions that add to `steps` what is to run in the next pass of the event loop."""
    return Subscriptions(
        EffectQueue(
            want=lambda _kinds: None,
            call_soon=lambda _call: None,
            first_new_revision=lambda: inherited_index + 1 << 20,
        ),
        make_output_limits(),
        send=lambda _peer, _data: None,
        call_soon=steps.append,
        when_used=lambda _used: None,
        warn=lambda _text: None,
    )


def test_a_client_has_a_limit_and_keeps_what_it_has() -> None:
    server = FakeServer()
    reply = server.wire(b"SUBSCRIBE a b c d")
    assert reply.count(b"subscribe\r\n") == 2
    assert reply.endswith(b"-ERR this connection has too many subscriptions. Subscribe to patterns\r\n")
    server.run(b"UNSUBSCRIBE a")
    assert b"-ERR" not in server.wire(b"SUBSCRIBE b c")


def test_a_node_has_a_limit() -> None:
    subscriptions = FakeServer().subscriptions
    clients = [FakeClient(number) for number in range(3)]
    for client, name in ((clients[0], b"a"), (clients[0], b"b"), (clients[1], b"a")):
        subscriptions.subscribe(client, subscriptions.channels, name)
    with pytest.raises(ReplyError, match="this node has too many subscriptions"):
        subscriptions.subscribe(clients[2], subscriptions.channels, b"a")
    subscriptions.forget(clients[0])
    subscriptions.subscribe(clients[2], subscriptions.channels, b"a")


def test_patterns_that_would_make_each_message_slow_are_refused() -> None:
    subscriptions = FakeServer().subscriptions
    client = FakeClient(1)
    subscriptions.subscribe(client, subscriptions.patterns, b"*123456*")
    for _ in range(2):
        with pytest.raises(ReplyError, match="this node has too many patterns"):
            subscriptions.subscribe(client, subscriptions.patterns, b"*12345*")
    subscriptions.unsubscribe(client, subscriptions.patterns, b"*123456*")
    subscriptions.subscribe(client, subscriptions.patterns, b"*12345*")


def test_a_client_with_many_subscriptions_leaves_in_steps() -> None:
    steps: list[Callable[[], None]] = []
    subscriptions = make_subscriptions(steps)
    client = FakeClient(1)
    with patch.object(module, "NAMES_BYTES_MAX", 1 << 20), patch.object(module, "NAMES_AT_ONCE", 2):
        for name in (b"a", b"b", b"c"):
            subscriptions.subscribe(client, subscriptions.channels, name)
        subscriptions.disconnected(client)
        assert subscriptions.channels.of(client) == [b"c"]
        while steps:
            steps.pop()()
    assert not subscriptions.has(client)


class Listener(FakeClient):
    """A client that keeps its messages."""

    pushed = b""

    def push(self, data: bytes) -> None:
        self.pushed += data


def test_messages_for_patterns_come_later_if_the_patterns_take_long() -> None:
    steps: list[Callable[[], None]] = []
    subscriptions = make_subscriptions(steps)
    client = Listener(1)
    subscriptions.subscribe(client, subscriptions.patterns, b"a?")
    subscriptions.subscribe(client, subscriptions.channels, b"ab")
    with patch.object(module, "COMPARED_AT_ONCE", 1):
        subscriptions.publish([(MESSAGE, b"ab", START, b"text %d" % number) for number in range(3)])
        assert client.pushed.count(b"\r\nmessage") == 3
        assert client.pushed.count(b"\r\npmessage") == 1
        assert subscriptions.receivers(MESSAGE, b"ab") == 2
        assert subscriptions.receivers(MESSAGE, b"ab") == 1, "the pattern is not compared again in this pass"
        while steps:
            steps.pop()()
        assert subscriptions.receivers(MESSAGE, b"ab") == 2
    late = client.pushed.split(b"pmessage")[1:]
    assert [b"text %d" % number in message for number, message in enumerate(late)] == [True] * 3


def test_messages_from_before_a_restart_are_not_sent_again() -> None:
    subscriptions, client = make_subscriptions([], inherited_index=7), Listener(1)
    subscriptions.subscribe(client, subscriptions.channels, b"news")
    subscriptions.on_effects(
        [Message(MESSAGE, b"news", b"%d" % index, index << PLACE_BITS) for index in (7, 8)]
    )
    assert client.pushed == encode([b"message", b"news", b"8"], RESP2)


class Deaf(FakeClient):
    """A client that reads nothing."""

    writes = 0

    def push(self, data: bytes) -> None:
        self.output_bytes += len(data)
        self.writes += 1


def test_many_short_messages_need_few_writes() -> None:
    subscriptions, client = make_subscriptions([]), Deaf(1)
    subscriptions.subscribe(client, subscriptions.patterns, b"*")
    subscriptions.publish([(MESSAGE, b"news", START, bytes(module.JOINED_BYTES_MAX // 200))] * 500)
    assert client.writes == 3


@pytest.mark.usefixtures("much_memory")
def test_a_long_message_is_not_copied_for_each_pattern() -> None:
    subscriptions, client, text = make_subscriptions([]), Deaf(1), bytes(20 << 20)
    for pattern in (b"*", b"a*", b"ab*", b"ab"):
        subscriptions.subscribe(client, subscriptions.patterns, pattern)
    subscriptions.publish([(MESSAGE, b"ab", START, text)])
    assert client.closes
    assert client.output_bytes // len(text) == 2, "the second message is above the limit"


def test_subscribers_to_patterns_are_disconnected_if_too_many_messages_wait() -> None:
    subscriptions = make_subscriptions([])
    to_patterns, to_channels = Listener(1), Listener(2)
    subscriptions.subscribe(to_patterns, subscriptions.patterns, b"a?")
    subscriptions.subscribe(to_channels, subscriptions.channels, b"ab")
    with patch.object(module, "COMPARED_AT_ONCE", 1), patch.object(module, "LATE_BYTES_MAX", 1000):
        subscriptions.publish([(MESSAGE, b"ab", START, b"x" * 100)] * 5)
    assert to_patterns.closes and not to_channels.closes
    assert to_channels.pushed.count(b"x" * 100) == 5


@pytest.mark.usefixtures("much_memory")
def test_a_long_list_of_channels_is_made_in_portions() -> None:
    server = FakeServer()
    names = [b"channel:%d" % number for number in range(2 * module.NAMES_AT_ONCE)]
    for name in names:
        server.subscriptions.subscribe(server.clients[0], server.subscriptions.channels, name)
    replies = [server.run(b"PUBSUB CHANNELS"), server.run(b"PUBSUB CHANNELS *:7")]
    assert server.run_turns() > 1
    found = [encode(reply.reply, RESP2) for reply in replies if isinstance(reply, Deferred)]
    assert found[0].startswith(b"*%d\r\n" % len(names)) and all(name in found[0] for name in names)
    assert found[1] == b"*1\r\n$9\r\nchannel:7\r\n"


@pytest.mark.parametrize("command", [b"UNSUBSCRIBE", b"RESET"])
@pytest.mark.usefixtures("much_memory")
def test_a_client_ends_many_subscriptions_in_portions(command: bytes) -> None:
    server = FakeServer()
    client = Listener(1)
    server.clients[0] = client
    for number in range(2 * module.NAMES_AT_ONCE + 1):
        server.subscriptions.subscribe(client, server.subscriptions.channels, b"%d" % number)
    reply = server.run(command)
    assert isinstance(reply, Deferred)
    confirmed: list[Reply] = []
    reply.when_resolved(confirmed.append)
    assert not confirmed
    server.run_turns()
    assert confirmed and not server.subscriptions.has(client)
    if command == b"UNSUBSCRIBE":
        assert client.pushed.startswith(b"*3\r\n$11\r\nunsubscribe\r\n$1\r\n0\r\n:2000\r\n")
        assert client.pushed.endswith(b"$4\r\n2000\r\n:0\r\n")


@pytest.mark.usefixtures("much_memory")
def test_a_client_that_connects_again_subscribes_to_all_its_channels_at_once() -> None:
    server = FakeServer()
    client = Listener(1)
    server.clients[0] = client
    names = [b"%d" % number for number in range(2 * module.NAMES_AT_ONCE + 1)]
    channels = server.subscriptions.channels
    for command, left in ((b"SUBSCRIBE", len(names)), (b"UNSUBSCRIBE", 0)):
        reply = server.run_words([command, *names])
        assert isinstance(reply, Deferred)
        confirmed: list[Reply] = []
        reply.when_resolved(confirmed.append)
        assert not confirmed
        server.run_turns()
        assert confirmed
        assert channels.count(client) == left
        assert client.pushed.endswith(b"$4\r\n2000\r\n:%d\r\n" % left)


@pytest.mark.usefixtures("much_memory")
def test_many_subscriptions_end_with_the_connection() -> None:
    server = FakeServer()
    client = Listener(1)
    server.clients[0] = client
    server.run_words([b"SUBSCRIBE", *[b"%d" % number for number in range(2 * module.NAMES_AT_ONCE)]])
    client.connected = False
    server.run_turns()
    assert not server.subscriptions.has(client)


@pytest.mark.parametrize("size", [NAME_BYTES_MAX, NAME_BYTES_MAX + 1, 1 << 20])
@pytest.mark.usefixtures("much_memory")
def test_other_nodes_count_the_subscribers_of_a_long_channel(size: int) -> None:
    there, name = fakes.make_subscriptions(), b"n" * size
    here = fakes.make_subscriptions(lambda _peer, data: there.remote.on_bus_message(1, data))
    here.remote.link_up(2)
    here.subscribe("client", here.channels, name)
    here.remote.tell_changes()
    assert [there.receivers(MESSAGE, each) for each in (name, name[:-1] + b"x")] == [1, 0]
    assert set(there.names_of_all(there.channels)) <= {name}
    here.unsubscribe("client", here.channels, name)
    here.remote.tell_changes()
    assert there.receivers(MESSAGE, name) == there.remote.names_total == 0
