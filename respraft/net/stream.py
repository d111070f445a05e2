"""A connection of the Redis client (`client.py`) on an event loop."""

import asyncio
import contextlib
import ssl
from collections.abc import Sequence
from itertools import product
from typing import Any, Final, Self

from respraft.net.client import Replies, Server, ServerError, handshake_failure, packed
from respraft.net.resolver import RESOLVER
from respraft.net.socket_state import has_peer_closed
from respraft.net.tls import Outgoing

READ_BYTES: Final = 64 << 10
"""So much is parsed in one pass of the event loop."""


class Stream:
    """The caller limits the time. A broken connection raises OSError, EOFError or ValueError."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, replies: Replies) -> None:
        self.reader: Final = reader
        self.writer: Final = writer
        self.replies: Final = replies

    @classmethod
    async def open(cls, server: Server, tls: Outgoing, connect_s: float, bytes_max: int | None) -> Self:
        """Try each address of the host for `connect_s`. Raises LookupFailed, or the last OSError."""
        failure = OSError("the host has no address")
        for numeric, context in product(await RESOLVER.resolve(server.host), tls.ways()):
            try:
                async with asyncio.timeout(connect_s):
                    reader, writer = await asyncio.open_connection(
                        numeric, server.port, ssl=context, server_hostname=None if context is None else ""
                    )
                return cls(reader, writer, Replies(bytes_max))
            except OSError as error:
                failure = error
        raise failure

    @classmethod
    async def open_as_client(cls, server: Server) -> Self:
        """Connect as `Connection` does: also to a Unix socket, and with a check of the certificate's name.

        Raises ServerFailed for a failed TLS handshake, or OSError.
        """
        try:
            reader, writer = await (
                asyncio.open_unix_connection(server.path)
                if server.path
                else asyncio.open_connection(server.host, server.port, ssl=server.context())
            )
        except ssl.SSLError as error:
            raise handshake_failure(server, error) from error
        return cls(reader, writer, Replies())

    async def log_in(self, server: Server) -> ServerError | None:
        """Send the password. Return the refusal, if there is one."""
        self.send(server.login)
        reply = await self.reply()
        return reply if isinstance(reply, ServerError) else None

    def send(self, args: Sequence[str | bytes]) -> None:
        """Send a command without waiting for a reply."""
        self.writer.write(packed(args))

    async def reply(self) -> Any:
        """Wait for the next reply and return it. An error is returned, and not raised."""
        while (reply := self.replies.next()) is False:
            await self.receive()
        return reply

    async def receive(self) -> None:
        """Wait for data, and add it to `replies`."""
        if not (data := await self.reader.read(READ_BYTES)):
            raise EOFError
        self.replies.feed(data)

    def is_closed(self) -> bool:
        """Tell whether the connection has ended, even if the event loop has not run since."""
        return (
            self.reader.at_eof()
            or self.writer.is_closing()
            or has_peer_closed(self.writer.get_extra_info("socket"))
        )

    async def close(self) -> None:
        """Close the connection at once."""
        self.writer.transport.abort()
        with contextlib.suppress(OSError):
            await self.writer.wait_closed()
