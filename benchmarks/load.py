"""Running one workload on one peer: which generator sends it, and what it cost the servers.

redis-benchmark drives what speaks Redis, except where whole pipelines are timed; `pipeline.py`, `etcd.py` and
`bullmq.js` do the rest. Each runs as a process of its own. A generator that saw an error gives `LoadFailed`,
no figure.
"""

import json
import os
import random
import resource
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import chain
from pathlib import Path
from typing import BinaryIO, Final

import hiredis
import redis

from benchmarks.machine import family_cpu_seconds
from benchmarks.peers import Peer
from benchmarks.workload import (
    BULLMQ,
    COMMANDS,
    IDLE,
    KEYS,
    VALUE_BYTES,
    WHOLE_ELEMENTS,
    Endpoint,
    Measurement,
    Workload,
)
from respraft.cli.bench import Figures, LoadFailed
from tests.compat.applications import node_packages
from tests.integration.cluster import REPOSITORY
from tests.integration.ports import LOOPBACK

_FILL_KEYS: Final = 2000
"""Commands in a pipeline of a fill."""
_FILL_BYTES: Final = 1 << 20
"""Bytes of values in it, at most."""
_POOL_BYTES: Final = 1 << 20
_FILL_TIMEOUT_S: Final = 60.0

_LAST_WORDS: Final = 1000
"""Characters of a failed generator's output that are worth showing."""


@dataclass(frozen=True, slots=True)
class Volume:
    """How many requests a run sends, so that it takes seconds and not minutes on any peer."""

    requests: int  # At P=1, to what speaks Redis.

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


def measure(peer: Peer, others: Sequence[Peer], workload: Workload, run: int, volume: Volume) -> Measurement:
    """Run `workload` once on `peer`, while `others` idle."""
    requests = volume.of(workload, peer.protocol)
    pids = peer.pids()
    idle_pids = [pid for other in others for pid in other.pids()]
    endpoints = peer.endpoints(workload)
    start = time.perf_counter()
    idle_before, own_before = family_cpu_seconds(idle_pids), _children_seconds()
    before = family_cpu_seconds(pids)
    figures = _send(peer.protocol, endpoints, workload, requests)
    after = family_cpu_seconds(pids)
    idle_after, own_after = family_cpu_seconds(idle_pids), _children_seconds()
    elapsed = time.perf_counter() - start
    if peer.pids() != pids:
        raise LoadFailed("a server process has ended")
    return Measurement(
        workload=workload.title,
        peer=peer.name,
        run=run,
        requests=requests,
        figures=figures,
        cpu_us=(after - before) / requests * 1e6,
        generator_share=(own_after - own_before) / elapsed,
        idle_share=(idle_after - idle_before) / elapsed,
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
    with (
        socket.create_connection((LOOPBACK, port), _FILL_TIMEOUT_S) as connection,
        connection.makefile("rb") as replies,
    ):
        unanswered = 0
        for first in range(0, len(numbers), at_once):
            part = numbers[first : first + at_once]
            requests = _fill_requests(pool, part, value_bytes, fields)  # While the server works.
            _expect_success(replies, unanswered)
            connection.sendall(requests)
            unanswered = len(part)
        _expect_success(replies, unanswered)


def _fill_requests(pool: bytes, numbers: Sequence[int], value_bytes: int, fields: int) -> bytes:
    """Return a pipeline with a SET, or an HSET, for each number."""
    rows = [(key_of(number), _slice(pool, number, value_bytes)) for number in numbers]
    if not fields:
        return b"".join([hiredis.pack_command((b"SET", *row)) for row in rows])
    hashes = [(key, *chain(*_fields_of(value, fields).items())) for key, value in rows]
    return b"".join([hiredis.pack_command((b"HSET", *each)) for each in hashes])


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


def parse_redis_benchmark(output: str) -> Figures:
    """Read what `redis-benchmark --csv` printed for one test.

    Raises:
        LoadFailed: It is not a header and one row: the server answered with errors, say.
    """
    try:
        # The first field is the command, and its quotes and commas are not escaped.
        names, line = output.replace('"', "").splitlines()
        row = dict(zip(names.split(","), line.rsplit(",", names.count(",")), strict=True))
        return Figures(float(row["rps"]), float(row["p50_latency_ms"]), float(row["p99_latency_ms"]))
    except (ValueError, KeyError) as error:
        raise LoadFailed(f"redis-benchmark printed:\n{output}") from error


def _send(protocol: str, endpoints: Sequence[Endpoint], workload: Workload, requests: int) -> Figures:
    if workload.command == IDLE:
        time.sleep(requests)
        return Figures(rps=0.0, p50_ms=0.0, p99_ms=0.0)
    if workload.command == BULLMQ:
        return _bullmq(endpoints[0], workload, requests)
    if protocol == "redis" and not workload.whole:
        return _redis_benchmarks(endpoints, workload, requests)
    [endpoint] = endpoints
    module = "pipeline" if protocol == "redis" else "etcd"
    options = (
        *("--command", workload.command, "--clients", str(workload.clients)),
        *("--pipeline", str(workload.pipeline), "--requests", str(requests)),
        *("--value-bytes", str(workload.value_bytes), "--keys", str(workload.keys)),
    )
    return Figures(**json.loads(run_generator(module, endpoint, *options)))


def _bullmq(endpoint: Endpoint, workload: Workload, jobs: int) -> Figures:
    program = Path(__file__).with_name("bullmq.js")
    command = ("node", *map(str, (program, endpoint.host, endpoint.port, workload.clients, jobs)))
    return Figures(**json.loads(_output(command, {**os.environ, "NODE_PATH": node_packages.install()})))


def _redis_benchmarks(endpoints: Sequence[Endpoint], workload: Workload, requests: int) -> Figures:
    """Run one redis-benchmark per endpoint, side by side, each with its part of clients and requests."""
    commands = []
    for place, endpoint in enumerate(endpoints):
        clients = workload.clients // len(endpoints) + (place < workload.clients % len(endpoints))
        commands.append(
            (
                *("redis-benchmark", "-h", endpoint.host, "-p", str(endpoint.port), "--csv"),
                *("-c", str(clients), "-P", str(workload.pipeline)),
                *("-n", str(requests * clients // workload.clients), "-r", str(workload.keys)),
                *_test(workload),
            )
        )
    with ThreadPoolExecutor(len(commands)) as threads:
        return together([parse_redis_benchmark(output) for output in threads.map(_output, commands)])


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
        said = (done.stderr + done.stdout)[-_LAST_WORDS:]
        raise LoadFailed(f"{' '.join(command)}: exit code {done.returncode}\n{said}")
    return done.stdout


def _children_seconds() -> float:
    """CPU time of the children that have ended: the generators, while the servers run."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
