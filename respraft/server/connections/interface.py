"""What a connection needs from the server and from the registry of connections."""

import asyncio
from typing import Protocol

from respraft.net.limited_log import LimitedLog
from respraft.replica.answer import Answer
from respraft.replica.bundle import Client
from respraft.replica.reads.long_reads import LongReads
from respraft.runtime.hangs import Hangs
from respraft.runtime.output_limits import OutputLimits
from respraft.runtime.scheduler import Scheduler
from respraft.server.clients.busy import Busy
from respraft.server.clients.draining import Draining
from respraft.server.clients.login_check import LoginCheck
from respraft.server.clients.shelved import ShelvedClients
from respraft.server.commands.views import ServerView
from respraft.server.connections.upstream import Upstream


class Owner(ServerView, Protocol):
    """The server (`server/server.py`)."""

    busy: Busy
    draining: Draining
    login_check: LoginCheck
    hangs: Hangs
    shelved: ShelvedClients
    limited_log: LimitedLog
    output_limits: OutputLimits
    scheduler: Scheduler

    @property
    def upstream(self) -> Upstream: ...


class Registry(Protocol):
    """All connections (`registry.py`)."""

    is_shut: bool
    held_bytes: int
    """Memory that all clients use. Each client updates it when its own share changes."""
    too_long_requests: int
    """Each has closed a connection."""

    @property
    def overlaps_reads(self) -> bool: ...

    @property
    def passed_barrier(self) -> int: ...

    def connected(self, client: Client) -> bool: ...

    def adopt(self, client: Client, transport: asyncio.Transport) -> asyncio.Protocol: ...

    def is_open_to(self, client: Client) -> bool: ...

    def dismiss(self, client: Client) -> None: ...

    def authenticated(self, client: Client) -> None: ...

    def disconnected(self, client: Client) -> None: ...

    def throttle(self, client: Client) -> None: ...

    def long_read_ms(self, client: Client) -> float: ...

    def answer_soon(self, answer: Answer) -> None: ...

    def relieve(self) -> None: ...


class ReplicaView(Protocol):
    """What the registry needs from the replica."""

    @property
    def congested(self) -> bool: ...

    @property
    def overlaps_reads(self) -> bool: ...

    @property
    def passed_barrier(self) -> int: ...

    @property
    def long_reads(self) -> LongReads: ...

    def client_gone(self, client: Client) -> None: ...

    def withdraw(self, client: Client) -> bool: ...
