"""TLS for the ports of a node, and for its connections to other nodes.

Each port has a mode (`client.tls`, `peer.tls`, `http.tls`). With "optional" a port serves both kinds of
connections: TLS begins with a byte that neither Redis clients, nor nodes, nor HTTP clients begin with. So a
running cluster can change to TLS, one node and one client at a time.
"""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from respraft.config import OFF, OPTIONAL, Config
from respraft.config.open_files import shares
from respraft.net.certificates import Certificates, reason_of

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


class Outgoing:
    """How this node connects to one kind of port of other nodes."""

    def __init__(self, mode: str = OFF, certificates: Certificates | None = None) -> None:
        """Connect as the mode of this node's own port says."""
        self._mode = mode
        self._certificates = certificates

    @property
    def is_on(self) -> bool:
        return self._mode != OFF and self._certificates is not None

    def ways(self) -> list[ssl.SSLContext | None]:
        """Return the contexts to try, one after the other. None: without TLS."""
        if self._mode == OFF or self._certificates is None:
            return [None]
        context = self._certificates.outgoing()
        return [context, None] if self._mode == OPTIONAL else [context]


class ToPeers(Outgoing):
    """How this node dials peer ports. If `peer.tls` is unset, the handshake judges a link without TLS."""

    def __init__(
        self, config: Config, certificates: Certificates | None, is_strict: Callable[[], bool] = lambda: False
    ) -> None:
        """While TLS is implied and `is_strict`, it does not try without."""
        super().__init__(config.peer_tls, certificates)
        self._follows = not config.peer.tls and config.peer_tls != OFF
        self._is_strict = is_strict

    def ways(self) -> list[ssl.SSLContext | None]:
        if self._follows and self._certificates is not None and not self._is_strict():
            return [self._certificates.trial(), None]
        return super().ways()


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
            except BlockingIOError, InterruptedError, ConnectionAbortedError:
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
            if first == _HANDSHAKE_RECORD:
                connection.getpeername()  # It fails after a reset, and so would the handshake.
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
            self._tls.warn(f"a TLS handshake has failed: {reason_of(error)}")
        except OSError as error:  # Also TimeoutError.
            self._tls.warn(f"a connection has ended during its TLS handshake: {str(error) or 'closed'}")
        finally:
            self._waiting.pop(connection, None)
            self._ending.pop(connection, None)
