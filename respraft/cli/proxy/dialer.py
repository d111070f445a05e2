"""The proxy's connections to nodes: names, timeouts and TLS.

Only the first connection to a name waits for DNS. Later ones use its cached addresses, and renew them in the
background. So the proxy may start before DNS has a name, and follows a node that moves. New connections use
TLS files that have changed.

Connections close with a reset. So the kernel retransmits nothing of an abandoned link, and keeps no port in
TIME_WAIT.

A node's certificate must have the host that was dialled, or `--sni`. A member that the proxy has learned may
instead have a host of the command line: nodes often announce IP addresses, and share a certificate for a
name.
"""

import argparse
import asyncio
import logging
import os
import socket
import ssl
import struct
from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from respraft.cli.connect import asks_for_tls, tls_context, tls_files
from respraft.config.file_watch import FileWatch, Poll
from respraft.config.values import ConfigError, parse_address
from respraft.net.client import CONNECT_S, Server, ServerFailed, handshake_failure
from respraft.net.limited_log import LimitedLog
from respraft.net.listener import set_tcp_options
from respraft.net.resolver import NAMES_MAX, RESOLVER, Resolver
from respraft.proxy.stream import Stream

IDLE_S: Final = 60
"""TCP keepalive. A blocked client is silent, and some NAT gateways forget a connection after four minutes."""

HANDSHAKES_MAX: Final = 64
"""TLS handshakes with one node at a time. After a failover, thousands at once would all end late, time out,
and begin again."""

SILENT_S: Final = 0.1
"""If a dial is given up after so long, the other addresses of its name are tried first from then on."""

_NO_LINGER: Final = struct.pack("ii", 1, 0)

_log: Final = logging.getLogger("respraft.proxy")


class Tls:
    """The TLS options, with the present content of their files."""

    def __init__(self, arguments: argparse.Namespace, given: Sequence[Server]) -> None:
        """Read the files, or raise ConfigError."""
        paths = [str(path) for path in tls_files(arguments).values() if path]
        self._files = FileWatch(*paths, kept="The TLS files have changed, but the old ones stay in use")
        self._load = partial(tls_context, arguments)
        self._sni: str | None = arguments.sni
        self._given = [server.host for server in given]
        self._matched: dict[str, str] = {}
        self.context = self._load()
        self.poll = Poll(f"a TLS file ({', '.join(paths)})", self._read)

    def names(self, host: str) -> list[str]:
        """Return the names that the certificate of a host may have, the likeliest first."""
        if self._sni or host in self._given:
            return [self._sni or host]
        return list(dict.fromkeys([self._matched.get(host, host), host, *self._given]))

    def note_match(self, host: str, name: str) -> None:
        """Try this name first from now on."""
        self._matched[host] = name
        if len(self._matched) > NAMES_MAX:
            del self._matched[next(iter(self._matched))]

    def _read(self, *, forced: bool) -> None:
        if context := self._files.read(self._load, forced=forced):
            self.context = context
            _log.info("new connections use the changed TLS files")


def tls_of(arguments: argparse.Namespace, given: Sequence[Server]) -> Tls | None:
    """Return how to encrypt. One rediss:// counts for all nodes. Raises ConfigError."""
    return Tls(arguments, given) if asks_for_tls(arguments) or any(each.tls for each in given) else None


@dataclass(slots=True)
class _Queue:
    """The connections to one address that are in their handshake, or wait for it."""

    turns: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(HANDSHAKES_MAX))
    size: int = 0
    successes: int = 0
    failure: Exception | None = None
    """Of the last attempt during which no other has succeeded. Those that have waited behind it fail too."""


