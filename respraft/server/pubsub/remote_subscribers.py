"""What the servers of the cluster tell each other: how many subscribers they have.

PUBLISH and PUBSUB count the subscribers of all nodes. Each node tells the others how many it has for a
channel or a pattern, whenever that changes, and everything when a link comes up. The numbers are not exact
while they change.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from hashlib import sha256
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from respraft.engine.parsing.glob import PATTERN_BYTES_MAX
from respraft.engine.patterns import Patterns
from respraft.node.interface import BusReceiver
from respraft.raft.message import Count, NodeId
from respraft.resp.errors import ReplyError
from respraft.runtime.bus import Send, decoded

CHANNEL: Final = 0
PATTERN: Final = 1
SHARD_CHANNEL: Final = 2

NAMES_MAX: Final = 1000
"""Names in one bus message, so that it stays short."""

BUS_MESSAGE_BYTES_MAX: Final = 256 << 10
"""Longer bus messages are not read. To compile the patterns of a bus message takes 0.3 s at worst."""

NAME_BYTES_MAX: Final = PATTERN_BYTES_MAX
"""Of a longer name, nodes tell each other the beginning and a hash. So they can count it, but not list it."""

NAME_BYTES: Final = 250
"""Memory for a name of another node, besides its text."""

NODE_BYTES_MAX: Final = 256 << 20
"""Memory for the names of one other node. It is enough for a million. Further names are not counted."""

Name = tuple[int, bytes]
"""CHANNEL, PATTERN or SHARD_CHANNEL, and the channel or pattern."""

Change = tuple[Annotated[int, Meta(ge=CHANNEL, le=SHARD_CHANNEL)], bytes, Count]
"""Such a name and its number of subscribers."""

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Annotated[list[Change], Meta(max_length=NAMES_MAX)]).decode


class _Names:
    """The names that one other node has told."""

    def __init__(self) -> None:
        self.counts: dict[Name, int] = {}
        self.bytes = 0
        # Twice as many as clients can subscribe to, because a node may tell new patterns before it tells
        # which ones have ended.
        self.patterns = Patterns(share=2)


class RemoteSubscribers(BusReceiver):
    """The subscribers of the other nodes."""

    topic = b"s"

    def __init__(
        self,
        *,
        send: Send,
        count: Callable[[int, bytes], int],
        names: Callable[[], Iterator[Name]],
        call_soon: Callable[[Callable[[], None]], object],
    ) -> None:
        """Begin without other nodes.

        Args:
            send: Sends a bus message.
            count: Returns how many subscribers this node has for a name.
            names: Yields the names that have subscribers here. They may change meanwhile.
            call_soon: Runs a function at the end of this pass of the event loop.
        """
        self._send_to = send
        self._count = count
        self._names = names
        self._call_soon = call_soon
        self._nodes: dict[NodeId, _Names] = {}
        self._changed: dict[Name, None] = {}
        self.names_total = 0
        """How many names of all kinds the other nodes have told."""
        self.changes = 0
        """Grows when a number changes, here or on another node."""

    def changed(self, kind: int, name: bytes) -> None:
        """Tell the others at the end of this pass that the number of subscribers has changed."""
        if not self._changed:
            self._call_soon(self.tell_changes)
        self._changed[kind, name] = None
        self.changes += 1

    def tell_changes(self) -> None:
        """Tell the others now which numbers have changed."""
        if self._changed:
            changed, self._changed = self._changed, {}
            for portion in _portions(changed):
                self._send(self._nodes, portion)

    def link_up(self, peer: NodeId) -> None:
        """Tell a node everything."""
        self.link_down(peer)
        node = self._nodes[peer] = _Names()
        self._tell_all(peer, node, _portions(self._names()))

    def _tell_all(self, peer: NodeId, node: _Names, portions: Iterator[list[Name]]) -> None:
        """Send one bus message in each pass, because there may be a million names."""
        portion = next(portions, None)
        if portion is not None and self._nodes.get(peer) is node:
            self._send([peer], portion)
            self._call_soon(partial(self._tell_all, peer, node, portions))

    def link_down(self, peer: NodeId) -> None:
        """Forget the subscribers of a node. It tells them again when the link comes back."""
        if peer in self._nodes:
            self.names_total -= len(self._nodes.pop(peer).counts)
            self.changes += 1

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        """Take the numbers that a node tells. Raises ValueError if it makes no sense."""
        if len(data) > BUS_MESSAGE_BYTES_MAX:
            return
        changes = decoded(_decode, data)
        node = self._nodes.setdefault(sender, _Names())
        self.changes += 1
        for kind, name, number in changes:
            if not number:
                self._remove(node, kind, name)
            elif (kind, name) in node.counts:
                node.counts[kind, name] = number
            elif node.bytes < NODE_BYTES_MAX:
                self._add(node, kind, name, number)

    def count(self, kind: int, name: bytes) -> int:
        """Return how many subscribers the other nodes have for a name."""
        name = _as_told(name)
        return sum([node.counts.get((kind, name), 0) for node in self._nodes.values()])

    @property
    def steps(self) -> int:
        """How many steps `receivers` has taken to compare channels with patterns (`Patterns.steps`)."""
        return sum([node.patterns.steps for node in self._nodes.values()])

    @property
    def patterns_total(self) -> int:
        """How many patterns the other nodes have told."""
        return sum([len(node.patterns) for node in self._nodes.values()])

    def receivers(self, channel: bytes) -> int:
        """Return how many subscriptions of the other nodes get a message."""
        return self.count(CHANNEL, channel) + sum(
            [
                node.counts[PATTERN, pattern]
                for node in self._nodes.values()
                for pattern in node.patterns.matching(channel)
            ]
        )

    def names(self, kind: int) -> Iterator[bytes]:
        """Yield the names of a kind that have subscribers on other nodes, once for each node. They may change
        meanwhile."""
        for node in list(self._nodes.values()):
            if kind == PATTERN:
                yield from list(node.patterns)
            else:
                yield from (
                    name for each, name in list(node.counts) if each == kind and len(name) <= NAME_BYTES_MAX
                )

    def _add(self, node: _Names, kind: int, name: bytes, number: int) -> None:
        if kind == PATTERN:
            if len(name) > PATTERN_BYTES_MAX:
                raise ValueError("a pattern that no client can subscribe to")
            try:
                node.patterns.add(name)
            except ReplyError:
                return  # Above the limits for patterns. It is not counted.
        node.counts[kind, name] = number
        self.names_total += 1
        node.bytes += len(name) + NAME_BYTES

    def _remove(self, node: _Names, kind: int, name: bytes) -> None:
        if node.counts.pop((kind, name), None) is None:
            return
        self.names_total -= 1
        node.bytes -= len(name) + NAME_BYTES
        if kind == PATTERN:
            node.patterns.remove(name)

    def _send(self, peers: Iterable[NodeId], names: list[Name]) -> None:
        data = _encode([(kind, _as_told(name), self._count(kind, name)) for kind, name in names])
        for peer in peers:
            self._send_to(peer, data)


def _as_told(name: bytes) -> bytes:
    return name if len(name) <= NAME_BYTES_MAX else name[:NAME_BYTES_MAX] + sha256(name).digest()


def _portions(names: Iterable[Name]) -> Iterator[list[Name]]:
    """Yield names for one bus message at a time."""
    portion: list[Name] = []
    size = 0
    for kind, name in names:
        if len(portion) == NAMES_MAX or (portion and size + len(name) > BUS_MESSAGE_BYTES_MAX // 2):
            yield portion
            portion, size = [], 0
        portion.append((kind, name))
        size += len(name)
    if portion:
        yield portion
