"""Real job queues beside Redis, with and without distance and the proxy: `python -m benchmarks.queues`.

results.md has the method. It needs Node.js 26, npm and Celery.
"""

import argparse
import os
import select
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from itertools import groupby
from pathlib import Path
from typing import Any, Final, NamedTuple

import redis

from benchmarks import results
from benchmarks.machine import end_servers_on_sigterm
from benchmarks.peers import Peer, RedisServer, RespraftCluster, installation, not_installed
from benchmarks.proxy import PROXY
from benchmarks.relay import Relays
from benchmarks.table import EARLIER, MEASURE, OURS, markdown
from respraft.cli.inspection.bench import LoadFailed
from tests.compat.applications import node_packages
from tests.integration.ports import LOOPBACK
from tests.integration.proxy.harness import ProxyProcess, addresses_of

ROUND_TRIP_MS: Final = 10
SECONDS: Final = 23.0
"""Of a rate of respraft, so that it includes a flush."""
SHORT_S: Final = 3.0
"""Of a latency."""
REDIS_S: Final = 5.0
START_S_MAX: Final = 90


class Row(NamedTuple):
    """One kind of load."""

    title: str
    load: str
    """Its name in `queues.js`, or "celery"."""
    round_trip_ms: int = ROUND_TRIP_MS
    worker: int = 0
    """The worker's place in `Way.ports`."""


RATES: Final = (
    Row("BullMQ", "bullmq", 0),
    Row("Celery", "celery", 0),
    Row(f"BullMQ, {ROUND_TRIP_MS} ms apart", "bullmq"),
    Row(f"Celery, {ROUND_TRIP_MS} ms apart", "celery"),
)
LATENCIES: Final = (
    Row("a script's push to BLPOP", "script"),
    Row("a script's push to BLPOP on the other follower", "script", worker=1),
    Row("a script's push to BLPOP on the leader", "script", worker=2),
    Row("BullMQ's add to the start of the job", "idle"),
    Row("BullMQ's add to the start on the other follower", "idle", worker=1),
    Row("SET of 50 callers, a connection each", "pool"),
    Row("SET of 50 callers, one shared connection", "shared"),
)

_COLUMNS: Final = {MEASURE: "Redis", OURS: "respraft", PROXY: "with the proxy", EARLIER: EARLIER}


class Way(NamedTuple):
    """A server, and where its clients connect. Producers use the first port."""

    peer: Peer
    ports: list[int]


@contextmanager
def _running(round_trip_ms: int, against: Path | None) -> Iterator[dict[str, Way]]:
    with tempfile.TemporaryDirectory(prefix="respraft-bench-") as home, ExitStack() as stack:
        relays = stack.enter_context(closing(Relays(round_trip_ms))) if round_trip_ms else None
        theirs, clusters = RedisServer(), [RespraftCluster(relays=relays)]
        clusters += [RespraftCluster(installed=against, relays=relays)] if against else []
        for peer in (theirs, *clusters):
            stack.callback(peer.stop)
            peer.start(Path(home, peer.name))
        port = theirs.endpoint().port
        ways = {MEASURE: Way(theirs, [relays.open(port) if relays else port])}
        for each in clusters:
            nodes = [*(each.cluster.followers() if relays else ()), each.cluster.leader()]
            ways[each.name] = Way(each, [each.cluster.nodes[node].client_port for node in nodes])
        proxy = stack.enter_context(ProxyProcess(addresses_of(clusters[0].cluster))).wait_usable(3)
        yield ways | {PROXY: Way(clusters[0], [proxy.port])}


