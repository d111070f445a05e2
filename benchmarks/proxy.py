"""`respraft proxy` beside direct connections and HAProxy: `python -m benchmarks.proxy`.

All three ways lead to the leader of the same three nodes, and take turns. results.md describes the
parts. It needs haproxy and redis-benchmark, except for `cancelling` and `versions`. These compare the proxy
with itself: beside patient clients, and in another version.
"""

import argparse
import asyncio
import operator
import random
import re
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from typing import Final, NamedTuple

import redis
import uvloop

from benchmarks import failover, redis_benchmark, results
from benchmarks.load import write_keys
from benchmarks.machine import cpu_seconds, end_servers_on_sigterm, family_cpu_seconds
from benchmarks.peers import installation
from benchmarks.pipeline import PipelineConnection
from benchmarks.relay import Relays
from benchmarks.table import markdown, with_range
from benchmarks.workload import KEYS, VALUE_BYTES
from respraft.cli.inspection.bench import Run
from respraft.config.open_files import raise_limit
from tests.integration.cluster import REPOSITORY, STEADY, Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports
from tests.integration.proxy.harness import ProxyProcess, addresses_of

DIRECT: Final = "direct"
HAPROXY: Final = "HAProxy"
PROXY: Final = "proxy"
WAYS: Final = (DIRECT, HAPROXY, PROXY)

PATIENT: Final = "beside patient clients"
CANCELLING: Final = "beside cancelling clients"
OTHER: Final = "other version"
THIS: Final = "this version"
COMPARISONS: Final = (WAYS, (PATIENT, CANCELLING), (OTHER, THIS))
"""The columns of each table. Its ratio is that of the last two."""

LOADS: Final = [(command, pipeline) for pipeline in (1, 16) for command in ("SET", "GET", "GET or SET")]
CLIENTS: Final = 50
TURN_S: Final = 0.2
TURNS: Final = 6
"""Of each way, in a round of `cost`. The speed of a shared host changes within seconds."""
ROUND_TRIP_MS: Final = 60
CONNECTIONS: Final = 1000
SHORT_CONNECTIONS: Final = 100_000
EXPIRY_S_MAX: Final = 600
DRIVER_TIMEOUT_S: Final = 5.0
"""HAProxy leaves a connection with a node that hangs, so its client needs a timeout."""
NEIGHBOUR_RATE: Final = 500
"""Requests a second of all clients beside the bystander."""
CANCELLED: Final = 10
"""One of so many requests is cancelled."""
CANCELLING_ROUND_TRIPS_MS: Final = (0, 30)
"""Between the nodes. A request is cancelled after half of it, so before its commit."""
BYSTANDER_S: Final = 10.0
BYSTANDER_PAUSE_S: Final = 0.002

_SET: Final = b"SET key value\r\n"
_OK: Final = b"+OK\r\n"

Figures = dict[str, dict[str, list[float]]]
"""By row and way, a figure for each round."""

Meters = Mapping[str, Mapping[str, Callable[[], float]]]
"""By way and title, what reads the processor time of some processes."""


class Way(NamedTuple):
    """Where clients connect, and the process between them and the node, if there is one."""

    port: int
    pids: tuple[int, ...] = ()


def _environment_for(code: Path) -> dict[str, str]:
    """The path of this process may lead to the compiled modules of this version."""
    return {} if code == REPOSITORY else {"PYTHONPATH": str(code), "PYTHONSAFEPATH": "1"}


@contextmanager
def _proxy_at_leader(cluster: Cluster, code: Path = REPOSITORY) -> Iterator[Way]:
    leader = cluster.leader()
    with ExitStack() as stack:

        def start() -> ProxyProcess | None:
            stack.close()  # On a busy host, another node has seemed nearer.
            started = ProxyProcess(addresses_of(cluster), environment=_environment_for(code), code=code)
            stack.enter_context(started).wait_usable(3)
            return started if started.node_in_use(cluster) == leader else None

        proxy = eventually(start)
        yield Way(proxy.port, (proxy.process.pid,))


def _assert_at_leader(cluster: Cluster, way: Way) -> None:
    with redis.Redis(LOOPBACK, way.port) as proxied:
        assert proxied.info("server")["process_id"] == cluster.pid(cluster.leader()), "it has moved"


@contextmanager
def ways_to_leader(cluster: Cluster) -> Iterator[dict[str, Way]]:
    """Start a proxy and HAProxy, which use the leader until it fails."""
    leader = cluster.leader()
    with _proxy_at_leader(cluster) as proxy, ExitStack() as stack:
        yield {
            DIRECT: Way(cluster.nodes[leader].client_port),
            HAPROXY: _haproxy(cluster, leader, stack),
            PROXY: proxy,
        }


