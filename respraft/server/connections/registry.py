"""Accept, count, pause and close the client connections of one process. `server/server.py` builds on this
module."""

import asyncio
import contextlib
import logging
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import Final

from respraft.config import ClientConfig
from respraft.engine.command_stats import Meter
from respraft.engine.definition import Definition
from respraft.engine.table import CommandTable
from respraft.net.limited_log import LimitedLog
from respraft.node.replies import give
from respraft.raft.message import NodeId
from respraft.replica.answer import Answer, Refusal
from respraft.replica.command_group import Client, CommandGroup
from respraft.replica.state_machine import Command
from respraft.resp.errors import ReplyError
from respraft.resp.requests import RequestLimits
from respraft.server.clients.auth import Accounts, Gate, host_of
from respraft.server.clients.pause import Pause
from respraft.server.clients.tracking import TrackingTable
from respraft.server.cluster.fanout import client_id
from respraft.server.commands.views import LocalReply
from respraft.server.connections.connection import ClientConnection
from respraft.server.pubsub.change_feed import ChangeFeed
from respraft.server.pubsub.subscriptions import Subscriptions
from respraft.server.runtime.effect_queue import EffectQueue
from respraft.server.runtime.output_limits import OutputLimits
from respraft.server.runtime.scheduler import LongWork, Scheduler
from respraft.server.stats.errorstats import ErrorCounts
from respraft.server.stats.monitor import Monitors
from respraft.server.stats.rates import Rates
from respraft.server.stats.slowlog import SlowLog
from respraft.server.stats.status import Counters

PERIOD_S: Final = 1.0
"""How often to check for idle clients, and to note the load."""

HEADER_BYTES_MAX: Final = 64 << 10
"""Maximum length of a line with a count or a length, as in Redis."""