def measure(way: Way, row: Row, seconds: float) -> float:
    """Return jobs a second, or round trips. Then remove the jobs."""
    words, environment = [sys.executable, "-m", "benchmarks.celery_jobs"], dict(os.environ)
    if row.load != "celery":
        words = ["node", str(Path(__file__).with_suffix(".js")), row.load]
        environment["NODE_PATH"] = node_packages.install()
    words += map(str, (way.ports[0], way.ports[row.worker], seconds))
    with subprocess.Popen(words, env=environment, stdout=subprocess.PIPE, process_group=0) as load:
        try:
            assert load.stdout is not None
            has_output = select.select([load.stdout], [], [], seconds + START_S_MAX)[0]
            line = load.stdout.readline() if has_output else b""
        finally:
            os.killpg(load.pid, signal.SIGKILL)
    if not line:
        raise LoadFailed(f"{row.title} on {way.peer.name} gave no figure")
    with redis.Redis(LOOPBACK, way.ports[0]) as client:
        client.flushall()
    if row not in RATES:
        return float(line) / row.round_trip_ms
    way.peer.settle()
    return float(line)


def run(rows: Sequence[Row], seconds: float, against: Path | None = None) -> list[dict[str, Any]]:
    """Return the section of a result file."""
    cells = []
    for round_trip_ms, together in groupby(rows, lambda row: row.round_trip_ms):
        with _running(round_trip_ms, against) as ways:
            for row in together:
                for name, way in ways.items():
                    if row.worker < len(way.ports):
                        most_s = SHORT_S if row in LATENCIES else REDIS_S if name == MEASURE else seconds
                        figure = measure(way, row, min(seconds, most_s))
                        print(f"{row.title}, {name}: {figure:,.2f}", file=sys.stderr)
                        cells.append({"row": row.title, "peer": name, "figure": figure})
    return cells


def _figures_of(cells: Sequence[dict[str, Any]], row: Row) -> dict[str, float]:
    """Return the figures of a row, by server."""
    return {cell["peer"]: cell["figure"] for cell in cells if cell["row"] == row.title}


def table(cells: Sequence[dict[str, Any]]) -> str:
    """Return the rates, and then the latencies."""
    peers = [peer for peer in _COLUMNS if any(cell["peer"] == peer for cell in cells)]
    parts = []
    for unit, rows, form in (
        ("jobs a second", RATES, ",.0f"),
        (f"round trips of {ROUND_TRIP_MS} ms", LATENCIES, ".2f"),
    ):
        lines = [
            [row.title, *[format(seen[peer], form) if peer in seen else "-" for peer in peers]]
            for row in rows
            if (seen := _figures_of(cells, row))
        ]
        parts += [markdown([[unit, *[_COLUMNS[peer] for peer in peers]], *lines])] if lines else []
    return "\n\n".join(parts)


def headline(cells: Sequence[dict[str, Any]]) -> str:
    """Return one row for BullMQ, with two significant digits."""
    titles, rates = ["jobs a second"], ["BullMQ"]
    for row in RATES:
        if row.load == "bullmq" and (seen := _figures_of(cells, row)):
            for peer in (OURS, MEASURE):
                titles.append(_COLUMNS[peer] + (f" at {row.round_trip_ms} ms" if row.round_trip_ms else ""))
                rates.append(f"{float(f'{seen[peer]:.2g}'):,.0f}")
    return markdown([titles, rates])


def main() -> None:
    """Measure what the command line asks for, and print it."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.queues", description=__doc__)
    parser.add_argument("--seconds", type=float, default=SECONDS, help="of the longest runs")
    parser.add_argument("--only", default="", help="titles that contain this")
    parser.add_argument("--against", type=installation, help="also the respraft of `pip install --target`")
    parser.add_argument("--json", type=Path, help="replace these rows in this file")
    options = parser.parse_args()
    if missing := not_installed("node", "npm") or RedisServer().missing():
        parser.error(missing)
    end_servers_on_sigterm()
    rows = [row for row in (*RATES, *LATENCIES) if options.only in row.title]
    cells = run(rows, options.seconds, options.against)
    stored = results.load(options.json).get("queues", []) if options.json else []
    results.store(options.json, queues=[cell for cell in stored if options.only not in cell["row"]] + cells)
    print(table(cells))


if __name__ == "__main__":
    main()
