"""Does a cluster stay as it is under a steady load? `make soak MINUTES=30`.

Three nodes serve a job queue, sessions with TTLs and a sliding-window limiter at a fixed rate. Keys and
elements come and go, and their number stays the same. So latency, processor time, memory and disk must stay
the same, too. The first half of the run is for warming up. A figure is flat if the last quarter is not much
above the third one. The exit status is 1 if a figure grows, or if the cluster does not keep up with the rate.

On a shared host, p99 follows the pauses of the disk and of the processors. So the table also has p99 of a
bare fsync beside the cluster. It is not judged.
"""

import argparse
import math
import os
import random
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import redis

from benchmarks.machine import cpu_seconds, end_servers_on_sigterm, examine
from benchmarks.table import markdown
from tests.integration.cluster import Cluster

SAMPLE_S: Final = 2.0
PERIODS: Final = 8
"""Rows of the table."""
RATE_SHARE_MIN: Final = 0.95
PROBES_PER_S: Final = 20
MIB: Final = 1 << 20

BACKLOG: Final = 2000
"""Jobs that wait in each queue, so that it has rows of its own, and its elements reach the disk."""
SESSION_TTL_S: Final = 60
WINDOW_MS: Final = 30_000
USERS: Final = 20
"""Of the limiter. A few of them make most requests."""

Operation = Callable[[redis.Redis, random.Random, int], None]
"""Gets a client, and its own number."""


def job(client: redis.Redis, draw: random.Random, number: int) -> None:
    """Add a job to a list, a sorted set and a stream, and finish the oldest job of each."""
    with client.pipeline(transaction=False) as pipeline:
        pipeline.hset(f"job:{number}", mapping={"state": "waiting", "data": draw.randbytes(200)})
        pipeline.lpush("jobs:waiting", number)
        pipeline.zadd("jobs:delayed", {str(number): number})
        pipeline.xadd("jobs:events", {"job": number}, maxlen=2 * BACKLOG)
        if number >= BACKLOG:
            pipeline.lmove("jobs:waiting", "jobs:active", "RIGHT", "LEFT")
            pipeline.zpopmin("jobs:delayed")
            pipeline.xreadgroup("workers", "worker", {"jobs:events": ">"}, count=1)
        replies: list[Any] = pipeline.execute()
        if number >= BACKLOG:
            taken, popped, events = replies[-3:]
            assert int(taken) == int(popped[0][0]) == number - BACKLOG, "the queues keep their order"
            pipeline.lrem("jobs:active", 1, taken)
            pipeline.delete(f"job:{int(taken)}")
            pipeline.xack("jobs:events", "workers", events[0][1][0][0])
            assert pipeline.execute() == [1, 1, 1]


def session(client: redis.Redis, draw: random.Random, number: int) -> None:
    """Begin a session, and read and prolong a recent one. Now and then, delete one and list keys."""
    recent = f"session:{max(0, number - draw.randrange(2000))}"
    with client.pipeline(transaction=False) as pipeline:
        pipeline.set(f"session:{number}", draw.randbytes(300), ex=SESSION_TTL_S)
        pipeline.get(recent)
        if number % 10:
            pipeline.expire(recent, SESSION_TTL_S)
        else:
            pipeline.delete(recent)
            pipeline.scan(draw.randrange(1 << 32))
        pipeline.execute()


def limiter(client: redis.Redis, draw: random.Random, number: int) -> None:
    """Count a request in the window of its user."""
    key, now_ms = f"limit:{int(USERS * draw.random() ** 3)}", int(1000 * time.monotonic())
    with client.pipeline() as transaction:
        transaction.zremrangebyscore(key, 0, now_ms - WINDOW_MS)
        transaction.zadd(key, {str(number): now_ms})
        transaction.zcard(key)
        transaction.pexpire(key, WINDOW_MS)
        transaction.execute()


