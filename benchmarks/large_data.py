"""Do the defaults hold with data that is larger than the memory? `make large-data`.

Three nodes have 512 MiB each, and the defaults otherwise. Their disks take 1 ms for a read that misses the
page cache, and 2 ms for a sync. Their files are dropped from the page cache every few seconds. Under steady
writes to random keys, the operations of the table follow each other.

The exit code is 1 after an election that no stop of a leader explains, a snapshot besides the one for the
replaced node, memory above the setting, or a lost write.
"""

import argparse
import contextlib
import itertools
import os
import random
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import redis

from benchmarks.container import Meter
from benchmarks.machine import end_servers_on_sigterm, examine
from benchmarks.table import markdown
from respraft.config import MIB
from tests.integration.cluster import LOOPBACK, Cluster
from tests.integration.eventually import eventually
from tests.integration.slow_disk import drop_from_page_cache, slow_disk

MEMORY_BYTES: Final = 512 * MIB
READ_MS: Final = 1
SYNC_MS: Final = 2
GB: Final = 10**9

VALUE_BYTES: Final = 1000
"""Random, so that 100 million keys are 100 GB."""

WRITES_PER_S: Final = 500
WRITES_AT_ONCE: Final = 50
LOADED_AT_ONCE: Final = 250
COLD_KEYS: Final = 3000
EVICT_S: Final = 5.0
PATIENCE_S: Final = 3600.0

COPIES: Final = 7
SPARE_BYTES: Final = 3 * GB
"""The disk needs room for three states, their compactions, a backup and the logs."""


def _key(number: int) -> bytes:
    return b"key:%09d" % number


class Writer(threading.Thread):
    """Overwrites random keys at a steady rate, on any node that serves."""

    def __init__(self, cluster: Cluster, keys: int) -> None:
        super().__init__(daemon=True)
        self.done = threading.Event()
        self.acknowledged = self.failed = 0
        """Pipelines. Each one also increments a counter."""
        self.seconds: list[float] = []
        """How long each acknowledged one took, from the time at which it was due."""
        self._cluster, self._keys = cluster, keys

    def run(self) -> None:
        """Write until `done`."""
        rng, due_s = random.Random(0), time.monotonic()
        for node_id in itertools.cycle(self._cluster.nodes):
            if self.done.wait(0.01):
                return
            if not self._is_ready(node_id):
                continue
            with self._cluster.client(node_id) as client, contextlib.suppress(redis.RedisError):
                while not self.done.wait(max(0.0, due_s - time.monotonic())):
                    began_s = due_s
                    due_s = max(due_s + WRITES_AT_ONCE / WRITES_PER_S, time.monotonic() - 1)
                    pipeline = client.pipeline(transaction=False)
                    for _ in range(WRITES_AT_ONCE):
                        pipeline.set(_key(rng.randrange(self._keys)), os.urandom(VALUE_BYTES))
                    pipeline.incr("counter").execute()
                    self.acknowledged += 1
                    self.seconds.append(time.monotonic() - began_s)
                return
            self.failed += 1

    def _is_ready(self, node_id: int) -> bool:
        try:
            return self._cluster.http(node_id, "/readyz")[0] == 200
        except OSError:
            return False


