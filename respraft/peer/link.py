"""A link: one TCP connection between two nodes, from its handshake to its end.

This node dials a `SendingLink` and sends messages on it. It accepts a `ReceivingLink` and receives messages
on it. In the other direction there is only the handshake, and a refusal after it.

A link calls its owner twice: `link_up` after the handshake, if it succeeds, and `link_lost` when the
connection has ended. The attributes of the link say why it has ended.

**Large messages do not delay small ones.** The link writes to the transport only while the transport's buffer
holds less than one fragment. The kernel also holds at most one unsent fragment. So a heartbeat waits for
about two fragments, and not for a message of 10 MB. One fragment of a large message is sent per pass of the
event loop.

**Dead connections.** A timer closes the connection if the peer does not complete the handshake in time. The
kernel closes it if the peer acknowledges no data for `UNACKNOWLEDGED_MS_MAX`. A new connection works at once
after a network partition, but the old one would wait for its next retransmission, which can take long. Raft's
heartbeats detect a peer whose kernel still answers while its process does not.
"""

import asyncio
import logging
import socket
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Protocol, Self, TypeVar, cast

from respraft.config import PeerConfig
from respraft.peer.codec import FRAGMENT, HANDSHAKE, MESSAGE, Buffer, Codec, FrameReader, PeerProtocolError
from respraft.peer.fragments import Reassembly, SendQueue
from respraft.peer.handshake import (
    HANDSHAKE_FRAME_BYTES_MAX,
    Handshake,
    Refusal,
    code_of,
    decode_refused,
    encode_refused,
)
from respraft.peer.interface import Introduction, Objection, PeerMessage
from respraft.raft.message import NodeId

UNACKNOWLEDGED_MS_MAX: Final = 3000
"""Several election timeouts: Raft treats the peer as dead by then. Only a new connection can help."""

UNKNOWN_HOST: Final = "an unknown host"
"""The other end of a connection that was reset before it was accepted."""

_LOG: Final = logging.getLogger("respraft.peer")
_KEEPALIVE_S: Final = 5
"""Time without data after which the kernel checks that the connection still exists on the peer's side."""


@dataclass(slots=True)
class Traffic:
    """Counters of one peer. All its links share them."""

    messages_sent: int = 0
    messages_received: int = 0
    messages_dropped: int = 0
    bytes_sent: int = 0
    bytes_received: int = 0


L_contra = TypeVar("L_contra", bound="Link", contravariant=True)


class LinkOwner(Protocol[L_contra]):
    """Gets the events of a link."""

    def link_up(self, link: L_contra) -> None:
        """The handshake has succeeded. `link.peer` says who the peer is."""
        ...

    def link_lost(self, link: L_contra) -> None:
        """The connection has ended. Called once for each link that was connected, even without `link_up`."""
        ...


