"""Does a node join a large cluster although it is killed twice? `python -m benchmarks.join --gb 20`.

One node is loaded with incompressible values. Under steady writes, a second node joins. It is killed with one
third of the snapshot, and started again at once. With two thirds it is killed again, and stays away until the
first node has dropped its checkpoint. In the end, each key is read from both nodes.

The exit code is 1 if the nodes differ, if a write has failed, or if the data was sent twice.
"""

import argparse
import contextlib
import os
import re
import shutil
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import redis

from benchmarks.large_data import GB, PATIENCE_S, SPARE_BYTES, WRITES_AT_ONCE, WRITES_PER_S, Writer
from benchmarks.machine import end_servers_on_sigterm
from benchmarks.table import markdown
from respraft.config import MIB, PeerConfig
from tests.integration.cluster import LOOPBACK, Cluster
from tests.integration.eventually import eventually

VALUE_BYTES: Final = 256 << 10
ORIGINALS: Final = 251
"""COPY makes the other values. Each one is compressed by itself, so the copies save nothing."""
COPIES_AT_ONCE: Final = 32

WRITTEN_KEYS: Final = 1_000_000
COMPARED_AT_ONCE: Final = 16
"""MGETs in a pipeline. Each is small enough to be no long read."""
SOURCE, JOINER = 1, 2


def _load(cluster: Cluster, count: int) -> None:
    def copy(first: int) -> None:
        pipeline = client.pipeline(transaction=False)
        for number in range(first, min(first + COPIES_AT_ONCE, count)):
            pipeline.copy(f"large:{number % ORIGINALS}", f"large:{number}")
        assert all(pipeline.execute())

    with cluster.client(SOURCE) as client, ThreadPoolExecutor(2) as threads:
        for number in range(ORIGINALS):
            client.set(f"large:{number}", os.urandom(VALUE_BYTES))
        list(threads.map(copy, range(ORIGINALS, count, COPIES_AT_ONCE)))
        client.execute_command("RAFT.SNAPSHOT NOW")  # The log of the copies is short, and would suffice.


def _values(client: redis.Redis, parts: list[list[bytes]]) -> list[bytes | None]:
    pipeline = client.pipeline(transaction=False)
    for keys in parts:
        pipeline.mget(keys)
    return [value for values in pipeline.execute() for value in values]


def _differing(cluster: Cluster) -> tuple[int, int]:
    """Return how many keys differ, and how many there are. Each node answers from its own state."""
    with cluster.client(SOURCE) as source, cluster.client(JOINER) as joiner, ThreadPoolExecutor(2) as threads:
        keys = set(source.scan_iter(count=2000))
        large = sorted(key for key in keys if key.startswith(b"large:"))
        differing = abs(joiner.dbsize() - len(keys))
        for names, step in ((large, 1), (sorted(keys.difference(large)), 100)):
            parts = [names[at : at + step] for at in range(0, len(names), step)]
            for at in range(0, len(parts), COMPARED_AT_ONCE):
                some = parts[at : at + COMPARED_AT_ONCE]
                replies = [threads.submit(_values, each, some) for each in (source, joiner)]
                pairs = zip(replies[0].result(), replies[1].result(), strict=True)
                differing += sum(one is None or one != other for one, other in pairs)
    return differing, len(keys)


def _wait_for_bytes(cluster: Cluster, size: float) -> None:
    while True:
        cluster.pid(JOINER)  # It raises if the node has died.
        with contextlib.suppress(FileNotFoundError):
            if sum(path.stat().st_size for path in cluster.nodes[JOINER].data.glob("state/*/*")) >= size:
                return
        time.sleep(0.5)


def _peak_mib(cluster: Cluster, node_id: int) -> int:
    return (
        int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{cluster.pid(node_id)}/status").read_text())[0]) >> 10
    )


def _metric(cluster: Cluster, name: str) -> float:
    return float(cluster.http(SOURCE, "/metrics")[1].partition(f"\n{name} ")[2].split()[0])