def _haproxy(cluster: Cluster, leader: int, stack: ExitStack) -> Way:
    [port] = free_ports(1)
    text = re.sub(r"(?m)^ *(server|bind) .*\n", "", (REPOSITORY / "conf/haproxy.cfg").read_text())
    text += f"    bind {LOOPBACK}:{port}\n"
    for number, node in cluster.nodes.items():
        role = "" if number == leader else " backup"
        text += f"    server node-{number} {LOOPBACK}:{node.client_port} port {node.http_port}{role}\n"
    path = cluster.nodes[leader].directory / "haproxy.cfg"
    path.write_text(text)
    process = stack.enter_context(subprocess.Popen(["haproxy", "-q", "-db", "-f", path]))
    stack.callback(process.kill)

    def listens() -> bool:
        with socket.socket() as trial:
            return trial.connect_ex((LOOPBACK, port)) == 0

    eventually(listens)
    return Way(port, (process.pid,))


def _turns(rounds: int, ways: Sequence[str] = WAYS) -> list[str]:
    """Return the order of the runs. Each round begins with another way."""
    return [ways[(first + step) % len(ways)] for first in range(rounds) for step in range(len(ways))]


class _Clients:
    """Connections that stay open between their turns, so that a turn can be short."""

    def __init__(self, loop: asyncio.AbstractEventLoop, way: Way, count: int, **load: object) -> None:
        self._loop = loop
        options = argparse.Namespace(value_bytes=VALUE_BYTES, script=b"", **load)
        make = partial(PipelineConnection, Run(0, loop.create_future()), options)
        self._connections = [
            loop.run_until_complete(loop.create_connection(make, LOOPBACK, way.port))[1] for _ in range(count)
        ]
        self.send(TURN_S)  # It warms up.

    def send(self, seconds: float) -> Run:
        run = Run(sys.maxsize, self._loop.create_future())
        for connection in self._connections:
            connection.run = run
            connection.begin()
        self._loop.call_soon(self._loop.call_later, seconds, setattr, run, "remaining", 0)
        self._loop.run_until_complete(run.finished)
        return run

    def close(self) -> None:
        for connection in self._connections:
            connection.transport.close()


@contextmanager
def _clients_of(ways: dict[str, Way], count: int, **load: object) -> Iterator[dict[str, _Clients]]:
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner, ExitStack() as stack:
        yield {
            name: stack.enter_context(closing(_Clients(runner.get_loop(), way, count, **load)))
            for name, way in ways.items()
        }


def cost(home: Path, options: argparse.Namespace, figures: Figures) -> None:
    """Measure processor time and throughput with 50 clients."""
    with Cluster(home, settings=STEADY) as cluster, ways_to_leader(cluster.start()) as ways:
        leader = cluster.pid(cluster.leader())
        write_keys(ways[DIRECT].port, KEYS, VALUE_BYTES)
        meters = {name: {"the leader": partial(cpu_seconds, [leader])} for name in ways}
        for name in (HAPROXY, PROXY):
            meters[name]["the proxy itself"] = partial(cpu_seconds, ways[name].pids)
        _measure_loads(ways, meters, options.rounds, figures)
        _assert_at_leader(cluster, ways[PROXY])


def versions(home: Path, options: argparse.Namespace, figures: Figures) -> None:
    """Measure the same through the proxy of two versions, each with three nodes of its own."""
    with ExitStack() as stack:
        clusters, ways, meters = {}, {}, {}
        for name, code in ((OTHER, options.against), (THIS, REPOSITORY)):
            cluster = clusters[name] = stack.enter_context(Cluster(home / name.split()[0], settings=STEADY))
            for node in cluster.nodes.values():
                node.code, node.environment = code, _environment_for(code)
            write_keys(cluster.start().nodes[cluster.leader()].client_port, KEYS, VALUE_BYTES)
            ways[name] = stack.enter_context(_proxy_at_leader(cluster, code))
            nodes = [cluster.pid(each) for each in cluster.nodes]
            meters[name] = {
                "the proxy": partial(cpu_seconds, ways[name].pids),
                "the three nodes": partial(family_cpu_seconds, nodes),
                "the proxy and the nodes": partial(family_cpu_seconds, [*nodes, *ways[name].pids]),
            }
        _measure_loads(ways, meters, options.rounds, figures, rate="commands a second")
        for name, cluster in clusters.items():
            _assert_at_leader(cluster, ways[name])


