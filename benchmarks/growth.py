"""Does a node stay fast and within its memory as data grows? `python -m benchmarks.growth QUESTION`.

`within`: a million keys, then ten million, with a `node.memory_bytes` that has room for them. The CPU time
of a command may grow by half.

`beyond`: ten times more data than `node.memory_bytes`. At half of the top rate, p99 must stay below 50 ms.

`written`: the same data, loaded in the order of its names, which is random to the store. A node may write 7
bytes to its log and its state for each byte of keys and values. That is a count, so it needs no idle host.

In all, the peak memory of each node with its workers must stay within the setting, also while the keys are
loaded. The exit code is 1 if an aim is missed. The page cache of the host is not limited. So reads wait for
the disk only if the files outgrow it, or with `beyond --cold`, which removes them from it before each run.
"""

import argparse
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final

from benchmarks import applications, results
from benchmarks.container import Meter
from benchmarks.load import Sent, Volume, key_of, run_generator, write_numbered
from benchmarks.machine import end_servers_on_sigterm, written_bytes
from benchmarks.peers import RespraftCluster, installation
from benchmarks.table import markdown
from benchmarks.workload import VALUE_BYTES, Workload
from respraft.cli.inspection.bench import Figures, LoadFailed
from respraft.config import MIB
from respraft.keyspace.rows.record import placed
from respraft.storage.files import File
from tests.integration.cluster import PATIENT, STEADY, merged

GROWTH_MAX: Final = 1.5
P99_MS_MAX: Final = 50.0
WRITTEN_MAX: Final = 7.0
KEY_BYTES: Final = 16

WORKLOADS: Final = tuple(
    Workload(command, 50, pipeline, scene="many keys") for command in ("GET", "SET") for pipeline in (1, 16)
)

_PROBE_REQUESTS: Final = 5000
"""A first run, from which the number of requests for `--seconds` is estimated."""


@dataclass(frozen=True, slots=True)
class Aim:
    """A figure, and the most that it may be."""

    name: str
    figure: float
    limit: float

    @property
    def missed(self) -> bool:
        return self.figure > self.limit


def verdicts(aims: Sequence[Aim]) -> str:
    """Return the aims as Markdown."""
    rows = [
        [aim.name, f"{aim.figure:,.2f}", f"{aim.limit:,g}", "MISSED" if aim.missed else "met"] for aim in aims
    ]
    return markdown([["aim", "measured", "at most", "verdict"], *rows])


def within(peer: RespraftCluster, meter: Meter, options: argparse.Namespace) -> list[Aim]:
    """Print the CPU time of a command for each number of keys. Compare the last with the first."""
    rows = [["keys", *(f"{workload.command} P={workload.pipeline} CPU us" for workload in WORKLOADS)]]
    costs: list[list[float]] = []
    aims, loaded = [], 0
    for keys in sorted(options.keys):
        _load(peer, range(loaded, keys), VALUE_BYTES, keys)
        loaded = keys
        costs.append([_cpu_us(peer, replace(workload, keys=keys), options) for workload in WORKLOADS])
        rows.append([f"{keys:,}", *(f"{cost:.1f}" for cost in costs[-1])])
        print(" | ".join(rows[-1]), file=sys.stderr, flush=True)
        aims.append(Aim(f"peak MiB of a node with {keys:,} keys", meter.take() / MIB, options.memory_mib))
    print(markdown(rows))
    return aims + [
        Aim(f"growth of CPU time, {workload.title}", last / first, GROWTH_MAX)
        for workload, first, last in zip(WORKLOADS, costs[0], costs[-1], strict=True)
    ]


def beyond(peer: RespraftCluster, meter: Meter, options: argparse.Namespace) -> list[Aim]:
    """Print the top rate of GET and SET, and their latency at half of it."""
    keys = _keys_beyond(options)
    # Against the store's order, each flush lies below the earlier ones, so compactions rewrite little.
    order = sorted(range(keys), key=lambda number: placed(key_of(number)), reverse=True)
    _load(peer, order, options.value_bytes, keys)
    aims = [Aim(f"peak MiB of a node, loading {keys:,} keys", meter.take() / MIB, options.memory_mib)]
    rows = [["command", "top rate /s", "p99 ms", "half rate /s", "p50 ms", "p99 ms"]]
    for command in ("GET", "SET"):
        workload = Workload(command, 50, 1, value_bytes=options.value_bytes, keys=keys)
        run = partial(_paced, peer, workload, cold=options.cold)
        top = run(run(_PROBE_REQUESTS).rps * options.seconds)
        half = run(top.rps / 2 * options.seconds, rate=top.rps / 2)
        latencies = (f"{half.p50_ms:.2f}", f"{half.p99_ms:.2f}")
        rows.append([command, f"{top.rps:,.0f}", f"{top.p99_ms:.2f}", f"{half.rps:,.0f}", *latencies])
        aims.append(Aim(f"peak MiB of a node, {command}", meter.take() / MIB, options.memory_mib))
        aims.append(Aim(f"p99 ms of {command} at half of the top rate", half.p99_ms, P99_MS_MAX))
    print(markdown(rows))
    return aims


