"""Run the benchmark: `python -m benchmarks --full --json result.json --picture result.svg`.

All peers run at the same time and take turns, workload by workload and run by run, in an order that rotates:
on a shared machine the minutes differ more than the peers, and only neighbours in time compare. While one is
measured the others are stopped (SIGSTOP). The table is made of medians. The rows of `applications.py` get
new servers for each scene, so that no row inherits the data of another.

A workload that fails on a peer leaves a gap in the table, and the exit code is 1; so it is where `--compare`
finds that something has become slower. A long run can be made in pieces: with `--add` the workloads that the
file of `--json` has already are kept and not measured again. `--again` measures the chosen ones anew.
"""

import argparse
import json
import math
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Final

from benchmarks import applications, results, zones
from benchmarks.compare import compare, read, render_changes
from benchmarks.load import FAILURES, Volume, fill
from benchmarks.machine import Machine, end_servers_on_sigterm, examine, stopped
from benchmarks.peers import EtcdCluster, Peer, RedisServer, RespraftCluster, installation, not_installed
from benchmarks.picture import as_svg, figure_of
from benchmarks.table import BRIEF, COLUMNS, EARLIER, MEASURE, Medians, medians, render
from benchmarks.workload import (
    BULLMQ,
    DATA_TYPES,
    FULL,
    IDLE,
    KEYS,
    READS,
    SCRIPTS,
    STANDARD,
    SUSTAINED_S,
    VALUE_BYTES,
    Measurement,
    Workload,
)
from tests.compat.applications import node_packages
from tests.integration.cluster import Settings

PEERS: Final = (RespraftCluster, RedisServer, EtcdCluster)

RUNS: Final = 3

_QUICK_S: Final = 1.0
_QUICK_KEYS: Final = 20_000


@dataclass(slots=True)
class _Result:
    measurements: list[Measurement] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)

    def sort(self, order: Sequence[Workload]) -> None:
        """Bring what came in pieces into the order of the table."""
        titles = dict.fromkeys(workload.title for workload in (*order, *FULL, *DATA_TYPES, *SCRIPTS))
        places = {title: place for place, title in enumerate(titles)}
        self.measurements.sort(key=lambda one: places.get(one.workload, len(places)))

    def fail(self, what: str, reason: object) -> None:
        """Note that something gave no figure."""
        self.failures.append(what)
        print(f"{what} failed: {reason}", file=sys.stderr)


def main() -> int:
    """Measure what the command line asks for, and print it."""
    end_servers_on_sigterm()
    options = _parse()
    kept = results.load(options.json) if options.add else {}
    kept = kept if "measurements" in kept else {}
    order = _workloads(options)
    chosen = [one for one in order if _chosen(one, options)]
    peers = _present(_peers(options))
    anew = {(one.title, peer.name) for one in chosen for peer in peers if options.again}
    result = _Result([one for one in results.measurements(kept) if (one.workload, one.peer) not in anew])
    known = {one.workload for one in result.measurements}
    workloads = _runnable(result, [one for one in chosen if options.again or one.title not in known])
    if not peers or not (workloads or kept):
        print("nothing to measure", file=sys.stderr)
        return 2
    with tempfile.TemporaryDirectory(dir=options.dir, prefix="respraft-bench-") as home:
        machine = Machine(**kept["machine"]) if kept else examine(Path(home))
    versions = dict(kept["versions"]) if kept else {}
    versions |= {peer.name: peer.version() for peer in peers if any(map(peer.takes, workloads))}
    if kept and (then := kept["versions"].get(MEASURE)) not in (None, versions.get(MEASURE)):
        print(f"{options.json} was measured with Redis {then}. Choose that one with --redis", file=sys.stderr)
        return 2
    for scene in dict.fromkeys(workload.scene for workload in workloads):
        together = [workload for workload in workloads if workload.scene == scene]
        with _running(options, together) as running:
            for _ in _measure_scene(result, running, together, options):
                result.sort(order)
                # After each: what was measured stays, whatever ends the run.
                results.store(options.json, **_sections(machine, versions, result.measurements))
    cells = medians(result.measurements)
    _print_result(machine, versions, cells, result.measurements, BRIEF if options.brief else tuple(COLUMNS))
    if not (
        options.only or options.quick or options.add or options.types or options.scripts or options.peers
    ):
        apart = zones.run(zones.ROWS, min(options.seconds, zones.SECONDS), options.against)
        results.store(options.json, zones=apart)
        print(f"\nWith distance between the nodes:\n\n{zones.table(apart)}")
    if options.picture and any(workload != IDLE for workload, _peer in cells):
        options.picture.write_text(as_svg(figure_of(cells)), encoding="utf-8")
    regressions = _compare(cells, versions, options.compare) if options.compare else 0
    for what, times in Counter(result.failures).items():
        print(f"FAILED {times} time(s): {what}")
    return 1 if result.failures or regressions else 0


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description=__doc__)
    parser.add_argument(
        "--runs", type=int, help=f"repetitions, interleaved (default {RUNS}; 1 for some rows)"
    )
    parser.add_argument("--seconds", type=float, default=math.inf, help="cut each run short after so long")
    parser.add_argument("--requests", type=int, default=0, help="per run at P=1, instead of a time")
    parser.add_argument("--quick", action="store_true", help="one short run: does it work, not how fast")
    parser.add_argument(
        "--full", action="store_true", help="also 1 and 256 clients, P=64, 10 KB values, other nodes"
    )
    parser.add_argument("--applications", action="store_true", help="all rows of what applications send")
    parser.add_argument(
        "--many-keys", type=int, help=f"keys in the rows about many keys (default {applications.MANY_KEYS:,})"
    )
    parser.add_argument("--redis", help="the program of redis-server (default: the newest on PATH)")
    parser.add_argument("--types", action="store_true", help="commands of all data types")
    parser.add_argument("--scripts", action="store_true", help="scripts and transactions")
    parser.add_argument(
        "--only", action="append", help="titles that contain this, e.g. 'SET 50'; $ is the end"
    )
    parser.add_argument("--peers", action="append", choices=[kind.name for kind in PEERS])
    parser.add_argument(
        "--against", type=installation, help="also measure the respraft that `pip install --target` put there"
    )
    parser.add_argument(
        "--against-once",
        action="store_true",
        help=f"it has only the middle run of rows of {SUSTAINED_S:.0f} s",
    )
    parser.add_argument("--dir", type=Path, help="disk for the servers' files (default: the temporary one)")
    parser.add_argument("--json", type=Path, help="also write every measurement to this file")
    parser.add_argument(
        "--add", action="store_true", help="measure what the file of --json does not have yet"
    )
    parser.add_argument("--again", action="store_true", help="like --add, but replace the chosen workloads")
    parser.add_argument("--picture", type=Path, help="also draw the result into this file, as SVG")
    parser.add_argument("--compare", type=Path, help="a file of --json: exit code 1 if something got slower")
    parser.add_argument("--brief", action="store_true", help="print throughput and CPU only")
    options = parser.parse_args()
    options.add |= options.again
    if options.add and not options.json:
        parser.error("--add and --again need --json")
    options.many_keys = options.many_keys or (_QUICK_KEYS if options.quick else applications.MANY_KEYS)
    if options.quick:
        options.runs, options.seconds = 1, _QUICK_S
    return options