class Link(asyncio.Protocol):
    """What all links have in common: the handshake and the end of the connection."""

    def __init__(self, *, handshake: Handshake, owner: LinkOwner[Self], config: PeerConfig) -> None:
        """Create a link without a connection.

        Args:
            handshake: This side of the handshake.
            owner: Gets `link_up` and `link_lost`.
            config: Limits and timeouts.
        """
        self.peer: Introduction | None = None
        """Who the peer is; None until the handshake has succeeded."""
        self.refusal: Refusal | None = None
        """Why one side has refused the other, if this has ended the link."""
        self.reason = ""
        """Why the link has ended, for the log."""
        self.broken = False
        """The peer has broken the protocol, and this has ended the link."""
        self.ended_by_peer = False
        """The peer has closed or reset the connection."""
        self.dropped = False
        """The connection has ended, and neither by this node nor by a timeout. With TLS, that is all that a
        node learns if the peer does not accept its certificate."""
        self.encrypted = False
        """The connection has completed a TLS handshake."""
        self.remote = ""
        """The peer's host, for the log."""
        self.ended = False
        """The link sends and delivers nothing any more."""
        self.lost: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """Done when the connection has ended."""
        self.handshake = handshake
        self._owner = owner
        self._config = config
        self._transport: asyncio.Transport | None = None
        self._deadline: asyncio.TimerHandle | None = None

    # --- called by the owner

    @property
    def connected(self) -> bool:
        """Whether the link has or had a connection, so that `link_lost` is called at its end."""
        return self._transport is not None

    def end(self, reason: str) -> None:
        """Close the connection at once. `link_lost` follows."""
        if (transport := self._stop(reason)) is not None:
            transport.abort()

    def finish(self, reason: str) -> None:
        """Close the connection after all written data was sent. `link_lost` follows."""
        if (transport := self._stop(reason)) is not None:
            transport.close()

    def abort(self) -> None:
        """Close the connection without waiting for the rest of the data after `finish`."""
        if self._transport is not None:
            self._transport.abort()

    def refuse(self, objection: Objection) -> None:
        """Tell the peer that it is refused, and close the connection."""
        if self.ended or self._transport is None:
            return
        code, text = code_of(objection), objection.text
        self.refusal = Refusal(code, text, by_peer=False)
        self._transport.write(encode_refused(code, text))
        self.finish(text)

    @property
    def purpose(self) -> int:
        """What the connection is for (`FOR_MESSAGES` and the others in `handshake.py`)."""
        return self.handshake.purpose

    def hand_over(self, successor: Link) -> None:
        """Give the connection to a link of another class. The owner of this link gets no more events."""
        transport = self._stop("handed over")
        assert transport is not None and self.peer is not None
        successor._transport, successor.peer, successor.remote = transport, self.peer, self.remote
        transport.set_protocol(successor)
        self.lost.set_result(None)

    # --- called by the event loop

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Set the socket options and begin the handshake."""
        self._transport = cast(asyncio.Transport, transport)
        if self.ended:  # `end` was called before the connection was made.
            self._transport.abort()
            return
        self.remote = str((transport.get_extra_info("peername") or (UNKNOWN_HOST,))[0])
        self.encrypted = transport.get_extra_info("ssl_object") is not None
        self.handshake.connection = transport
        _set_socket_options(transport.get_extra_info("socket"), self._config)
        loop = asyncio.get_running_loop()
        self._deadline = loop.call_later(self._config.handshake_timeout_ms / 1000, self._on_deadline)
        if opening := self.handshake.start():
            self._transport.write(opening)

    def data_received(self, data: bytes) -> None:
        """Handle bytes from the peer. If they break the protocol, close this link."""
        if self.ended:
            return
        try:
            if self.peer is None:
                self._on_handshake(data)
            else:
                self._on_data(data)
        except PeerProtocolError as error:
            self.broken = True
            self.end(str(error))

    def eof_received(self) -> None:
        """Close the link: peers never close only one direction."""
        self.ended_by_peer = not self.ended
        self.end("closed by the peer")

    def connection_lost(self: Self, error: Exception | None) -> None:
        """Note why the connection has ended, and tell the owner. Only the first call has an effect."""
        if self.lost.done():
            return
        if isinstance(error, ConnectionError) and not self.ended:
            self.ended_by_peer = True
        self.dropped = self.ended_by_peer or not (self.ended or isinstance(error, TimeoutError))
        self.reason = self.reason or str(error or "closed")
        self.ended = True
        self._cancel_deadline()
        self.lost.set_result(None)
        self._owner.link_lost(self)

    # --- for subclasses

    def _on_data(self, data: bytes) -> None:
        raise NotImplementedError

    def _on_late_refusal(self, body: Buffer) -> None:
        self.refusal = decode_refused(body)
        self.end(self.refusal.text)

    # --- private

    def _on_handshake(self: Self, data: bytes) -> None:
        answer = self.handshake.feed(data)
        assert self._transport is not None
        if answer:
            self._transport.write(answer)
        self.refusal = self.handshake.refusal
        if self.refusal is not None:
            self.finish(self.refusal.text)
        elif self.handshake.peer is not None:
            self.peer = self.handshake.peer
            self._cancel_deadline()
            self._owner.link_up(self)

    def _on_deadline(self) -> None:
        self.end(f"the handshake has taken longer than {self._config.handshake_timeout_ms} ms")

    def _cancel_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None

    def _stop(self, reason: str) -> asyncio.Transport | None:
        if self.ended:
            return None
        self.ended = True
        self.reason = reason
        return self._transport


class SendingLink[M: PeerMessage](Link):
    """A link that this node has dialled, to send messages."""

    def __init__(
        self,
        *,
        handshake: Handshake,
        owner: LinkOwner[Self],
        config: PeerConfig,
        codec: Codec[M],
        traffic: Traffic,
    ) -> None:
        """Create a link without a connection. `traffic` has the counters of the peer."""
        super().__init__(handshake=handshake, owner=owner, config=config)
        self._codec = codec
        self._traffic = traffic
        self._queue = SendQueue(fragment_bytes=config.fragment_bytes, bytes_max=config.queue_bytes_max)
        self._reader = FrameReader(HANDSHAKE_FRAME_BYTES_MAX)
        self._paused = False
        self._continuing = False  # The loop will call `_continue`.

    @property
    def queue_bytes(self) -> int:
        """Size of the messages that were not passed to the transport yet."""
        return self._queue.bytes

    def send(self, message: M) -> bool:
        """Queue a message for the next `flush`. Return False if it was dropped."""
        body = self._codec.encode(message)
        size_max = self._config.message_bytes_max
        if len(body) > size_max:
            _LOG.error("dropped a message of %d bytes: peer.message_bytes_max is %d", len(body), size_max)
            self._traffic.messages_dropped += 1
            return False
        if self.ended or not self._queue.put(type(message), body):
            self._traffic.messages_dropped += 1
            return False
        self._traffic.messages_sent += 1
        return True

    def flush(self) -> None:
        """Send queued messages with one write. The rest of large messages follows in later passes."""
        if self._paused or self.ended or not self._queue.bytes:
            return
        parts = self._queue.take()
        assert self._transport is not None
        for part in parts:
            self._traffic.bytes_sent += len(part)
        if len(parts) == 1:
            self._transport.write(parts[0])
        else:
            self._transport.writelines(parts)
        if self._queue.bytes and not self._continuing:
            self._continuing = True
            asyncio.get_running_loop().call_soon(self._continue)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Limit the transport's buffer to about one fragment, then begin the handshake."""
        high = self._config.fragment_bytes
        cast(asyncio.Transport, transport).set_write_buffer_limits(high=high, low=high // 4)
        super().connection_made(transport)

    def pause_writing(self) -> None:
        """Stop writing. Messages wait in the queue, where small ones can overtake large ones."""
        self._paused = True

    def resume_writing(self) -> None:
        """Continue to write."""
        self._paused = False
        self.flush()

    def _continue(self) -> None:
        self._continuing = False
        self.flush()

    def _on_data(self, data: bytes) -> None:
        for kind, _group, body in self._reader.feed(data):
            if kind != HANDSHAKE:
                raise PeerProtocolError(f"unexpected frame of kind {kind} on a link that only sends messages")
            self._on_late_refusal(body)


class ReceivingLink[M: PeerMessage](Link):
    """A link that the peer has dialled, to send its messages to this node."""

    def __init__(
        self,
        *,
        handshake: Handshake,
        owner: LinkOwner[Self],
        config: PeerConfig,
        codec: Codec[M],
        deliver: Callable[[NodeId, int, M], None],
    ) -> None:
        """Create a link without a connection. `deliver` gets sender, incarnation and message."""
        super().__init__(handshake=handshake, owner=owner, config=config)
        self.traffic = Traffic()
        """The counters of the peer. The owner sets them when the link is up."""
        self._codec = codec
        self._deliver = deliver
        self._reader = FrameReader(config.frame_bytes_max)
        self._reassembly = Reassembly(config.message_bytes_max)

    def _on_data(self, data: bytes) -> None:
        assert self.peer is not None
        peer, incarnation = self.peer.node_id, self.peer.incarnation
        self.traffic.bytes_received += len(data)
        for kind, _group, body in self._reader.feed(data):
            if kind == MESSAGE:
                message = self._codec.decode(body)
            elif kind == FRAGMENT:
                whole = self._reassembly.add(body)
                if whole is None:
                    continue
                message = self._codec.decode(whole)
            elif kind == HANDSHAKE:
                self._on_late_refusal(body)
                return
            else:
                raise PeerProtocolError(f"unknown frame kind {kind}")
            if message.sender != peer:
                raise PeerProtocolError(f"message from node {message.sender} on a link of node {peer}")
            self.traffic.messages_received += 1
            self._deliver(peer, incarnation, message)
            if self.ended:  # The owner may close the link because of the message.
                return


def _set_socket_options(connection: socket.socket | None, config: PeerConfig) -> None:
    """Send small frames at once, buffer little in the kernel, and detect dead hosts, where supported."""
    if connection is None:
        return
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in (
        ("TCP_NODELAY", 1),
        ("TCP_KEEPIDLE", _KEEPALIVE_S),
        ("TCP_KEEPINTVL", _KEEPALIVE_S),
        ("TCP_USER_TIMEOUT", UNACKNOWLEDGED_MS_MAX),
        ("TCP_NOTSENT_LOWAT", config.fragment_bytes),
    ):
        if (option := getattr(socket, name, None)) is not None:
            connection.setsockopt(socket.IPPROTO_TCP, option, value)