def _measure_loads(
    ways: dict[str, Way], meters: Meters, rounds: int, figures: Figures, rate: str = "rps"
) -> None:
    for command, pipeline in LOADS:
        with _clients_of(ways, CLIENTS, command=command, pipeline=pipeline, keys=KEYS) as clients:
            for _ in range(rounds):
                for (title, name), figure in _round(meters, clients, rate).items():
                    figures[f"{title}: {command} P={pipeline}"][name].append(figure)


def _round(meters: Meters, clients: dict[str, _Clients], rate: str) -> dict[tuple[str, str], float]:
    def clocks(name: str) -> list[float]:
        return [read() for read in meters[name].values()]

    turns: dict[str, list[tuple[float, ...]]] = defaultdict(list)
    for name in _turns(TURNS, list(clients)):
        before, began_s = clocks(name), time.perf_counter()
        commands = clients[name].send(TURN_S).completed
        turns[name].append(
            (commands, time.perf_counter() - began_s, *map(operator.sub, clocks(name), before, strict=False))
        )
    found = {}
    for name, own in turns.items():
        total, seconds, *cpu_s = map(sum, zip(*own, strict=True))
        for title, used_s in zip(meters[name], cpu_s, strict=True):
            found[f"CPU us of {title}", name] = 1e6 * used_s / total
        found[rate, name] = total / seconds
    return found


