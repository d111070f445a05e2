"""Does a node fit into a container? `python -m benchmarks.container --mib 256 512 1024`.

Three nodes get the settings that they would choose under a memory limit, and no others. The table has the
peak memory of a node with its watchdog, fork server and workers, for each kind of load. A page that these
processes share counts once, as in a cgroup. No limit is enforced, so a peak above it is visible.
"""

import argparse
import contextlib
import os
import socket
import sys
import tempfile
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import hiredis
import redis

from benchmarks.machine import end_servers_on_sigterm, family
from benchmarks.table import markdown
from respraft.config import KIB, MIB
from respraft.config.memory import default_bytes
from tests.integration.cluster import PATIENT, Cluster
from tests.integration.eventually import eventually

SAMPLE_S: Final = 0.2
WRITERS: Final = 8
CLIENTS: Final = 5000


def _field_bytes(path: str, name: str) -> int:
    return sum(
        int(line.split()[1]) * KIB for line in Path(path).read_text().splitlines() if line.startswith(name)
    )


class Meter(threading.Thread):
    """Finds the peak memory of the largest node."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(daemon=True)
        self.done = threading.Event()
        self._cluster = cluster
        self._besides: dict[int, int] = {}

    def run(self) -> None:
        """Sample the other processes of each node. The kernel knows the peak of the node itself."""
        while not self.done.wait(SAMPLE_S):
            for pid in self._pids():
                with contextlib.suppress(OSError):
                    others = family(pid)[1:]
                    size = sum(_field_bytes(f"/proc/{each}/smaps_rollup", "Pss_Anon:") for each in others)
                    self._besides[pid] = max(self._besides.get(pid, 0), size)

    def take(self) -> int:
        """Return the peak since the last call."""
        peak = 0
        for pid in self._pids():
            peak = max(peak, _field_bytes(f"/proc/{pid}/status", "VmHWM:") + self._besides.pop(pid, 0))
            Path(f"/proc/{pid}/clear_refs").write_text("5")  # Resets VmHWM.
        return peak

    @property
    def has_sample(self) -> bool:
        """Whether the other processes were measured since the last `take`."""
        return bool(self._besides)

    def _pids(self) -> list[int]:
        return [node.process.pid for node in self._cluster.nodes.values() if node.process and node.alive]


def _write(cluster: Cluster, name: str, size: int, total: int, writers: int = WRITERS) -> int:
    """Write `total` bytes in values of `size`, and read some back. Return the number of errors."""

    def write(writer: int) -> int:
        errors, at_once = 0, max(1, min(1000, MIB // size))
        living = cluster.living()
        with cluster.client(living[writer % len(living)]) as client:
            for first in range(0, max(1, total // size // writers), at_once):
                pipeline = client.pipeline(transaction=False)
                for number in range(first, first + at_once):
                    pipeline.set(f"{name}:{writer}:{number}", os.urandom(size))
                pipeline.get(f"{name}:{writer}:{first // 2}")
                try:
                    pipeline.execute()
                except redis.RedisError:
                    errors += 1
        return errors

    with ThreadPoolExecutor(writers) as threads:
        return sum(threads.map(write, range(writers)))


def _many_clients(cluster: Cluster, size: int) -> int:
    """Let all clients of one node write at the same moment."""
    address = ("127.0.0.1", cluster.nodes[1].client_port)
    errors = 0
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(socket.create_connection(address, 60)) for _ in range(CLIENTS)]
        for number, client in enumerate(clients):
            with contextlib.suppress(OSError):
                client.sendall(hiredis.pack_command(("SET", f"client:{number}", os.urandom(size))))
        for client in clients:
            try:
                errors += client.recv(100) != b"+OK\r\n"
            except OSError:
                errors += 1
    return errors


def _snapshot(cluster: Cluster, total: int) -> int:
    """Let a follower miss so much that it needs a snapshot."""
    follower = next(each for each in cluster.living() if each != cluster.leader())
    cluster.kill(follower)
    errors = _write(cluster, "missed", 64 * KIB, total)
    cluster.launch(follower)
    cluster.wait_ready(follower, timeout_s=600)
    return errors


def measure(limit: int, times: float, only: list[str]) -> dict[str, str]:
    """Return the peak for each kind of load."""
    total = int(limit * times)
    settings = {
        **PATIENT,
        "raft": {"election_timeout_ms": 2000},
        "node": {"memory_bytes": default_bytes(limit)},
    }
    with tempfile.TemporaryDirectory() as directory, Cluster(Path(directory), settings=settings) as cluster:
        loads: dict[str, Callable[[], int]] = {
            "idle": lambda: 0,
            "100 bytes": lambda: _write(cluster, "small", 100, total // 64),
            "16 KiB": lambda: _write(cluster, "bulk", 16 * KIB, total),
            "1 MiB": lambda: _write(cluster, "large", MIB, total // 2, writers=32),
            "longest value": lambda: _write(cluster, "longest", longest, 24 * longest, writers=3),
            "5,000 clients": lambda: _many_clients(cluster, 64 * KIB),
            "snapshot": lambda: _snapshot(cluster, 160 * MIB),
        }
        cluster.start().wait_for_features()
        with cluster.client(1) as client:
            longest = int(client.config_get("proto-max-bulk-len")["proto-max-bulk-len"])
        meter = Meter(cluster)
        meter.start()
        peaks = {}
        for name, load in loads.items():
            if name in only or not only:
                errors = load()
                eventually(lambda: meter.has_sample)
                peaks[name] = f"{meter.take() // MIB} MiB" + (f", {errors} errors" if errors else "")
                print(f"{limit // MIB} MiB, {name}: {peaks[name]}", file=sys.stderr)
        meter.done.set()
    return peaks


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--mib", type=int, nargs="+", default=[256, 512, 1024], help="limits of the container"
    )
    parser.add_argument("--times", type=float, default=3, help="size of the bulk load, in limits")
    parser.add_argument("--only", nargs="+", default=[], help="kinds of load")
    arguments = parser.parse_args()
    end_servers_on_sigterm()
    columns = [measure(mib * MIB, arguments.times, arguments.only) for mib in arguments.mib]
    head = ["load", *(f"limit of {mib} MiB" for mib in arguments.mib)]
    print(markdown([head, *([name, *(column[name] for column in columns)] for name in columns[0])]))


if __name__ == "__main__":
    main()
