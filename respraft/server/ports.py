"""Listens for Redis clients, and closes their connections in order when the node stops."""

import logging
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import Final

from respraft.bootstrap.peer_port import PeerPort
from respraft.config import OFF, parse_address
from respraft.config.schema import socket_mode
from respraft.net.listener import HANDLES, Listener
from respraft.net.tls import Incoming
from respraft.node.preflight import UNIX_SOCKET
from respraft.peer.group_link import GroupLink
from respraft.peer.handshake import FOR_INQUIRY
from respraft.peer.network import refuse_group
from respraft.replica.answer import Refusal
from respraft.runtime.jobs import until
from respraft.runtime.refusals import refusal_error
from respraft.runtime.services import Service
from respraft.server.clients.switchover import LOOK_S
from respraft.server.commands.raft import run_for_node
from respraft.server.connections.connection import ClientConnection
from respraft.server.server import Server

DRAIN_S: Final = 5.0
"""How long a stopping node waits for the commands in flight."""

NEEDS_TLS: Final = b"-ERR this port needs TLS. With redis-cli, use --tls\r\n"

type Naming = Callable[[str, str], AbstractContextManager[None]]
"""Gets a setting and its address. May turn an OSError into an error that names them."""

_log: Final = logging.getLogger("respraft.server")


def unnamed(_setting: str, _address: str) -> AbstractContextManager[None]:
    """The `Naming` that leaves an OSError as it is."""
    return nullcontext()


class ClientPorts(Service):
    name = "client ports"

    def __init__(self, server: Server, naming: Naming) -> None:
        self.opens_later = False
        """Somebody else calls `listen`, when the node runs."""
        self._server = server
        self._naming = naming
        self._listeners: list[Listener] = []
        self._peer_port = PeerPort(partial(run_for_node, server))
        server.node.serve_group = self._accept_link

    async def open(self) -> None:
        if not self.opens_later:
            await self.listen()

    async def stop(self) -> None:
        self.abort()

    async def listen(self) -> None:
        """Accept clients at all their addresses."""
        config, accept = self._server.config.client, self._server.clients.accept
        if path := config.unixsocket:  # First, so that it exists when the port answers.
            with self._naming(UNIX_SOCKET, path):
                self._listeners.append(
                    await Listener.open_unix(accept, path, socket_mode(config.unixsocketperm))
                )
            _log.info("listening for clients on the Unix socket %s", path)
        if config.listen:
            with self._naming("client.listen", config.listen):
                await self._listen_at(config.listen)
        if config.sentinel_listen:
            with self._naming("client.sentinel_listen", config.sentinel_listen):
                await self._listen_at(config.sentinel_listen, as_sentinel=True)

    async def _listen_at(self, address: str, *, as_sentinel: bool = False) -> None:
        """Accept clients at `address`, perhaps only with the commands of a sentinel. Raises OSError."""
        server = self._server
        tls, certificates = None, server.node.certificates
        if certificates is not None and server.config.client.tls != OFF:
            tls = Incoming(
                mode=server.config.client.tls,
                context=certificates.for_clients,
                warn=server.limited_log.warn,
                refusal=NEEDS_TLS,
                unused=server.clients.room,
            )
        host, port = parse_address(address)
        accept = server.clients.accept_as_sentinel if as_sentinel else server.clients.accept
        more = [] if as_sentinel else server.config.client.hosts[1:]
        listener = await Listener.open(accept, host, port, tls=tls, handles=HANDLES, more_hosts=more)
        self._listeners.append(listener)

    def _accept_link(self, link: GroupLink) -> None:
        server = self._server
        members = server.replica.membership.newest
        is_alone = members is not None and len(members.members) == 1
        if link.purpose == FOR_INQUIRY:
            self._peer_port.accept(link)
        elif is_alone and server.node.needs_names() and not server.proxies.is_sharded:
            refuse_group(link)  # Nobody who has logged in has named another group.
        else:
            server.groups.accept(link)

    def redirect_clients(self, is_on: bool = True) -> None:
        """Send the clients of a sharded cluster to the leader, because this node will stop or be removed."""
        server = self._server
        if server.slots is not None:
            server.draining.active = is_on
            server.clients.renew_checks()
            server.blocked.redirect(server.draining.redirection)

    def close_blocked(self) -> None:
        """Close the blocked clients, and take no new ones. So no consumer gets another job from this node."""
        self._server.waiting.takes_blocked = False
        self._server.blocked.unblock_all(refusal_error(Refusal.NO_LEADER))

    async def shut_out(self, spared: int) -> None:
        """Like `drain`, but keep the ports, and the client with the id `spared`. `let_in` undoes it."""
        server = self._server
        await server.node.hand_over()
        server.replica.readiness.draining = True
        await self.await_switchover()
        server.clients.is_shut = True
        server.pause.end()
        server.admin.syncs.close()
        server.pubsub.change_feed.tell_positions()
        await server.clients.drain(DRAIN_S, spared)

    def let_in(self) -> None:
        self._server.clients.is_shut = self._server.replica.readiness.draining = False

    async def await_switchover(self) -> None:
        await until(lambda: not self._server.switchover.is_under_way, LOOK_S)

    async def await_agreement(self, seconds: float) -> None:
        """Wait until all nodes name the same leader. Other groups get up to `seconds` for that."""
        await self.await_switchover()
        if self._server.slots is not None and not self._server.slots.has_all:
            await self._server.groups.await_agreement(seconds)

    async def drain(self, seconds: float) -> None:
        """Accept no more clients, and close each one when it has its replies (`ConnectionRegistry.drain`)."""
        server = self._server
        await self.await_switchover()
        self._peer_port.close()
        await server.admin.cluster.close()
        for listener in self._listeners:
            listener.close()
        server.pause.end()  # First, because the commands that it held may block.
        server.remote.replica_waits.close()
        server.admin.backups.close()
        server.admin.syncs.close()
        if server.admin.persistence.dumps is not None:
            await server.admin.persistence.dumps.close()
        server.pubsub.change_feed.tell_positions()
        await server.clients.drain(seconds)
        server.accounts.audit.tick(is_last=True)

    def abort(self) -> None:
        """Accept no more clients, and close all connections at once."""
        for listener in self._listeners:
            listener.close()
        self._server.clients.abort()

    def leavers(self) -> list[ClientConnection]:
        """Return whom to close before a removal. Proxies lose nothing, and subscribers get more messages."""
        server = self._server
        others = server.proxies, server.proxies.probes, server.pubsub.change_feed
        return [
            client
            for client in server.clients
            if not (server.subscriptions.has(client) or any(client in each for each in others))
        ]
