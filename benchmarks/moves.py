"""What a rebalance from one group to two takes, beside Redis Cluster: `python -m benchmarks.moves`.

Meanwhile one redis-py client writes to random keys at a fixed pace. A write's time counts from when it was
due, so a pause shows in all writes that it has delayed.
"""

import argparse
import json
import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import redis

from benchmarks.machine import end_servers_on_sigterm, wait_until_quiet
from respraft import version
from respraft.keyspace.shard_map import SLOTS, SlotRange
from respraft.keyspace.slots import slot_of
from tests.compat.redis_cluster import redis_cluster
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK

VALUE: Final = b"v" * 100
WRITES_A_S: Final = 200
PIPELINE: Final = 5000
SETTINGS: Final = {"node": {"memory_bytes": 512 << 20}}
LARGE: Final = "large"


def fill(port: int, keys: int, elements: int) -> None:
    with redis.Redis(LOOPBACK, port, socket_timeout=600) as client:
        pipeline = client.pipeline(transaction=False)
        for first in range(0, keys, PIPELINE):
            for number in range(first, min(keys, first + PIPELINE)):
                pipeline.set(f"key:{number}", VALUE)
            pipeline.execute()
        for first in range(0, elements, PIPELINE):
            client.sadd(LARGE, *range(first, min(elements, first + PIPELINE)))


def measure(
    name: str, ports: Sequence[int], keys: int, command: Sequence[str], memory: Callable[[], int]
) -> float:
    """Run a command that moves keys to the last port. Print the figures, and return the keys a second."""
    draws, waits, before = random.Random(0), [], memory()
    most, errors, longest_s = before, 0, 0.0
    with (
        redis.RedisCluster(LOOPBACK, ports[0], socket_timeout=60) as client,
        tempfile.TemporaryFile() as output,
    ):
        began_s = time.perf_counter()
        with subprocess.Popen(command, stdout=output) as program:
            while program.poll() is None:
                due_s = began_s + len(waits) / WRITES_A_S
                time.sleep(max(0, due_s - time.perf_counter()))
                sent_s = time.perf_counter()
                try:
                    client.set(f"key:{draws.randrange(keys)}", VALUE)
                except redis.RedisError:
                    errors += 1
                longest_s = max(longest_s, time.perf_counter() - sent_s)
                waits.append(1000 * (time.perf_counter() - due_s))
                most = max(most, memory()) if len(waits) % 20 == 0 else most
        took_s = time.perf_counter() - began_s
        output.seek(0)
        assert program.returncode == 0, output.read()[-2000:]
        skipped = json.load(output)["skipped"] if "--json" in command else []
    with redis.Redis(LOOPBACK, ports[-1]) as target:
        moved = target.dbsize()
    print(
        f"{name}, {keys:,} keys: {moved:,} moved in {took_s:.1f} s, {moved / took_s:,.0f} /s. Writes: median "
        f"{statistics.median(waits):.1f} ms, p99 {statistics.quantiles(waits, n=100)[-1]:.0f} ms, most "
        f"{max(waits):.0f} ms, longest reply {1000 * longest_s:.0f} ms, {errors} errors"
        + (f". Largest node: {before >> 20} to {most >> 20} MiB. Left out: {skipped}" if before else ""),
        flush=True,
    )
    return moved / took_s


def of_respraft(directory: Path, keys: int, options: argparse.Namespace) -> float:
    with Sharded(directory, nodes=options.nodes, settings=SETTINGS) as groups:
        groups.start().create(f"0-{SLOTS - 1}", "none")
        nodes = [(group, node_id) for group in groups.groups.values() for node_id in group.nodes]
        ports = [groups.port(number, groups[number].leader()) for number in groups.groups]
        fill(ports[0], keys, options.elements)
        wait_until_quiet([group.pid(node_id) for group, node_id in nodes])
        command = [sys.executable, "-m", "respraft", "shard", "rebalance", groups.addresses()[0], "--json"]
        if options.max_pause is not None:
            command += ["--max-pause", options.max_pause]
        return measure("respraft", ports, keys, command, lambda: max(g.rss_bytes(each) for g, each in nodes))


def of_redis(directory: Path, keys: int) -> float:
    directory.mkdir()
    with redis_cluster(directory, [SlotRange(0, SLOTS - 2, 1), SlotRange(SLOTS - 1, SLOTS - 1, 2)]) as ports:
        with redis.RedisCluster(LOOPBACK, ports[0]) as client:
            for first in range(0, keys, PIPELINE):
                client.mset_nonatomic({f"key:{n}": VALUE for n in range(first, min(keys, first + PIPELINE))})
        command = ["redis-cli", "--cluster", "rebalance", f"{LOOPBACK}:{ports[0]}"]
        return measure("Redis", ports, keys, [*command, "--cluster-pipeline", "1000"], lambda: 0)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, nargs="+", default=[100_000, 1_000_000])
    parser.add_argument("--nodes", type=int, default=1, help="of each group")
    slot = slot_of(LARGE.encode())
    parser.add_argument("--elements", type=int, default=0, help=f"of one more set, in slot {slot}")
    parser.add_argument("--max-pause", help="for `respraft shard rebalance`")
    parser.add_argument("--alone", action="store_true", help="leave out Redis")
    options = parser.parse_args()
    end_servers_on_sigterm()
    print(f"respraft {version.VERSION} ({version.kind()})")
    for keys in options.keys:
        with tempfile.TemporaryDirectory() as directory:
            rate = of_respraft(Path(directory, "respraft"), keys, options)
            if not options.alone:
                print(f"Ratio of the rates: {rate / of_redis(Path(directory, 'redis'), keys):.2f}")


if __name__ == "__main__":
    main()