class Run:
    """The operations at one size."""

    def __init__(self, cluster: Cluster, home: Path, keys: int) -> None:
        self.figures: dict[str, str] = {}
        self.faults: list[str] = []
        self._cluster, self._home, self._keys = cluster, home, keys
        self._meter = Meter(cluster)
        self._peak = self._planned = 0
        self._first_term = self._term()

    def run(self, away_s: float) -> None:
        """Load the data, and go through the operations."""
        self._meter.start()
        writer = Writer(self._cluster, self._keys)
        try:
            with self._timed("load the data, with a warm page cache"):
                self._load()
            began_s = time.monotonic()
            threading.Thread(target=self._evict, args=(writer.done,), daemon=True).start()
            writer.start()
            self._reboot(away_s)
            self._restart_each()
            self._replace()
            self._back_up()
            self._read_cold_keys()
        finally:
            writer.done.set()
            self._meter.done.set()
        writer.join()
        rate = writer.acknowledged * WRITES_AT_ONCE / (time.monotonic() - began_s)
        self.figures["writes a second meanwhile"] = f"{rate:.0f}"
        self._judge(writer)

    def _load(self) -> None:
        def store(first: int) -> None:
            numbers = range(first, min(first + LOADED_AT_ONCE, self._keys))
            client.mset({_key(number): os.urandom(VALUE_BYTES) for number in numbers})

        with self._cluster.client(self._leader()) as client, ThreadPoolExecutor(4) as threads:
            list(threads.map(store, range(0, self._keys, LOADED_AT_ONCE)))
        self._cluster.wait_ready(timeout_s=PATIENCE_S)

    def _reboot(self, away_s: float) -> None:
        node_id = self._follower()
        self._end(node_id, self._cluster.kill)
        time.sleep(away_s)
        with self._timed(f"start and catch up after {away_s:.0f} s"):
            self._start(node_id)

    def _restart_each(self) -> None:
        with self._timed("restart the three nodes in turn"):
            for node_id in self._cluster.nodes:
                self._end(node_id, self._cluster.stop)
                self._start(node_id)

    def _replace(self) -> None:
        cluster, node_id = self._cluster, self._follower()
        self._end(node_id, cluster.stop)
        node = cluster.nodes[node_id]
        _respraft(
            "repair", "--rejoin", "--even-if-whole", "--yes", "--config", node.directory / "respraft.toml"
        )

        def has_three_voters() -> bool:
            status = cluster.status(node_id)
            return (
                status["membership"] == "settled" and [each["voter"] for each in status["members"]] == [1] * 3
            )

        with self._timed("replace a node"):
            self._start(node_id)
            eventually(has_three_voters, PATIENCE_S, what="three voters")

    def _back_up(self) -> None:
        port, file = self._cluster.nodes[self._leader()].client_port, self._home / "backup"
        with self._timed("make a backup"):
            _respraft("backup", f"{LOOPBACK}:{port}", file)
        file.unlink()

    def _read_cold_keys(self) -> None:
        rng = random.Random(1)
        for role, node_id in (("the leader", self._leader()), ("a follower", self._follower())):
            keys = [_key(rng.randrange(self._keys)) for _ in range(COLD_KEYS)]
            drop_from_page_cache(self._cluster.nodes[node_id].data)
            with (
                self._cluster.client(node_id) as client,
                self._timed(f"MGET of {COLD_KEYS:,} cold keys on {role}"),
            ):
                if any(len(value or b"") != VALUE_BYTES for value in client.mget(keys)):
                    self.faults.append(f"{role} lacks keys")

    def _judge(self, writer: Writer) -> None:
        cluster = self._cluster
        elections, snapshots = self._unplanned(), self._snapshots()
        self.figures |= {
            "unplanned elections": str(elections),
            "snapshots": str(snapshots),
            "peak memory of a node": f"{self._peak // MIB} MiB",
        }
        if elections:
            self.faults.append(f"{elections} unplanned elections")
        if snapshots > 1:
            self.faults.append(f"{snapshots} snapshots")
        if self._peak > MEMORY_BYTES:
            self.faults.append(f"{self._peak // MIB} MiB of memory")
        for node_id in cluster.nodes:
            with cluster.client(node_id) as client:
                count, keys = int(client.get("counter")), client.dbsize() - 1
            if keys != self._keys or not 0 <= count - writer.acknowledged <= writer.failed:
                self.faults.append(f"a node has {keys} keys, and {count} of {writer.acknowledged} increments")

    @contextlib.contextmanager
    def _timed(self, name: str) -> Iterator[None]:
        began_s = time.monotonic()
        yield
        took_s = time.monotonic() - began_s
        self.figures[name] = f"{took_s:.1f} s" if took_s < 10 else f"{took_s:.0f} s"
        self._peak = max(self._peak, self._meter.take())
        print(
            f"{name}: {self.figures[name]}. So far: {self._unplanned()} unplanned elections, "
            f"{self._snapshots()} snapshots, {self._peak // MIB} MiB",
            file=sys.stderr,
        )

    def _end(self, node_id: int, how: Callable[[int], object]) -> None:
        self._peak = max(self._peak, self._meter.take())
        self._planned += node_id == self._leader()
        how(node_id)

    def _start(self, node_id: int) -> None:
        drop_from_page_cache(self._cluster.nodes[node_id].data)
        self._cluster.launch(node_id)
        self._cluster.wait_ready(node_id, timeout_s=PATIENCE_S)

    def _evict(self, done: threading.Event) -> None:
        while not done.wait(EVICT_S):
            for node in self._cluster.nodes.values():
                drop_from_page_cache(node.data)

    def _leader(self) -> int:
        """Return its place in the cluster. The replaced node has another id."""
        cluster, leader = self._cluster, self._cluster.leader()
        return next(each for each in cluster.living() if cluster.status(each)["node_id"] == leader)

    def _follower(self) -> int:
        return self._cluster.others(self._leader())[0]

    def _term(self) -> int:
        return int(self._cluster.status(self._leader())["term"])

    def _unplanned(self) -> int:
        return self._term() - self._first_term - self._planned

    def _snapshots(self) -> int:
        return sum(self._cluster.log_text(each).count("receiving a snapshot") for each in self._cluster.nodes)


