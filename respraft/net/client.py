"""The Redis client of the command line and of nodes. It talks to respraft, or to Redis itself.

`Connection` blocks, and `stream.py` has the connection for an event loop. `url.py` reads what operators type.
"""

import re
import select
import socket
import ssl
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, cast

import hiredis
import msgspec

from respraft.net.url import DEFAULT_HOST, DEFAULT_PORT, Url

CONNECT_S: Final = 5.0
LOGIN_S: Final = 20.0
"""How long a server may take for the TLS handshake and the login. Other programs may never answer."""

SILENCE_S: Final = 60.0
"""How long the server may take for a reply. respraft answers sooner, also without a leader."""

READ_BYTES: Final = 1 << 20

PASSWORD_VARIABLE: Final = "REDISCLI_AUTH"

ELEMENTS_MAX: Final = 4096
"""Of one array, if the input is limited."""

_ONLY_IF_STRICT: Final = range(80, 95)
"""OpenSSL's codes for the flaws that only VERIFY_X509_STRICT refuses, such as a missing extension."""

_ARRAY_LENGTH: Final = re.compile(rb"\n[*%~>|](\d{1,5})")

_HINTS: Final = {
    "password": f"name its file with --password-file, or set the environment variable {PASSWORD_VARIABLE}",
    "tls": ", or add --tls",
    "authority": "--cacert",
    "name": "Give a name that the certificate has with --sni",
    "certificate": "--cert and --key",
}


class ServerFailed(Exception):
    """The server is unreachable, refuses the client, or is silent. The message is for the operator."""


class ServerRefused(ServerFailed):
    """The server does not accept the password or a command."""


class WrongServer(ServerRefused):
    """The program at the address is of another kind, differs in its use of TLS, or is not trusted."""


class ServerStopped(ServerFailed):
    """The host answers, but no program listens at the address."""


class ServerError(Exception):
    """The reply is an error. The text begins with its code, for example NOPERM."""


class Server(msgspec.Struct, frozen=True, kw_only=True):
    """Where a server is, and how to log in."""

    host: str
    port: int
    path: str = ""
    """A Unix socket, in place of host and port. It never has TLS."""
    user: str = ""
    password: str = ""
    may_be_open: bool = False
    """Whether a server that has no password is accepted although `password` is set, as by redis-cli."""
    database: int | None = None
    """The database that the operator has named. `Connection` does not select it."""
    tls: bool = False
    tls_context: ssl.SSLContext | None = None
    """None: trust the authorities of the system, and show no certificate."""
    tls_name: str = ""
    """The name that the certificate must have. Empty: the host."""
    login_s: float = LOGIN_S
    hints: Mapping[str, str] = msgspec.field(default_factory=lambda: _HINTS)
    """The options that errors propose."""

    def __repr__(self) -> str:
        return f"Server({self.address})"

    @property
    def address(self) -> str:
        """Return host:port, or the path, for messages."""
        return self.path or (f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}")

    @property
    def login(self) -> list[bytes]:
        """Return the command that logs in. Without a password this is PING."""
        if not self.password:
            return [b"PING"]
        words = filter(None, ("AUTH", self.user, self.password))
        return [word.encode("utf-8", "surrogateescape") for word in words]

    def context(self) -> ssl.SSLContext | None:
        """Return the TLS context for a connection. None: no TLS."""
        return (self.tls_context or client_context()) if self.tls and not self.path else None


def server_at(url: Url, *, user: str = "", password: str = "") -> Server:
    """Return the server of an address. The user and the password count if the address has none.

    In `redis://word@host`, the word is the password, as for redis-cli. It is the user if there is a password.
    """
    if url.user and url.password is None and not password:
        password = url.user
    else:
        user, password = url.user or user, url.password or password
    return Server(
        host=url.host or DEFAULT_HOST,
        port=url.port or DEFAULT_PORT,
        path=url.path,
        user=user,
        password=password,
        may_be_open=True,
        database=url.database,
        tls=url.tls,
    )


