"""A connection on which both sides send messages, and a task of each side waits for them.

A task reads one message at a time. While the task does other work, up to `WAITING_MAX` messages wait here.
Then the link stops reading from the socket.
"""

import asyncio
from collections import deque
from typing import Final, Self, cast

from respraft.config import PeerConfig
from respraft.peer.codec import HANDSHAKE, FrameReader, PeerProtocolError, encode_frame
from respraft.peer.handshake import Handshake
from respraft.peer.link import Link

WAITING_MAX: Final = 4
"""With this many waiting messages the link stops reading from the socket."""


class LinkLost(Exception):
    """The connection has ended, or the peer does not respond. The text says why."""


class TaskLink[T](Link):
    """Either side of the connection. A task waits for events with `wait` or `next`."""

    def __init__(self, handshake: Handshake, config: PeerConfig, kind: int, frame_bytes_max: int) -> None:
        """Create a link without a connection, for frames of one kind."""
        super().__init__(handshake=handshake, owner=self, config=config)
        self.full = False
        """The buffer of the transport is full."""
        self._news = asyncio.Event()
        self._waiting: deque[T] = deque()
        self._reader = FrameReader(frame_bytes_max)
        self._kind = kind
        self._reading = True

    def write(self, message: T) -> None:
        """Send a message. Does nothing if the connection has ended."""
        if not self.ended and self._transport is not None:
            self._transport.write(encode_frame(self._kind, self._encode(message)))

    def take(self) -> T | None:
        """Return the next message, or None if no message is waiting."""
        if not self._waiting:
            return None
        message = self._waiting.popleft()
        if not self._reading and not self._waiting and not self.ended and self._transport is not None:
            self._reading = True
            self._transport.resume_reading()
        return message

    async def wait(self, seconds: float) -> bool:
        """Wait for a message, space to write, or the end. Return False if the time is over before."""
        try:
            async with asyncio.timeout(seconds):
                await self._news.wait()
        except TimeoutError:
            return False
        self._news.clear()
        return True

    async def next(self, seconds: float) -> T:
        """Wait for the next message.

        Raises:
            LinkLost: The connection has ended, or no message has arrived in that time.
        """
        while (message := self.take()) is None:
            if self.ended:
                raise LinkLost(self.reason)
            if not await self.wait(seconds):
                self.end(f"no message for {seconds:.0f} s")
        return message

    # --- called by the event loop, and by Link

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Limit the transport's buffer to about one chunk."""
        high = self._config.fragment_bytes
        cast(asyncio.Transport, transport).set_write_buffer_limits(high=high, low=high // 4)
        super().connection_made(transport)

    def pause_writing(self) -> None:
        """Note that the transport's buffer is full."""
        self.full = True

    def resume_writing(self) -> None:
        """Wake the task that waits to write."""
        self.full = False
        self._news.set()

    def link_up(self, link: Self) -> None:
        """Wake the task that waits for the handshake."""
        self._news.set()

    def link_lost(self, link: Self) -> None:
        """Wake the task that waits for an event."""
        self._news.set()

    def end(self, reason: str) -> None:
        """Close the connection at once."""
        super().end(reason)
        self._news.set()

    def _on_data(self, data: bytes) -> None:
        assert self.peer is not None and self._transport is not None
        for kind, _group, body in self._reader.feed(data):
            if kind == HANDSHAKE:
                self._on_late_refusal(body)
                return
            if kind != self._kind:
                raise PeerProtocolError(f"unexpected frame of kind {kind} on a link for kind {self._kind}")
            self._waiting.append(self._decode(memoryview(body)))
        self._news.set()
        if len(self._waiting) >= WAITING_MAX and self._reading:
            self._reading = False
            self._transport.pause_reading()

    def _encode(self, message: T) -> bytes:
        raise NotImplementedError

    def _decode(self, body: memoryview) -> T:
        raise NotImplementedError
