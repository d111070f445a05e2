"""The bus: messages between the servers of the nodes. They bypass the log, and may be lost.

The first byte of a message is its topic, which says which part of the server gets it.
"""

from collections.abc import Callable
from enum import Enum
from functools import partial
from typing import TypeAlias, TypeVar

import msgspec

from respraft.node.interface import BusReceiver
from respraft.raft.message import NodeId

Send: TypeAlias = Callable[[NodeId, bytes], None]
"""Sends a bus message to the same part of another node's server."""


T = TypeVar("T")


class Topic(bytes, Enum):
    SUBSCRIBERS = b"s"
    APPLIED_INDEX = b"p"
    DIGESTS = b"D"  # Older releases send digests of whole states, with "d".
    FINGERPRINTS = b"f"
    FANOUT = b"q"
    COMMIT_HINTS = b"i"
    REPORTS = b"r"
    EVENTS = b"e"
    SENTINEL_PORTS = b"n"
    ADDRESSES = b"a"
    BAD_READS = b"b"
    UPGRADE = b"u"
    WATCH_HISTORY = b"w"
    SWITCHOVER = b"o"
    WAITERS = b"l"
    FAREWELL = b"x"


class Bus(BusReceiver):
    def __init__(self, send: Send) -> None:
        self._send = send
        self._receivers: dict[bytes, BusReceiver] = {}

    def sender(self, topic: Topic) -> Send:
        """Return a function that sends messages of a topic."""
        return partial(self._send_with, topic.value)

    def receive(self, topic: Topic, receiver: BusReceiver) -> None:
        """Give the messages of a topic to `receiver`."""
        self._receivers[topic.value] = receiver

    def link_up(self, peer: NodeId) -> None:
        for receiver in self._receivers.values():
            receiver.link_up(peer)

    def link_down(self, peer: NodeId) -> None:
        for receiver in self._receivers.values():
            receiver.link_down(peer)

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        """Pass on a message. An unknown topic comes from a newer release, and is ignored."""
        receiver = self._receivers.get(data[:1])
        if receiver is not None:
            receiver.on_bus_message(sender, data[1:])

    def _send_with(self, topic: bytes, to: NodeId, data: bytes) -> None:
        self._send(to, topic + data)


def decoded(decode: Callable[[bytes], T], data: bytes) -> T:
    """Decode a bus message with msgspec. Raises ValueError, as `on_bus_message` must for an invalid one."""
    try:
        return decode(data)
    except msgspec.DecodeError as error:
        raise ValueError(str(error)) from error
