"""All client connections of a node: accepts, counts, throttles and closes them."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import Final

from respraft.config.open_files import REFUSED_MAX, shares
from respraft.net.unix_socket import UNKNOWN_ADDRESS, path_in
from respraft.node.replies import give
from respraft.raft.message import NodeId
from respraft.replica.answer import Answer
from respraft.resp.errors import no_leader
from respraft.resp.requests import RequestLimits
from respraft.server.clients.login_check import host_of
from respraft.server.connections.connection import ClientConnection
from respraft.server.connections.framed import FramedConnection
from respraft.server.connections.interface import Owner, ReplicaView
from respraft.server.remote.fanout import client_id
from respraft.status.node_status import Counters

HEADER_BYTES_MAX: Final = 64 << 10
"""Maximum length of a line with a count or a length, as in Redis."""


class ConnectionRegistry:
    def __init__(
        self,
        server: Owner,
        replica: ReplicaView,
        node_id: Callable[[], NodeId],
        call_soon: Callable[[Callable[[], None]], object],
    ) -> None:
        """Begin without connections. Of the server, only the configuration must exist yet."""
        self.by_id: dict[int, ClientConnection] = {}
        self.held_bytes = 0
        self.too_long_requests = 0
        self.is_shut = False
        """New clients are refused, because the node saves before it stops."""
        self._server = server
        self._replica = replica
        self._node_id = node_id
        self._call_soon = call_soon
        self._unauthenticated: dict[int, ClientConnection] = {}  # Have never logged in; the oldest first.
        self._refused: dict[int, ClientConnection] = {}  # Are being closed; the oldest first.
        self._throttled: dict[int, ClientConnection] = {}  # Are not read, because too many writes wait.
        self._late: list[Answer] = []
        self._all_gone = asyncio.Event()  # Set when the last client but `_spared` has gone.
        self._spared = 0
        self._last_client = 0
        self._received = 0
        self._rejected = 0
        self._of_closed = Counters()
        self._descriptors = shares().connections(server.config)
        config = server.config.client
        self._limits = RequestLimits(
            arguments_max=config.arguments_max,
            bulk_bytes_max=config.bulk_bytes_max,
            inline_bytes_max=config.inline_bytes_max,
            header_bytes_max=HEADER_BYTES_MAX,
        )

    def __iter__(self) -> Iterator[ClientConnection]:
        """Iterate by id. The caller may close connections meanwhile."""
        return iter(list(self.by_id.values()))

    def totals(self) -> Counters:
        """Return the counters of all connections since the start of the process."""
        totals = _sum_of(self._of_closed, self.by_id.values())
        return replace(
            totals,
            connections=self._received,
            rejected=self._rejected,
            query_limit_closes=self.too_long_requests,
            output_limit_closes=self._server.output_limits.closed,
        )

    def renew_checks(self) -> None:
        """Decide again which commands each client may send."""
        for client in self.by_id.values():
            client.renew_check()

    # -- Opening and closing -------------------------------------------------------------------------

    def accept(self) -> ClientConnection:
        """Make the protocol object for a new connection."""
        self._last_client += 1
        server = self._server
        client = ClientConnection(server, self, client_id(self._last_client, self._node_id()), self._limits)
        if server.monitors:
            client.show = server.monitors.show
        return client

    def accept_as_sentinel(self) -> ClientConnection:
        """Make the protocol object for a new connection to the Sentinel port."""
        client = self.accept()
        client.at_sentinel = True
        client.renew_check()
        return client

    def adopt(self, client: ClientConnection, transport: asyncio.Transport) -> asyncio.Protocol:
        """Replace the protocol object of a connection that has turned out to come from a proxy."""
        proxied = FramedConnection(self._server, self, client.id, self._limits)
        proxied.show, proxied.at_sentinel = client.show, client.at_sentinel
        self.disconnected(client)
        self._received -= 1
        transport.set_protocol(proxied)
        proxied.connection_made(transport)
        return proxied

    def is_open_to(self, client: ClientConnection) -> bool:
        """Tell whether a client from this address needs no login."""
        host = "localhost" if path_in(client.address) else host_of(client.address)
        return not self._server.login_check.applies_to(host)

    def room(self) -> int:
        """Return how many more clients the node takes."""
        return max(0, min(self._server.config.client.max_clients, self._descriptors) - len(self.by_id))

    def connected(self, client: ClientConnection) -> bool:
        """Add a new client. Return False if it must be refused, because there are too many or `is_shut`.

        If possible, the oldest client that has never logged in is closed instead. So nobody can keep out
        others by opening many connections without the password.

        If only its address could admit a client, and a reset has made that unknown, it is refused in silence.
        It may have been local.
        """
        server = self._server
        self._received += 1
        if self.is_shut:
            return False
        if client.address == UNKNOWN_ADDRESS and server.accounts.is_open and not self.is_open_to(client):
            return False
        if not self.room():
            self._rejected += 1
            if not self._unauthenticated:
                self._refuse(client)
                return False
            self._close(next(iter(self._unauthenticated.values())))
        self.by_id[client.id] = client
        if not self.is_open_to(client):
            self._unauthenticated[client.id] = client
            client.require_login()
            if server.login_check.complaint:
                server.limited_log.warn(f"client at {host_of(client.address)} {server.login_check.complaint}")
        else:
            client.renew_check()
        return True

    def _refuse(self, client: ClientConnection) -> None:
        """With TLS, closing waits for the client. Only a few refused ones may keep a descriptor so long."""
        most = self._server.config.client.max_clients
        self._server.limited_log.warn(
            f"refused a client: the node has client.max_clients ({most}) already. Close idle connections, or "
            "raise it and the limit on open files"
            if most <= self._descriptors
            else f"refused a client: the files of the state leave descriptors for {self._descriptors}. Write "
            "client.max_clients into the configuration, and restart the node"
        )
        if len(self._refused) >= REFUSED_MAX:
            self._refused.pop(next(iter(self._refused))).abort()
        self._refused[client.id] = client

    def authenticated(self, client: ClientConnection) -> None:
        """Note that a client has logged in."""
        self._unauthenticated.pop(client.id, None)

    def disconnected(self, client: ClientConnection) -> None:
        """Remove a client from all parts of the server, and drop its waiting reads."""
        server = self._server
        server.watches.forget(client)
        server.blocked.leave(client)
        server.remote.replica_waits.unblock(client, None)
        server.admin.backups.end(client)
        server.admin.syncs.forget(client)
        server.pause.leave(client)
        server.switchover.forget(client)
        server.monitors.remove(client)
        server.subscriptions.disconnected(client)
        server.tracking.end(client)
        server.pubsub.change_feed.forget(client)
        server.output_limits.forget(client)
        if client.in_flight:
            self._replica.client_gone(client)
        self._unauthenticated.pop(client.id, None)
        self._refused.pop(client.id, None)
        if self.by_id.pop(client.id, None) is not None:
            self._throttled.pop(client.id, None)
            self._of_closed = _sum_of(self._of_closed, [client])
        if self.by_id.keys() <= {self._spared}:
            self._all_gone.set()

    def dismiss(self, client: ClientConnection) -> None:
        """Close a connection after the reply to its last command. A blocked client gets no reply."""
        if client.in_flight:
            client.stop()
            client.end_wait()
        else:
            self._close(client)

    def expel(self, client: ClientConnection) -> None:
        """Close a connection at once, and drop its commands unless they may have been executed."""
        self._replica.client_gone(client)
        self._replica.withdraw(client)
        self._close(client)

    def close_idle(self) -> None:
        """Enforce `client.idle_timeout_s`. Clients that wait for replies or messages are not idle."""
        server = self._server
        timeout_s = server.config.client.idle_timeout_s
        if not timeout_s:
            return
        oldest_ms = (time.monotonic() - timeout_s) * 1000
        for client in list(self.by_id.values()):
            if client.last_active_ms < oldest_ms and not (
                client.in_flight
                or server.subscriptions.has(client)
                or client in server.monitors
                or client in server.pubsub.change_feed
            ):
                client.abort()

    def watch_outputs(self) -> None:
        """Look at the clients that do not read replies, or cannot send. Call this once a second."""
        for client in [client for client in self.by_id.values() if client.held_bytes or client.output_bytes]:
            client.watch_output()
            client.watch_input()

    def close_waiting(self) -> None:
        """Close blocked clients and subscribers, because this node cannot serve them."""
        server = self._server
        server.blocked.unblock_all(no_leader())
        for client in list(self.by_id.values()):
            if client in server.remote.replica_waits:
                client.end_wait()
            elif server.subscriptions.has(client) or client in server.pubsub.change_feed:
                client.hand_over()
                client.stop()

    async def drain(self, seconds: float, spared: int = 0) -> None:
        """Close each connection when its commands are answered, except for the one with the id `spared`.

        A client that keeps sending is cut short after half of `seconds`. Its commands in flight then have
        `seconds`.
        """
        self._spared = spared
        self.send_away()
        await self._until_all_gone(seconds / 2)
        for client in self._unspared():
            client.stop()
            client.end_wait()
        await self._until_all_gone(seconds)
        self.abort()
        self._spared = 0

    def send_away(self) -> None:
        """Let each connection close when its commands are answered. Proxies resume theirs elsewhere."""
        for client in self._unspared():
            client.send_away()

    def _unspared(self) -> list[ClientConnection]:
        return [client for client in self.by_id.values() if client.id != self._spared]

    async def _until_all_gone(self, seconds: float) -> None:
        if self._unspared():
            self._all_gone.clear()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._all_gone.wait(), seconds)

    def abort(self) -> None:
        """Close all connections at once."""
        for client in self._unspared():
            client.hand_over()
            client.abort()

    def _close(self, client: ClientConnection) -> None:
        """Close a connection, and remove it without waiting for the event loop."""
        client.abort()
        self.disconnected(client)

    # -- Late answers and backpressure ---------------------------------------------------------------

    def answer_soon(self, answer: Answer) -> None:
        """Answer a local command after the answers of this turn, or in the next pass of the event loop."""
        if not self._late:
            self._call_soon(self.answer_late)
        self._late.append(answer)

    def answer_late(self) -> None:
        """Give the answers that wait."""
        if self._late:
            late, self._late = self._late, []
            give(late)

    @property
    def overlaps_reads(self) -> bool:
        """See `Replica.overlaps_reads`."""
        return self._replica.overlaps_reads

    @property
    def passed_barrier(self) -> int:
        """See `Replica.passed_barrier`."""
        return self._replica.passed_barrier

    def long_read_ms(self, client: ClientConnection) -> float:
        """Return how long a client has waited for the worker of a long read."""
        return self._replica.long_reads.waited_ms(client)

    def throttle(self, client: ClientConnection) -> None:
        """Note that a client's socket is not read, because too many writes wait."""
        self._throttled[client.id] = client

    def resume_reading(self) -> None:
        """Read the throttled sockets again, unless too many writes still wait for their commit."""
        if self._throttled and not self._replica.congested:
            throttled, self._throttled = self._throttled, {}
            for client in throttled.values():
                client.resume_reading()

    def relieve(self) -> None:
        """Close the clients that use the most memory, until the total is below the limit."""
        most = self._server.config.client.output_buffer_bytes_max
        while self.held_bytes > most:
            client = max(self.by_id.values(), key=_held_bytes)
            self._server.limited_log.warn(
                f"client at {host_of(client.address)} closed: all clients together use more memory than "
                f"client.output_buffer_bytes_max, and this one uses the most. Let it read its replies "
                f"sooner, or raise the limit"
            )
            self._server.output_limits.closed += 1
            client.abort()


def _held_bytes(client: ClientConnection) -> int:
    return client.held_bytes


def _sum_of(start: Counters, clients: Iterable[ClientConnection]) -> Counters:
    """Return `start` plus the counters of `clients`."""
    commands, received, sent = start.commands, start.input_bytes, start.output_bytes
    for client in clients:
        commands += client.commands_total
        received += client.input_bytes
        sent += client.output_bytes_total
    return Counters(commands=commands, input_bytes=received, output_bytes=sent)
