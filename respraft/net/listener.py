"""Listens on a port of a node, with TLS or without it, or on a Unix socket. All ports get the same options.

In one pass of the event loop, libuv accepts one connection for each listening handle. If the loop is busy,
passes are long, and a client behind hundreds of others would wait for seconds. Therefore several handles
listen on the socket for clients.
"""

import asyncio
import contextlib
import errno
import socket
from collections.abc import Callable, Sequence
from typing import Final, Self

from respraft.config.open_files import UNIX_SOCKET_FILES
from respraft.config.outside import OutsidePath
from respraft.net.resolver import RESOLVER, Resolver
from respraft.net.tls import Incoming, TlsPort
from respraft.net.unix_socket import SocketFile

HANDLES: Final = 16
"""Clients that are accepted in one pass. Each new connection wakes all handles, so more handles cost time."""

BACKLOG: Final = 1024
"""Maximum number of connections that wait to be accepted."""

SHARED_BACKLOG: Final = 2**31 - 1
"""For clients that wait for the next process. The kernel lowers it to `net.core.somaxconn`."""

IDLE_S: Final = 300
PROBES: Final = 3
"""TCP keepalive: seconds without data before the kernel probes the connection, and probes without an answer
before it closes it. So a blocked client is removed if its host has failed. Redis has the same defaults.
"""

BIND_S: Final = 10.0
REMOVAL_S: Final = 0.25
"""How long a node waits for the file of its Unix socket at its start, and when it stops."""

_NOT_HERE: Final = (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL)


class Listener:
    """An open port, or a Unix socket."""

    def __init__(
        self,
        servers: Sequence[asyncio.Server | TlsPort],
        port: int,
        remove_file: Callable[[], None] | None = None,
    ) -> None:
        self.port = port
        self._remove_file = remove_file
        self._servers = servers
        self._own_sockets: Sequence[socket.socket] = ()

    @classmethod
    async def open(
        cls,
        accept: Callable[[], asyncio.BaseProtocol],
        host: str,
        port: int,
        *,
        tls: Incoming | None = None,
        handles: int = 1,
        resolver: Resolver = RESOLVER,
        more_hosts: Sequence[str] = (),
    ) -> Self:
        """Listen on an address.

        Args:
            accept: Makes the protocol object for a new connection.
            host: An address or a name. A name may have several addresses.
            port: 0 selects a free port.
            tls: None: the port has no TLS.
            handles: Connections without TLS that are accepted in one pass.
            resolver: For the name.
            more_hosts: They get the same port.

        Raises:
            OSError: The name is unknown, or the address is in use or does not belong to this host.
        """
        addresses = [address for each in (host, *more_hosts) for address in await resolver.resolve(each)]
        sockets = bound_sockets(list(dict.fromkeys(addresses)), port)
        listener = await cls.on_sockets(accept, sockets, tls=tls, handles=handles)
        listener._own_sockets = sockets
        return listener

    @classmethod
    async def on_sockets(
        cls,
        accept: Callable[[], asyncio.BaseProtocol],
        sockets: Sequence[socket.socket],
        *,
        tls: Incoming | None = None,
        handles: int = 1,
    ) -> Self:
        """As `open`, with the result of `bound_sockets`."""
        try:
            for listening in sockets:
                listening.listen(BACKLOG)
        except OSError:
            _close(sockets)
            raise
        port = sockets[0].getsockname()[1]
        if tls is not None:
            return cls([TlsPort(accept, sockets, tls)], port)
        return cls([server for each in sockets for server in await _serve(accept, each, handles)], port)

    @classmethod
    async def on_shared(
        cls, accept: Callable[[], asyncio.BaseProtocol], listening: socket.socket, handles: int
    ) -> Self:
        """Accept on a socket that another process holds too. After `close`, clients wait in its backlog.

        It needs uvloop, which accepts one connection for each handle whatever the backlog is.
        """
        if listening.family != socket.AF_UNIX:
            set_tcp_options(listening)
        loop = asyncio.get_running_loop()
        copies = [listening, *(listening.dup() for _ in range(handles - 1))]
        return cls(
            [await loop.create_server(accept, sock=each, backlog=SHARED_BACKLOG) for each in copies], 0
        )

    @classmethod
    async def open_unix(cls, accept: Callable[[], asyncio.BaseProtocol], path: str, mode: int) -> Self:
        """Listen on a Unix socket with the permissions `mode`. Raises OSError."""
        outside = OutsidePath(f"client.unixsocket ({path})", deadline_s=BIND_S)
        file = await outside.call(lambda: SocketFile(path, mode))

        def remove() -> None:
            if outside.begin(file.remove):
                outside.join(REMOVAL_S)

        try:
            return cls(await _serve(accept, file.socket, UNIX_SOCKET_FILES), 0, remove)
        except BaseException:
            remove()
            raise

    def close(self) -> None:
        """Accept no more connections. Accepted connections stay open."""
        if self._remove_file is not None:
            self._remove_file()
            self._remove_file = None
        for listening in self._own_sockets:  # Or a forked child would keep the port.
            with contextlib.suppress(OSError):
                listening.shutdown(socket.SHUT_RD)
        self._own_sockets = ()
        for server in self._servers:
            server.close()


async def _serve(
    accept: Callable[[], asyncio.BaseProtocol], listening: socket.socket, handles: int
) -> list[asyncio.Server]:
    loop = asyncio.get_running_loop()
    servers = []
    for handle in [listening, *(listening.dup() for _ in range(handles - 1))]:
        # asyncio's own loop accepts a whole backlog in one pass, before any connection is counted.
        servers.append(await loop.create_server(accept, sock=handle, backlog=1))
        handle.listen(BACKLOG)
    return servers


def bound_sockets(addresses: Sequence[str], port: int, *, needs_one: bool = True) -> list[socket.socket]:
    """Bind to those of some numeric addresses that this host has. Raises OSError."""
    sockets: list[socket.socket] = []
    for address in addresses:
        try:
            sockets.append(_bound_socket(address, port))
        except OSError as error:
            if error.errno not in _NOT_HERE or (needs_one and address == addresses[-1] and not sockets):
                _close(sockets)
                raise
    return sockets


def set_tcp_options(tcp: socket.socket, idle_s: int = IDLE_S) -> None:
    """Turn on TCP_NODELAY and keepalive. Raises OSError."""
    tcp.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in (
        ("TCP_NODELAY", 1),
        ("TCP_KEEPIDLE", idle_s),
        ("TCP_KEEPINTVL", idle_s // PROBES),
        ("TCP_KEEPCNT", PROBES),
    ):
        if (option := getattr(socket, name, None)) is not None:
            tcp.setsockopt(socket.IPPROTO_TCP, option, value)


def _bound_socket(address: str, port: int) -> socket.socket:
    family, *_, place = socket.getaddrinfo(address, port, flags=socket.AI_NUMERICHOST)[0]  # Asks no server.
    bound = socket.socket(family, socket.SOCK_STREAM)
    try:
        bound.setblocking(False)
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        set_tcp_options(bound)  # Accepted connections inherit them.
        bound.bind(place)
    except OSError as error:
        bound.close()
        raise OSError(error.errno, f"port {port} of {address}: {str(error.strerror).lower()}") from error
    return bound


def _close(sockets: Sequence[socket.socket]) -> None:
    for each in sockets:
        each.close()
