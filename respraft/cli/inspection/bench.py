"""`respraft bench`: measures the speed of a few commands, with one client and with many.

It writes only keys with a prefix, and `cleaned` removes them. `make bench` measures more thoroughly; its load
generators (`benchmarks/`) share `Run` and `Figures` with this module.
"""

import asyncio
import contextlib
import os
import random
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass, field
from functools import partial
from typing import Final, cast

import uvloop
from rich.table import Table

from respraft.net.client import (
    SILENCE_S,
    Connection,
    Replies,
    Server,
    ServerError,
    ServerFailed,
    ServerRefused,
    packed,
)

KEYS: Final = 10_000
"""Keys are drawn from this many at random."""

VALUE: Final = b"x" * 100

WARM_UP_S: Final = 0.2
"""Replies during this time at the beginning do not count."""

KEYS_AT_ONCE: Final = 500
"""Keys that one command looks for or removes."""

_ENDLESS: Final = 1 << 62

COMMANDS: Final[dict[str, Callable[[bytes], tuple[bytes, ...]]]] = {
    "SET": lambda key: (b"SET", key, VALUE),
    "GET": lambda key: (b"GET", key),
    "INCR": lambda key: (b"INCR", key + b":sum"),
    "HSET": lambda key: (b"HSET", key + b":hash", b"field", VALUE),
}

SUFFIXES: Final = ("", ":sum", ":hash")
"""Each kind of value has keys of its own."""


class LoadFailed(Exception):
    """The server refused a request or closed a connection: there is no figure to report."""


@dataclass(frozen=True, slots=True)
class Figures:
    """What a load generator saw: requests a second, and latency in milliseconds."""

    rps: float
    p50_ms: float
    p99_ms: float

    def as_dict(self) -> dict[str, float]:
        """Return the figures by name."""
        return asdict(self)


@dataclass(slots=True)
class Run:
    """The requests still to send and the latencies so far, shared by all connections."""

    remaining: int
    finished: asyncio.Future[None]
    outstanding: int = 0
    completed: int = 0
    latencies_s: list[float] = field(default_factory=list)

    def take(self, wanted: int) -> int:
        """Claim up to `wanted` requests to send now; 0 when all are sent."""
        granted = min(wanted, self.remaining)
        self.remaining -= granted
        self.outstanding += granted
        return granted

    def complete(self, requests: int, latency_s: float) -> None:
        """Record one answered request, or one whole pipeline of them."""
        self.completed += requests
        self.outstanding -= requests
        self.latencies_s.append(latency_s)
        if not self.outstanding and not self.remaining and not self.finished.done():
            self.finished.set_result(None)

    def fail(self, reason: str) -> None:
        """End the run with an error, because its figures would be wrong."""
        if not self.finished.done():
            self.finished.set_exception(LoadFailed(reason))


def figures(latencies_s: list[float], requests: int, elapsed_s: float) -> Figures:
    """Sum up one run, in which one request was answered at least."""
    numbers = latencies_s if len(latencies_s) > 1 else latencies_s * 2
    percent = statistics.quantiles(numbers, n=100, method="inclusive")
    return Figures(rps=requests / elapsed_s, p50_ms=percent[49] * 1e3, p99_ms=percent[98] * 1e3)


@dataclass(frozen=True, slots=True)
class Workload:
    """One row of the table."""

    command: str
    clients: int
    pipeline: int
    """Commands that a client sends before it waits for the replies."""


def workloads(clients: int) -> list[Workload]:
    """Return what to measure: each command with one client, with many, and with pipelines."""
    ways = ((1, 1), (clients, 1), (clients, 16))
    return [Workload(command, *way) for command in COMMANDS for way in ways]


class _Client(asyncio.Protocol):
    """One client. It logs in, and sends a pipeline whenever everything is answered."""

    def __init__(self, run: Run, workload: Workload, login: Sequence[bytes], prefix: bytes) -> None:
        self._run, self._workload, self._login, self._prefix = run, workload, login, prefix
        self._reader = Replies()
        self._transport: asyncio.WriteTransport
        self._sent = 0  # Requests under way.
        self._left = len(login)  # Replies to come.
        self._sent_s = 0.0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.WriteTransport, transport)
        self._transport.write(b"".join(self._login))

    def connection_lost(self, error: Exception | None) -> None:
        self._run.fail(f"the server closed a connection: {error or 'end of file'}")

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        while (reply := self._reader.next()) is not False:
            if isinstance(reply, ServerError):
                self._run.fail(f"{self._workload.command if self._sent else 'a client'} was refused: {reply}")
                return
            self._left -= 1
        if not self._left:
            if self._sent:
                self._run.complete(self._sent, time.perf_counter() - self._sent_s)
            self._send()

    def _send(self) -> None:
        self._sent = self._left = self._run.take(self._workload.pipeline)
        if not self._sent:
            return
        args_of, prefix = COMMANDS[self._workload.command], self._prefix
        keys = [b"%b%d" % (prefix, int(random.random() * KEYS)) for _ in range(self._sent)]
        pipeline = b"".join([packed(args_of(key)) for key in keys])
        self._sent_s = time.perf_counter()
        self._transport.write(pipeline)


