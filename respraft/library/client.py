"""Calls the typed methods of a state machine from another process, over the client ports of its nodes.

    bank = respraft.Client(Bank, ["a:7001", "b:7001"], password=password)
    bank.call(Bank.add, "ada", 5)

A call takes a connection of its own from a pool. It goes to the next address if nothing was sent, if the node
says that it has executed nothing, or if it is a read. A write that may have run is never sent again: the
state has no record by which a node could recognise it. `_Attempts` decides that for both clients.

Like a proxy, a client leaves the cluster that has answered it only for one that descends from it. It asks
each new connection for its cluster.
"""

import asyncio
import contextlib
import copy
import os
import ssl
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Concatenate, Final, Generic, NamedTuple, Self

import msgspec

from respraft.config import ConfigError
from respraft.library.dispatch import NOT_UPGRADED, NOT_YET
from respraft.library.errors import (
    Busy,
    CommandError,
    Error,
    Loading,
    NoLeader,
    NotExecuted,
    NotMember,
    NotUpgraded,
    OutcomeUnknown,
    ReadTimeout,
    ReplyLost,
    Unreachable,
)
from respraft.library.machine import Context
from respraft.library.methods import Method, Methods, checked_size
from respraft.library.variables import M, P, R
from respraft.net.client import (
    Connection,
    Server,
    ServerError,
    ServerFailed,
    ServerRefused,
    client_context,
    fields_of,
    packed,
    reason_of,
    server_at,
)
from respraft.net.stream import Stream
from respraft.net.url import parse_urls

TIMEOUT_S: Final = 10.0
"""Longer than a node waits for a leader, so that it can say that it has executed nothing."""

TIMEOUT_S_MAX: Final = 1e6
"""Stands for infinity, which a socket does not take."""

SILENCE_S: Final = 1.0
"""A node that does not answer a login or a read within this time is passed over. The next round doubles
it."""

CHECKED_S: Final = 1.0
"""A connection that was idle for longer must answer PING before it gets a write. Its host may have failed."""

PAUSE_S: Final = 0.05
PAUSE_S_MAX: Final = 0.5
"""After all addresses have failed."""

CONNECTIONS_MAX: Final = 64
"""A `Client` keeps so many idle connections to a node. An `AsyncClient` has so many calls in progress."""

_HINTS: Final = {
    "password": "pass its client_password as password",
    "tls": ", or pass tls",
    "authority": "tls=ssl.create_default_context(cafile=...)",
    "name": "Use a name that the certificate has as the address",
    "certificate": "load_cert_chain of the context in tls",
}

_NOT_EXECUTED: Final[Mapping[str, type[NotExecuted]]] = {
    "CLUSTERDOWN": NoLeader,
    "BUSY": Busy,
    "LOADING": Loading,
    "NOCLUSTER": NotMember,
    NOT_YET: NotUpgraded,
    NOT_UPGRADED: NotUpgraded,
}


class _Lineage(NamedTuple):
    """The cluster at the other end of a connection."""

    origin: bytes = b""
    """Empty: the server does not tell."""
    ancestors: list[bytes] | None = None
    """None: the node runs 0.8.0, which does not tell."""


class _Idle(NamedTuple):
    connection: Any
    since_s: float
    lineage: _Lineage


class _Pool:
    """The idle connections of one process."""

    def __init__(self, servers: int) -> None:
        self.home = _home()
        self.idle: list[deque[_Idle]] = [deque() for _ in range(servers)]
        self.turns = asyncio.Semaphore(CONNECTIONS_MAX)


class _Shared:
    """What a client has in common with those that `using` returns."""

    def __init__(self, servers: list[Server]) -> None:
        self.servers: Final = servers
        self.current = 0  # The address that has answered last.
        self.origin = b""  # Of the cluster that has answered last.
        self.pool = _Pool(len(servers))
        self.inherited: list[_Pool] = []

    def __reduce__(self) -> tuple[type, tuple[list[Server]]]:
        if any(each.tls_context for each in self.servers):
            raise TypeError("a client with TLS cannot be passed to another process: create it there")
        return _Shared, (self.servers,)


