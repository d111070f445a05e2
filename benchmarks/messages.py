"""How fast messages and elements reach those who wait for them: `python -m benchmarks.messages`.

* **Messages**: PUBLISH beside SET, without subscribers and with 50 of them on one node.
* **A queue**: 50 workers wait on three nodes. Each element that is pushed wakes one of them. This is compared
  with clients that send plain LPUSH and RPOP, and with SET.
* **Another node**: one client sends to the leader, and one subscriber or worker is a client of a follower.
* **Clients that wait** for nothing: how much processor time 5,000 of them take.

The rounds alternate, and medians count. Compare only figures of one run.
"""

import argparse
import asyncio
import resource
import selectors
import socket
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import cycle, islice
from pathlib import Path
from typing import Any, Final, cast

import hiredis
import redis
import uvloop

from benchmarks.load import Volume, measure
from benchmarks.machine import cpu_seconds, end_servers_on_sigterm
from benchmarks.peers import RespraftCluster
from benchmarks.table import markdown
from benchmarks.workload import VALUE_BYTES, Workload
from respraft.cli.bench import Figures, Run, figures
from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK

CLIENTS: Final = 50
WAITING: Final = 5_000
IDLE_S: Final = 5.0
"""How long the processor time of waiting clients is measured."""

PRODUCERS: Final = (1, 10, CLIENTS)
"""With 50, the processors are busy, so a wake-up also waits for one."""

SUBSCRIBERS: Final = (0, 1, CLIENTS)
PIPELINES: Final = (1, 16)


def packed(*words: bytes) -> bytes:
    """Return a command."""
    return b"*%d\r\n" % len(words) + b"".join([b"$%d\r\n%b\r\n" % (len(word), word) for word in words])


class Subscribers:
    """Connections that only count what they get. They take little time, so that the servers have it."""

    def __init__(self, port: int, channel: bytes, count: int) -> None:
        self.received_bytes = 0
        self._selector = selectors.DefaultSelector()
        self._stopping = False
        for _ in range(count):
            connection = socket.create_connection((LOOPBACK, port))
            connection.sendall(packed(b"SUBSCRIBE", channel))
            assert connection.recv(1000).startswith(b"*3\r\n$9\r\nsubscribe"), "it is the confirmation"
            self._selector.register(connection, selectors.EVENT_READ)
        self._thread = threading.Thread(target=self._read)
        self._thread.start()

    def _read(self) -> None:
        buffer = bytearray(1 << 18)
        while not self._stopping:
            for key, _ in self._selector.select(0.1):
                assert isinstance(key.fileobj, socket.socket), "`__init__` registers no others"
                self.received_bytes += key.fileobj.recv_into(buffer)

    def close(self) -> None:
        """End the subscriptions."""
        self._stopping = True
        self._thread.join()
        for key in list(self._selector.get_map().values()):
            assert isinstance(key.fileobj, socket.socket), "`__init__` registers no others"
            key.fileobj.close()


def publish(peer: RespraftCluster, pipeline: int, subscribers: int, requests: int) -> tuple[float, float]:
    """Return how many messages a second were published, and how many were delivered."""
    workload, volume = Workload("PUBLISH", CLIENTS, pipeline), Volume(requests)
    listening = Subscribers(peer.endpoint().port, b"news", subscribers)
    message = packed(b"message", b"news", b"x" * VALUE_BYTES)
    expected = volume.of(workload, peer.protocol) * subscribers * len(message)
    try:
        start_s = time.perf_counter()
        rate = measure(peer, [], workload, 0, volume).figures.rps
        eventually(lambda: listening.received_bytes >= expected, what="all messages have arrived")
        elapsed_s = time.perf_counter() - start_s
        assert listening.received_bytes == expected, "no message comes twice"
        return rate, expected / len(message) / elapsed_s
    finally:
        listening.close()


def messages(peer: RespraftCluster, rounds: int, requests: int) -> str:
    """Compare PUBLISH with SET."""
    rates: dict[str, list[tuple[float, float]]] = {}
    for _ in range(rounds):
        for pipeline in PIPELINES:
            workload = Workload("SET", CLIENTS, pipeline)
            set_rate = measure(peer, [], workload, 0, Volume(requests)).figures.rps
            rates.setdefault(workload.title, []).append((set_rate, 0))
            for count in SUBSCRIBERS:
                title = f"PUBLISH {CLIENTS} clients P={pipeline}, subscribers: {count}"
                rates.setdefault(title, []).append(publish(peer, pipeline, count, requests))
                print(title, rates[title][-1], file=sys.stderr, flush=True)
    rows = [["messages", "/s", "of SET", "delivered /s"]]
    reference = 1.0
    for title, figures_ in rates.items():
        rate, delivered = (statistics.median(column) for column in zip(*figures_, strict=True))
        reference = rate if title.startswith("SET") else reference
        rows.append([title, f"{rate:,.0f}", f"{rate / reference:.2f}", f"{delivered:,.0f}"])
    return markdown(rows)


