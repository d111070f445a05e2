"""Running one workload on one peer: which generator sends it, and what it cost the servers.

redis-benchmark drives what speaks Redis, except where whole pipelines are timed; `pipeline.py`, `watched.py`,
`etcd.py` and `bullmq.js` do the rest. Each runs as a process of its own. A generator that saw an error gives
`LoadFailed`, no figure.
"""

import json
import math
import os
import random
import resource
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import chain, islice
from pathlib import Path
from typing import BinaryIO, Final

import hiredis
import redis

from benchmarks import redis_benchmark
from benchmarks.machine import family_cpu_seconds
from benchmarks.peers import Peer, RespraftCluster
from benchmarks.workload import (
    BULLMQ,
    COMMANDS,
    IDLE,
    KEYS,
    VALUE_BYTES,
    WATCHED,
    WHOLE_ELEMENTS,
    Endpoint,
    Measurement,
    Workload,
)
from respraft.cli.inspection.bench import Figures, LoadFailed
from tests.compat.applications import node_packages
from tests.integration.cluster import REPOSITORY
from tests.integration.ports import LOOPBACK

FAILURES: Final = (LoadFailed, redis.RedisError, OSError, AssertionError)
"""What fails a row. A cluster raises the last one if a node is dead, or a wait is in vain."""

_FILL_KEYS: Final = 2000
"""Commands in a pipeline of a fill."""
_FILL_BYTES: Final = 1 << 20
"""Bytes of values in it, at most."""
_POOL_BYTES: Final = 1 << 20
_FILL_TIMEOUT_S: Final = 60.0

OTHERS_S: Final = 5.0
"""A run on Redis or etcd lasts at most so long. They have no flush to wait for."""
_FIRST_ROUNDS: Final = 20
"""Pipelines of each client in the first process of a timed redis-benchmark."""
_ENDLESS: Final = 1 << 50


@dataclass(frozen=True, slots=True)
class Volume:
    """How much a run sends: for the time of its workload, unless a field says otherwise."""

    requests: int = 0  # At P=1, to what speaks Redis.
    seconds_max: float = math.inf

    def seconds(self, workload: Workload, peer: Peer) -> float:
        """Return the time of one run; 0 if it has a number of requests instead."""
        if self.requests:
            return 0.0
        return min(
            workload.run_s, self.seconds_max, math.inf if isinstance(peer, RespraftCluster) else OTHERS_S
        )

    def of(self, workload: Workload, protocol: str) -> int:
        """Return the requests of one run: more where they are cheaper."""
        requests = self.requests // workload.cost
        if workload.command == IDLE:
            return max(requests, 1)
        if protocol == "own":
            requests //= 16  # Whatever calls itself takes 2 ms a call and more.
        elif protocol == "etcd":
            requests //= 4
        elif workload.pipeline > 1:
            requests *= 4
        if workload.value_bytes > VALUE_BYTES:
            requests //= 4
        if workload.clients == 1:
            requests //= 10
        return max(requests, 2 * workload.clients * workload.pipeline)


@dataclass(frozen=True, slots=True)
class Sent:
    """What the generators of a run report."""

    requests: int
    figures: Figures
    worst_second: float = 0.0

    @classmethod
    def parse(cls, line: str) -> Sent:
        """Read what one of our own generators printed."""
        fields = json.loads(line)
        return cls(fields.pop("requests"), Figures(**fields))


def measure(
    peer: Peer,
    others: Sequence[Peer],
    workload: Workload,
    run: int,
    volume: Volume,
    *,
    finish: Callable[[], object] = lambda: None,
) -> Measurement:
    """Run `workload` once on `peer`, while `others` idle. The CPU time counts until `finish` returns."""
    seconds = volume.seconds(workload, peer)
    requests = _ENDLESS if seconds else volume.of(workload, peer.protocol)
    pids = peer.pids()
    idle_pids = [pid for other in others for pid in other.pids()]
    endpoints = peer.endpoints(workload)
    start = time.perf_counter()
    idle_before, own_before = family_cpu_seconds(idle_pids), _children_seconds()
    before = family_cpu_seconds(pids)
    sent = _send(peer.protocol, endpoints, workload, requests, seconds)
    elapsed = time.perf_counter() - start
    finish()
    after = family_cpu_seconds(pids)
    idle_after, own_after = family_cpu_seconds(idle_pids), _children_seconds()
    if peer.pids() != pids:
        raise LoadFailed("a server process has ended")
    return Measurement(
        workload=workload.title,
        peer=peer.name,
        run=run,
        requests=sent.requests,
        figures=sent.figures,
        cpu_us=(after - before) / sent.requests * 1e6,
        generator_share=(own_after - own_before) / elapsed,
        idle_share=(idle_after - idle_before) / elapsed,
        worst_second=sent.worst_second,
    )


