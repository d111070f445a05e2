"""What the archive of the log costs, and how fast it is replayed: `python -m benchmarks.archive`.

Two clusters of three nodes get the same SETs in alternating rounds, while the other one is stopped. All nodes
of one archive to a local directory. Both make their only backups while they are empty.
"""

import argparse
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks.machine import end_servers_on_sigterm, family_cpu_seconds, stopped
from respraft import version
from respraft.config.schema import BackupConfig
from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually

INTERVAL_S: Final = BackupConfig().archive_interval_ms / 1000
MEMORY_BYTES: Final = 512 << 20


class Round(NamedTuple):
    seconds: float
    cpu_s: float
    """Of all nodes, until the last entries are archived."""
    age_s: float
    """The highest one of the leader's newest restorable point."""


def age_s(cluster: Cluster, node_id: int) -> float:
    return float(
        re.findall(r"respraft_backup_age_seconds\{.*\} (.+)", cluster.http(node_id, "/metrics")[1])[0]
    )


def pids(cluster: Cluster) -> list[int]:
    return [cluster.pid(each) for each in cluster.nodes]


def load(cluster: Cluster, keys: int, options: argparse.Namespace) -> Round:
    time.sleep(INTERVAL_S)  # It was stopped.
    leader, ages = cluster.leader(), []
    words = f"-p {cluster.nodes[leader].client_port} -t set -d 100 -r {keys}"
    words += f" -n {options.requests} -P {options.pipeline}"
    began_s, cpu_s = time.perf_counter(), family_cpu_seconds(pids(cluster))
    with subprocess.Popen(["redis-benchmark", *words.split()], stdout=subprocess.DEVNULL) as program:
        while program.returncode is None:
            ages.append(age_s(cluster, leader))
            with suppress(subprocess.TimeoutExpired):
                assert program.wait(1) == 0
    seconds = time.perf_counter() - began_s
    time.sleep(1.5 * INTERVAL_S)
    return Round(seconds, family_cpu_seconds(pids(cluster)) - cpu_s, max(ages))


def restore(place: Path, index: int) -> tuple[float, int]:
    """Return the seconds, and the peak memory in MiB."""
    words = ["restore", place, f"--before={index + 1}", f"--dir={place}-{index}"]
    environment, began_s = os.environ | {"RESPRAFT_NODE_MEMORY_BYTES": str(MEMORY_BYTES)}, time.perf_counter()
    with subprocess.Popen(
        [sys.executable, "-m", "respraft", *words], stdout=subprocess.DEVNULL, env=environment
    ) as program:
        _, status, usage = os.wait4(program.pid, 0)
    assert status == 0
    return time.perf_counter() - began_s, usage.ru_maxrss >> 10


def measure(home: Path, keys: int, options: argparse.Namespace) -> None:
    def cluster(name: str, *, archive: bool) -> Cluster:
        node = {"memory_bytes": MEMORY_BYTES, "watchdog_s": 0}
        backup = {"directory": str(home / name / "saved"), "archive": archive}
        return Cluster(home / name, settings={"node": node, "backup": backup})

    with cluster("plain", archive=False) as plain, cluster("archived", archive=True) as archived:
        rounds: dict[Cluster, list[Round]] = {plain.start(): [], archived.start(): []}
        eventually(lambda: len(list(home.glob("*/saved/*.backup"))) == 6)
        indexes = []
        for _ in range(options.runs):
            for busy, idle in ((plain, archived), (archived, plain)):
                with stopped(pids(idle)):
                    rounds[busy].append(load(busy, keys, options))
            indexes.append(archived.status(1)["applied_index"])
        memory = [max(map(each.rss_bytes, each.nodes)) >> 20 for each in rounds]
        archived.stop(1)
    pairs = list(zip(*rounds.values(), strict=True))
    rate = statistics.median(old.seconds / new.seconds for old, new in pairs)
    cpu = [new.cpu_s / old.cpu_s for old, new in pairs]
    print(
        f"{keys:,} keys, with the archive: {rate:.2f} "
        f"of the rate, {statistics.median(cpu):.2f} of the CPU time ({min(cpu):.2f} to {max(cpu):.2f}). "
        f"Oldest point: {max(new.age_s for _, new in pairs):.1f} s. Node: {memory[0]} to {memory[1]} MiB"
    )
    for runs in ((options.runs + 1) // 2, options.runs):
        seconds, mib = restore(home / "archived/saved", indexes[runs - 1])
        speed = sum(each.seconds for each in rounds[archived][:runs]) / seconds
        print(
            f"  restore of {runs * options.requests:,} SETs: {speed:.1f} times as fast as the load, {mib} MiB"
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, nargs="+", default=[100_000, 1_000_000])
    parser.add_argument("--runs", type=int, default=6)
    parser.add_argument("--requests", type=int, default=600_000, help="of each run")
    parser.add_argument("--pipeline", type=int, default=4)
    options = parser.parse_args()
    end_servers_on_sigterm()
    print(f"respraft {version.VERSION} ({version.kind()})")
    for keys in options.keys:
        with tempfile.TemporaryDirectory() as directory:
            measure(Path(directory), keys, options)


if __name__ == "__main__":
    main()
