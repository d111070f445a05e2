"""What our own load generators have in common: options, counting, latencies, and the result on stdout.

A generator is a process of its own (`python -m benchmarks.pipeline`, `... .etcd`), so that its work does
not compete with the harness, and its CPU time can be told apart.
"""

import argparse
import asyncio
import json
import time
from collections.abc import Callable
from typing import TypeAlias, cast

import uvloop

from benchmarks.workload import KEYS, VALUE_BYTES
from respraft.cli.inspection.bench import Figures, Run, figures


class Connection(asyncio.Protocol):
    """One client. Subclasses send what `take` grants and report each answer to the run."""

    def __init__(self, run: Run, options: argparse.Namespace) -> None:
        self.run = run
        self.options = options
        self.transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def connection_lost(self, error: Exception | None) -> None:
        self.run.fail(f"the server closed a connection: {error or 'end of file'}")

    def begin(self) -> None:
        """Send the first requests; all connections are up by then."""
        raise NotImplementedError

    def send(self, due_s: float) -> None:
        """Send one request, whose latency counts from `due_s`."""
        raise NotImplementedError


MakeConnection: TypeAlias = Callable[[Run, argparse.Namespace], Connection]


def options_parser(description: str | None) -> argparse.ArgumentParser:
    """Return the options that every generator has."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--host", default="127.0.0.1")
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--command", default="SET")
    parser.add_argument("--clients", type=int, default=50)
    parser.add_argument("--pipeline", type=int, default=1)
    parser.add_argument("--requests", type=int, default=100_000)
    parser.add_argument("--seconds", type=float, default=0.0, help="stop after so long")
    parser.add_argument("--value-bytes", type=int, default=VALUE_BYTES)
    parser.add_argument("--keys", type=int, default=KEYS)
    return parser


def generate(options: argparse.Namespace, connect: MakeConnection) -> None:
    """Send the load over `options.clients` connections and print the figures as one JSON line."""
    requests, seen = uvloop.run(_generate(options, connect))
    print(json.dumps({"requests": requests, **seen.as_dict()}))


async def _generate(options: argparse.Namespace, connect: MakeConnection) -> tuple[int, Figures]:
    loop = asyncio.get_running_loop()
    run = Run(options.requests, loop.create_future())
    connections = []
    for _ in range(options.clients):
        _transport, connection = await loop.create_connection(
            lambda: connect(run, options), options.host, options.port
        )
        connections.append(connection)
    start = time.perf_counter()
    for connection in connections:
        connection.begin()
    if options.seconds:
        loop.call_later(options.seconds, setattr, run, "remaining", 0)
    await run.finished
    return run.completed, figures(run.latencies_s, run.completed, time.perf_counter() - start)
