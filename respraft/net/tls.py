"""TLS for the ports of a node, and for its connections to other nodes.

Each port has a mode (`client.tls`, `peer.tls`, `http.tls`). With "optional" a port serves both kinds of
connections: TLS begins with a byte that neither Redis clients, nor nodes, nor HTTP clients begin with. So a
running cluster can change to TLS, one node and one client at a time.

The files are read again when they have changed. New connections use the new certificate, and existing ones
stay open.
"""

import asyncio
import contextlib
import logging
import socket
import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from respraft.config import OFF, OPTIONAL, ConfigError, TlsConfig
from respraft.config.open_files import shares

HANDSHAKE_S: Final = 10.0
"""How long the TLS handshake of a connection may take."""

SILENCE_S: Final = 60.0
"""A connection that has sent nothing for this long is closed: nobody knows yet whether it will use TLS."""

WAITING_MAX: Final = 1024
"""Most connections of a port that have not completed their handshake, however many files may be open."""

ACCEPTED_AT_ONCE: Final = 16

RETRY_S: Final = 0.1
"""Pause after a connection could not be accepted."""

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


@dataclass(frozen=True, slots=True, kw_only=True)
class Incoming:
    """How a port with TLS treats new connections."""

    mode: str
    """OPTIONAL or REQUIRED."""
    context: Callable[[], ssl.SSLContext]
    """Returns the present certificate."""
    warn: Callable[[str], None]
    """Logs a sentence, if there are not too many."""
    refusal: bytes = b""
    """What a client without TLS gets if the mode is REQUIRED."""
    unused: Callable[[], int] = lambda: 0
    """Returns how many more connections the owner of the port would take. Handshakes may use their share."""


class TlsPort:
    """A port that serves connections with TLS, and perhaps others.

    The owner learns of a connection after its handshake. Until then the port limits their number: it closes
    the oldest one for a new one.
    """

    def __init__(
        self, accept: Callable[[], asyncio.BaseProtocol], sockets: Sequence[socket.socket], tls: Incoming
    ) -> None:
        """Accept connections on listening sockets. `accept` makes the protocol object for each one."""
        self._accept = accept
        self._sockets = sockets
        self._tls = tls
        self._share = shares().handshakes
        self._loop = asyncio.get_running_loop()
        self._closed = False
        # The oldest first. A silent connection has a timer, and one in its handshake a task.
        self._waiting: dict[socket.socket, asyncio.TimerHandle | asyncio.Task[None]] = {}
        self._ending: dict[socket.socket, asyncio.Task[None]] = {}  # Dropped, and not closed yet.
        for listening in sockets:
            self._listen(listening)

    def close(self) -> None:
        """Accept no more connections. Those that are in use stay open."""
        if self._closed:
            return
        self._closed = True
        for listening in self._sockets:
            self._loop.remove_reader(listening)
            listening.close()
        for connection in list(self._waiting):
            self._drop(connection)
        for task in self._ending.values():
            task.cancel()

    def _listen(self, listening: socket.socket) -> None:
        if not self._closed:
            self._loop.add_reader(listening, self._take, listening)

    def _take(self, listening: socket.socket) -> None:
        most = min(self._share + self._tls.unused(), WAITING_MAX)
        for _ in range(min(ACCEPTED_AT_ONCE, self._share // 4) - len(self._ending)):
            try:
                connection, _address = listening.accept()
            except (BlockingIOError, InterruptedError, ConnectionAbortedError):
                return
            except OSError as error:  # Too many open files. The socket stays readable.
                self._tls.warn(f"cannot accept a connection: {error.strerror}")
                self._loop.remove_reader(listening)
                self._loop.call_later(RETRY_S, self._listen, listening)
                return
            connection.setblocking(False)
            while len(self._waiting) >= most:
                self._tls.warn("closed a connection: too many have not completed their TLS handshake")
                self._drop(next(iter(self._waiting)))
            self._waiting[connection] = self._loop.call_later(SILENCE_S, self._drop, connection)
            self._loop.add_reader(connection, self._begin, connection)

    def _drop(self, connection: socket.socket) -> None:
        waiting = self._waiting.pop(connection)
        if isinstance(waiting, asyncio.Task):
            # The event loop owns the descriptor, and closes it when the handshake fails.
            self._ending[connection] = waiting
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
        else:
            waiting.cancel()
            self._loop.remove_reader(connection)
            connection.close()

    def _begin(self, connection: socket.socket) -> None:
        """The first bytes of a connection are there."""
        try:
            first = connection.recv(1, socket.MSG_PEEK)
        except OSError:
            first = b""
        with_tls = first == _HANDSHAKE_RECORD
        if first and (with_tls or self._tls.mode == OPTIONAL):
            self._waiting[connection].cancel()
            self._loop.remove_reader(connection)
            self._waiting[connection] = self._loop.create_task(self._connect(connection, with_tls=with_tls))
            return
        if first:
            with contextlib.suppress(OSError):
                connection.send(self._tls.refusal)  # It fits into the buffer of a new socket.
            self._tls.warn("refused a connection without TLS")
        self._drop(connection)

    async def _connect(self, connection: socket.socket, *, with_tls: bool) -> None:
        try:
            await self._loop.connect_accepted_socket(
                self._accept,
                connection,
                ssl=self._tls.context() if with_tls else None,
                ssl_handshake_timeout=HANDSHAKE_S if with_tls else None,
            )
        except ssl.SSLError as error:
            self._tls.warn(f"a TLS handshake has failed: {_reason(error)}")
        except OSError as error:  # Also TimeoutError.
            self._tls.warn(f"a connection has ended during its TLS handshake: {str(error) or 'closed'}")
        finally:
            self._waiting.pop(connection, None)
            self._ending.pop(connection, None)