def measure(cluster: Cluster, size: int, away_s: float) -> tuple[dict[str, str], list[str]]:
    """Return the figures and the faults of one run."""
    figures: dict[str, str] = {}

    def note(name: str, figure: str) -> None:
        figures[name] = figure
        print(f"{name}: {figure}", file=sys.stderr)

    began_s = time.monotonic()
    _load(cluster, size // VALUE_BYTES)
    note("load", f"{size / GB:g} GB in {time.monotonic() - began_s:.0f} s")
    began_s, joiner_mib = time.monotonic(), 0
    cluster.newcomer(JOINER, cluster={"join": [f"{LOOPBACK}:{cluster.nodes[SOURCE].client_port}"]})  # type: ignore[dict-item]
    writer = Writer(cluster, WRITTEN_KEYS)
    writer.start()
    try:
        for thirds, pause_s in ((1, 0.0), (2, away_s)):
            _wait_for_bytes(cluster, size * thirds / 3)
            joiner_mib = max(joiner_mib, _peak_mib(cluster, JOINER))
            cluster.kill(JOINER)
            note(f"kill {thirds}", f"after {time.monotonic() - began_s:.0f} s, for {pause_s:.0f} s")
            time.sleep(pause_s)
            cluster.launch(JOINER)
        cluster.wait_ready(JOINER, timeout_s=PATIENCE_S)
        eventually(lambda: all(each["voter"] for each in cluster.status(SOURCE)["members"]), PATIENCE_S)
        note("join, until it votes", f"{time.monotonic() - began_s:.0f} s")
    finally:
        writer.done.set()
    writer.join()
    sent = _metric(cluster, "respraft_snapshot_sent_bytes_total")
    note("bytes sent", f"{sent / GB:.2f} GB, {sent / size:.0%} of the load")
    note("snapshots installed", str(installed := cluster.log_text(JOINER).count("installed a snapshot")))
    note("peak memory of the source, with the load", f"{_peak_mib(cluster, SOURCE)} MiB")
    note("peak memory of the joiner", f"{max(joiner_mib, _peak_mib(cluster, JOINER))} MiB")
    cuts = statistics.quantiles(writer.seconds, n=100, method="inclusive")
    note(
        f"{WRITES_PER_S} writes a second, {WRITES_AT_ONCE} at a time: p50, p99, longest",
        ", ".join(f"{1000 * each:.0f} ms" for each in (cuts[49], cuts[98], max(writer.seconds))),
    )
    began_s = time.monotonic()
    differing, keys = _differing(cluster)
    note("keys that differ", f"{differing} of {keys:,}, compared in {time.monotonic() - began_s:.0f} s")
    faults = {
        "the nodes differ": differing,
        "a write has failed": writer.failed,
        "the data was sent twice": installed != 1 or sent > 1.5 * size,
    }
    return figures, [fault for fault, is_so in faults.items() if is_so]


def main() -> int:
    """Print the table, and what does not hold."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.join", description=__doc__)
    speed = PeerConfig(listen="").snapshot_bytes_per_second // MIB
    parser.add_argument("--gb", type=float, default=1, help="size of the data")
    parser.add_argument("--away", type=float, default=70, help="seconds after the second kill")
    parser.add_argument("--speed", type=int, default=speed, help="peer.snapshot_bytes_per_second, in MiB")
    parser.add_argument("--dir", type=Path, default=Path("/var/tmp"), help="a directory on a disk")
    options = parser.parse_args()
    size = int(options.gb * GB)
    if options.gb < 0.2:
        parser.error("--gb must be at least 0.2")
    if not options.dir.is_dir() or shutil.disk_usage(options.dir).free < 2.5 * size + SPARE_BYTES:
        parser.error(f"this needs {(2.5 * size + SPARE_BYTES) / GB:.0f} GB in {options.dir}. See --dir")
    end_servers_on_sigterm()
    settings = {"peer": {"snapshot_bytes_per_second": options.speed * MIB}}
    with (
        tempfile.TemporaryDirectory(prefix="respraft-join-", dir=options.dir.resolve()) as home,
        Cluster(Path(home), nodes=1, settings=settings) as cluster,
    ):
        faults = ["the run has not ended"]
        try:
            figures, faults = measure(cluster.start().wait_for_features(), size, options.away)
        finally:
            if faults:
                print(*map(cluster.log_text, cluster.nodes), sep="\n", file=sys.stderr)
    print(markdown([["", f"{options.speed} MiB/s"], *map(list, figures.items())]))
    print(*(f"FAULT: {fault}" for fault in faults), sep="\n")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
