"""The bus carries messages between the services of different nodes. They bypass the log, and may be lost.

The first byte of a message is its topic, which says which service gets it.
"""

from collections.abc import Callable
from functools import partial
from typing import TypeAlias

import msgspec

from respraft.node.interface import BusReceiver
from respraft.raft.message import NodeId

Send: TypeAlias = Callable[[NodeId, bytes], None]
"""Sends a bus message to the same service of another node."""


class Bus(BusReceiver):
    def __init__(self, send: Send) -> None:
        self._send = send
        self._receivers: dict[bytes, BusReceiver] = {}

    def sender(self, receiver: type[BusReceiver]) -> Send:
        """Return a function that sends messages with the topic of a class."""
        return partial(self._send_with, receiver.topic)

    def receive(self, *receivers: BusReceiver) -> None:
        """Give each one the messages of its topic."""
        for each in receivers:
            assert len(each.topic) == 1, "a topic is one byte"
            assert each.topic not in self._receivers, f"{self._receivers[each.topic]} has that topic"
            self._receivers[each.topic] = each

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


def decoded[T](decode: Callable[[bytes], T], data: bytes) -> T:
    """Decode a bus message with msgspec. Raises ValueError, as `on_bus_message` must for an invalid one."""
    try:
        return decode(data)
    except msgspec.DecodeError as error:
        raise ValueError(str(error)) from error
