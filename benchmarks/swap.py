"""Loading and saving beside Redis, and the pause of the way back: `python -m benchmarks.swap`.

Both servers start on the same files, one after the other. A load lasts from the start of the process until
DBSIZE has all keys. Memory is the peak of the proportional set sizes of a process and its descendants.
"""

import argparse
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks.machine import end_servers_on_sigterm, family
from benchmarks.peers import newest_redis
from benchmarks.table import markdown
from respraft.net.client import Connection, Server, ServerFailed
from tests.compat.moving.load import DAY_MS, Load
from tests.integration.eventually import eventually
from tests.integration.forked import PROGRAM
from tests.integration.ports import LOOPBACK, free_base

TIMEOUT_S: Final = 3600
SAMPLE_S: Final = 0.1


class Cost(NamedTuple):
    seconds: float
    mib: int


def _kib(pid: int) -> int:
    with suppress(OSError, IndexError):
        return int(Path(f"/proc/{pid}/smaps_rollup").read_bytes().partition(b"Pss:")[2].split()[0])
    return 0


def _cost(pid: int, work: Callable[[], object]) -> Cost:
    began_s, peak = time.monotonic(), 0
    with ThreadPoolExecutor(1) as pool:
        working = pool.submit(lambda: (work(), time.monotonic())[1])
        while not working.done():
            wait([working], SAMPLE_S)
            peak = max(peak, sum(map(_kib, family(pid))))
        return Cost(working.result() - began_s, peak >> 10)


@contextmanager
def _serving(
    program: list[str], directory: Path, appendonly: str, keys: int
) -> Iterator[tuple[Connection, int, Cost]]:
    """Start a server. Yield a connection, its process id, and what the start has cost."""
    server = Server(host=LOOPBACK, port=free_base([100, 200]))
    flags = f"--bind {LOOPBACK} --port {server.port} --appendonly {appendonly} --aof-use-rdb-preamble no"
    words = [*program, *flags.split(), "--dir", str(directory), "--save", ""]

    def has_all() -> bool:
        assert process.poll() is None, (directory / "log").read_text()
        with suppress(ServerFailed), Connection(server) as asking:
            return bool(asking.ask(["DBSIZE"]) == keys)
        return False

    with (directory / "log").open("wb") as log, subprocess.Popen(words, stdout=log, stderr=log) as process:
        try:
            cost = _cost(process.pid, lambda: eventually(has_all, TIMEOUT_S))
            with Connection(server) as connection:
                connection.allow_silence(TIMEOUT_S)
                yield connection, process.pid, cost
        finally:
            process.terminate()


def _tool(*words: str) -> Cost:
    with subprocess.Popen([*PROGRAM, *words], stdout=subprocess.DEVNULL) as process:
        cost = _cost(process.pid, process.wait)
    assert process.returncode == 0, words
    return cost


def measure(size: int, home: Path) -> dict[str, list[Cost]]:
    """Return the costs of each step: that of respraft, and that of Redis if it has the step."""
    ours, redis = [*PROGRAM, "server"], [newest_redis()]
    (home / "redis").mkdir()
    with _serving(redis, home / "redis", "yes", 0) as (source, _, _):
        source.demand("CONFIG", "SET", "auto-aof-rewrite-percentage", 0)
        Load(source, DAY_MS, seed=0).fill(size)
        source.demand("SAVE")
        keys = source.demand("DBSIZE")
    costs: dict[str, list[Cost]] = {"load an AOF": [], "load an RDB file": [], "SAVE": []}
    for number, program in enumerate((ours, redis)):
        with _serving(
            program, shutil.copytree(home / "redis", home / f"aof-{number}"), "yes", keys
        ) as running:
            costs["load an AOF"].append(running[2])
        with _serving(
            program, shutil.copytree(home / "redis", home / f"rdb-{number}"), "no", keys
        ) as running:
            connection, pid, start = running
            costs["load an RDB file"].append(start)
            costs["SAVE"].append(_cost(pid, partial(connection.demand, "SAVE")))
    (home / "back").mkdir()
    with _serving(ours, home / "rdb-0", "no", keys) as (node, _, _):
        costs["`export`"] = [_tool("export", node.server.address, str(home / "back"))]
        with _serving(redis, home / "back", "yes", keys) as (back, _, _):
            costs["`import --verify`"] = [
                _tool("import", "--verify", back.server.address, node.server.address)
            ]
    return costs


def main() -> None:
    """Measure each size, and print a table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.swap", description=__doc__)
    parser.add_argument("--keys", type=int, nargs="+", default=[100_000, 1_000_000])
    options = parser.parse_args()
    end_servers_on_sigterm()
    rows: dict[str, list[list[str]]] = {}
    for size in options.keys:
        with tempfile.TemporaryDirectory(prefix="respraft-swap-") as home:
            for step, (ours, *theirs) in measure(size, Path(home)).items():
                cells = [cell for cost in (ours, *theirs) for cell in (f"{cost.seconds:.2f}", str(cost.mib))]
                cells += [f"{ours.seconds / theirs[0].seconds:.0f}"] if theirs else ["-"] * 3
                rows.setdefault(step, []).append([step, f"{size:,}", *cells])
                print(*rows[step][-1], file=sys.stderr)
    heading = ["step", "keys", "respraft s", "MiB", "Redis s", "MiB", "ratio of the times"]
    print(markdown([heading, *[row for step in rows.values() for row in step]]))


if __name__ == "__main__":
    main()