def _respraft(*words: object) -> None:
    subprocess.run(
        [sys.executable, "-m", "respraft", *map(str, words)], check=True, stdout=subprocess.DEVNULL
    )


def measure(directory: Path, size_gb: float, away_s: float) -> Run:
    """Run all operations on a new cluster. After a fault, print the logs of its nodes."""
    with tempfile.TemporaryDirectory(prefix="respraft-large-data-", dir=directory) as name:
        home = Path(name)
        environments = dict.fromkeys((1, 2, 3), slow_disk(home, READ_MS, SYNC_MS))
        settings = {"node": {"memory_bytes": MEMORY_BYTES}}
        with Cluster(home, settings=settings, environments=environments) as cluster:
            run = Run(cluster.start().wait_for_features(), home, int(size_gb * GB) // VALUE_BYTES)
            try:
                run.run(away_s)
            finally:
                if run.faults or sys.exception():
                    print(*map(cluster.log_text, cluster.nodes), sep="\n", file=sys.stderr)
    return run


def main() -> int:
    """Print the table, and what does not hold."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.large_data", description=__doc__)
    parser.add_argument("--gb", type=float, nargs="+", default=[0.5, 5], help="sizes of the data")
    parser.add_argument("--away", type=float, default=300, help="seconds that the reboot takes")
    parser.add_argument("--dir", type=Path, default=Path("/var/tmp"), help="a directory on a disk")
    options = parser.parse_args()
    if min(options.gb) < 0.01:
        parser.error("--gb must be at least 0.01")
    if not options.dir.is_dir() or examine(options.dir).file_system == "tmpfs":
        parser.error(f"{options.dir} is no directory on a disk. Name one with --dir")
    needed, free = COPIES * max(options.gb) * GB + SPARE_BYTES, shutil.disk_usage(options.dir).free
    if free < needed:
        parser.error(
            f"this needs {needed / GB:.0f} GB in {options.dir}, which has {free / GB:.0f} GB free. Make "
            "room, or choose another --dir or a smaller --gb"
        )
    end_servers_on_sigterm()
    runs = {f"{size:g} GB": measure(options.dir.resolve(), size, options.away) for size in options.gb}
    names = next(iter(runs.values())).figures
    print(markdown([["", *runs], *([name, *(run.figures[name] for run in runs.values())] for name in names)]))
    faults = [f"FAULT at {size}: {fault}" for size, run in runs.items() for fault in run.faults]
    print(*faults, sep="\n")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
