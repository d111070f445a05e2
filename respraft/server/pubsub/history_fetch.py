"""A node that has restarted, or got a snapshot, fetches the earlier changes of RAFT.WATCH from its peers.

It asks all of them for the piece in front of its oldest change, and goes on with the first one that has it.
A piece counts only if it ends where this node's changes begin, so there is no gap. A peer that is not so far
yet does not answer, and is asked again.

An unready node stays so until it has the changes. So a rolling restart that waits for readiness loses none.
"""

from collections.abc import Callable
from typing import Final

import msgspec

from respraft.node.interface import BusReceiver
from respraft.raft.message import NodeId
from respraft.resp.replies import OK
from respraft.runtime.bus import Send, decoded
from respraft.runtime.deferred import Deferred
from respraft.server.pubsub.change_feed import ChangeFeed, Piece

PATIENCE_TICKS: Final = 4
"""After so many ticks without a piece, nothing waits for the remaining peers."""

CHANGE_BYTES_MAX: Final = 16 << 20
"""A larger change is not sent, and so neither are those in front of it."""

_decode: Final = msgspec.msgpack.Decoder(int | Piece).decode
"""A request is the `before` of the wanted piece."""


class HistoryFetch(BusReceiver):
    topic = b"w"

    def __init__(
        self, feed: ChangeFeed, *, send: Send, is_ready: Callable[[], bool], message_bytes_max: int
    ) -> None:
        """Begin without peers. `is_ready` tells whether clients use this node."""
        self._feed = feed
        self._send = send
        self._is_ready = is_ready
        self._bytes_max = min(CHANGE_BYTES_MAX, message_bytes_max // 2)
        self._peers: set[NodeId] = set()
        self._sources: set[NodeId] = set()  # The peers that may have more.
        self._ticks_left = 0
        self._keeps_unready = False
        self._waiting: list[Deferred] = []
        feed.attach(lambda: self._begin(self._peers))

    @property
    def is_running(self) -> bool:
        """Whether earlier changes may come soon."""
        return self._ticks_left > 0

    @property
    def unready(self) -> str:
        """Why clients should not use this node yet, or ""."""
        return "fetches the history of RAFT.WATCH" if self._keeps_unready else ""

    def when_done(self) -> Deferred:
        """Return a reply that comes when `is_running` ends."""
        assert self.is_running, "otherwise it would never come"
        self._waiting.append(Deferred())
        return self._waiting[-1]

    def tick(self) -> None:
        """Ask again, unless a piece has come since the last tick."""
        if self._ticks_left < PATIENCE_TICKS:
            self._ask(self._sources)
        self._ticks_left -= 1
        if not self.is_running:
            self._end()

    def link_up(self, peer: NodeId) -> None:
        self._peers.add(peer)
        self._begin({peer})

    def link_down(self, peer: NodeId) -> None:
        self._peers.discard(peer)
        self._exhausted(peer)

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        """Answer a request, or take a piece."""
        message = decoded(_decode, data)
        if isinstance(message, int):
            if (piece := self._feed.piece(message, self._bytes_max)) is not None:
                self._send(sender, msgspec.msgpack.encode(piece))
        elif message.before == self._feed.wanted_before:
            if message.known_from < message.before:
                self._feed.prepend(message)
                self._ticks_left = PATIENCE_TICKS
                self._ask({sender})
            else:
                self._exhausted(sender)

    def _exhausted(self, peer: NodeId) -> None:
        """Go on without a peer."""
        if peer in self._sources:
            self._sources.remove(peer)
            self._ask(self._sources)

    def _begin(self, peers: set[NodeId]) -> None:
        self._sources |= peers
        self._ticks_left = PATIENCE_TICKS
        self._keeps_unready = not self._is_ready()
        self._ask(peers)

    def _ask(self, peers: set[NodeId]) -> None:
        before = self._feed.wanted_before
        if before is None or not self._sources:
            self._sources.clear()
            self._end()
            return
        for peer in sorted(peers):
            self._send(peer, msgspec.msgpack.encode(before))

    def _end(self) -> None:
        self._ticks_left, self._keeps_unready = 0, False
        while self._waiting:
            self._waiting.pop().resolve(OK)
