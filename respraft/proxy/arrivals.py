"""Gives connections the bytes, closes and resets of their clients in the order in which they were read.

An event loop passes on bytes at once, but a reset only through `call_soon`. A driver that resets one
connection and then writes on another would seem to have written first, and `order.py` would not detain that
write. So bytes and closes take the same detour.

The first delivery after any read also looks for the closes that the loop has not read yet.
"""

import asyncio
from collections.abc import Callable
from typing import Final, cast

from respraft.proxy.environment import ClientSockets


class Arrivals(asyncio.Protocol):
    __slots__ = ("_call_soon", "_sockets", "_transport", "connection")

    def __init__(
        self, connection: asyncio.Protocol, call_soon: Callable[..., object], sockets: ClientSockets
    ) -> None:
        self.connection: Final = connection
        self._call_soon = call_soon
        self._sockets = sockets

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.connection.connection_made(transport)

    def data_received(self, data: bytes) -> None:
        self._sockets.is_look_due = True
        self._call_soon(self._deliver, data)

    def eof_received(self) -> bool:
        self._call_soon(self._deliver, None)
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        self.connection.connection_lost(exc)

    def pause_writing(self) -> None:
        self.connection.pause_writing()

    def resume_writing(self) -> None:
        self.connection.resume_writing()

    def _deliver(self, data: bytes | None) -> None:
        try:
            if self._sockets.is_look_due:
                self._sockets.is_look_due = False
                self._sockets.look()
            if data is not None:
                self.connection.data_received(data)
            elif not self.connection.eof_received():
                self._transport.close()
        except Exception:
            self._transport.abort()  # As the loop does when a protocol fails.
            raise