def client_context(file: Path | None = None, directory: Path | None = None) -> ssl.SSLContext:
    """Return a TLS context that trusts these authorities, or else those of the system. Raises OSError.

    `ssl.create_default_context` would refuse certificates that redis-cli accepts.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if file or directory:
        context.load_verify_locations(file, directory)
    else:
        context.load_default_certs()
    return context


def fields_of(reply: Sequence[Any]) -> dict[str, Any]:
    """Return a map that was sent as a list of names and values."""
    return {text_of(name): value for name, value in zip(reply[::2], reply[1::2], strict=False)}


def text_of(reply: Any) -> str:
    """Return a string of a reply as text. Any other reply is empty."""
    return reply.decode("utf-8", "backslashreplace") if isinstance(reply, bytes) else ""


def packed(args: Sequence[str | bytes | int]) -> bytes:
    """Return the bytes of a command."""
    data: bytes = hiredis.pack_command(cast(Any, tuple(args)))
    return data


class Replies:
    """Parses what a server sends. An error reply is a `ServerError`. Other protocols raise ValueError."""

    def __init__(self, bytes_max: int | None = None) -> None:
        """`bytes_max` limits all input, for a server that may be another program."""
        self._reader = hiredis.Reader(replyError=ServerError)
        self._room = bytes_max
        self._tail = b"\n"

    def feed(self, data: bytes) -> None:
        """Take the next bytes."""
        if self._room is not None:
            self._tail = self._tail[-6:] + data
            # hiredis allocates an array as soon as it knows the length, so its elements count at once.
            lengths = list(map(int, _ARRAY_LENGTH.findall(self._tail)))
            self._room -= len(data) + sum(lengths)
            if self._room < 0 or max(lengths, default=0) > ELEMENTS_MAX:
                raise ValueError("the reply is too long")
        self._reader.feed(data)

    def next(self) -> Any:
        """Return the next reply, or False if it is not complete."""
        try:
            return self._reader.gets()
        except (hiredis.ProtocolError, MemoryError) as error:
            raise ValueError("this is not a Redis server") from error


class Connection:
    """An open connection. Every method raises ServerFailed if the connection breaks."""

    def __init__(self, server: Server, *, silence_s: float = SILENCE_S) -> None:
        """Connect and log in. The connection breaks if the server is silent for longer than `silence_s`."""
        self.server = server
        """After the login, it has a password only if the server uses one."""
        self._silence_s = min(silence_s, server.login_s)
        self._replies = Replies()
        self._socket = _connect(server, min(CONNECT_S, silence_s))
        try:
            self._socket.settimeout(self._silence_s)
            if context := server.context():
                self._shake_hands(context)
            self._log_in()
        except BaseException:
            self.close()
            raise
        self.allow_silence(silence_s)

    def _shake_hands(self, context: ssl.SSLContext) -> None:
        server = self.server
        try:
            self._socket = context.wrap_socket(self._socket, server_hostname=server.tls_name or server.host)
        except (OSError, ValueError) as error:
            raise handshake_failure(server, error) from error

    def _log_in(self) -> None:
        server = self.server
        password = server.password
        if password and isinstance(reply := self._greet(server.login), ServerError):
            is_open = "without any password configured" in str(reply) or "no password is set" in str(reply)
            if not (is_open and server.may_be_open):
                raise self._refused("the password", reply)
            password = ""
        reply = self._greet([b"PING"])
        if isinstance(reply, ServerError):
            if str(reply).startswith(("NOAUTH", "DENIED")):
                raise ServerRefused(f"{server.address} needs a password: {server.hints['password']}")
            if not str(reply).startswith("NOPERM"):
                raise self._refused("clients", reply)
        elif reply != b"PONG":
            raise self._no_redis()
        self.server = msgspec.structs.replace(server, password=password, may_be_open=False, login_s=LOGIN_S)

    def _greet(self, command: Sequence[bytes]) -> Any:
        """Ask during the login. A connection that ends then has met the wrong port, or TLS."""
        try:
            return self.ask(command)
        except WrongServer:
            raise
        except ServerFailed as error:
            if isinstance(error.__cause__, TimeoutError):
                raise ServerFailed(f"{error}. It hangs, or this is not a client port") from error
            raise ServerFailed(f"{error}. {_hint(self.server)}") from error

    def _no_redis(self) -> WrongServer:
        return WrongServer(f"{self.server.address} is not a Redis server. {_hint(self.server)}")

    def _refused(self, what: str, reply: ServerError) -> ServerRefused:
        server, address = self.server, self.server.address
        if "needs TLS" in str(reply):
            remedy = f"Write rediss://{address} in place of the address{server.hints['tls']}"
            return WrongServer(f"{address} needs TLS. {remedy}")
        text = str(reply).partition(", with args beginning")[0]  # A server without AUTH repeats the password.
        if server.password and server.password in text:
            text = text.partition(" ")[0].replace(server.password, "...")
        return ServerRefused(f"{address} refuses {what}: {text}")

    def raft_status(self) -> dict[str, Any]:
        """Return the fields of RAFT.STATUS. Raises ServerRefused if the server does not give them."""
        reply, address = self.ask(["RAFT.STATUS"]), self.server.address
        if isinstance(reply, ServerError) and "unknown command" not in str(reply):
            raise ServerRefused(f"{address} refuses RAFT.STATUS: {reply}")
        status = fields_of(reply) if isinstance(reply, list) else {}
        if not {"node_id", "cluster_id", "members"} <= status.keys():
            raise WrongServer(
                f"{address} is not a node of respraft. Name the client address of a node. To copy the data "
                "of a Redis server, make it the source of `respraft import`"
            )
        return status

    def allow_silence(self, silence_s: float) -> None:
        """Change how long the server may be silent."""
        self._silence_s = silence_s
        self._socket.settimeout(silence_s)

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection."""
        self._socket.close()

    def ask(self, args: Sequence[str | bytes | int]) -> Any:
        """Send a command and return its reply. An error is returned, and not raised."""
        self.send(packed(args))
        return self.reply()

    def demand(self, *args: str | bytes | int) -> Any:
        """Send a command and return its reply. Raises ServerRefused if it is an error."""
        reply = self.ask(args)
        if isinstance(reply, ServerError):
            raise ServerRefused(f"{self.server.address} refuses {args[0]!s}: {reply}")
        return reply

    def send(self, data: bytes | Iterable[bytes]) -> None:
        """Send commands that `packed` has made."""
        try:
            self._socket.sendall(data if isinstance(data, bytes) else b"".join(data))
        except OSError as error:
            raise self._broken(error) from error

    def reply(self) -> Any:
        """Wait for the next reply and return it. An error is returned, and not raised."""
        while True:
            try:
                reply = self._replies.next()
            except ValueError as error:
                raise self._no_redis() from error
            if reply is not False:
                return reply
            self._replies.feed(self.receive())

    def send_command(self, *args: str | bytes | int) -> None:
        """Send a command without waiting for a reply."""
        self.send(packed(args))

    def receive(self, wait_s: float | None = None) -> bytes:
        """Wait for data and return it as it is. Return b"" if there is none after `wait_s`."""
        try:
            if wait_s is not None and not self._has_data(wait_s):
                return b""
            data = self._socket.recv(READ_BYTES)
        except OSError as error:
            raise self._broken(error) from error
        if not data:
            raise ServerFailed(f"{self.server.address} has closed the connection")
        return data

    def _has_data(self, wait_s: float) -> bool:
        pending = isinstance(self._socket, ssl.SSLSocket) and self._socket.pending() > 0
        poll = select.poll()  # `select` takes no descriptor above 1023.
        poll.register(self._socket, select.POLLIN)
        return pending or bool(poll.poll(1000 * wait_s))

    def _broken(self, error: OSError) -> ServerFailed:
        reason = (
            f"no answer within {self._silence_s:g} s" if isinstance(error, TimeoutError) else reason_of(error)
        )
        return ServerFailed(f"the connection to {self.server.address} has failed: {reason}")


