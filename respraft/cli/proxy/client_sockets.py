"""Asks Linux about the sockets of a proxy's clients.

The event loop reports a close only behind the client's bytes, and not at all while it does not read them. By
then a later write may have passed. So a second epoll object watches for nothing but closes and resets.
"""

import asyncio
import contextlib
import select
import socket
from typing import Final

from respraft.net.socket_state import has_input, sending_state
from respraft.proxy.environment import ClientSockets, Closable

_EVENTS_MAX: Final = 64
"""Of one system call."""


class KernelSockets(ClientSockets):
    def __init__(self) -> None:
        self._epoll = select.epoll()
        self._connections: dict[int, Closable] = {}
        self._descriptors: dict[Closable, int] = {}

    def add(self, client: asyncio.Transport, connection: Closable) -> None:
        own = client.get_extra_info("socket")
        if own is not None and (descriptor := own.fileno()) >= 0:
            self._epoll.register(descriptor, select.EPOLLRDHUP | select.EPOLLET)
            self._connections[descriptor], self._descriptors[connection] = connection, descriptor

    def remove(self, connection: Closable) -> None:
        """The kernel forgets a socket when it is closed."""
        descriptor = self._descriptors.pop(connection, -1)
        if self._connections.get(descriptor) is connection:
            del self._connections[descriptor]

    def look(self) -> None:
        while events := self._epoll.poll(0, _EVENTS_MAX):
            for descriptor, flags in events:
                if (connection := self._connections.get(descriptor)) is not None:
                    connection.peer_closed(is_gone=bool(flags & (select.EPOLLHUP | select.EPOLLERR)))

    def provoke_reset(self, client: asyncio.Transport) -> None:
        """Send a byte of urgent data, which `recv` skips. A Unix socket reports a full close by itself."""
        own = client.get_extra_info("socket")
        if own is not None and own.family != socket.AF_UNIX:
            with contextlib.suppress(OSError), own.dup() as copy:
                copy.send(b"\n", socket.MSG_OOB | socket.MSG_DONTWAIT)

    def state(self, client: asyncio.Transport) -> tuple[object, bool]:
        own = client.get_extra_info("socket")
        return (None, True) if own is None else (sending_state(own), has_input(own))