OPERATIONS: Final[Sequence[Operation]] = (job, session, limiter)


def fsync(descriptor: int, _client: redis.Redis, draw: random.Random, _number: int) -> None:
    """Append to a file and sync it, without the cluster."""
    os.write(descriptor, draw.randbytes(200))
    os.fdatasync(descriptor)


class Load(threading.Thread):
    """One client that repeats an operation at a fixed rate. A pause of the cluster is not made up for.

    Its gaps vary. With equal gaps, a client would always wait for the same other one, or never.
    """

    def __init__(self, client: redis.Redis, operation: Operation, rate: float, stopping: threading.Event):
        super().__init__(daemon=True)
        self.latencies: list[float] = []
        self._client = client
        self._operation = operation
        self._rate = rate
        self._stopping = stopping

    def run(self) -> None:
        """Work until told to stop. Any error ends the thread, and so the run."""
        draw, number, due_s = random.Random(0), 0, time.monotonic()
        gaps = random.Random(getattr(self._operation, "__name__", ""))
        with self._client as client:
            while not self._stopping.wait(max(0, due_s - time.monotonic())):
                begin_s = time.monotonic()
                self._operation(client, draw, number)
                self.latencies.append(time.monotonic() - begin_s)
                number, due_s = number + 1, max(due_s + gaps.uniform(0.5, 1.5) / self._rate, begin_s - 1)


@dataclass(frozen=True, slots=True)
class Sample:
    """What happened since the previous sample, and the sizes of the largest node."""

    seconds: float
    latencies: list[list[float]]
    """For each of `OPERATIONS`."""
    fsyncs: list[float]
    cpu_s: float
    memory_bytes: int
    disk_bytes: int

    @property
    def operations(self) -> int:
        """How many have ended."""
        return sum(map(len, self.latencies))


class Figure(NamedTuple):
    """A column of the table. It is flat if it grows by at most `share` of itself plus `noise`."""

    name: str
    of: Callable[[Sequence[Sample]], float]
    share: float
    noise: float


def _median_ms(place: int) -> Callable[[Sequence[Sample]], float]:
    return lambda samples: 1000 * statistics.median(s for each in samples for s in each.latencies[place])


def _p99_ms(seconds: Iterable[float]) -> float:
    latencies = sorted(seconds)
    return 1000 * latencies[len(latencies) * 99 // 100]


def _cpu_us(samples: Sequence[Sample]) -> float:
    return 1e6 * sum(each.cpu_s for each in samples) / sum(each.operations for each in samples)


def _rate(samples: Sequence[Sample]) -> float:
    return sum(each.operations for each in samples) / sum(each.seconds for each in samples)


FIGURES: Final = (
    *(Figure(f"{each.__name__} p50 ms", _median_ms(at), 0.15, 0.1) for at, each in enumerate(OPERATIONS)),
    Figure(
        "p99 ms", lambda samples: _p99_ms(s for x in samples for one in x.latencies for s in one), 0.25, 2
    ),
    Figure("fsync p99 ms", lambda samples: _p99_ms(s for x in samples for s in x.fsyncs), 0, math.inf),
    Figure("CPU us/op", _cpu_us, 0.1, 0),
    Figure("memory MiB", lambda samples: statistics.mean(s.memory_bytes for s in samples) / MIB, 0.02, 1),
    Figure("disk MiB", lambda samples: statistics.mean(s.disk_bytes for s in samples) / MIB, 0.05, 1),
)


def disk_bytes(directory: Path) -> int:
    """Return the space of all files in a directory, preallocated blocks included."""
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):  # A compaction has deleted it.
                total += 512 * Path(parent, name).stat().st_blocks
    return total