def written(peer: RespraftCluster, meter: Meter, options: argparse.Namespace) -> list[Aim]:
    """Count what a node writes until the data is flushed, and compactions have ended."""
    keys, before = _keys_beyond(options), written_bytes(peer.pids())
    _load(peer, range(keys), options.value_bytes, keys)
    each = (written_bytes(peer.pids()) - before) / options.nodes / keys / (KEY_BYTES + options.value_bytes)
    if options.json:
        results.store(options.json, written=results.load(options.json).get("written", {}) | {peer.name: each})
    return [
        Aim("bytes written for each byte", each, WRITTEN_MAX),
        Aim(f"peak MiB of a node, loading {keys:,} keys", meter.take() / MIB, options.memory_mib),
    ]


def _keys_beyond(options: argparse.Namespace) -> int:
    return int(options.times * options.memory_mib * MIB // (KEY_BYTES + options.value_bytes))


def _load(peer: RespraftCluster, numbers: Sequence[int], value_bytes: int, keys: int) -> None:
    """Write the keys of these numbers. Afterwards there must be so many `keys`."""
    began_s = time.monotonic()
    write_numbered(peer.endpoint().port, numbers, value_bytes)
    with peer.cluster.client(peer.cluster.leader()) as client:
        if (found := client.dbsize()) != keys:
            raise LoadFailed(f"{keys:,} keys were written, but the cluster has {found:,}")
    peer.settle()
    print(f"{len(numbers):,} keys loaded in {time.monotonic() - began_s:.0f} s", file=sys.stderr, flush=True)


def _cpu_us(peer: RespraftCluster, workload: Workload, options: argparse.Namespace) -> float:
    volume = Volume(options.requests)
    runs = [applications.measure_checked(peer, [], workload, run, volume) for run in range(options.runs)]
    return statistics.median(one.cpu_us for one in runs)


def _paced(
    peer: RespraftCluster, workload: Workload, requests: float, *, cold: bool, rate: float = 0.0
) -> Figures:
    if cold:
        _leave_page_cache(peer)
    options = (
        *(f"--command={workload.command}", f"--clients={workload.clients}", f"--keys={workload.keys}"),
        *(f"--value-bytes={workload.value_bytes}", f"--requests={max(1, round(requests))}", f"--rate={rate}"),
    )
    return Sent.parse(run_generator("paced", peer.endpoint(), *options)).figures


def _leave_page_cache(peer: RespraftCluster) -> None:
    for node in peer.cluster.nodes.values():
        for path in node.data.glob(f"{File.STATES}/*/*"):
            with suppress(FileNotFoundError), path.open("rb") as file:  # A compaction may remove it.
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@contextmanager
def _running(options: argparse.Namespace) -> Iterator[tuple[RespraftCluster, Meter]]:
    """A cluster with the memory setting. A stall does not cost it the leader, but shows in the latency."""
    settings = merged(PATIENT, STEADY, {"node": {"memory_bytes": options.memory_mib * MIB}})
    peer = RespraftCluster(options.nodes, options.installed, settings)
    with tempfile.TemporaryDirectory(dir=options.dir, prefix="respraft-growth-") as home:
        try:
            peer.start(Path(home) / "cluster")
            meter = Meter(peer.cluster)
            meter.start()
            try:
                yield peer, meter
            finally:
                meter.done.set()
                meter.join()
            if len(peer.pids()) != options.nodes:
                raise LoadFailed("a node has ended")
        finally:
            peer.stop()


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.growth", description=__doc__)
    questions = parser.add_subparsers(required=True, metavar="within|beyond|written")
    fitting = questions.add_parser("within", help="more and more keys that fit into the memory")
    fitting.add_argument("--keys", type=int, nargs="+", default=[1_000_000, 10_000_000])
    fitting.add_argument("--runs", type=int, default=3, help="per figure; the median counts (default 3)")
    fitting.add_argument("--requests", type=int, default=50_000, help="per run at P=1; four times at P=16")
    larger = questions.add_parser("beyond", help="more data than memory")
    larger.add_argument("--cold", action="store_true", help="begin each run with no data in the page cache")
    larger.add_argument("--seconds", type=float, default=10, help="of each run (default 10)")
    writing = questions.add_parser("written", help="bytes written for each byte of that data")
    writing.add_argument("--json", type=Path, help="also write the figure to this file")
    for each in (larger, writing):
        each.add_argument("--times", type=float, default=10, help="size of the data, in memory settings")
        each.add_argument("--value-bytes", type=int, default=1000)
    for each, question, memory_mib in (
        (fitting, within, 6144),
        (larger, beyond, 256),
        (writing, written, 256),
    ):
        each.set_defaults(question=question)
        each.add_argument(
            "--memory-mib", type=int, default=memory_mib, help=f"of a node (default {memory_mib})"
        )
        each.add_argument("--nodes", type=int, default=3)
        each.add_argument("--installed", type=installation, help="measure the respraft there instead")
        each.add_argument("--dir", type=Path, help="disk for the servers' files (default: the temporary one)")
    return parser.parse_args()


def main() -> int:
    """Answer one question, and say which aims are met."""
    end_servers_on_sigterm()
    options = _parse()
    with _running(options) as (peer, meter):
        aims = options.question(peer, meter, options)
    print(f"\n{verdicts(aims)}")
    return 1 if any(aim.missed for aim in aims) else 0


if __name__ == "__main__":
    sys.exit(main())