class Caller(asyncio.Protocol):
    """A client that has at most one command under way."""

    def __init__(self) -> None:
        self._reader = hiredis.Reader()
        self._answered: Callable[[Any], None]
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def call(self, request: bytes, answered: Callable[[Any], None]) -> None:
        """Send a command; `answered` gets the reply."""
        self._answered = answered
        self._transport.write(request)

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        reply = self._reader.gets()
        if reply is not False:
            assert not isinstance(reply, hiredis.ReplyError), reply
            self._answered(reply)

    def close(self) -> None:
        """Disconnect."""
        self._transport.close()


async def connect(ports: Sequence[int], count: int) -> list[Caller]:
    """Connect clients to all nodes in turn."""
    loop = asyncio.get_running_loop()
    return [(await loop.create_connection(Caller, LOOPBACK, port))[1] for port in islice(cycle(ports), count)]


async def plain(ports: Sequence[int], clients: int, requests: int, *commands: bytes) -> Figures:
    """Measure clients that send some commands one after the other, again and again."""
    run = Run(requests, asyncio.get_running_loop().create_future())
    callers = await connect(ports, clients)

    def begin(caller: Caller) -> None:
        if run.take(1):
            follow(caller, 0, time.perf_counter())

    def follow(caller: Caller, done: int, start_s: float) -> None:
        if done < len(commands):
            caller.call(commands[done], lambda _reply: follow(caller, done + 1, start_s))
        else:
            run.complete(1, time.perf_counter() - start_s)
            begin(caller)

    return await _finish(run, callers, begin)


async def queue(ports: Sequence[int], producers: int, requests: int) -> Figures:
    """Measure from a push until a worker has the element. A producer then pushes the next one."""
    run = Run(requests, asyncio.get_running_loop().create_future())
    workers = await connect(ports, CLIENTS)
    callers = await connect(ports, producers)
    pushed_s = [0.0] * producers
    left = [0] * producers
    """What a producer waits for: the reply to its push, and the worker."""
    jobs = [(b"%d" % number).ljust(VALUE_BYTES) for number in range(producers)]
    pushes = [packed(b"LPUSH", b"jobs", job) for job in jobs]
    pop = packed(b"BRPOP", b"jobs", b"0")

    def begin(caller: Caller) -> None:
        number = callers.index(caller)
        if run.take(1):
            left[number] = 2
            pushed_s[number] = time.perf_counter()
            caller.call(pushes[number], lambda _reply: step(number))

    def step(number: int) -> None:
        left[number] -= 1
        if not left[number]:
            begin(callers[number])

    def work(worker: Caller) -> None:
        worker.call(pop, lambda reply: take(worker, int(reply[1])))

    def take(worker: Caller, number: int) -> None:
        work(worker)
        run.complete(1, time.perf_counter() - pushed_s[number])
        step(number)

    for worker in workers:
        work(worker)
    await asyncio.sleep(0.1)  # All of them wait by then. If one does not, a figure is a little better.
    try:
        return await _finish(run, callers, begin)
    finally:
        for worker in workers:
            worker.close()


async def _finish(run: Run, callers: Sequence[Caller], begin: Callable[[Caller], None]) -> Figures:
    start_s = time.perf_counter()
    for caller in callers:
        begin(caller)
    await run.finished
    for caller in callers:
        caller.close()
    return figures(run.latencies_s, run.completed, time.perf_counter() - start_s)


def queues(cluster: Cluster, rounds: int, requests: int) -> str:
    """Compare a queue whose workers wait with plain commands."""
    ports = [node.client_port for node in cluster.nodes.values()]
    value = b"x" * VALUE_BYTES
    set_, push, pop = (
        packed(b"SET", b"key", value),
        packed(b"LPUSH", b"list", value),
        packed(b"RPOP", b"list"),
    )
    measured: dict[str, list[Figures]] = {}
    for _ in range(rounds):
        for clients in PRODUCERS:
            count = requests if clients > 1 else requests // 10
            one = f"{clients} client{'s' if clients > 1 else ''}"
            for title, running in (
                (f"SET, {one}", plain(ports, clients, count, set_)),
                (f"LPUSH, then RPOP, {one}", plain(ports, clients, count, push, pop)),
                (f"LPUSH until a waiting worker has it, {one}", queue(ports, clients, count)),
            ):
                measured.setdefault(title, []).append(uvloop.run(running))
                print(title, measured[title][-1], file=sys.stderr, flush=True)
    rows = [["queue over all nodes", "/s", "p50 ms", "p99 ms", "/s of LPUSH and RPOP", "p50 / SET"]]
    series = list(measured.values())
    for place, (title, runs) in enumerate(measured.items()):
        rps, p50, p99 = (
            statistics.median(getattr(one, name) for one in runs) for name in ("rps", "p50_ms", "p99_ms")
        )
        compared = ["-", "-"]
        if place % 3 == 2:
            sets, pairs = series[place - 2 : place]
            compared = [_ratios(runs, pairs, "rps"), _ratios(runs, sets, "p50_ms")]
        rows.append([title, f"{rps:,.0f}", f"{p50:.2f}", f"{p99:.2f}", *compared])
    return markdown(rows)