class Dialer:
    """Opens connections on the running event loop."""

    def __init__(
        self,
        tls: Tls | None,
        own: Collection[tuple[str, int]],
        *,
        resolver: Resolver = RESOLVER,
        timeout_s: float = CONNECT_S,
    ) -> None:
        """`own` has the proxy's addresses. A node on another host may announce the same loopback address."""
        self._tls = tls
        self._own = own
        self._resolver = resolver
        self._timeout_s = timeout_s
        self._loop = asyncio.get_running_loop()
        self._limited_log = LimitedLog(self._loop.time, _log)
        self._queues: defaultdict[str, _Queue] = defaultdict(_Queue)
        self._tasks: set[asyncio.Task[None]] = set()

    def connect(self, address: str, protocol: asyncio.Protocol) -> None:
        """Begin to connect. The protocol later gets `connection_made`, or only `connection_lost`.

        A `Stream` that is closed meanwhile gets neither. Its dial ends at once.
        """
        task = self._loop.create_task(self._connect(address, protocol))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        if isinstance(protocol, Stream):
            protocol.end_dial = task.cancel

    async def _connect(self, address: str, protocol: asyncio.Protocol) -> None:
        try:
            await (self._try_addresses if self._tls is None else self._try_in_turn)(address, protocol)
        except (OSError, ConfigError, ServerFailed) as error:
            protocol.connection_lost(error)

    async def _try_in_turn(self, address: str, protocol: asyncio.Protocol) -> None:
        queue = self._queues[address]
        queue.size += 1
        earlier = queue.failure
        try:
            async with queue.turns:
                if queue.failure is not earlier:
                    protocol.connection_lost(queue.failure)
                    return
                successes = queue.successes
                try:
                    await self._try_addresses(address, protocol)
                except (OSError, ServerFailed) as error:
                    if queue.successes == successes:
                        queue.failure = error
                    raise
                queue.successes += 1
        finally:
            queue.size -= 1
            if not queue.size:
                del self._queues[address]

    async def _try_addresses(self, address: str, protocol: asyncio.Protocol) -> None:
        host, port = parse_address(address)
        failure: Exception | None = None
        for numeric in await self._resolver.resolve_cached(host):
            began_s = self._loop.time()
            try:
                if self._tls is None:
                    await self._hand_over(await self._socket(numeric, port), protocol)
                else:
                    await self._try_names(
                        self._tls, Server(host=host, port=port, tls=True), numeric, protocol
                    )
                return
            except asyncio.CancelledError:
                if self._loop.time() - began_s >= SILENT_S:
                    self._resolver.try_last(host, numeric)
                raise
            except (OSError, ServerFailed) as error:
                self._resolver.try_last(host, numeric)
                failure = failure if isinstance(failure, ServerFailed) else error
        assert failure is not None, "a name has an address, or its lookup fails"
        try:
            raise failure
        finally:
            del failure  # Its traceback refers to this frame. A quiet proxy would keep that cycle for hours.

    async def _try_names(self, tls: Tls, server: Server, numeric: str, protocol: asyncio.Protocol) -> None:
        errors: list[Exception] = []
        for name in tls.names(server.host):
            connected = await self._socket(numeric, server.port)
            try:
                await self._hand_over(connected, protocol, tls.context, name)
            except (OSError, ValueError) as error:  # ValueError: the name is not valid.
                errors.append(error)
                if not isinstance(error, ssl.SSLCertVerificationError):
                    break
            else:
                tls.note_match(server.host, name)
                return
        failure = handshake_failure(server, errors[0])
        self._limited_log.warn(str(failure))  # Otherwise it would show only when the node is needed.
        raise failure

    async def _socket(self, numeric: str, port: int) -> socket.socket:
        if (numeric, port) in self._own:
            raise OSError("this is the address of the proxy itself. Name the node's own, or change --port")
        tcp = socket.socket(socket.AF_INET6 if ":" in numeric else socket.AF_INET)
        try:
            tcp.setblocking(False)
            set_tcp_options(tcp, IDLE_S)
            tcp.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
            async with asyncio.timeout(self._timeout_s):
                await self._loop.sock_connect(tcp, (numeric, port))
        except BaseException as error:
            tcp.close()
            if isinstance(error, TimeoutError):
                raise TimeoutError(f"no answer within {self._timeout_s:g} s") from None
            if isinstance(error, OSError) and error.errno:  # The event loop says only "Connect call failed".
                raise OSError(os.strerror(error.errno).lower()) from error
            raise
        return tcp

    async def _hand_over(
        self,
        connected: socket.socket,
        protocol: asyncio.Protocol,
        context: ssl.SSLContext | None = None,
        name: str | None = None,
    ) -> None:
        """Give a socket to the event loop. If this raises an error, the protocol was not called."""
        try:
            await self._loop.create_connection(
                lambda: protocol,
                sock=connected,
                ssl=context,
                server_hostname=name,
                ssl_handshake_timeout=self._timeout_s if context else None,
                ssl_shutdown_timeout=self._timeout_s if context else None,
            )
        except ValueError:  # Otherwise the event loop closes it.
            connected.close()
            raise