class _Attempts:
    """The course of one call. No I/O."""

    def __init__(
        self, shared: _Shared, method: Method, command: list[bytes], timeout_s: float, *, stale: bool
    ) -> None:
        checked_size(command)
        self._shared = shared
        self._method = method
        self.is_write: Final = method.is_write
        commands = [[b"READONLY"], command, [b"READWRITE"]] if stale and not method.is_write else [command]
        self.request: Final = b"".join(map(packed, commands))
        self.replies: Final = len(commands)
        self._until_s = time.monotonic() + min(timeout_s, TIMEOUT_S_MAX)
        self._failures = 0
        self._error: Error | None = None
        self._refusals: set[int] = set()  # Addresses at which another try is pointless.
        self.place = shared.current
        """Of the address to try."""
        self.lineage = _Lineage()
        """Of the connection in use."""
        self.result: Any = None

    @property
    def server(self) -> Server:
        return self._shared.servers[self.place]

    @property
    def left_s(self) -> float:
        return max(0.001, self._until_s - time.monotonic())

    @property
    def patience_s(self) -> float:
        """How long this address may take for anything but a write."""
        servers = len(self._shared.servers)
        return (
            min(self.left_s, SILENCE_S * 2 ** min(self._failures // servers, 10))
            if servers > 1
            else self.left_s
        )

    def may_use(self, lineage: _Lineage) -> bool:
        """Note the cluster of a connection, and tell whether it has the data that this client has seen."""
        self.lineage, own = lineage, self._shared.origin
        return lineage.ancestors is None or own in (b"", lineage.origin, *lineage.ancestors)

    def check_cluster(self, reply: Any) -> None:
        """Take RAFT.STATUS of a new connection. Raises ServerRefused and NotExecuted."""
        status = fields_of(reply) if isinstance(reply, list) else {}  # Otherwise the call fails, too.
        if status.get("members") == []:  # It may get any cluster.
            error = NotMember if status["state"] == b"uninitialized" else NoLeader
            raise error(f"{self.server.address} belongs to no cluster yet")
        if not self.may_use(_Lineage(status.get("origin", b""), status.get("ancestors"))):
            raise ServerRefused(
                f"the cluster at {self.server.address} was not recovered from the one in use, so it may lack "
                "the data. If that is the right cluster, restart this program"
            )

    def not_reached(self, error: Exception) -> None:
        """Note that nothing was sent. A refused login is not tried again."""
        is_final = isinstance(error, ServerRefused) and "max number of clients" not in str(error)
        self._failed(error if isinstance(error, NotExecuted) else Unreachable(str(error)), is_final=is_final)

    def broken(self, reason: str) -> None:
        """Note that the request may have arrived, but no reply has."""
        if self.is_write:
            self._shared.current = (self.place + 1) % len(self._shared.servers)
            raise OutcomeUnknown(f"{reason}; the command is executed once, or never")
        self._failed(ReadTimeout(reason))

    def answered(self, replies: list[Any]) -> bool:
        """Return whether the call has its `result`. Raise its error if another try would be wrong."""
        reply = replies[len(replies) // 2]
        if not isinstance(reply, ServerError):
            self._shared.current, self._shared.origin = self.place, self.lineage.origin
            self.result = self._method.outcome(reply)
            return True
        code, _, text = str(reply).partition(" ")
        if text.startswith("unknown command"):
            text = f"{self.server.address} is no node of a program with typed methods. Nothing was executed"
            self._failed(NotUpgraded(text), is_final=True)
        elif code in _NOT_EXECUTED:
            self._failed(_NOT_EXECUTED[code](text), is_final=code == NOT_UPGRADED)
        elif code == "TIMEOUT" and text.startswith("applied"):
            raise ReplyLost(text)
        elif code == "TIMEOUT":
            self.broken(f"{self.server.address} has had no answer from the cluster in time")
        else:
            raise CommandError(text, code)
        return False

    def pause_s(self) -> float:
        """Choose the next address, and return how long to wait first. Raise the error if the call is over."""
        servers = len(self._shared.servers)
        self.place = (self.place + 1) % servers
        rounds, rest = divmod(self._failures, servers)
        pause_s = 0.0 if rest else min(PAUSE_S * 2 ** min(rounds - 1, 10), PAUSE_S_MAX)
        # A node that is down may be the only one that has not said so.
        if self.left_s <= pause_s + PAUSE_S or (not rest and self._refusals and self._is_hopeless()):
            assert self._error is not None, "an attempt has failed"
            raise self._error
        return pause_s

    def _is_hopeless(self) -> bool:
        return isinstance(self._error, NotUpgraded) or len(self._refusals) == len(self._shared.servers)

    def _failed(self, error: Error, *, is_final: bool = False) -> None:
        """Keep the error that says most: a node that is not reached says least."""
        if is_final or self._error is None or not (self._refusals or type(error) is Unreachable):
            self._error = error
        if is_final:
            self._refusals.add(self.place)
        self._failures += 1


class _Client(Generic[M]):
    def __init__(
        self,
        machine: type[M],
        addresses: str | Sequence[str],
        *,
        password: str = "",
        tls: ssl.SSLContext | bool = False,
        timeout: float | None = TIMEOUT_S,
    ) -> None:
        """Prepare a client. It connects at the first call, and again in each forked process.

        Args:
            machine: The class of the state machine. The client makes no object of it.
            addresses: The `client` addresses of the nodes, in the order of preference: host:port, a URL with
                redis:// or rediss://, or the path of a Unix socket.
            password: The `client_password` of the nodes.
            tls: True: use TLS, and trust the authorities of the system. Or a context with your own.
            timeout: How many seconds a call may take, with all its tries.

        Raises:
            ConfigError: An address is invalid.
            TypeError: A typed method has an annotation that msgspec does not support.
        """
        if not isinstance(machine, type):
            raise TypeError(f"a client takes the class of the state machine: pass {type(machine).__name__}")
        urls = [
            url
            for each in ([addresses] if isinstance(addresses, str) else addresses)
            for url in parse_urls(str(each))
        ]
        if not urls or not all(url.port or url.path for url in urls):
            raise ConfigError("addresses must name the client port of at least one node, each as host:port")
        has_tls = bool(tls) or any(url.tls for url in urls)
        context = tls if isinstance(tls, ssl.SSLContext) else client_context() if has_tls else None
        servers = [
            msgspec.structs.replace(
                server_at(url, password=password), tls=url.tls or bool(tls), tls_context=context, hints=_HINTS
            )
            for url in urls
        ]
        self._methods = Methods(machine)
        self._shared = _Shared(servers)
        self._timeout = TIMEOUT_S if timeout is None else timeout
        self._stale = False

    def using(self, *, timeout: float | None = None, stale: bool = False) -> Self:
        """Return a client with other options, which shares the connections of this one.

        Args:
            timeout: How many seconds a call may take.
            stale: A read accepts a state that is up to `max_stale_ms` old, and needs no leader.
        """
        other = copy.copy(self)
        other._timeout, other._stale = self._timeout if timeout is None else timeout, stale
        return other

    def _attempts(self, function: Callable[..., Any], args: Any, kwargs: Any) -> _Attempts:
        method = self._methods.find(function)
        return _Attempts(self._shared, method, method.pack(args, kwargs), self._timeout, stale=self._stale)


class Client(_Client[M]):
    """Calls typed methods from any process and any thread, also under gevent."""

    def call(
        self, method: Callable[Concatenate[M, Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> R:
        """Call a typed method on one of the nodes, and return its result.

        Raises:
            TypeError: The arguments do not fit the annotations. Nothing was executed.
            CommandError: The method refused the call or raised an exception. Nothing was changed.
            NotExecuted: No node has executed the call in time, and none will. The class says why.
            OutcomeUnknown: A write was sent, but no reply has come. It is executed once, or never.
            ReplyLost: A write was executed once, but its result is lost.
        """
        attempts = self._attempts(method, args, kwargs)
        while not self._attempt(attempts):
            time.sleep(attempts.pause_s())
        return attempts.result  # type: ignore[no-any-return]

    def close(self) -> None:
        """Close the idle connections. A later call opens new ones."""
        for idle in self._shared.pool.idle:
            while (taken := _taken(idle)) is not None:
                taken.connection.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _attempt(self, attempts: _Attempts) -> bool:
        if self._shared.pool.home[0] != os.getpid():
            self.close()  # Only the descriptors of this process.
            self._shared.pool = _Pool(len(self._shared.servers))
        idle = self._shared.pool.idle[attempts.place]
        try:
            connection = self._connection(idle, attempts)
        except (ServerFailed, NotExecuted) as error:
            attempts.not_reached(error)
            return False
        try:
            connection.allow_silence(attempts.left_s if attempts.is_write else attempts.patience_s)
            connection.send(attempts.request)
            replies = [connection.reply() for _ in range(attempts.replies)]
        except BaseException as error:  # A late reply must not reach the next call.
            connection.close()
            if not isinstance(error, ServerFailed):
                raise
            attempts.broken(str(error))
            return False
        idle.append(_Idle(connection, time.monotonic(), attempts.lineage))
        if len(idle) > CONNECTIONS_MAX and (taken := _taken(idle)) is not None:
            taken.connection.close()
        return attempts.answered(replies)

    def _connection(self, idle: deque[_Idle], attempts: _Attempts) -> Connection:
        while (taken := _taken(idle)) is not None:
            connection: Connection = taken.connection
            try:
                connection.allow_silence(attempts.patience_s)
                if attempts.may_use(taken.lineage) and not connection.receive(0):
                    if attempts.is_write and time.monotonic() - taken.since_s > CHECKED_S:
                        connection.ask([b"PING"])
                    return connection
            except ServerFailed as error:
                if isinstance(error.__cause__, TimeoutError):
                    connection.close()
                    raise
            connection.close()
        connection = Connection(attempts.server, silence_s=attempts.patience_s)
        try:
            attempts.check_cluster(connection.ask([b"RAFT.STATUS"]))
        except BaseException:
            connection.close()
            raise
        return connection


class AsyncClient(_Client[M]):
    """The same as `Client`, for asyncio. It may be created before the event loop runs."""

    async def call(
        self, method: Callable[Concatenate[M, Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> R:
        """See `Client.call`. A write that is cancelled is executed once, or never."""
        attempts, pool = self._attempts(method, args, kwargs), self._pool()
        try:
            async with asyncio.timeout(attempts.left_s):
                await pool.turns.acquire()
        except TimeoutError:
            raise Busy(
                f"{CONNECTIONS_MAX} other calls of this client are in progress; nothing was executed"
            ) from None
        try:
            while not await self._attempt(pool.idle[attempts.place], attempts):  # noqa: ASYNC110
                await asyncio.sleep(attempts.pause_s())
        finally:
            pool.turns.release()
        return attempts.result  # type: ignore[no-any-return]

    async def close(self) -> None:
        """Close the idle connections. A later call opens new ones."""
        for idle in self._pool().idle:
            while (taken := _taken(idle)) is not None:
                await taken.connection.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def _pool(self) -> _Pool:
        """Return the pool of this process and this event loop."""
        shared = self._shared
        pool = shared.pool
        if pool.home != _home():
            if pool.home[0] != os.getpid():
                shared.inherited.append(pool)  # Closing them would also change the parent's event loop.
            pool = shared.pool = _Pool(len(shared.servers))
        return pool

    async def _attempt(self, idle: deque[_Idle], attempts: _Attempts) -> bool:
        address = attempts.server.address
        try:
            async with asyncio.timeout(attempts.patience_s):
                stream = await self._stream(idle, attempts)
        except NotExecuted as error:
            attempts.not_reached(error)
            return False
        except (ServerFailed, OSError, EOFError, ValueError) as error:
            failure = ServerFailed(
                f"cannot connect to {address}: {reason_of(error) or 'it has closed the connection'}"
            )
            attempts.not_reached(error if isinstance(error, ServerFailed) else failure)
            return False
        try:
            async with asyncio.timeout(attempts.left_s if attempts.is_write else attempts.patience_s):
                stream.writer.write(attempts.request)
                replies = [await stream.reply() for _ in range(attempts.replies)]
        except BaseException as error:  # A late reply must not reach the next call.
            stream.writer.transport.abort()
            if not isinstance(error, OSError | EOFError | ValueError):
                raise
            attempts.broken(f"the connection to {address} has failed: {reason_of(error) or 'it was closed'}")
            return False
        idle.append(_Idle(stream, time.monotonic(), attempts.lineage))
        return attempts.answered(replies)

    async def _stream(self, idle: deque[_Idle], attempts: _Attempts) -> Stream:
        while (taken := _taken(idle)) is not None:
            stream: Stream = taken.connection
            try:
                with contextlib.suppress(OSError, EOFError):
                    if attempts.may_use(taken.lineage) and not stream.is_closed():
                        if attempts.is_write and time.monotonic() - taken.since_s > CHECKED_S:
                            stream.send([b"PING"])
                            await stream.reply()
                        return stream
            except BaseException:
                stream.writer.transport.abort()
                raise
            stream.writer.transport.abort()
        stream = await _opened(attempts.server)
        try:
            stream.send([b"RAFT.STATUS"])
            attempts.check_cluster(await stream.reply())
        except BaseException:
            stream.writer.transport.abort()
            raise
        return stream


async def _opened(server: Server) -> Stream:
    """Connect and log in."""
    stream = await Stream.open_as_client(server)
    try:
        refusal = await stream.log_in(server)
        if refusal is not None and "without any password configured" not in str(refusal):
            is_missing = str(refusal).startswith(("NOAUTH", "DENIED"))
            raise ServerRefused(
                f"{server.address} refuses the login: {_HINTS['password'] if is_missing else refusal}"
            )
    except BaseException:
        stream.writer.transport.abort()
        raise
    return stream


def _taken(idle: deque[_Idle]) -> _Idle | None:
    """Return the newest connection. Threads need no lock for this, and a lock could stay held in a fork."""
    try:
        return idle.pop()
    except IndexError:
        return None


def _home() -> tuple[int, asyncio.AbstractEventLoop | None]:
    try:
        return os.getpid(), asyncio.get_running_loop()
    except RuntimeError:
        return os.getpid(), None
