"""Listen on the client port, and accept several connections in one pass of the event loop.

In one pass, libuv accepts one connection for each listening handle. If the loop is busy, passes are long, and
a client behind hundreds of others would wait for seconds. Therefore several handles listen on the same
socket.
"""

import asyncio
import os
import socket
from collections.abc import Callable, Sequence
from typing import Final, Self

from respraft.config import OFF, parse_address
from respraft.net.tls import Certificates, TlsPort

HANDLES: Final = 16
"""Connections that are accepted in one pass. Each new connection wakes all handles, so more handles cost
time.
"""

BACKLOG: Final = 1024
"""Maximum number of connections that wait to be accepted."""

IDLE_S: Final = 300
"""TCP keepalive: seconds without data before the kernel probes the connection. So a blocked client is removed
if its host has failed. Redis has the same default.
"""

NEEDS_TLS: Final = b"-ERR this port needs TLS. With redis-cli, use --tls\r\n"


class Listener:
    """An open port."""

    def __init__(self, servers: Sequence[asyncio.Server | TlsPort]) -> None:
        self._servers = servers

    @classmethod
    async def open(cls, accept: Callable[[], asyncio.BaseProtocol], host: str, port: int) -> Self:
        """Listen on an address.

        Args:
            accept: Makes the protocol object for a new connection.
            host: An address or a name. A name may have several addresses.
            port: 0 selects a free port.

        Raises:
            OSError: The address is in use, or it does not belong to this host.
        """
        loop = asyncio.get_running_loop()
        servers = [await loop.create_server(accept, host, port, backlog=BACKLOG)]
        for listening in servers[0].sockets:
            for _ in range(HANDLES - 1):
                again = socket.socket(fileno=os.dup(listening.fileno()))
                # Accepted connections inherit these options.
                again.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
                again.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, IDLE_S)
                again.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, IDLE_S // 3)
                servers.append(await loop.create_server(accept, sock=again, backlog=BACKLOG))
        return cls(servers)

    def close(self) -> None:
        """Accept no more connections. Accepted connections stay open."""
        for server in self._servers:
            server.close()


async def open_port(
    accept: Callable[[], asyncio.Protocol],
    address: str,
    tls: str,
    certificates: Certificates | None,
    warn: Callable[[str], None],
) -> Listener:
    """Accept clients at an address. `tls` is the setting `client.tls`. Raises OSError."""
    host, port = parse_address(address)
    if certificates is None or tls == OFF:
        return await Listener.open(accept, host, port)
    with_tls = TlsPort(accept, mode=tls, context=certificates.for_clients, refusal=NEEDS_TLS, warn=warn)
    return Listener([await with_tls.open(host, port)])
