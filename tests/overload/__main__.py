"""Measure what normal clients notice of an overload: `python -m tests.overload`, or `--only gets,empty`.

Three nodes run here with the default configuration, and a redis-server beside them. The floods of `floods.py`
hit the leader one after the other, while normal clients on all nodes measure (`probes.py`).
"""

import argparse
import math
import multiprocessing
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import redis

from benchmarks.machine import end_servers_on_sigterm
from benchmarks.table import markdown
from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports
from tests.overload import floods
from tests.overload.floods import FLOODS
from tests.overload.probes import NOTHING, Sample, measure
from tests.overload.senders import MIB, Flood

CALM_S: Final = 1.0
"""Measured before a flood begins and after it has ended."""
MEMORY_PERIOD_S: Final = 0.05
HEADER: Final = (
    "attack",
    "on",
    "p50 ms",
    "p99 ms",
    "longest s",
    "waited for",
    "own delay s",
    "elections",
    "MiB",
    "took s",
    "wanted",
    "holds",
)


@dataclass(frozen=True, slots=True)
class Target:
    """The target of a flood."""

    name: str
    ports: Sequence[int]
    """Of all its nodes."""
    attacked: Callable[[], int]
    """The port that the flood goes to."""
    term: Callable[[], int]
    """Grows with each election."""
    memory_bytes: Callable[[], int]


@dataclass(frozen=True, slots=True)
class Result:
    """What others noticed of one flood."""

    flood: Flood
    target: str
    samples: list[Sample]
    late_s: float
    """The longest wait of the measuring process for a processor. Other figures are no better."""
    elections: int
    memory_bytes: int
    took_s: float

    @property
    def p99_ms(self) -> float:
        return 1000 * _percentile([took_s for _, _, took_s in self.samples], 0.99)

    @property
    def longest_s(self) -> float:
        return self.longest[2]

    @property
    def longest(self) -> Sample:
        return max(self.samples, key=lambda sample: sample[2])

    @property
    def holds(self) -> bool:
        """Whether every limit of the flood is kept."""
        flood = self.flood
        return (
            not self.elections
            and self.longest_s <= flood.pause_s_max
            and (not flood.p99_ms_max or self.p99_ms <= flood.p99_ms_max)
            and (not flood.memory_mib_max or self.memory_bytes <= flood.memory_mib_max * MIB)
            and not self.errors
        )

    @property
    def errors(self) -> set[str]:
        return {kind for kind, _, _ in self.samples if kind.startswith("error")}

    def row(self) -> list[str]:
        """Return it as a row of the table."""
        flood = self.flood
        wanted = [f"{flood.pause_s_max:g} s"]
        wanted += [f"p99 {flood.p99_ms_max:g} ms"] if flood.p99_ms_max else []
        wanted += [f"{flood.memory_mib_max} MiB"] if flood.memory_mib_max else []
        return [
            flood.text,
            self.target,
            f"{1000 * _percentile([took_s for _, _, took_s in self.samples], 0.5):.1f}",
            f"{self.p99_ms:.1f}",
            f"{self.longest_s:.2f}",
            self.longest[0],
            f"{self.late_s:.2f}",
            str(self.elections),
            str(self.memory_bytes // MIB),
            f"{self.took_s:.1f}",
            ", ".join(wanted),
            "yes" if self.holds else "NO",
        ]


def main() -> int:
    """Return 1 if a limit of respraft is not kept."""
    parser = argparse.ArgumentParser(prog="python -m tests.overload", description=__doc__)
    parser.add_argument("--only", default="", help=f"of {','.join(flood.name for flood in FLOODS)}")
    parser.add_argument("--no-redis", action="store_true", help="leave redis-server out")
    options = parser.parse_args()
    end_servers_on_sigterm()
    only = options.only.split(",") if options.only else [flood.name for flood in FLOODS]
    results = []
    for flood in (flood for flood in FLOODS if flood.name in only):
        targets = (
            [_respraft] if options.no_redis or shutil.which("redis-server") is None else [_respraft, _redis]
        )
        for target in targets:
            with (
                tempfile.TemporaryDirectory(prefix="respraft-attack-") as directory,
                target(directory) as found,
            ):
                result = attack(flood, found)
            results.append(result)
            print(" | ".join(result.row()), *sorted(result.errors), flush=True)
    print("\n" + markdown([HEADER, *(result.row() for result in results)]))
    return int(any(not result.holds for result in results if result.target == "respraft"))


def attack(flood: Flood, target: Target) -> Result:
    """Run one flood, and return what others noticed of it."""
    context = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(1, context) as attacker:
        attacker.submit(floods.prepare, flood.name, target.attacked()).result()
        port, term, memory = target.attacked(), target.term(), target.memory_bytes()
        control, other_end = context.Pipe()
        probes = context.Process(target=measure, args=(target.ports, other_end), daemon=True)
        probes.start()
        assert control.recv() == "measuring"
        time.sleep(CALM_S)
        began_s = time.monotonic()
        under_way = attacker.submit(floods.run, flood.name, port)
        while not under_way.done():
            memory = max(memory, target.memory_bytes())
            time.sleep(MEMORY_PERIOD_S)
        under_way.result()
        took_s = time.monotonic() - began_s
        time.sleep(CALM_S)
        control.send("stop")
        everything = [sample for sample in control.recv() if sample[1] + sample[2] > began_s]
        probes.join()
    samples = [sample for sample in everything if sample[0] != NOTHING]
    late_s = max(late_s for kind, _, late_s in everything if kind == NOTHING)
    return Result(flood, target.name, samples, late_s, target.term() - term, memory, took_s)


@contextmanager
def _respraft(directory: str) -> Iterator[Target]:
    with Cluster(Path(directory)) as cluster:
        cluster.start()
        yield Target(
            "respraft",
            [node.client_port for node in cluster.nodes.values()],
            lambda: cluster.nodes[cluster.leader()].client_port,
            lambda: max(int(cluster.status(node_id)["term"]) for node_id in cluster.nodes),
            lambda: max(cluster.rss_bytes(node_id) for node_id in cluster.nodes),
        )


@contextmanager
def _redis(directory: str) -> Iterator[Target]:
    (port,) = free_ports(1)
    options = ["--bind", LOOPBACK, "--port", str(port), "--save", "", "--dir", directory]
    process = subprocess.Popen(["redis-server", *options], stdout=subprocess.DEVNULL)
    try:
        with redis.Redis(LOOPBACK, port) as client:
            eventually(lambda: _answers(client), what="redis-server answers")
        yield Target("redis", [port], lambda: port, lambda: 0, lambda: _resident_bytes(process.pid))
    finally:
        process.kill()
        process.wait()


def _answers(client: redis.Redis) -> bool:
    try:
        return bool(client.ping())
    except redis.ConnectionError:
        return False


def _resident_bytes(pid: int) -> int:
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) * 1024
    return 0


def _percentile(values: Sequence[float], part: float) -> float:
    return sorted(values)[min(len(values) - 1, math.ceil(part * len(values)) - 1)]


if __name__ == "__main__":
    sys.exit(main())
