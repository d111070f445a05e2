"""The Sentinel ports of the other nodes. A node that has one tells its peers every second."""

import struct
from typing import Final

from respraft.config import parse_address
from respraft.node.interface import BusReceiver
from respraft.raft.message import NodeId
from respraft.runtime.bus import Send

_PORT: Final = struct.Struct("<H")


class SentinelPorts(BusReceiver):
    topic = b"n"

    def __init__(self, own_address: str, send: Send, announced_port: int = 0) -> None:
        """Take `client.sentinel_listen`, a sender of bus messages, and `client.sentinel_announce_port`."""
        self.by_node: Final[dict[NodeId, int]] = {}
        """Of the connected nodes that have one."""
        self._own = _PORT.pack(announced_port or parse_address(own_address)[1]) if own_address else b""
        self._send_to = send
        self._linked: set[NodeId] = set()

    def tick(self) -> None:
        """Tell the port again. A peer ignores a node that it does not know as a member yet."""
        if self._own:
            for peer in list(self._linked):
                self._send_to(peer, self._own)

    def link_up(self, peer: NodeId) -> None:
        self._linked.add(peer)
        self.tick()

    def link_down(self, peer: NodeId) -> None:
        self._linked.discard(peer)
        self.by_node.pop(peer, None)

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        """Take the port of another node."""
        if len(data) != _PORT.size:
            raise ValueError("it has no port")
        [self.by_node[sender]] = _PORT.unpack(data)
