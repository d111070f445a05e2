"""Notices: what the servers of the nodes tell each other. The first byte says which part of the server gets
the notice."""

from collections.abc import Callable
from functools import partial

from respraft.node.interface import BusReceiver
from respraft.raft.message import NodeId


class Bus(BusReceiver):
    """Sends notices, and gives those of other nodes to the part that they are for."""

    def __init__(self, tell: Callable[[NodeId, bytes], None]) -> None:
        """Begin without receivers. `tell` sends data to the server of another node."""
        self._tell = tell
        self._receivers: dict[bytes, BusReceiver] = {}

    def sender(self, topic: bytes) -> Callable[[NodeId, bytes], None]:
        """Return a function that sends data to the same part of another server. `topic` is one byte."""
        return partial(self._send, topic)

    def receive(self, topic: bytes, receiver: BusReceiver) -> None:
        """Give notices of a topic to `receiver`."""
        self._receivers[topic] = receiver

    def link_up(self, peer: NodeId) -> None:
        """See `BusReceiver`."""
        for receiver in self._receivers.values():
            receiver.link_up(peer)

    def link_down(self, peer: NodeId) -> None:
        """See `BusReceiver`."""
        for receiver in self._receivers.values():
            receiver.link_down(peer)

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        """See `BusReceiver`. A topic that is not known here comes from a newer release, and is ignored."""
        receiver = self._receivers.get(data[:1])
        if receiver is not None:
            receiver.on_bus_message(sender, data[1:])

    def _send(self, topic: bytes, to: NodeId, data: bytes) -> None:
        self._tell(to, topic + data)