def measure(cluster: Cluster, loads: Sequence[Load], seconds: float) -> list[Sample]:
    """Take samples for so long. The last load is `fsync`."""
    samples: list[Sample] = []
    pids = [cluster.pid(node_id) for node_id in cluster.nodes]
    began_s = last_s = time.monotonic()
    last_cpu_s = cpu_seconds(pids)
    while last_s < began_s + seconds:
        time.sleep(SAMPLE_S)
        if not all(load.is_alive() for load in loads):
            sys.exit("a client has failed")
        latencies = [load.latencies[:] for load in loads]
        for load, taken in zip(loads, latencies, strict=True):
            del load.latencies[: len(taken)]
        now_s, cpu_s = time.monotonic(), cpu_seconds(pids)
        memory = max(map(cluster.rss_bytes, cluster.nodes))
        disk = max(disk_bytes(node.data) for node in cluster.nodes.values())
        samples.append(
            Sample(now_s - last_s, latencies[:-1], latencies[-1], cpu_s - last_cpu_s, memory, disk)
        )
        last_s, last_cpu_s = now_s, cpu_s
        if sys.stderr.isatty():
            print(f"\r{now_s - began_s:.0f} of {seconds:.0f} s", end="\r", file=sys.stderr)
    return samples


def report(samples: Sequence[Sample], rate: float) -> tuple[str, list[str]]:
    """Return the table, and what is wrong."""

    def part(number: int, parts: int) -> Sequence[Sample]:
        return samples[len(samples) * number // parts : len(samples) * (number + 1) // parts]

    rows, minutes = [["until minute", "ops/s", *(figure.name for figure in FIGURES)]], 0.0
    for period in (part(number, PERIODS) for number in range(PERIODS)):
        minutes += sum(each.seconds for each in period) / 60
        rows.append([f"{minutes:.1f}", f"{_rate(period):.0f}", *(f"{f.of(period):.1f}" for f in FIGURES)])
    growths, faults = [], []
    for figure in FIGURES:
        before, after = figure.of(part(2, 4)), figure.of(part(3, 4))
        growths.append(f"{after / before - 1:+.1%}")
        if after > before * (1 + figure.share) + figure.noise:
            faults.append(f"{figure.name} grows from {before:.1f} to {after:.1f}")
    if _rate(part(1, 2)) < RATE_SHARE_MIN * rate:
        faults.append(f"the cluster serves {_rate(part(1, 2)):.0f} of {rate:.0f} operations a second")
    return markdown([*rows, ["last quarter", "", *growths]]), faults


def main() -> int:
    """Soak for as long as the command line says."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.soak", description=__doc__)
    parser.add_argument("--minutes", type=float, default=30.0, help="at least 1")
    parser.add_argument("--rate", type=float, default=50.0, help="operations a second of each kind")
    parser.add_argument("--dir", type=Path, help="disk for the servers' files (default: the temporary one)")
    end_servers_on_sigterm()
    options = parser.parse_args()
    stopping = threading.Event()
    with (
        tempfile.TemporaryDirectory(dir=options.dir, prefix="respraft-soak-") as home,
        Cluster(Path(home)) as cluster,
        tempfile.TemporaryFile(dir=home) as file,
    ):
        print(examine(Path(home)), end="\n\n", flush=True)
        cluster.start().wait_for_features()
        with cluster.client(1) as client:
            client.xgroup_create("jobs:events", "workers", mkstream=True)
        loads = [
            Load(cluster.client(node_id, protocol=2), operation, options.rate, stopping)
            for node_id, operation in zip(cluster.nodes, OPERATIONS, strict=True)
        ]
        loads.append(Load(cluster.client(1), partial(fsync, file.fileno()), PROBES_PER_S, stopping))
        for load in loads:
            load.start()
        try:
            samples = measure(cluster, loads, 60 * max(1.0, options.minutes))
        finally:
            stopping.set()
            for load in loads:
                load.join()
    table, faults = report(samples, options.rate * len(OPERATIONS))
    print(table, end="\n\n")
    print("\n".join(faults) or "Latency, processor time, memory and disk are flat in the second half.")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
