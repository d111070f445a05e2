"""Latency when the nodes are a round trip apart: `python -m benchmarks.zones`.

Clients are beside their node. Their requests are due at random times, and a latency counts from then. All
servers of a round trip run at once and take turns, so that a row compares them under the same conditions.
"""

import argparse
import random
import select
import socket
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, replace
from itertools import groupby
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final, cast

from matplotlib.figure import Figure

from benchmarks import results
from benchmarks.etcd import EtcdConnection
from benchmarks.machine import end_servers_on_sigterm
from benchmarks.paced import PacedConnection
from benchmarks.peers import EtcdCluster, Peer, RespraftCluster, installation, not_installed
from benchmarks.relay import Relays
from benchmarks.table import markdown
from benchmarks.workload import VALUE_BYTES
from respraft.cli.inspection.bench import Figures, LoadFailed, figures

POOL: Final = 100
"""Connections, as of redis-py or Jedis. ioredis and Lettuce send everything over one."""

LOADS: Final = (100, 300, 1000, 2000, 4000)
"""Requests a second, for the picture."""

SECONDS: Final = 3.0
"""Of each row."""

SILENCE_S: Final = 20.0


@dataclass(frozen=True, slots=True)
class Row:
    """One kind of load."""

    command: str
    follower: bool
    connections: int = POOL
    rate: int = 300
    """0: each request follows a reply, so that one is under way for each connection."""
    round_trip_ms: float = 10
    nodes: int = 3

    @property
    def title(self) -> str:
        """The row without its cluster and rate."""
        shape = "alone" if not self.rate else "pool" if self.connections > 1 else "one connection"
        return f"{self.command} on {'a follower' if self.follower else 'the leader'}, {shape}"


POOLS: Final = [Row(command, follower) for command in ("SET", "GET") for follower in (False, True)]
ROWS: Final = [
    *POOLS,
    Row("SET", True, 1, 0),
    *[Row(command, True, 1) for command in ("SET", "GET")],
    *[replace(row, rate=rate) for row in POOLS if row.follower for rate in LOADS if rate != row.rate],
    *[replace(row, nodes=5) for row in POOLS],
    *[replace(row, round_trip_ms=60) for row in POOLS],
    *[replace(row, round_trip_ms=2, rate=1000) for row in POOLS],
]


class _Tally:
    """Takes the place of a `Run`. It grants no request, because `measure` decides when one is due."""

    def __init__(self) -> None:
        self.latencies_s: list[float] = []

    def take(self, _wanted: int) -> int:
        return 0

    def complete(self, _requests: int, latency_s: float) -> None:
        self.latencies_s.append(latency_s)

    def fail(self, reason: str) -> None:
        raise LoadFailed(reason)


def measure(peer: Peer, row: Row, seconds: float) -> Figures:
    """Send the load of a row."""
    endpoint = peer.endpoint(follower=row.follower)
    kind = EtcdConnection if peer.protocol == "etcd" else PacedConnection
    options = argparse.Namespace(host=endpoint.host, port=endpoint.port, command=row.command)
    vars(options).update(keys=1, value_bytes=VALUE_BYTES, clients=1, pipeline=1, rate=0)
    tally, rng, sent = _Tally(), random.Random(0), 0
    with ExitStack() as stack:
        clients = {}
        for _ in range(row.connections):
            end = stack.enter_context(socket.create_connection((endpoint.host, endpoint.port)))
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            client = clients[end] = kind(cast(Any, tally), options)
            client.transport = cast(Any, SimpleNamespace(write=end.sendall))
            client.begin()
        turn, poll = list(clients.values()), stack.enter_context(select.epoll())
        ends = {end.fileno(): end for end in clients}
        for number in ends:
            poll.register(number, select.EPOLLIN)
        due_s = time.perf_counter() + 0.2  # The servers accept the connections first.
        last_s = due_s + seconds
        while due_s < last_s or len(tally.latencies_s) < sent:
            may_send = due_s < last_s and (row.rate or sent - len(tally.latencies_s) < row.connections)
            wait_s = due_s - time.perf_counter() if may_send else SILENCE_S
            if wait_s <= 0:
                turn[sent % len(turn)].send(due_s)
                sent += 1
                due_s += rng.expovariate(row.rate) if row.rate else 0
            elif not select.select([poll], [], [], wait_s)[0] and not may_send:  # It has microseconds.
                raise LoadFailed(f"{sent - len(tally.latencies_s)} replies are missing")
            for number, _ in poll.poll(0):
                if not (data := ends[number].recv(1 << 16)):
                    raise LoadFailed("the server has closed a connection")
                clients[ends[number]].data_received(data)
                due_s = due_s if row.rate or not sent else time.perf_counter()
    return figures(tally.latencies_s, sent, seconds)