def measure(server: Server, workload: Workload, *, seconds: float, prefix: str) -> Figures:
    """Send a workload for some seconds. Raises ServerFailed."""
    try:
        return uvloop.run(_measure(server, workload, seconds, os.fsencode(prefix)))
    except TimeoutError as error:
        raise ServerFailed(f"{server.address} does not answer") from error
    except (LoadFailed, OSError) as error:
        raise ServerFailed(f"{server.address}: {error}") from error


async def _measure(server: Server, workload: Workload, seconds: float, prefix: bytes) -> Figures:
    loop = asyncio.get_running_loop()
    run = Run(_ENDLESS, loop.create_future())
    login = [packed(server.login), *([packed(["SELECT", server.database])] if server.database else [])]
    client = partial(_Client, run, workload, login, prefix)
    context = server.context()
    name = None if context is None else server.tls_name or server.host
    transports: list[asyncio.Transport] = []
    try:
        while len(transports) < workload.clients:
            if server.path:
                transport, _ = await loop.create_unix_connection(client, server.path)
            else:
                transport, _ = await loop.create_connection(
                    client, server.host, server.port, ssl=context, server_hostname=name
                )
            transports.append(transport)
        async with asyncio.timeout(SILENCE_S):
            while not (run.completed or run.finished.done()):
                await asyncio.wait([run.finished], timeout=WARM_UP_S)
        run.completed, run.latencies_s, begin_s = 0, [], time.perf_counter()
        await asyncio.wait([run.finished], timeout=seconds)
        run.remaining = 0
        await asyncio.wait_for(run.finished, SILENCE_S)
        return figures(run.latencies_s, run.completed, time.perf_counter() - begin_s)
    finally:
        if not run.finished.cancel() and not run.finished.cancelled():
            run.finished.exception()  # Otherwise asyncio logs it, with a traceback.
        for transport in transports:
            transport.abort()


def spare_others(server: Server, prefix: str) -> None:
    """Raise ServerRefused if there are already keys that `measure` would write and `cleaned` would remove."""
    with _selected(server) as connection:
        if any(connection.demand("EXISTS", *names) for names in _names(prefix)):
            raise ServerRefused(
                f"{server.address} has keys that begin with {prefix} and a number. This command would remove "
                "them. Choose another --prefix"
            )


@contextlib.contextmanager
def cleaned(server: Server, prefix: str) -> Iterator[None]:
    """Remove all keys that `measure` may have written, whatever happens. Raises ServerFailed."""
    with _selected(server):  # Its errors say what to do.
        pass
    try:
        yield
    finally:
        try:
            with _selected(server) as connection:
                for names in _names(prefix):
                    connection.demand("UNLINK", *names)
        except ServerFailed as error:
            raise ServerFailed(
                f"{error}. Keys that begin with {prefix} and a number are left. Delete them"
            ) from error


@contextlib.contextmanager
def _selected(server: Server) -> Iterator[Connection]:
    """Connect, and select the database of the address."""
    with Connection(server) as connection:
        if server.database:
            connection.demand("SELECT", server.database)
        yield connection


def _names(prefix: str) -> Iterator[list[bytes]]:
    """Yield the names of all keys that `measure` may write, in portions."""
    for suffix in SUFFIXES:
        for first in range(0, KEYS, KEYS_AT_ONCE):
            yield [os.fsencode(f"{prefix}{number}{suffix}") for number in range(first, first + KEYS_AT_ONCE)]


def document_of(measured: Sequence[tuple[Workload, Figures]], *, complete: bool) -> dict[str, object]:
    """Return the result of `--json`. docs/tools.md promises its fields."""
    results = [
        {**asdict(workload), **{name: round(value, 3) for name, value in seen.as_dict().items()}}
        for workload, seen in measured
    ]
    return {"complete": complete, "results": results}


def table_of(measured: Sequence[tuple[Workload, Figures]]) -> Table:
    """Return the figures as a table."""
    table = Table(box=None, pad_edge=False)
    table.add_column("command")
    for column in ("clients", "pipeline", "per second", "p50", "p99"):
        table.add_column(column, justify="right")
    for workload, seen in measured:
        table.add_row(
            workload.command,
            str(workload.clients),
            str(workload.pipeline),
            f"{seen.rps:,.0f}",
            f"{seen.p50_ms:.2f} ms",
            f"{seen.p99_ms:.2f} ms",
        )
    return table
