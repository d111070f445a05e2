"""TLS for the ports of a node, and for its connections to other nodes.

Each port has a mode (`client.tls`, `peer.tls`, `http.tls`). With "optional" a port serves both kinds of
connections: TLS begins with a byte that neither Redis clients, nor nodes, nor HTTP clients begin with. So a
running cluster can change to TLS, one node and one client at a time.

The files are read again when they have changed. New connections use the new certificate, and existing ones
stay open.
"""

import asyncio
import logging
import socket
import ssl
from collections.abc import Callable
from pathlib import Path
from typing import Final, Self

from respraft.config import OFF, OPTIONAL, ConfigError, TlsConfig

HANDSHAKE_S: Final = 10.0
"""How long the TLS handshake of a connection may take."""

SILENCE_S: Final = 60.0
"""A connection that has sent nothing for this long is closed: nobody knows yet whether it will use TLS."""

SILENT_MAX: Final = 1024
"""Most connections that have sent nothing yet. The oldest one is closed for a new one."""

ACCEPTED_AT_ONCE: Final = 16
BACKLOG: Final = 1024

_HANDSHAKE_RECORD: Final = b"\x16"
"""First byte of a TLS connection."""

_log: Final = logging.getLogger("respraft.tls")


class Certificates:
    """The certificate of this node, and those that it trusts."""

    def __init__(self, config: TlsConfig) -> None:
        """Read the files.

        Raises:
            ConfigError: A file cannot be used.
        """
        self._config = config
        self._read_at = self._changed_at()
        self._read()

    def _read(self) -> None:
        config = self._config
        self._clients = _serving(config, verify=config.verify_clients)
        self._peers = _serving(config, verify=True) if config.ca_file else self._clients
        self._outgoing = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # Nodes are found by their addresses, and any of them may answer. The certificate authority (CA)
        # vouches for them.
        self._outgoing.check_hostname = False
        _load(self._outgoing, config)
        if not config.ca_file:
            self._outgoing.verify_mode = ssl.CERT_NONE

    def for_clients(self) -> ssl.SSLContext:
        """Return the context for clients."""
        self._renew()
        return self._clients

    def for_peers(self) -> ssl.SSLContext:
        """Return the context for other nodes: they must have a certificate."""
        self._renew()
        return self._peers

    def outgoing(self) -> ssl.SSLContext:
        """Return the context for connections to other nodes."""
        self._renew()
        return self._outgoing

    def _renew(self) -> None:
        """Read the files again if they have changed. Keep what is in use if they are wrong."""
        changed_at = self._changed_at()
        if changed_at == self._read_at:
            return
        self._read_at = changed_at
        try:
            self._read()
        except ConfigError as error:
            _log.error("the TLS files have changed, but cannot be used: %s. The old ones stay in use", error)
        else:
            _log.info("new connections use the changed TLS files")

    def _changed_at(self) -> tuple[int, ...]:
        config = self._config
        times = []
        for name in (config.certificate_file, config.key_file, config.ca_file):
            try:
                times.append(Path(name).stat().st_mtime_ns if name else 0)
            except OSError:
                times.append(-1)
        return tuple(times)


class Outgoing:
    """How this node connects to one kind of port of other nodes."""

    def __init__(self, mode: str = OFF, certificates: Certificates | None = None) -> None:
        """Connect as the mode of this node's own port says."""
        self._mode = mode
        self._certificates = certificates

    def ways(self) -> list[ssl.SSLContext | None]:
        """Return the contexts to try, one after the other. None: without TLS."""
        if self._mode == OFF or self._certificates is None:
            return [None]
        context = self._certificates.outgoing()
        return [context, None] if self._mode == OPTIONAL else [context]


def _serving(config: TlsConfig, *, verify: bool) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    _load(context, config)
    context.verify_mode = ssl.CERT_REQUIRED if verify else ssl.CERT_NONE
    return context


def _load(context: ssl.SSLContext, config: TlsConfig) -> None:
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    key, name = "tls.certificate_file", config.certificate_file
    try:
        context.load_cert_chain(name, config.key_file or None, password=_no_password)
        if config.ca_file:
            key, name = "tls.ca_file", config.ca_file
            context.load_verify_locations(name)
    except ssl.SSLError as error:
        text = f"{key}: {name} cannot be used: {_reason(error)}"
        if error.reason == "KEY_VALUES_MISMATCH":
            text = f"tls.key_file: the key does not belong to the certificate in {name}"
        raise ConfigError(f"{text}. Use files in PEM format; the key must have no password") from error
    except OSError as error:
        names = " or ".join([each for each in (name, config.key_file) if each])
        raise ConfigError(f"{key}: {names} cannot be read: {error.strerror}") from error


def _no_password() -> str:
    """Return no password, instead of asking on the terminal."""
    return ""