@contextmanager
def _running(round_trip_ms: float, nodes: int, against: Path | None) -> Iterator[list[Peer]]:
    with tempfile.TemporaryDirectory(prefix="respraft-bench-") as home, ExitStack() as stack:
        relays = Relays(round_trip_ms)
        stack.callback(relays.close)
        peers: list[Peer] = [RespraftCluster(nodes, relays=relays)]
        peers += [RespraftCluster(nodes, against, relays=relays)] if against else []
        peers += [] if not_installed("etcd") else [EtcdCluster(nodes, relays)]
        for peer in peers:
            stack.callback(peer.stop)
            peer.start(Path(home, peer.name))
            for follower in (False, True):  # So each GET hits.
                measure(peer, Row("SET", follower), 0.3)
        yield peers


def run(rows: Sequence[Row], seconds: float, against: Path | None = None) -> list[dict[str, Any]]:
    """Return the section of a result file."""
    cells = []
    for (round_trip_ms, nodes), together in groupby(rows, lambda row: (row.round_trip_ms, row.nodes)):
        with _running(round_trip_ms, nodes, against) as peers:
            for row in together:
                for peer in peers:
                    try:
                        seen = measure(peer, row, seconds)
                    except LoadFailed as error:
                        raise LoadFailed(f"{row} on {peer.name}: {error}") from error
                    print(f"{row} {peer.name}: {seen.p50_ms:.1f} ms, p99 {seen.p99_ms:.1f}", file=sys.stderr)
                    cells.append({"row": asdict(row), "peer": peer.name, **asdict(seen)})
    return cells


def _by_row(cells: Sequence[dict[str, Any]]) -> dict[Row, dict[str, dict[str, Any]]]:
    rows: dict[Row, dict[str, dict[str, Any]]] = {}
    for cell in cells:
        rows.setdefault(Row(**cell["row"]), {})[cell["peer"]] = cell
    return rows


def table(cells: Sequence[dict[str, Any]]) -> str:
    """Return all rows, except those that only the picture has."""
    peers = list(dict.fromkeys(cell["peer"] for cell in cells))
    lines = [["test", "nodes", "round trip ms", "rps", *[f"{peer} ms (p99)" for peer in peers]]]
    for row, seen in _by_row(cells).items():
        if row.round_trip_ms != 10 or row.rate in (0, 300):
            times = ["{p50_ms:.1f} ({p99_ms:.0f})".format(**seen[peer]) for peer in peers]
            lines.append([row.title, str(row.nodes), f"{row.round_trip_ms:g}", str(row.rate or "-"), *times])
    return markdown(lines)


def headline(cells: Sequence[dict[str, Any]]) -> str:
    """Return the medians of pools at 10 ms."""
    rows = {row: seen for row, seen in _by_row(cells).items() if row in POOLS}
    peers = list(next(iter(rows.values())))
    lines = [
        [row.title.removesuffix(", pool"), *[f"{seen[peer]['p50_ms']:.1f}" for peer in peers]]
        for row, seen in rows.items()
    ]
    return markdown([["median in ms", *peers], *lines])


def picture(cells: Sequence[dict[str, Any]]) -> Figure:
    """Return latency against load, for a pool on a follower."""
    figure, rows = Figure(figsize=(9, 3.2), layout="constrained"), _by_row(cells)
    for axes, command in zip(figure.subplots(1, 2, sharey=True), ("SET", "GET"), strict=True):
        points = {rate: rows[row] for rate in LOADS if (row := Row(command, True, rate=rate)) in rows}
        for peer in dict.fromkeys(cell["peer"] for cell in cells):
            [line] = axes.plot(
                list(points), [seen[peer]["p50_ms"] for seen in points.values()], "o-", label=peer
            )
            axes.plot(
                list(points), [seen[peer]["p99_ms"] for seen in points.values()], ":", color=line.get_color()
            )
        axes.set(xscale="log", title=f"{command} on a follower", xlabel="requests a second")
        axes.set_xticks(LOADS, [f"{rate:,}" for rate in LOADS])
        axes.minorticks_off()
    figure.axes[0].set(ylim=(0, None), ylabel="ms: median; dotted: p99")
    figure.axes[0].legend()
    return figure


def main() -> None:
    """Measure what the command line asks for, and print it."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.zones", description=__doc__)
    parser.add_argument("--seconds", type=float, default=SECONDS, help="of each row")
    parser.add_argument("--only", default="", help="titles that contain this")
    parser.add_argument("--against", type=installation, help="also the respraft of `pip install --target`")
    parser.add_argument("--json", type=Path, help="also write the figures to this file")
    options = parser.parse_args()
    end_servers_on_sigterm()
    cells = run([row for row in ROWS if options.only in row.title], options.seconds, options.against)
    results.store(options.json, zones=cells)
    print(table(cells))


if __name__ == "__main__":
    main()