def cancelling(home: Path, options: argparse.Namespace, figures: Figures) -> None:
    """Measure one client's writes beside clients that cancel requests, and beside patient ones."""
    for round_trip_ms in CANCELLING_ROUND_TRIPS_MS:
        with (
            closing(Relays(round_trip_ms)) as relays,
            Cluster(
                home / str(round_trip_ms),
                settings=STEADY,
                between=(lambda node: relays.open(node.peer_port)) if round_trip_ms else None,
            ) as cluster,
            _proxy_at_leader(cluster.start()) as way,
            ProcessPoolExecutor(1, get_context("spawn")) as process,  # Here, the others would delay it.
        ):
            title = f"round trip of {round_trip_ms} ms"
            for number, name in enumerate([PATIENT, *_turns(options.rounds, (PATIENT, CANCELLING))]):
                bystander = process.submit(_write_for_a_while, way)
                patience_s = round_trip_ms / 2000 if name == CANCELLING else None
                sent_per_s = uvloop.run(_neighbours(way, options.rate, patience_s))
                took_ms = sorted(bystander.result())
                if number:  # The first run warms up.
                    figures[f"{title}: bystander's median ms"][name].append(statistics.median(took_ms))
                    figures[f"{title}: bystander's p99 ms"][name].append(took_ms[len(took_ms) * 99 // 100])
                    figures[f"{title}: rps of the others"][name].append(sent_per_s)
            _assert_at_leader(cluster, way)


def _write_for_a_while(way: Way) -> list[float]:
    """Return the milliseconds that each write has taken."""
    took_ms, end_s = [], time.perf_counter() + BYSTANDER_S
    with socket.create_connection((LOOPBACK, way.port), 30) as connection:
        while (began_s := time.perf_counter()) < end_s:
            connection.sendall(_SET)
            assert connection.recv(100) == _OK
            took_ms.append(1000 * (time.perf_counter() - began_s))
            time.sleep(BYSTANDER_PAUSE_S)
    return took_ms


async def _neighbours(way: Way, rate: float, patience_s: float | None) -> float:
    """Write on a schedule that is the same in each run. Return the rate, which is lower if replies are late.

    Each client connects again after every tenth request. It gives that one up after `patience_s`, without the
    reply. None: it reads the reply first.
    """
    began_s = time.perf_counter()

    async def client(number: int) -> int:
        draw, sent = random.Random(number).expovariate, 0
        due_s = began_s + draw(rate / CLIENTS)
        reader, writer = await asyncio.open_connection(LOOPBACK, way.port)
        while max(due_s, time.perf_counter()) < began_s + BYSTANDER_S:
            await asyncio.sleep(due_s - time.perf_counter())
            writer.write(b"SET key:%d value\r\n" % number)
            sent, due_s = sent + 1, due_s + draw(rate / CLIENTS)
            is_last = (sent + number) % CANCELLED == 0
            if is_last and patience_s is not None:
                await asyncio.sleep(patience_s)
            else:
                assert await reader.readline() == _OK
            if is_last:
                writer.close()
                reader, writer = await asyncio.open_connection(LOOPBACK, way.port)
        writer.close()
        return sent

    return sum(await asyncio.gather(*map(client, range(CLIENTS)))) / BYSTANDER_S


def distance(home: Path, options: argparse.Namespace, figures: Figures) -> None:
    """Measure the latency of one client while the nodes are apart."""
    with (
        closing(Relays(ROUND_TRIP_MS)) as relays,
        Cluster(home, settings=STEADY, between=lambda node: relays.open(node.peer_port)) as cluster,
        ways_to_leader(cluster.start()) as ways,
    ):
        write_keys(ways[DIRECT].port, 100, VALUE_BYTES)
        title = f"ms with a round trip of {ROUND_TRIP_MS} ms"
        for command, pipeline in (("SET", 1), ("GET", 1), ("EXEC INCR", 1), ("GET or SET", 16)):
            with _clients_of(ways, 1, command=command, pipeline=pipeline, keys=100) as clients:
                for name in _turns(options.rounds):
                    took_s = statistics.median(clients[name].send(2 * TURN_S).latencies_s)
                    figures[f"{title}: {command} P={pipeline}"][name].append(1000 * took_s)
        for name in _turns(options.rounds):
            took_ms = [_connect_and_write_ms(ways[name]) for _ in range(7)]
            figures[f"{title}: connect and SET"][name].append(statistics.median(took_ms))


def _connect_and_write_ms(way: Way) -> float:
    began_s = time.perf_counter()
    with socket.create_connection((LOOPBACK, way.port), 30) as connection:
        connection.sendall(_SET)
        assert connection.recv(100) == _OK
    return 1000 * (time.perf_counter() - began_s)


def pauses(home: Path, options: argparse.Namespace, figures: Figures) -> None:
    """Measure how long a client waits when the leader, which it uses, is killed or hangs."""
    with Cluster(home) as cluster:
        cluster.start()
        for fault in ("kill -9", "SIGSTOP") * options.rounds:
            with ways_to_leader(cluster) as ways, ThreadPoolExecutor(len(WAYS)) as threads:
                leader, signalled_s = cluster.leader(), list[float]()
                again = {DIRECT: Way(cluster.nodes[cluster.others(leader)[0]].client_port)}
                clients = {
                    name: threads.submit(_write_through, way, again.get(name, way), signalled_s)
                    for name, way in ways.items()
                }
                try:
                    time.sleep(1 + time.monotonic() % 0.2)  # At any time between two probes.
                finally:
                    signalled_s.append(time.monotonic())
                (cluster.pause if fault == "SIGSTOP" else cluster.kill)(leader)
                for name, client in clients.items():
                    pause_s, errors = client.result()
                    assert name != PROXY or not errors, "the client of the proxy has seen an error"
                    figures[f"pause ms: {fault}"][name].append(1000 * pause_s)
                    figures[f"errors of the client: {fault}"][name].append(errors)
            failover.restore(cluster, leader, failover.FAULTS[fault])


def _write_through(first: Way, again: Way, signalled_s: list[float]) -> tuple[float, int]:
    """Write until the outage is over, and connect again after an error. Return the pause and the errors."""
    acknowledged_s: list[float] = []
    for errors in range(100):
        address = LOOPBACK, (again if errors else first).port
        with suppress(OSError), socket.create_connection(address, DRIVER_TIMEOUT_S) as connection:
            while connection.send(_SET) and connection.recv(4096) == _OK:
                acknowledged_s.append(time.monotonic())
                if signalled_s and acknowledged_s[-1] > signalled_s[0] + failover.QUIET_S:
                    return failover.longest_gap(acknowledged_s, signalled_s[0]).end_s - signalled_s[0], errors
    raise AssertionError("a client gets only errors")


def memory(home: Path, _options: argparse.Namespace, figures: Figures) -> None:
    """Measure the peak memory with connections that all write, before and after their node is killed."""
    with (
        Cluster(home, settings=STEADY) as cluster,
        ways_to_leader(cluster.start()) as ways,
        ExitStack() as stack,
    ):
        title = f"{CONNECTIONS:,} connections"
        for name in (HAPROXY, PROXY):
            stack.close()
            address = LOOPBACK, ways[name].port
            clients = [stack.enter_context(socket.create_connection(address, 60)) for _ in range(CONNECTIONS)]
            for _ in range(20):
                _write_on_all(clients)
            figures[f"peak MiB: {title}"][name].append(_peak_mib(ways[name]))
        leader, began_s = cluster.leader(), time.monotonic()
        cluster.kill(leader)
        _write_on_all(clients)
        figures[f"pause ms: kill -9, the last of {title}"][PROXY].append(1000 * (time.monotonic() - began_s))
        figures[f"peak MiB: {title} and a kill"][PROXY].append(_peak_mib(ways[PROXY]))


def _write_on_all(clients: list[socket.socket]) -> None:
    for client in clients:
        client.sendall(_SET)
    assert {client.recv(100) for client in clients} == {_OK}


def _peak_mib(way: Way) -> float:
    return int(Path(f"/proc/{way.pids[0]}/status").read_text().partition("VmHWM:")[2].split()[0]) / 1024


def records(home: Path, options: argparse.Namespace, figures: Figures) -> None:
    """Send one INCR on each of many connections, and wait until no node has a record of them."""
    with (
        Cluster(home, settings=STEADY) as cluster,
        ways_to_leader(cluster.start()) as ways,
        ExitStack() as stack,
    ):
        nodes = [stack.enter_context(cluster.client(each)) for each in cluster.nodes]

        def stored() -> int:
            return max(node.info("clients")["proxy_records"] for node in nodes)

        for name in WAYS:
            count = options.short_connections // (1 if name == PROXY else 20)
            report = redis_benchmark.send(["-p", str(ways[name].port), "-k", "0", "INCR", name], count)
            assert int(nodes[0].get(name)) >= count
            figures["rps: connect and INCR"][name].append(report.figures.rps)
        title, ended_s = f"after {options.short_connections:,} short connections", time.monotonic()
        figures[f"peak MiB: {title}"][PROXY].append(_peak_mib(ways[PROXY]))
        figures[f"{title}: records"][PROXY].append(stored())
        while stored():
            assert time.monotonic() - ended_s < EXPIRY_S_MAX, f"{stored()} records stay"
            time.sleep(1)
        figures[f"{title}: seconds until none is left"][PROXY].append(time.monotonic() - ended_s)


PARTS: Final[dict[str, Callable[[Path, argparse.Namespace, Figures], None]]] = {
    part.__name__: part for part in (cost, distance, pauses, memory, records, cancelling, versions)
}


def table(figures: Figures) -> str:
    """Return the medians as Markdown. A ratio is that of two runs in the same round."""
    tables = [
        _table({title: row for title, row in figures.items() if ways[-1] in row}, ways)
        for ways in COMPARISONS
        if any(ways[-1] in row for row in figures.values())
    ]
    return "\n\n".join(tables)


def _table(figures: Figures, columns: Sequence[str]) -> str:
    *_, base, measured = columns
    sections: dict[str, list[list[str]]] = {}
    for title, ways in figures.items():
        section, _, name = title.partition(": ")
        medians = [_number(statistics.median(ways[way])) if way in ways else "-" for way in columns]
        pairs = zip(ways[measured], ways.get(base, ()), strict=False)
        ratios = [own / other for own, other in pairs if own and other]
        sections.setdefault(section, []).append(
            [name, *medians, with_range(ratios, ".2f") if ratios else "-"]
        )
    header = ["", *columns, f"{measured} / {base}" if columns == WAYS else "ratio"]
    empty = [""] * (len(header) - 1)
    return markdown(
        [header, *(row for name, rows in sections.items() for row in ([f"**{name}**", *empty], *rows))]
    )


def _number(figure: float) -> str:
    return f"{figure:,.0f}" if figure >= 100 or figure == int(figure) else f"{figure:.1f}"


def main() -> None:
    """Measure what the command line asks for, and print it."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.proxy", description=__doc__)
    parser.add_argument("--only", choices=PARTS, nargs="+")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--short-connections", type=int, default=SHORT_CONNECTIONS, help="for `records`")
    parser.add_argument("--rate", type=float, default=NEIGHBOUR_RATE, help="for `cancelling`: of all clients")
    parser.add_argument(
        "--against", type=installation, help="for `versions`: a directory with another respraft"
    )
    parser.add_argument("--json", type=Path, help="replace the measured rows in this file")
    options = parser.parse_args()
    parts = options.only or [name for name in PARTS if name != "versions" or options.against]
    if "versions" in parts and not options.against:
        parser.error("`versions` needs --against")
    needed = ("haproxy", "redis-benchmark") if set(parts) - {"cancelling", "versions"} else ()
    if missing := [name for name in needed if not shutil.which(name)]:
        parser.error(f"install {' and '.join(missing)}. Debian's packages are haproxy and redis-tools")
    end_servers_on_sigterm()
    raise_limit()
    figures: Figures = defaultdict(lambda: defaultdict(list))
    for name in parts:
        began_s = time.monotonic()
        with tempfile.TemporaryDirectory(prefix="respraft-proxy-") as home:
            PARTS[name](Path(home), options, figures)
        print(f"{name} took {time.monotonic() - began_s:.0f} s", file=sys.stderr)
        if options.json:
            results.store(options.json, proxy=results.load(options.json).get("proxy", {}) | figures)
    print(table(figures))


if __name__ == "__main__":
    main()