def _workloads(options: argparse.Namespace) -> Sequence[Workload]:
    if options.scripts:
        return SCRIPTS
    if options.full or options.types:
        return FULL if options.full else DATA_TYPES
    rows = applications.workloads(options.many_keys)
    titles = {row.title for row in rows}
    plain = [replace(one, extra=True) for one in STANDARD if one.title not in titles]
    return rows if options.applications else [*rows, *plain]


def _runnable(result: _Result, workloads: Sequence[Workload]) -> Sequence[Workload]:
    """Install BullMQ if a workload needs it, or leave that workload out."""
    others = [workload for workload in workloads if workload.command != BULLMQ]
    if len(others) == len(workloads):
        return workloads
    if reason := not_installed("node", "npm"):
        print(f"{BULLMQ} is left out: {reason}. Install Node.js 26 or newer", file=sys.stderr)
        return others
    try:
        node_packages.install()
    except subprocess.CalledProcessError as error:
        result.fail("the installation of BullMQ", error)
        return others
    return workloads


def _peers(options: argparse.Namespace, settings: Settings | None = None) -> list[Peer]:
    every = (
        RespraftCluster(settings=settings),
        RedisServer(options.redis),
        EtcdCluster(),
    )
    peers: list[Peer] = [peer for peer in every if not options.peers or peer.name in options.peers]
    if options.against:
        peers.append(RespraftCluster(installed=options.against, settings=settings))
    return peers


@contextmanager
def _running(options: argparse.Namespace, workloads: Sequence[Workload]) -> Iterator[list[Peer]]:
    """New servers for the workloads of one scene."""
    peers = _peers(options, applications.settings(workloads[0]))
    peers = [peer for peer in peers if peer.missing() is None and any(map(peer.takes, workloads))]
    with tempfile.TemporaryDirectory(dir=options.dir, prefix="respraft-bench-") as home, ExitStack() as stack:
        for peer in peers:
            stack.callback(peer.stop)
            peer.start(Path(home) / peer.name)
        yield peers


def _measure_scene(
    result: _Result, peers: Sequence[Peer], workloads: Sequence[Workload], options: argparse.Namespace
) -> Iterator[None]:
    """Load the data of a scene and measure its workloads. Yield after each turn of all peers."""
    filled = False
    started = {peer.name: peer.pids() for peer in peers}
    for workload, run in _turns(workloads, options):
        if not filled and (workload.scene or workload.command in READS):
            filled = True
            peers = [peer for peer in peers if _load(result, peer, workload)]
        if peers:
            _measure_one(result, peers, workload, run, options)
            yield
    for peer in peers:
        if peer.pids() != started[peer.name]:
            result.fail(f"{workloads[-1].title} on {peer.name}", "a server process has ended")


