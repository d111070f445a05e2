"""What TLS costs: `python -m benchmarks.tls`.

One cluster uses no TLS between its nodes. Its client port serves connections with and without TLS. In another
cluster, clients and nodes use TLS. The three ways take turns, workload by workload and run by run.

`--connections 100000` opens and closes so many TLS connections instead, and prints the memory of the node. It
must not grow.
"""

import argparse
import socket
import ssl
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from typing import Final

from benchmarks.load import parse_redis_benchmark, write_keys
from benchmarks.machine import cpu_seconds, end_servers_on_sigterm, stopped
from benchmarks.table import markdown
from benchmarks.workload import KEYS, VALUE_BYTES
from tests.integration.certificates import Files
from tests.integration.cluster import Cluster
from tests.integration.ports import LOOPBACK

COMMANDS: Final = ("SET", "GET")
PIPELINES: Final = (1, 16)
CLIENTS: Final = 50
REQUESTS: Final = 50_000
"""Of a run without a pipeline. With a pipeline there are eight times as many."""

AT_ONCE: Final = 4
"""Connections that are open at the same time."""

LOOKS: Final = 10
"""How often the memory is printed."""


@dataclass(frozen=True, slots=True)
class Way:
    """One way to use a cluster."""

    name: str
    cluster: Cluster
    tls: bool
    """Whether clients use it."""


def main() -> None:
    """Measure what the command line asks for."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--command", action="append", choices=COMMANDS)
    parser.add_argument("--connections", type=int, default=0)
    options = parser.parse_args()
    end_servers_on_sigterm()
    with tempfile.TemporaryDirectory(prefix="respraft-tls-") as name:
        home = Path(name)
        files = Files(home)
        if options.connections:
            _connect(home, files, options.connections)
        else:
            _compare(home, files, options.command or COMMANDS, options.runs)


def _compare(home: Path, files: Files, commands: Sequence[str], runs: int) -> None:
    settings = files.settings("required")
    with ExitStack() as stack:
        mixed = {**settings, "client": {"tls": "optional"}, "peer": {"tls": "off"}}
        first = stack.enter_context(Cluster(home / "first", settings=mixed)).start()
        second = stack.enter_context(
            Cluster(home / "second", settings={**settings, "client": {"tls": "optional"}})
        ).start()
        ways = [
            Way("no TLS", first, tls=False),
            Way("clients", first, tls=True),
            Way("clients and nodes", second, tls=True),
        ]
        for cluster in (first, second):
            write_keys(cluster.nodes[cluster.leader()].client_port, KEYS, VALUE_BYTES)
        rows = [["50 clients", "TLS for", "rps", "share", "p99 ms", "CPU us"]]
        for command, pipeline in product(commands, PIPELINES):
            figures: defaultdict[str, list[tuple[float, float, float]]] = defaultdict(list)
            for run in range(runs):
                for way in (*ways[run % 3 :], *ways[: run % 3]):
                    other = second if way.cluster is first else first
                    with stopped(other.pid(node_id) for node_id in other.nodes):
                        figures[way.name].append(_run(way, files, command, pipeline))
            plain = statistics.median(rps for rps, _, _ in figures["no TLS"])
            for way in ways:
                rps, p99_ms, cpu_us = map(statistics.median, zip(*figures[way.name], strict=True))
                title = f"{command} P={pipeline}"
                rows.append(
                    [title, way.name, f"{rps:,.0f}", f"{rps / plain:.2f}", f"{p99_ms:.1f}", f"{cpu_us:.1f}"]
                )
                print(*rows[-1], sep="  ", file=sys.stderr, flush=True)
    print(markdown(rows))


def _run(way: Way, files: Files, command: str, pipeline: int) -> tuple[float, float, float]:
    """Return the requests per second, the 99th percentile, and the processor time of all nodes for each."""
    cluster = way.cluster
    requests = REQUESTS if pipeline == 1 else 8 * REQUESTS
    pids = [cluster.pid(node_id) for node_id in cluster.nodes]
    port = cluster.nodes[cluster.leader()].client_port
    words = ["redis-benchmark", "-h", LOOPBACK, "-p", str(port), "--csv", "-t", command.lower()]
    words += ["-c", str(CLIENTS), "-P", str(pipeline), "-n", str(requests), "-r", str(KEYS)]
    words += ["-d", str(VALUE_BYTES), *(["--tls", "--cacert", str(files.authorities)] if way.tls else [])]
    before = cpu_seconds(pids)
    done = subprocess.run(words, capture_output=True, text=True, check=True)
    figures = parse_redis_benchmark(done.stdout)
    return figures.rps, figures.p99_ms, (cpu_seconds(pids) - before) / requests * 1e6


def _connect(home: Path, files: Files, connections: int) -> None:
    context = ssl.create_default_context(cafile=str(files.authorities))
    with Cluster(home / "cluster", nodes=1, settings=files.settings("required")) as cluster:
        cluster.start()
        address = (LOOPBACK, cluster.nodes[1].client_port)

        def connect(_number: int) -> None:
            with (
                socket.create_connection(address) as plain,
                context.wrap_socket(plain, server_hostname=LOOPBACK) as connection,
            ):
                connection.sendall(b"PING\r\n")
                assert connection.recv(100) == b"+PONG\r\n"

        with ThreadPoolExecutor(AT_ONCE) as threads:
            for look in range(LOOKS + 1):
                opened = look * connections // LOOKS
                print(f"{opened:>9,} connections: {cluster.rss_bytes(1) / (1 << 20):.1f} MiB", flush=True)
                if look < LOOKS:
                    list(threads.map(connect, range(connections // LOOKS)))


if __name__ == "__main__":
    main()
