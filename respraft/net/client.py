"""The Redis client of the command line. It talks to respraft, or to Redis itself.

It is blocking, and parses replies with hiredis. `parse_server` reads what operators type:

    host:port
    redis://[[user]:password@]host:port      rediss:// uses TLS

The password can also come from a file, or from the environment variable REDISCLI_AUTH, as with redis-cli.
Other users of the host can see the arguments of a program.
"""

import os
import select
import socket
import ssl
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final, cast
from urllib.parse import unquote

import hiredis
import msgspec

from respraft.config.secrets import read_secret
from respraft.config.values import ConfigError, parse_address

CONNECT_S: Final = 5.0
SILENCE_S: Final = 60.0
"""How long the server may take for a reply. respraft answers sooner, also without a leader."""

READ_BYTES: Final = 1 << 20

PASSWORD_VARIABLE: Final = "REDISCLI_AUTH"


class ServerFailed(Exception):
    """The server is unreachable, refuses the client, or is silent. The message is for the operator."""


class ServerRefused(ServerFailed):
    """The server does not accept the password or a command."""


class ServerStopped(ServerFailed):
    """The host answers, but no program listens at the address."""


class ServerError(Exception):
    """The reply is an error. The text begins with its code, for example NOPERM."""


class Server(msgspec.Struct, frozen=True, kw_only=True):
    """Where a server is, and how to log in."""

    host: str
    port: int
    user: str = ""
    password: str = ""
    tls: bool = False
    tls_context: ssl.SSLContext | None = None
    """None: trust the authorities of the system, and show no certificate."""
    password_hint: str = (
        f"name its file with --password-file, or set the environment variable {PASSWORD_VARIABLE}"
    )
    """What to do if the server needs a password."""

    @property
    def address(self) -> str:
        """Return host:port, for messages."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def login(self) -> list[str]:
        """Return the command that logs in. Without a password this is PING."""
        if not self.password:
            return ["PING"]
        return ["AUTH", self.user, self.password] if self.user else ["AUTH", self.password]


def parse_server(text: str, *, user: str = "", password_file: Path | None = None) -> Server:
    """Return the server that an operator has named.

    Args:
        text: `host:port`, or a `redis://` or `rediss://` URL.
        user: Empty: the default user.
        password_file: Contains only the password. None: the environment variable may have one.

    Raises:
        ConfigError: The text is not an address, or the file cannot be read.
    """
    if "://" in text or "@" in text:
        named = parse_url(text)
    else:
        host, port = parse_address(text)
        named = Server(host=host, port=port)
    password = named.password or _password(password_file)
    return msgspec.structs.replace(named, user=named.user or user, password=password)


def parse_url(text: str) -> Server:
    """Return the server of a URL, with no other password than its own.

    Raises:
        ConfigError: The text is no such URL. The message shows no part that may be a password.
    """
    scheme, _, rest = text.partition("://")
    login, _, place = rest.rpartition("@")
    address, slash, path = place.partition("/")
    form = "write redis://[[user]:password@]host:port, or rediss:// for TLS"
    if scheme not in ("redis", "rediss"):
        raise ConfigError(f"the address has an unknown scheme; {form}")
    try:
        host, port = parse_address(address)
    except ConfigError:
        raise ConfigError(f"the address has no valid host and port; {form}") from None
    if path:
        raise ConfigError(f"{slash + path if path.isdigit() else 'the path'} after {address}: leave it out")
    user, _, password = login.partition(":")
    return Server(
        host=host, port=port, user=unquote(user), password=unquote(password), tls=scheme == "rediss"
    )


def _password(file: Path | None) -> str:
    return os.environ.get(PASSWORD_VARIABLE, "") if file is None else read_secret("--password-file", file)


def packed(args: Sequence[str | bytes | int]) -> bytes:
    """Return the bytes of a command."""
    data: bytes = hiredis.pack_command(cast(Any, tuple(args)))
    return data


class Connection:
    """An open connection. Every method raises ServerFailed if the connection breaks."""

    def __init__(self, server: Server, *, silence_s: float = SILENCE_S) -> None:
        """Connect and log in. The connection breaks if the server is silent for longer than `silence_s`."""
        self.server = server
        self._silence_s = silence_s
        self._reader = hiredis.Reader(replyError=ServerError)
        try:
            address = (server.host, server.port)
            self._socket = socket.create_connection(address, min(CONNECT_S, silence_s))
            self._socket.settimeout(silence_s)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if server.tls:
                context = server.tls_context or ssl.create_default_context()
                self._socket = context.wrap_socket(self._socket, server_hostname=server.host)
        except ssl.SSLCertVerificationError as error:
            raise ServerRefused(
                f"cannot trust the certificate of {server.address}: {error.verify_message}. Name the file of "
                "its certificate authority in the environment variable SSL_CERT_FILE"
            ) from error
        except OSError as error:
            reason = "no answer" if isinstance(error, TimeoutError) else error.strerror or str(error)
            kind = ServerStopped if isinstance(error, ConnectionRefusedError) else ServerFailed
            raise kind(f"cannot connect to {server.address}: {reason}") from error
        try:
            self._log_in()
        except BaseException:
            self.close()
            raise

    def _log_in(self) -> None:
        server = self.server
        if server.password:
            reply = self.ask(server.login)
            if isinstance(reply, ServerError):
                raise self._refused("the password", reply)
        reply = self.ask(["PING"])
        if not isinstance(reply, ServerError) or str(reply).startswith("NOPERM"):
            return
        if str(reply).startswith(("NOAUTH", "DENIED")):
            raise ServerRefused(f"{server.address} needs a password: {server.password_hint}")
        raise self._refused("clients", reply)

    def _refused(self, what: str, reply: ServerError) -> ServerRefused:
        address = self.server.address
        if "needs TLS" in str(reply):
            return ServerRefused(f"{address} needs TLS. Write rediss://{address} in place of the address")
        text = str(reply).partition(", with args beginning")[0]  # A server without AUTH repeats the password.
        return ServerRefused(f"{address} refuses {what}: {text}")

    def allow_silence(self, silence_s: float) -> None:
        """Change how long the server may be silent."""
        self._silence_s = silence_s
        self._socket.settimeout(silence_s)

    def __enter__(self) -> "Connection":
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
                reply = self._reader.gets()
            except hiredis.ProtocolError as error:
                raise ServerFailed(f"{self.server.address} is not a Redis server: {error}") from error
            if reply is not False:
                return reply
            self._reader.feed(self.receive())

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
        return pending or bool(select.select([self._socket], [], [], wait_s)[0])

    def _broken(self, error: OSError) -> ServerFailed:
        reason = (
            f"no answer within {self._silence_s:g} s" if isinstance(error, TimeoutError) else error.strerror
        )
        return ServerFailed(f"the connection to {self.server.address} has failed: {reason or error}")