def _load(result: _Result, peer: Peer, workload: Workload) -> bool:
    """Give a peer the data that a workload needs. If that fails, stop the peer and return False."""
    try:
        if workload.scene and peer.protocol == "redis":
            applications.load(peer.endpoint(), workload)
        else:
            fill(peer)
        peer.settle()
    except FAILURES as error:
        result.fail(f"loading the data of {workload.title} on {peer.name}", error)
        peer.stop()
        return False
    return True


def _turns(workloads: Sequence[Workload], options: argparse.Namespace) -> list[tuple[Workload, int]]:
    """Return the workloads with the numbers of their runs, in the order in which they run.

    Data types, scripts and the rows of a scene are compared with each other. So all take turns.
    """
    turns = [(workload, run) for workload in workloads for run in range(_runs(workload, options))]
    if options.types or options.scripts or workloads[0].scene:
        turns.sort(key=lambda turn: turn[1])
    return turns


def _runs(workload: Workload, options: argparse.Namespace) -> int:
    return int(options.runs or (1 if workload.once else RUNS))


def _compare(now: Medians, versions: dict[str, str], path: Path) -> int:
    document = json.loads(path.read_text(encoding="utf-8"))
    changes = compare(now, read(document))
    print(f"\nCompared with {path}:\n\n{render_changes(changes)}")
    then = document.get("versions", {}).get(MEASURE)
    if then and versions.get(MEASURE, then) != then:
        print(f"\nThat run had Redis {then}, and this one {versions[MEASURE]}. --redis chooses the program.")
    return sum(change.regression for change in changes)


def _chosen(workload: Workload, options: argparse.Namespace) -> bool:
    """A word that ends with `$` must end the title."""
    if options.only:
        return any(word in f"{workload.title}$" for word in options.only)
    return options.applications or not workload.extra


def _present(peers: Sequence[Peer]) -> list[Peer]:
    present = []
    for peer in peers:
        reason = peer.missing()
        if reason is None:
            present.append(peer)
        else:
            print(f"{peer.name} is left out: {reason}", file=sys.stderr)
    return present


def _measure_one(
    result: _Result, peers: Sequence[Peer], workload: Workload, run: int, options: argparse.Namespace
) -> None:
    volume = Volume(options.requests, options.seconds)
    earlier_rests = (
        options.against_once and workload.run_s >= SUSTAINED_S and run != _runs(workload, options) // 2
    )
    first = run % len(peers)
    for peer in (*peers[first:], *peers[:first]):
        if not peer.takes(workload) or (peer.name == EARLIER and earlier_rests):
            continue
        others = [other for other in peers if other is not peer]
        try:
            with stopped(pid for other in others for pid in other.pids()):
                measurement = applications.measure_checked(peer, others, workload, run, volume)
                peer.settle()
        except FAILURES as error:
            result.fail(f"{workload.title} on {peer.name}", error)
            continue
        _print_progress(measurement)
        result.measurements.append(measurement)


def _print_progress(one: Measurement) -> None:
    figures = one.figures
    print(
        f"{one.workload:54} run {one.run + 1} {one.peer:9} {figures.rps:10,.0f}/s "
        f"p50 {figures.p50_ms:7.2f} ms  p99 {figures.p99_ms:7.2f} ms  CPU {one.cpu_us:6.1f} us  "
        f"worst second {one.worst_second:.2f}  generator {one.generator_share:.2f} cores",
        file=sys.stderr,
        flush=True,
    )


def _print_result(
    machine: Machine,
    versions: dict[str, str],
    cells: Medians,
    measurements: Sequence[Measurement],
    columns: Sequence[str],
) -> None:
    idle = max((one.idle_share for one in measurements), default=0.0)
    runs = max((one.run + 1 for one in measurements), default=0)
    print(render(cells, columns))
    print()
    print(machine)
    print(", ".join(f"{name} {version}" for name, version in versions.items()))
    print(
        f"{VALUE_BYTES}-byte values and {KEYS:,} random keys, unless a row differs. Up to {runs} interleaved "
        f"run(s), medians.\nCPU: all the peer's processes, per request; in the row {IDLE}, of one core. "
        f"Stopped peers took at most {idle:.2f} cores."
    )


def _sections(
    machine: Machine, versions: dict[str, str], measurements: Sequence[Measurement]
) -> results.Document:
    cells = medians(measurements)
    return {
        "date": time.strftime("%Y-%m-%d"),
        "machine": asdict(machine),
        "versions": versions,
        "medians": [{"workload": key[0], "peer": key[1], **asdict(cell)} for key, cell in cells.items()],
        "measurements": [asdict(one) for one in measurements],
    }


if __name__ == "__main__":
    sys.exit(main())