def _reason(error: ssl.SSLError) -> str:
    return (error.reason or str(error)).replace("_", " ").lower()


async def open_port(
    accept: Callable[[], asyncio.BaseProtocol],
    host: str,
    port: int,
    *,
    mode: str,
    context: Callable[[], ssl.SSLContext] | None,
    warn: Callable[[str], None],
    refusal: bytes = b"",
) -> "asyncio.Server | TlsPort":
    """Listen on an address, with TLS or without it.

    Args:
        accept: Makes the protocol object for a new connection.
        host: An address or a name. A name may have several addresses.
        port: 0 selects a free port.
        mode: OFF, OPTIONAL or REQUIRED.
        context: Returns the present certificate. None if the mode is OFF.
        warn: Logs a sentence, if there are not too many.
        refusal: What a client without TLS gets if the mode is REQUIRED.

    Raises:
        OSError: The address is in use, or it does not belong to this host.
    """
    if context is None or mode == OFF:
        return await asyncio.get_running_loop().create_server(accept, host, port)
    return await TlsPort(accept, mode=mode, context=context, refusal=refusal, warn=warn).open(host, port)


class TlsPort:
    """A port that serves connections with TLS, and perhaps others."""

    def __init__(
        self,
        accept: Callable[[], asyncio.BaseProtocol],
        *,
        mode: str,
        context: Callable[[], ssl.SSLContext],
        refusal: bytes,
        warn: Callable[[str], None],
    ) -> None:
        """Prepare to listen.

        Args:
            accept: Makes the protocol object for a new connection.
            mode: OPTIONAL or REQUIRED.
            context: Returns the present certificate.
            refusal: What a client without TLS gets if the mode is REQUIRED.
            warn: Logs a sentence, if there are not too many.
        """
        self._accept = accept
        self._mode = mode
        self._context = context
        self._refusal = refusal
        self._warn = warn
        self._loop = asyncio.get_running_loop()
        self.sockets: list[socket.socket] = []
        """The listening sockets."""
        self._silent: dict[socket.socket, asyncio.TimerHandle] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    async def open(self, host: str, port: int) -> Self:
        """Listen on all addresses of a host. Raises OSError."""
        found = await self._loop.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        try:
            for family, address in dict.fromkeys((family, address) for family, _, _, _, address in found):
                listening = socket.create_server(address[:2], family=family, backlog=BACKLOG)
                self.sockets.append(listening)
                listening.setblocking(False)
                self._loop.add_reader(listening, self._take, listening)
        except OSError:
            self.close()
            raise
        return self

    def close(self) -> None:
        """Accept no more connections. Those that are in use stay open."""
        for listening in self.sockets:
            self._loop.remove_reader(listening)
            listening.close()
        for silent in list(self._silent):
            self._drop(silent)
        for task in self._tasks:
            task.cancel()

    async def wait_closed(self) -> None:
        """Return at once. This method exists because `asyncio.Server` has it."""

    def _take(self, listening: socket.socket) -> None:
        for _ in range(ACCEPTED_AT_ONCE):
            try:
                connection, _address = listening.accept()
            except (BlockingIOError, InterruptedError, ConnectionAbortedError):
                return
            except OSError as error:  # Too many open files.
                self._warn(f"cannot accept a connection: {error.strerror}")
                return
            connection.setblocking(False)
            if len(self._silent) >= SILENT_MAX:
                self._drop(next(iter(self._silent)))
            self._silent[connection] = self._loop.call_later(SILENCE_S, self._drop, connection)
            self._loop.add_reader(connection, self._begin, connection)

    def _drop(self, connection: socket.socket) -> None:
        self._forget(connection)
        connection.close()

    def _forget(self, connection: socket.socket) -> None:
        self._silent.pop(connection).cancel()
        self._loop.remove_reader(connection)

    def _begin(self, connection: socket.socket) -> None:
        """The first bytes of a connection are there."""
        self._forget(connection)
        try:
            first = connection.recv(1, socket.MSG_PEEK)
        except OSError:
            first = b""
        with_tls = first == _HANDSHAKE_RECORD
        if first and (with_tls or self._mode == OPTIONAL):
            task = self._loop.create_task(self._connect(connection, with_tls=with_tls))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
            return
        if first:
            connection.send(self._refusal)  # It fits into the buffer of a new socket.
            self._warn("refused a connection without TLS")
        connection.close()

    async def _connect(self, connection: socket.socket, *, with_tls: bool) -> None:
        try:
            await self._loop.connect_accepted_socket(
                self._accept,
                connection,
                ssl=self._context() if with_tls else None,
                ssl_handshake_timeout=HANDSHAKE_S if with_tls else None,
            )
        except ssl.SSLError as error:
            self._warn(f"a TLS handshake has failed: {_reason(error)}")
        except OSError as error:  # Also TimeoutError.
            self._warn(f"a connection has ended during its TLS handshake: {error}")
