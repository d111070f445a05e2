"""One connection from a proxy to a node: a link or a probe."""

import asyncio
from collections.abc import Callable
from typing import Any, Final, Protocol, cast

from respraft.proxy.frames import FrameReader
from respraft.proxy.wire import FRAME, TO_PROXY

ERROR_BYTES_MAX: Final = 300
"""So much is kept of a Redis error that comes in place of the first frame."""


class Listener(Protocol):
    def on_open(self, transport: asyncio.Transport, /) -> None: ...

    def on_frames(self, frames: list[tuple[Any, bytes]], /) -> None:
        """Take what some bytes have completed, which may be nothing."""
        ...

    def on_lost(self, reason: str, /) -> None:
        """The reason begins with `-` if it is an error reply."""
        ...


class Stream(asyncio.Protocol):
    def __init__(self, listener: Listener) -> None:
        self.reader: Final = FrameReader(TO_PROXY)
        self.transport: asyncio.Transport | None = None
        self.has_opened = False
        self.end_dial: Callable[[], object] | None = None
        """The environment may set this. It is called if the stream is closed before it is open."""
        self._listener: Listener | None = listener
        self._has_frames = False
        self._error = b""

    def close(self) -> None:
        """Drop the connection. Its listener hears nothing more."""
        transport, self.transport, self._listener = self.transport, None, None
        end_dial, self.end_dial = self.end_dial, None
        if transport is not None:
            transport.abort()
        elif end_dial is not None:
            end_dial()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport, self.end_dial = cast(asyncio.Transport, transport), None
        self.has_opened = True
        if self._listener is None:
            self.close()
        else:
            self._listener.on_open(self.transport)

    def data_received(self, data: bytes) -> None:
        if not self._has_frames and (self._error or not data[0] & FRAME):
            self._error = (self._error + data)[:ERROR_BYTES_MAX]
            if b"\n" in data or len(self._error) == ERROR_BYTES_MAX:
                self._lose(self._error.splitlines()[0].decode("ascii", "replace"))
        elif self._listener is not None:
            self._has_frames = True
            self._listener.on_frames(self.reader.feed(data))

    def eof_received(self) -> None:
        """End at once: the transport would first wait until its output is sent."""
        self._lose("it has closed the connection")

    def connection_lost(self, exc: Exception | None) -> None:
        self.transport = None
        self._lose("it has closed the connection" if exc is None else str(exc) or type(exc).__name__)

    def _lose(self, reason: str) -> None:
        listener = self._listener
        self.close()
        if listener is not None:
            listener.on_lost(reason)