def handshake_failure(server: Server, error: Exception) -> ServerFailed:
    """Return why a TLS handshake has failed, and what to do."""
    if isinstance(error, ssl.SSLCertVerificationError):
        reason = error.verify_message.rstrip(".")
        remedy = f"Name the file of its certificate authority with {server.hints['authority']}"
        if "mismatch" in reason:
            remedy = server.hints["name"]
        elif error.verify_code in _ONLY_IF_STRICT:
            remedy = (
                "Python's default context is stricter than most clients. Issue new certificates, or set "
                "`context.verify_flags &= ~ssl.VERIFY_X509_STRICT`"
            )
        elif "expired" in reason or "not yet valid" in reason:
            remedy = "Renew the certificate, or correct the clock of this host"
        return WrongServer(f"cannot trust the certificate of {server.address}: {reason}. {remedy}")
    reason = reason_of(error)
    if "alert" in reason:
        return ServerFailed(f"{server.address} refuses TLS: {reason}. {_hint(server)}")
    kind = WrongServer if "wrong version" in reason or "record layer" in reason else ServerFailed
    return kind(
        f"the TLS handshake with {server.address} has failed: {reason}. Check the port, and that it uses TLS"
    )


def _hint(server: Server) -> str:
    if server.tls and not server.path:
        options = server.hints["certificate"]
        return f"Check the port. If it verifies clients, name a certificate that it trusts with {options}"
    return f"Check that this is a client port. If it uses TLS, write rediss://{server.hints['tls']}"


def _connect(server: Server, timeout_s: float) -> socket.socket:
    try:
        if server.path:
            with socket.socket(socket.AF_UNIX) as local:
                local.settimeout(timeout_s)
                local.connect(server.path)
                return local.dup()
        connected = socket.create_connection((server.host, server.port), timeout_s)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connected
    except UnicodeError as error:
        raise WrongServer(f"cannot connect to {server.address}: this is no valid host name") from error
    except OSError as error:
        kind = ServerStopped if isinstance(error, ConnectionRefusedError) else ServerFailed
        raise kind(f"cannot connect to {server.address}: {reason_of(error)}") from error


def reason_of(error: Exception) -> str:
    """Return why a connection has failed, in a few words."""
    if isinstance(error, TimeoutError):
        return "no answer"
    if isinstance(error, ssl.SSLError) and (reason := getattr(error, "reason", None)):
        return str(reason).replace("_", " ").lower()
    return getattr(error, "strerror", None) or str(error)
