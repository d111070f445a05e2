"""A backup of a large cluster whose clients go on writing: `python -m benchmarks.large_backup --gb 10`.

Loads large random values of all types, and then makes a backup of a follower while clients of this follower
write. Then it verifies the backup, restores it into a new cluster, and compares each key on each node with
what was acknowledged. For each step it prints the duration, the memory of the command, and the highest memory
of the node. The files need about four times as much space as the data, and seven times with three nodes.
"""

import argparse
import itertools
import os
import random
import re
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from benchmarks.machine import end_servers_on_sigterm
from tests.integration.cluster import REPOSITORY, Cluster

GB: Final = 10**9
MIB: Final = 1 << 20

LARGE_BYTES: Final = 100_000
PART_BYTES: Final = 2_000
"""Size of an element of a collection."""
AT_ONCE: Final = 50
"""Large values in a pipeline."""
LOADERS: Final = 8

SMALL_BYTES: Final = 100
WRITERS: Final = 10
PAUSE_S: Final = 0.01
"""Pause of a writer after each write. So the processor is not busy with the writers alone."""
QUIET_S: Final = 20.0
"""How long the writers are measured before the backup, and after it."""

LOOK_S: Final = 0.1
JOINED_S: Final = 600.0
"""How long a node may take to get all data from another node."""


class Values:
    """Large random values of all types. The number of a key decides its type and its content."""

    def __init__(self) -> None:
        self._pool = os.urandom(64 * MIB)

    def add(self, client: Any, number: int) -> None:
        """Write the value of a number."""
        key, content = f"large:{number}", self._content(number)
        parts = [content[start : start + PART_BYTES] for start in range(0, LARGE_BYTES, PART_BYTES)]
        match number % 6:
            case 0:
                client.set(key, content)
            case 1:
                client.rpush(key, *parts)
            case 2:
                client.sadd(key, *parts)
            case 3:
                client.hset(key, mapping=dict(enumerate(parts)))
            case 4:
                client.zadd(key, {part: place for place, part in enumerate(parts)})
            case _:
                for place, part in enumerate(parts, 1):
                    client.xadd(key, {"part": part}, id=f"{place}-0")

    def is_right(self, client: Any, number: int) -> bool:
        """Return whether a cluster has the whole value of a number."""
        key, content = f"large:{number}", self._content(number)
        match number % 6:
            case 0:
                return bool(client.get(key) == content)
            case 1:
                found = client.lrange(key, 0, -1)
            case 2:
                parts = {content[start : start + PART_BYTES] for start in range(0, LARGE_BYTES, PART_BYTES)}
                return bool(client.smembers(key) == parts)
            case 3:
                fields = client.hgetall(key)
                found = [fields[field] for field in sorted(fields, key=int)]
            case 4:
                found = client.zrange(key, 0, -1)
            case _:
                found = [fields[b"part"] for _, fields in client.xrange(key)]
        return b"".join(found) == content

    def _content(self, number: int) -> bytes:
        start = number * 7919 * PART_BYTES % (len(self._pool) - LARGE_BYTES)
        return self._pool[start : start + LARGE_BYTES]


class Writers:
    """Clients that write without end, and note how long each write takes, and what was acknowledged."""

    def __init__(self, cluster: Cluster, node_id: int) -> None:
        self._cluster = cluster
        self._node_id = node_id
        self._stopping = threading.Event()
        self._taken_s: list[float] = []
        self.acknowledged: dict[str, int] = {}
        """The highest number that each key has had in a write that was acknowledged."""

    @contextmanager
    def running(self) -> Iterator[None]:
        """Write until the end of the context."""
        with ThreadPoolExecutor(WRITERS) as threads:
            writers = [threads.submit(self._write, number) for number in range(WRITERS)]
            try:
                yield
            finally:
                self._stopping.set()
            for writer in writers:
                writer.result()

    def summary(self) -> str:
        """Return how long the writes since the last call took."""
        taken_s, self._taken_s = self._taken_s, []
        percent = statistics.quantiles(taken_s, n=100)
        return (
            f"{len(taken_s)} writes, p50 {percent[49] * 1e3:.1f} ms, p99 {percent[98] * 1e3:.1f} ms, "
            f"max {max(taken_s) * 1e3:.0f} ms"
        )

    def _write(self, number: int) -> None:
        with self._cluster.client(self._node_id) as client:
            for count in itertools.count(1):
                if self._stopping.wait(PAUSE_S):
                    break
                key = f"small:{number}:{random.randrange(10_000)}"
                begin_s = time.perf_counter()
                client.set(key, str(count).zfill(SMALL_BYTES))
                self._taken_s.append(time.perf_counter() - begin_s)
                self.acknowledged[key] = count


