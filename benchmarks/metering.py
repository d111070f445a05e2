"""How much of the nodes' processor time the metrics take: `python -m benchmarks.metering`.

A comparison of two clusters, with and without metrics, would vary by more than the metrics cost. So this
module reads from the metrics of a cluster under load how often the nodes have measured something. It
multiplies this with the time that each kind of measurement takes here, and compares the product with the
processor time of the nodes.
"""

import argparse
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from prometheus_client import CollectorRegistry
from prometheus_client.parser import text_string_to_metric_families

from benchmarks.load import Volume, measure
from benchmarks.machine import end_servers_on_sigterm
from benchmarks.peers import RespraftCluster
from benchmarks.workload import Workload
from respraft.engine.command_stats import Meter
from respraft.engine.key_stats import LargeCollections
from respraft.server.stats.histograms import Histogram
from tests.integration.cluster import Cluster

WORKLOADS: Final = (
    *[Workload(command, 50, pipeline) for command in ("SET", "GET") for pipeline in (1, 16)],
    Workload("HSET", 50, 16),
    Workload("HSET large", 50, 16),
)

SAMPLED: Final = ("turn", "apply", "log_fsync", "loop_lag", "command", "read_barrier")
"""Histograms of durations that each turn or batch adds to."""

SCRAPE_INTERVAL_S: Final = 15.0
REPEATS: Final = 2000
SCRAPES: Final = 50


@dataclass(frozen=True, slots=True)
class Counted:
    """What all nodes have done and measured since their start."""

    cpu_s: float
    samples: float
    calls: float
    """Calls of the machine, at most: one for each log entry, and one for the reads of a turn."""
    commands: float


def count(cluster: Cluster) -> Counted:
    """Read the metrics of all nodes."""
    totals: dict[str, float] = {}
    for node_id in cluster.nodes:
        for family in text_string_to_metric_families(cluster.http(node_id, "/metrics")[1]):
            for sample in family.samples:
                totals[sample.name] = totals.get(sample.name, 0) + sample.value
    return Counted(
        cpu_s=totals["process_cpu_seconds_total"],
        samples=sum(totals[f"respraft_{name}_seconds_count"] for name in SAMPLED)
        + totals["respraft_batch_commands_count"],
        calls=totals["respraft_applied_index"] + totals["respraft_turn_seconds_count"],
        commands=totals.get("respraft_execution_seconds_count", 0),
    )


def cost_s(measure_once: Callable[[], object]) -> float:
    """Return the processor time of a call: the least of ten averages, because others use the machine."""
    averages: list[float] = []
    for _ in range(10):
        begin_s = time.process_time()
        for _ in range(REPEATS):
            measure_once()
        averages.append((time.process_time() - begin_s) / REPEATS)
    return min(averages)


def cost_of_sample_s() -> float:
    """Return what it costs to measure a duration, to keep it, and to count it later."""
    histogram = Histogram(
        "name", "Text.", buckets=[0.001 * 2**n for n in range(11)], registry=CollectorRegistry()
    )
    kept: list[float] = []

    def measure_hundred() -> None:
        for _ in range(100):
            begin_s = time.monotonic()
            kept.append(time.monotonic() - begin_s)
        histogram.add(kept)
        kept.clear()

    return cost_s(measure_hundred) / 100


def cost_of_call_s(commands: int) -> float:
    """Return what it costs to count the commands of one call of the machine."""
    meter = Meter(time.perf_counter)
    words = [[b"SET", b"key", b"value"]] * max(1, commands)
    return cost_s(lambda: meter.count(words, meter.clock_s()))


def cost_of_look_s() -> float:
    """Return what it costs to find out that a large collection needs no look."""
    large = LargeCollections()
    large.seen.add(5)
    return cost_s(lambda: 5 in large.seen)


def main() -> int:
    """Print a table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.metering", description=__doc__)
    parser.add_argument("--requests", type=int, default=30_000, help="per workload at P=1")
    parser.add_argument("--dir", type=Path, help="disk for the servers' files (default: the temporary one)")
    end_servers_on_sigterm()
    options = parser.parse_args()
    sample_s, look_s = cost_of_sample_s(), cost_of_look_s()
    print(f"a duration: {sample_s * 1e6:.2f} us; a look at a large collection: {look_s * 1e6:.2f} us\n")
    print("| workload | CPU us | for metrics |\n| - | -: | -: |")
    peer = RespraftCluster()
    with tempfile.TemporaryDirectory(dir=options.dir, prefix="respraft-metering-") as home:
        try:
            peer.start(Path(home) / "cluster")
            for workload in WORKLOADS:
                before = count(peer.cluster)
                measured = measure(peer, [], workload, 1, Volume(options.requests))
                after = count(peer.cluster)
                calls, commands = after.calls - before.calls, after.commands - before.commands
                metrics_s = (after.samples - before.samples) * sample_s
                metrics_s += calls * cost_of_call_s(round(commands / calls))
                metrics_s += commands * look_s if "large" in workload.command else 0
                share = metrics_s / (after.cpu_s - before.cpu_s)
                print(f"| {workload.title} | {measured.cpu_us:.1f} | {share:.1%} |", flush=True)
            before = count(peer.cluster)
            for _ in range(SCRAPES):
                after = count(peer.cluster)
            scrape_s = (after.cpu_s - before.cpu_s) / SCRAPES / len(peer.cluster.nodes)
            print(f"\na scrape: {scrape_s * 1e3:.1f} ms, {scrape_s / SCRAPE_INTERVAL_S:.2%} of a processor")
        finally:
            peer.stop()
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