def fill(peer: Peer) -> None:
    """Write every key once, so that each read finds one."""
    endpoint = peer.endpoint()
    if peer.protocol == "etcd":
        run_generator("etcd", endpoint, "--fill", f"--keys={KEYS}", f"--value-bytes={VALUE_BYTES}")
        return
    write_keys(endpoint.port, KEYS, VALUE_BYTES)
    _write_collections(endpoint.port)


def _write_collections(port: int) -> None:
    """Write the keys that are read as a whole."""
    members = [b"member:%03d" % number for number in range(WHOLE_ELEMENTS)]
    with redis.Redis(LOOPBACK, port, socket_timeout=_FILL_TIMEOUT_S) as client:
        client.hset("hash:whole", mapping=dict.fromkeys(members, b"value"))
        client.delete("list:whole")
        client.rpush("list:whole", *members)
        client.sadd("set:whole", *members)
        client.zadd("zset:whole", {member: number for number, member in enumerate(members)})


def write_keys(port: int, keys: int, value_bytes: int, *, fields: int = 0) -> None:
    """Write every key once."""
    write_numbered(port, range(keys), value_bytes, fields=fields)


def key_of(number: int) -> bytes:
    """Return the name that redis-benchmark gives to the key of this number."""
    return b"key:%012d" % number


