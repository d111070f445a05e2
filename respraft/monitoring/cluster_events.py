"""The recent events of all members, for the status page of each node.

A node tells the others its last events when a link comes up, and whenever there is a new one, at most once in
a period of the status page. The events of a node that has stopped stay on the pages of the others.
"""

from collections.abc import Collection
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from respraft.logs import printable
from respraft.node.interface import BusReceiver
from respraft.raft.message import NodeId
from respraft.runtime.bus import Send
from respraft.status.events import EVENTS_MAX, Event, EventLog

SENT_MAX: Final = 30
"""How many events a node tells the others."""

SENT_CHARACTERS_MAX: Final = 300
"""Longer texts are cut, so that a bus message has less than 64 KiB."""

BUS_MESSAGE_BYTES_MAX: Final = 64 << 10

SAME_MS: Final = 5000
"""If several nodes log the same text within this time, it is one event."""


class ClusterEvent(Event, frozen=True):
    """An event that one or more nodes have logged."""

    nodes: tuple[NodeId, ...]


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Annotated[list[Event], Meta(max_length=SENT_MAX)]).decode


class ClusterEvents(BusReceiver):
    topic = b"e"

    def __init__(self, own: EventLog, send: Send) -> None:
        """Begin without events of other nodes.

        Args:
            own: What this node has logged.
            send: Sends a bus message.
        """
        self._own = own
        self._send_to = send
        self._sent: dict[NodeId, bytes] = {}  # The last bus message to each connected node.
        self._others: dict[NodeId, list[Event]] = {}

    def send(self) -> None:
        """Tell the connected nodes the events of this node, if there are new ones."""
        events = [
            msgspec.structs.replace(event, text=event.text[:SENT_CHARACTERS_MAX])
            for event in self._own.last(SENT_MAX)
        ]
        data = _encode(events)
        for peer, sent in self._sent.items():
            if sent != data:
                self._sent[peer] = data
                self._send_to(peer, data)

    def last(self, node_id: NodeId, members: Collection[NodeId]) -> list[ClusterEvent]:
        """Return the last events of the cluster, the newest one at the end.

        Args:
            node_id: This node.
            members: All members. Events of other nodes are forgotten.
        """
        self._others = {other: events for other, events in self._others.items() if other in members}
        logged = [(event, node_id) for event in self._own.last()]
        logged += [(event, other) for other, events in self._others.items() for event in events]
        merged: dict[tuple[str, str], ClusterEvent] = {}
        events: list[ClusterEvent] = []
        for event, node in sorted(logged, key=lambda each: each[0].time_ms):
            same = merged.get((event.level, event.text))
            if same is None or event.time_ms - same.time_ms > SAME_MS or node in same.nodes:
                nodes: tuple[NodeId, ...] = (node,)
            else:
                events.remove(same)
                nodes = tuple(sorted((*same.nodes, node)))
            new = ClusterEvent(**msgspec.structs.asdict(event), nodes=nodes)
            merged[event.level, event.text] = new
            events.append(new)
        return events[-EVENTS_MAX:]

    # -- BusReceiver ---------------------------------------------------------------------------------

    def link_up(self, peer: NodeId) -> None:
        self._sent[peer] = b""

    def link_down(self, peer: NodeId) -> None:
        self._sent.pop(peer, None)

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        """Take the events of another node."""
        if len(data) > BUS_MESSAGE_BYTES_MAX:
            raise ValueError(f"it has {len(data)} bytes of events")
        try:
            events = _decode(data)
        except msgspec.DecodeError as error:
            raise ValueError(f"it has no valid events: {error}") from error
        self._others[sender] = [msgspec.structs.replace(each, text=printable(each.text)) for each in events]