def _ratios(runs: Sequence[Figures], references: Sequence[Figures], name: str) -> str:
    """Divide each figure by that of the same round. Return the median and the range of these ratios."""
    ratios = [getattr(one, name) / getattr(other, name) for one, other in zip(runs, references, strict=True)]
    return f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


async def to_follower(ports: Sequence[int], requests: int, send: bytes, listen: bytes) -> Figures:
    """Measure from a command at the first port until a client of the second port has the result."""
    run = Run(requests, asyncio.get_running_loop().create_future())
    sender, listener = await connect(ports, 2)
    arrived: asyncio.Queue[float] = asyncio.Queue()
    answered: asyncio.Queue[object] = asyncio.Queue()
    subscribes = b"SUBSCRIBE" in listen

    def hear(_reply: object) -> None:
        arrived.put_nowait(time.perf_counter())
        if not subscribes:
            listener.call(listen, hear)

    listener.call(listen, hear)
    if subscribes:
        await arrived.get()  # The confirmation.
    begin_s = time.perf_counter()
    while run.take(1):
        start_s = time.perf_counter()
        sender.call(send, answered.put_nowait)
        run.complete(1, await arrived.get() - start_s)
        await answered.get()
    sender.close()
    listener.close()
    return figures(run.latencies_s, run.completed, time.perf_counter() - begin_s)


def other_node(cluster: Cluster, rounds: int, requests: int) -> str:
    """Compare the time until a client of a follower has a message or an element with the time of a SET."""
    leader = cluster.nodes[cluster.leader()].client_port
    value = b"x" * VALUE_BYTES
    ways = {
        "a subscriber": (packed(b"PUBLISH", b"news", value), packed(b"SUBSCRIBE", b"news")),
        "the only worker": (packed(b"LPUSH", b"far", value), packed(b"BRPOP", b"far", b"0")),
    }
    sets: list[Figures] = []
    measured: dict[str, list[Figures]] = {title: [] for title in ways}
    for follower in cluster.followers() * rounds:
        sets.append(uvloop.run(plain([leader], 1, requests, packed(b"SET", b"key", value))))
        for title, commands in ways.items():
            ports = [leader, cluster.nodes[follower].client_port]
            measured[title].append(uvloop.run(to_follower(ports, requests, *commands)))
    rows = [[title, _ratios(runs, sets, "p50_ms")] for title, runs in measured.items()]
    return markdown([["client of a follower", "p50 / SET"], *rows])


@contextmanager
def waiting(ports: Sequence[int], count: int) -> Iterator[None]:
    """Let clients wait for elements that never come."""
    connections = [socket.create_connection((LOOPBACK, port)) for port in islice(cycle(ports), count)]
    for number, connection in enumerate(connections):
        connection.sendall(packed(b"BLPOP", b"nothing:%d" % (number % 100), b"0"))
    try:
        yield
    finally:
        for connection in connections:
            connection.close()


def idle(peer: RespraftCluster, rounds: int) -> str:
    """Compare the processor time of nodes with and without clients that wait."""
    ports = [node.client_port for node in peer.cluster.nodes.values()]
    shares: dict[int, list[float]] = {}
    for _ in range(rounds):
        for count in (0, WAITING):
            with waiting(ports, count):
                eventually(lambda count=count: _blocked(ports) == count, what="all clients wait")  # type: ignore[misc]
                before_s = cpu_seconds(peer.pids())
                time.sleep(IDLE_S)
                shares.setdefault(count, []).append((cpu_seconds(peer.pids()) - before_s) / IDLE_S)
            eventually(lambda: _blocked(ports) == 0, what="no client waits")
    rows = [["clients that wait", "processor time of all nodes"]]
    return markdown([*rows, *[[f"{n:,}", f"{statistics.median(of):.1%}"] for n, of in shares.items()]])


def _blocked(ports: Sequence[int]) -> int:
    total = 0
    for port in ports:
        with redis.Redis(LOOPBACK, port) as client:
            total += client.info("clients")["blocked_clients"]
    return total


def main() -> int:
    """Measure what the command line asks for."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.messages", description=__doc__)
    parser.add_argument("--only", choices=["messages", "queue", "follower", "waiting"])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--requests", type=int, default=20_000, help="per round and row, at P=1")
    parser.add_argument("--dir", type=Path, help="disk for the servers' files (default: the temporary one)")
    end_servers_on_sigterm()
    options = parser.parse_args()
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    peer = RespraftCluster()
    with tempfile.TemporaryDirectory(dir=options.dir, prefix="respraft-messages-") as home:
        try:
            peer.start(Path(home) / "cluster")
            if options.only in (None, "messages"):
                print(messages(peer, options.rounds, options.requests), end="\n\n")
            if options.only in (None, "queue"):
                print(queues(peer.cluster, options.rounds, options.requests), end="\n\n")
            if options.only in (None, "follower"):
                print(other_node(peer.cluster, options.rounds, options.requests // 40), end="\n\n")
            if options.only in (None, "waiting"):
                print(idle(peer, options.rounds))
        finally:
            peer.stop()
    return 0


if __name__ == "__main__":
    sys.exit(main())