def write_numbered(port: int, numbers: Sequence[int], value_bytes: int, *, fields: int = 0) -> None:
    """Write keys in order, over one connection, with values that differ and do not compress to nothing.

    With `fields`, each key is a hash with so many fields, whose names and values have `value_bytes` together.
    """
    pool = random.Random(7).randbytes(_POOL_BYTES + value_bytes)
    at_once = max(1, min(_FILL_KEYS, _FILL_BYTES // max(1, value_bytes)))
    parts = (numbers[first : first + at_once] for first in range(0, len(numbers), at_once))
    _write(port, ((_fill_requests(pool, part, value_bytes, fields), len(part)) for part in parts))


def _fill_requests(pool: bytes, numbers: Sequence[int], value_bytes: int, fields: int) -> bytes:
    """Return a pipeline with a SET, or an HSET, for each number."""
    rows = [(key_of(number), _slice(pool, number, value_bytes)) for number in numbers]
    if not fields:
        return b"".join([hiredis.pack_command((b"SET", *row)) for row in rows])
    hashes = [(key, *chain(*_fields_of(value, fields).items())) for key, value in rows]
    return b"".join([hiredis.pack_command((b"HSET", *each)) for each in hashes])


def write_commands(port: int, commands: Iterable[Sequence[bytes | str | int]]) -> None:
    """Send commands in pipelines. Each must be answered with a status or a number."""
    packed = map(hiredis.pack_command, map(tuple, commands))
    _write(port, ((b"".join(part), len(part)) for part in iter(lambda: list(islice(packed, _FILL_KEYS)), [])))


def _write(port: int, pipelines: Iterable[tuple[bytes, int]]) -> None:
    """Send pipelines of so many commands. The next one is made while the server works."""
    with (
        socket.create_connection((LOOPBACK, port), _FILL_TIMEOUT_S) as connection,
        connection.makefile("rb") as replies,
    ):
        unanswered = 0
        for requests, count in pipelines:
            _expect_success(replies, unanswered)
            connection.sendall(requests)
            unanswered = count
        _expect_success(replies, unanswered)


def _expect_success(replies: BinaryIO, count: int) -> None:
    for _ in range(count):
        if not (reply := replies.readline()).startswith((b"+", b":")):
            raise LoadFailed(f"a write of the data was answered {reply!r}")


def _fields_of(value: bytes, count: int) -> dict[bytes, bytes]:
    """Divide a value into fields, whose names take a part of its bytes."""
    names = [b"field%d" % number for number in range(count)]
    size = len(value) // count - len(names[0])
    return {name: value[number * size : (number + 1) * size] for number, name in enumerate(names)}


def _slice(pool: bytes, key: int, value_bytes: int) -> bytes:
    start = key * 7919 % _POOL_BYTES  # A prime: neighbours get different ones.
    return pool[start : start + value_bytes]


def _send(
    protocol: str, endpoints: Sequence[Endpoint], workload: Workload, requests: int, seconds: float
) -> Sent:
    if workload.command == IDLE:
        whole_s = math.ceil(seconds) or requests
        time.sleep(whole_s)
        return Sent(whole_s, Figures(rps=0.0, p50_ms=0.0, p99_ms=0.0))
    if workload.command == BULLMQ:
        return bullmq(endpoints[0], workload, requests, seconds)
    if protocol == "redis" and not workload.whole and workload.command != WATCHED:
        return _redis_benchmarks(endpoints, workload, requests, seconds)
    [endpoint] = endpoints
    module = "watched" if workload.command == WATCHED else "pipeline" if protocol == "redis" else "etcd"
    options = (
        *("--command", workload.command, "--clients", str(workload.clients)),
        *("--pipeline", str(workload.pipeline), "--requests", str(requests), "--seconds", str(seconds)),
        *("--value-bytes", str(workload.value_bytes), "--keys", str(workload.keys)),
    )
    return Sent.parse(run_generator(module, endpoint, *options))


def bullmq(endpoint: Endpoint, workload: Workload, jobs: int, seconds: float) -> Sent:
    """Add and complete jobs."""
    program = Path(__file__).with_name("bullmq.js")
    command = ("node", *map(str, (program, endpoint.host, endpoint.port, workload.clients, jobs, seconds)))
    return Sent.parse(_output(command, {**os.environ, "NODE_PATH": node_packages.install()}))


def _redis_benchmarks(
    endpoints: Sequence[Endpoint], workload: Workload, requests: int, seconds: float
) -> Sent:
    """Run one redis-benchmark per endpoint, side by side, each with its part of clients and requests."""

    def send(place: int, endpoint: Endpoint) -> redis_benchmark.Report:
        clients = workload.clients // len(endpoints) + (place < workload.clients % len(endpoints))
        arguments = (
            *("-h", endpoint.host, "-p", str(endpoint.port)),
            *("-c", str(clients), "-P", str(workload.pipeline), "-r", str(workload.keys)),
            *_test(workload),
        )
        first = (
            _FIRST_ROUNDS * clients * workload.pipeline if seconds else requests * clients // workload.clients
        )
        return redis_benchmark.send(arguments, first, seconds)

    with ThreadPoolExecutor(len(endpoints)) as threads:
        reports = list(threads.map(send, range(len(endpoints)), endpoints))
    return Sent(
        sum(report.requests for report in reports),
        together([report.figures for report in reports]),
        worst_second([sum(rates) for rates in zip(*(report.rates for report in reports), strict=False)]),
    )


def worst_second(rates: Sequence[float]) -> float:
    """Return the lowest rate as a share of the median, which is the rate between flushes; 0 without one."""
    return min(rates) / median if rates and (median := statistics.median(rates)) else 0.0


def _test(workload: Workload) -> list[str]:
    """Return what redis-benchmark is to send."""
    if workload.words:
        return list(workload.words)
    if workload.command in COMMANDS:
        return COMMANDS[workload.command].format(value="x" * workload.value_bytes).split()
    return ["-t", workload.command.lower(), "-d", str(workload.value_bytes)]


def together(parts: Sequence[Figures]) -> Figures:
    """Sum up generators that ran side by side: all requests, the middle median, the worst p99."""
    return Figures(
        rps=sum(part.rps for part in parts),
        p50_ms=statistics.median(part.p50_ms for part in parts),
        p99_ms=max(part.p99_ms for part in parts),
    )


def run_generator(module: str, endpoint: Endpoint, *options: str) -> str:
    """Run one of our own generators, and return what it printed. Raises LoadFailed."""
    address = ("--host", endpoint.host, "--port", str(endpoint.port))
    return _output((sys.executable, "-m", f"benchmarks.{module}", *address, *options))


def _output(command: Sequence[str], environment: Mapping[str, str] | None = None) -> str:
    done = subprocess.run(
        command, cwd=REPOSITORY, env=environment, capture_output=True, text=True, check=False
    )
    if done.returncode != 0:
        said = (done.stderr + done.stdout)[-redis_benchmark.LAST_WORDS :]
        raise LoadFailed(f"{' '.join(command)}: exit code {done.returncode}\n{said}")
    return done.stdout


def _children_seconds() -> float:
    """CPU time of the children that have ended: the generators, while the servers run."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