class Connections(ABC):
    """All client connections, and what they have in common. Implements `client_socket.Owner`."""

    effects: EffectQueue
    subscriptions: Subscriptions
    tracking: TrackingTable
    history: ChangeFeed
    monitors: Monitors

    def __init__(self, config: ClientConfig, table: CommandTable, meter: Meter | None = None) -> None:
        """Use the running event loop.

        Args:
            config: Limits for clients.
            table: The commands.
            meter: Measures the commands of the keyspace, if there is one.
        """
        self.client_config = config
        self.table = table
        self.limited_log = LimitedLog(time.monotonic, logging.getLogger("respraft.clients"))
        self.connections_received = 0
        self.connections_rejected = 0
        self.local_commands = 0
        self.held_bytes = 0
        self._loop = asyncio.get_running_loop()
        self.turns = Scheduler(self._loop.call_soon)
        self.long_work = LongWork(self.turns)
        self._clients: dict[int, ClientConnection] = {}
        self.accounts = Accounts(
            table,
            requirepass=config.requirepass,
            clients=self._clients.values,
            dismiss=self._dismiss,
            now_ms=lambda: self.now_ms,
            log_max=lambda: self.client_config.acl_log_max,
        )
        self.errors = ErrorCounts()
        meter = meter or Meter(time.perf_counter)
        self.slow_log = SlowLog(meter, lambda: self.client_config, time.time, self._loop.call_soon)
        self.slow_readers = OutputLimits(
            lambda: self.client_config, time_s=time.monotonic, warn=self.limited_log.warn
        )
        self.gate = Gate(config, table, self.accounts)
        self._strangers: dict[int, ClientConnection] = {}  # Clients that have never logged in, oldest first.
        self._all_gone = asyncio.Event()  # Set while there are no clients.
        self._last_client = 0
        self.pause = Pause(self._loop, self._renew_checks)
        self._gone = Counters()
        self.lately = Rates(self.totals, time.monotonic)
        self._late: list[Answer] = []
        self._paused: dict[int, ClientConnection] = {}  # Are not read: too many writes wait.
        self._limits = RequestLimits(
            arguments_max=config.arguments_max,
            bulk_bytes_max=config.bulk_bytes_max,
            inline_bytes_max=config.inline_bytes_max,
            header_bytes_max=HEADER_BYTES_MAX,
        )
        self._loop.call_later(PERIOD_S, self._tick)

    # -- Implemented by `Server` ---------------------------------------------------------------------

    @property
    @abstractmethod
    def node_id(self) -> NodeId:
        """The id of this node."""

    @property
    @abstractmethod
    def now_ms(self) -> float:
        """Monotonic time."""

    @property
    @abstractmethod
    def is_congested(self) -> bool:
        """Whether so many writes wait for their commit that client sockets should not be read."""

    @abstractmethod
    def submit(self, group: CommandGroup) -> Refusal | None:
        """Give a client's group to the node."""

    @abstractmethod
    def execute_local(
        self, client: ClientConnection, args: Command, definition: Definition | None = None
    ) -> LocalReply:
        """Run a LOCAL command."""

    @abstractmethod
    def unblock(self, client: Client, error: ReplyError | None) -> bool:
        """End the wait of a client for a key or for other nodes. Return False if it does not wait."""

    @abstractmethod
    def refusal_error(self, refusal: Refusal) -> ReplyError:
        """Return the error reply for refused commands."""

    # -- client_socket.Owner -------------------------------------------------------------------------

    def connected(self, client: ClientConnection) -> bool:
        """Add a new client. Return False if it must be refused, because there are too many.

        If there are too many clients, the oldest one that has never logged in is closed instead. So nobody
        can keep out others by opening many connections without the password.
        """
        self.connections_received += 1
        if len(self._clients) >= self.client_config.max_clients:
            self.connections_rejected += 1
            if not self._strangers:
                return False
            oldest = next(iter(self._strangers.values()))
            oldest.abort()
            self.disconnected(oldest)
        self._clients[client.id] = client
        host = host_of(client.address)
        if self.gate.holds(host):
            self._strangers[client.id] = client
            client.hold()
            if self.gate.complaint:
                self.limited_log.warn(f"client at {host} {self.gate.complaint}")
        elif self.pause.active or not client.user.may_do_all:
            client.renew_check()
        self._all_gone.clear()
        return True

    def authenticated(self, client: ClientConnection) -> None:
        """Note that a client has logged in."""
        self._strangers.pop(client.id, None)

    def disconnected(self, client: ClientConnection) -> None:
        """Remove a client. Its counters are added to the totals."""
        self._strangers.pop(client.id, None)
        self.slow_readers.forget(client)
        if self._clients.pop(client.id, None) is not None:
            self._paused.pop(client.id, None)
            self._gone = sum_of(self._gone, [client])
        if not self._clients:
            self._all_gone.set()

    def may_only_read(self, _args: Command) -> bool:
        """Tell whether a script should run without a log entry."""
        return False

    def answer_soon(self, answer: Answer) -> None:
        """Answer a LOCAL command behind the answers of the present turn, or in the next pass of the event
        loop."""
        if not self._late:
            self._loop.call_soon(self.answer_late)
        self._late.append(answer)

    def answer_late(self) -> None:
        """Give the answers that wait."""
        late, self._late = self._late, []
        give(late)

    def relieve(self) -> None:
        """Close the clients that use the most memory, until the total is below the limit."""
        most = self.client_config.output_buffer_bytes_max
        while self.held_bytes > most:
            client = max(self._clients.values(), key=_held_bytes)
            self.limited_log.warn(
                f"client at {host_of(client.address)} closed: all clients together use more memory than "
                f"client.output_buffer_bytes_max, and this one uses the most. Let it read its replies "
                f"sooner, or raise the limit"
            )
            client.abort()

    def congested(self, client: ClientConnection) -> bool:
        """Return whether a client's socket must not be read now. `resume_paused` continues later."""
        if self.is_congested:
            self._paused[client.id] = client
            return True
        return False

    # -- For `Server` --------------------------------------------------------------------------------

    @property
    def connected_clients(self) -> int:
        """Number of clients."""
        return len(self._clients)

    def accept(self) -> ClientConnection:
        """Make the protocol object for a new connection."""
        self._last_client += 1
        return ClientConnection(self, client_id(self._last_client, self.node_id), self._limits)

    def totals(self) -> Counters:
        """Return the counters since the start of the process."""
        totals = sum_of(self._gone, self._clients.values())
        return Counters(
            commands=totals.commands,
            connections=self.connections_received,
            rejected=self.connections_rejected,
            input_bytes=totals.input_bytes,
            output_bytes=totals.output_bytes,
        )

    def resume_paused(self) -> None:
        """Read the paused sockets again, unless still too many writes wait."""
        if self._paused and not self.is_congested:
            paused, self._paused = self._paused, {}
            for client in paused.values():
                client.resume_reading()

    async def end_clients(self, seconds: float) -> None:
        """Wait up to `seconds` until the commands in flight are answered, and close all connections."""
        for client in list(self._clients.values()):
            client.stop()
        if self._clients:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._all_gone.wait(), seconds)
        self.abort_clients()

    def abort_clients(self) -> None:
        """Close all connections at once."""
        for client in list(self._clients.values()):
            client.abort()

    def _dismiss(self, client: ClientConnection) -> None:
        """Close a connection, after the reply to its last command. A client that waits for a key or for
        other nodes gets no reply."""
        if client.in_flight:
            client.stop()
            client.end_wait()
        else:
            client.abort()
            self.disconnected(client)

    def _renew_checks(self) -> None:
        for client in self._clients.values():
            client.renew_check()

    def _tick(self) -> None:
        self._loop.call_later(PERIOD_S, self._tick)
        self.lately.tick()
        self.accounts.report_unreadable()
        self._close_idle()

    def _close_idle(self) -> None:
        timeout_s = self.client_config.idle_timeout_s
        if timeout_s:
            oldest = (time.monotonic() - timeout_s) * 1000
            for client in list(self._clients.values()):
                idle = client.last_active_ms < oldest and not client.in_flight
                if idle and not self._listens(client):
                    client.abort()

    def _listens(self, client: ClientConnection) -> bool:
        """Tell whether a client waits for what others do."""
        return self.subscriptions.has(client) or client in self.monitors or client in self.history


def _held_bytes(client: ClientConnection) -> int:
    return client.held_bytes


def sum_of(start: Counters, clients: Iterable[ClientConnection]) -> Counters:
    """Return `start` plus the counters of `clients`."""
    commands, received, sent = start.commands, start.input_bytes, start.output_bytes
    for client in clients:
        commands += client.commands_total
        received += client.input_bytes
        sent += client.output_bytes_total
    return Counters(commands=commands, input_bytes=received, output_bytes=sent)