def main() -> None:
    """Measure what the command line asks for."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gb", type=float, default=10.0, help="how much to load (default 10)")
    parser.add_argument("--minutes", type=float, default=10.0, help="how long to load at most")
    parser.add_argument("--speed", default="32", help="MiB/s for the backup (default 32)")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--dir", type=Path, help="where to put all files")
    options = parser.parse_args()
    end_servers_on_sigterm()
    with tempfile.TemporaryDirectory(prefix="respraft-large-", dir=options.dir) as name:
        home = Path(name)
        with Cluster(home / "cluster", nodes=options.nodes).start() as cluster:
            values = Values()
            large = _load(cluster, values, int(options.gb * GB), options.minutes * 60)
            node_id = [*cluster.followers(), cluster.leader()][0]
            writers = Writers(cluster, node_id)
            with writers.running():
                time.sleep(QUIET_S)
                _say(f"before: {writers.summary()}")
                port = cluster.nodes[node_id].client_port
                file = home / "large.backup"
                before = dict(writers.acknowledged)
                _run("backup", f"127.0.0.1:{port}", file, "--speed", options.speed)
                _say(f"during the backup: {writers.summary()}")
                time.sleep(QUIET_S)
                _say(f"after the backup: {writers.summary()}")
                _say(f"the file has {file.stat().st_size / GB:.1f} GB")
                _say_memory(cluster)
        for node in cluster.nodes.values():
            cluster.wipe(node.node_id)
        _run("verify", file, "--scratch", home)
        _run("restore", file, "--config", cluster.nodes[1].directory / "respraft.toml")
        with cluster:
            for node_id in cluster.nodes:
                begin_s = time.monotonic()
                cluster.launch(node_id)
                cluster.wait_ready(node_id, timeout_s=JOINED_S)
                _say(f"node {node_id} serves clients after {time.monotonic() - begin_s:.1f} s")
                with cluster.client(node_id) as client:
                    wrong = [f"large:{number}" for number in large if not values.is_right(client, number)]
                    for key, count in before.items():
                        # The backup may also have writes that came while it was made.
                        if not count <= int(client.get(key) or 0) <= writers.acknowledged[key]:
                            wrong.append(key)
                _say(f"node {node_id}: {len(large) + len(before)} keys compared, {len(wrong)} wrong")
                assert not wrong, wrong[:10]


def _load(cluster: Cluster, values: Values, size: int, seconds: float) -> list[int]:
    """Write large values. Return their numbers."""
    port_owner = cluster.leader()
    begin_s = time.monotonic()
    numbers = iter(range(size // LARGE_BYTES // AT_ONCE))
    lock = threading.Lock()

    def load() -> list[int]:
        loaded: list[int] = []
        with cluster.client(port_owner) as client:
            while time.monotonic() - begin_s < seconds:
                with lock:
                    first = next(numbers, None)
                if first is None:
                    break
                pipeline = client.pipeline(transaction=False)
                chosen = range(first * AT_ONCE, (first + 1) * AT_ONCE)
                for number in chosen:
                    values.add(pipeline, number)
                pipeline.execute()
                loaded += chosen
        return loaded

    with ThreadPoolExecutor(LOADERS) as threads:
        loaded = [
            number for task in [threads.submit(load) for _ in range(LOADERS)] for number in task.result()
        ]
    _say(f"loaded {len(loaded) * LARGE_BYTES / GB:.1f} GB in {time.monotonic() - begin_s:.0f} s")
    _say_memory(cluster)
    return loaded


def _run(*words: object) -> None:
    """Run a command of respraft, and print its duration and its highest memory."""
    begin_s = time.monotonic()
    peak = 0
    with subprocess.Popen([sys.executable, "-m", "respraft", *map(str, words)], cwd=REPOSITORY) as process:
        while process.poll() is None:
            peak = _peak_mib(process.pid) or peak
            time.sleep(LOOK_S)
    assert process.returncode == 0, f"respraft {words[0]} has failed"
    _say(f"respraft {words[0]} took {time.monotonic() - begin_s:.0f} s, and at most {peak} MiB of memory")


def _say_memory(cluster: Cluster) -> None:
    peaks = [str(_peak_mib(cluster.pid(node_id))) for node_id in cluster.nodes]
    _say(f"highest memory of the nodes so far: {', '.join(peaks)} MiB")


def _peak_mib(pid: int) -> int:
    """Return the highest memory of a process so far. 0: it has ended."""
    found = re.search(
        r"^VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text(encoding="utf-8"), re.MULTILINE
    )
    return int(found[1]) // 1024 if found is not None else 0


def _say(text: str) -> None:
    print(text, flush=True)


if __name__ == "__main__":
    main()
