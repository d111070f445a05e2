"""The bus between the servers of nodes, and what they say of their subscribers."""

import importlib

import msgspec
import pytest

from respraft.node.interface import BusReceiver
from respraft.raft.message import NodeId
from respraft.runtime.bus import Bus
from respraft.server.pubsub import remote_subscribers as module
from respraft.server.pubsub.remote_subscribers import (
    BUS_MESSAGE_BYTES_MAX,
    CHANNEL,
    NAME_BYTES,
    NAME_BYTES_MAX,
    NAMES_MAX,
    PATTERN,
    Name,
    RemoteSubscribers,
)


def pair(names: list[Name]) -> tuple[RemoteSubscribers, list[bytes]]:
    """Return what node 2 knows of a node with subscribers to these names, and the messages that it got."""
    messages: list[bytes] = []
    sender = RemoteSubscribers(
        send=lambda _to, data: messages.append(data),
        count=lambda *_: 1,
        names=lambda: iter(names),
        call_soon=lambda call: call(),
    )
    receiver = RemoteSubscribers(
        send=lambda *_: None, count=lambda *_: 0, names=lambda: iter([]), call_soon=lambda _: None
    )
    sender.link_up(2)
    for data in messages:
        receiver.on_bus_message(1, data)
    return receiver, messages


def test_a_message_gets_to_the_same_part_of_the_other_server() -> None:
    sent: list[tuple[NodeId, bytes]] = []
    bus = Bus(lambda to, data: sent.append((to, data)))
    own = RemoteSubscribers(
        send=bus.sender(RemoteSubscribers),
        count=lambda *_: 0,
        names=lambda: iter([]),
        call_soon=lambda _: None,
    )
    bus.receive(own)
    bus.sender(RemoteSubscribers)(2, b"\x90")
    assert sent == [(2, b"s\x90")]
    bus.on_bus_message(2, sent[0][1])
    with pytest.raises(ValueError, match="truncated"):
        bus.on_bus_message(2, b"s")


def test_a_bus_message_of_a_newer_release_is_ignored() -> None:
    Bus(lambda *_: None).on_bus_message(2, b"?something")


def test_patterns_are_known_as_long_as_a_node_has_subscribers() -> None:
    remote = RemoteSubscribers(
        send=lambda *_: None, count=lambda *_: 0, names=lambda: iter([]), call_soon=lambda _: None
    )

    def tell(sender: NodeId, *changes: tuple[int, bytes, int]) -> None:
        remote.on_bus_message(sender, msgspec.msgpack.encode(changes))

    for peer in (2, 3):
        remote.link_up(peer)
        tell(peer, (PATTERN, b"a*", 1), (PATTERN, b"b*", 1), (PATTERN, b"c*", 1), (CHANNEL, b"a", 1))
    assert remote.receivers(b"a") == 4
    tell(2, (PATTERN, b"a*", 0), (PATTERN, b"b*", 0), (CHANNEL, b"a", 0))
    tell(3, (PATTERN, b"b*", 0))
    assert (set(remote.names(PATTERN)), remote.receivers(b"a")) == ({b"a*", b"c*"}, 2)
    remote.link_down(3)
    assert set(remote.names(PATTERN)) == {b"c*"}
    remote.link_up(2)
    assert set(remote.names(PATTERN)) == set()


def test_long_names_are_told_in_several_messages() -> None:
    names = {b"%d" % number + b"x" * (NAME_BYTES_MAX - 3) for number in range(100)}
    receiver, messages = pair([(CHANNEL, name) for name in [*names, b"x" * (NAME_BYTES_MAX + 1)]])
    assert set(receiver.names(CHANNEL)) == names
    assert max(map(len, messages)) < BUS_MESSAGE_BYTES_MAX


def test_a_node_cannot_fill_the_memory_of_others_with_names(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "NODE_BYTES_MAX", 10 * NAME_BYTES)
    receiver, _ = pair([(CHANNEL, b"%d" % number) for number in range(2 * NAMES_MAX)])
    assert len(list(receiver.names(CHANNEL))) == 10
    receiver.on_bus_message(1, msgspec.msgpack.encode([(CHANNEL, b"0", 0), (CHANNEL, b"new", 1)]))
    assert receiver.count(CHANNEL, b"new") == 1


@pytest.mark.parametrize(
    "changes",
    [
        [(3, b"name", 1)],
        [(-1, b"name", 1)],
        [(CHANNEL, b"name", -1)],
        [(CHANNEL, b"name", 1 << 63)],
        [(CHANNEL, b"name", 1)] * (NAMES_MAX + 1),
        [(PATTERN, b"x" * (NAME_BYTES_MAX + 1), 1)],
    ],
)
def test_numbers_that_no_node_sends_are_refused(changes: list[tuple[int, bytes, int]]) -> None:
    receiver, _ = pair([])
    with pytest.raises(ValueError, match="Expected|pattern"):
        receiver.on_bus_message(1, msgspec.msgpack.encode(changes))


def test_the_topics_that_other_releases_send_stay():
    assert {
        each.topic: each.__name__ for each in receivers(BusReceiver) if vars(each).get("topic")
    }.items() >= {
        b"a": "Announcer",
        b"b": "BadReads",
        b"D": "ConsistencyCheck",
        b"e": "ClusterEvents",
        b"f": "FingerprintCheck",
        b"i": "CommitHints",
        b"l": "RemoteWaiters",
        b"n": "SentinelPorts",
        b"o": "Switchover",
        b"p": "ReplicaWaits",
        b"q": "FanOut",
        b"r": "Reports",
        b"s": "RemoteSubscribers",
        b"u": "Upgrade",
        b"w": "HistoryFetch",
        b"x": "Farewell",
    }.items()


def test_no_topic_has_two_meanings():
    retired = b"d"
    topics = [retired, *[each.topic for each in receivers(BusReceiver) if vars(each).get("topic")]]
    assert sorted(topics) == sorted(set(topics))


def receivers(base):
    importlib.import_module("respraft.library.async_node")  # It imports the assembly, and has services too.
    for each in base.__subclasses__():
        if each.__module__.startswith("respraft."):
            yield from (each, *receivers(each))
