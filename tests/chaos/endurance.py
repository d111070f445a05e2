"""One sharded cluster under load, backups, the archive, moves and faults: `make endurance MINUTES=60`.

A round of chaos is too short to show a leak, and `make soak` has no faults. Here the amount of data stays the
same, and node 1 of each group is paused but never ended. So its memory and descriptors must stay flat, and
so must the disks and the place of the backups.

Each client has a slot of its own, and so knows what each reply must be. At the end all nodes are killed, and
a cluster that is restored from the archive must have every write.
"""

import argparse
import random
import shutil
import statistics
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from contextlib import ExitStack
from pathlib import Path

import redis
from redis.exceptions import ClusterDownError, MovedError, TryAgainError

from benchmarks.machine import end_servers_on_sigterm
from benchmarks.soak import MIB, disk_bytes
from benchmarks.table import markdown
from respraft.keyspace.slots import slot_of
from tests.chaos.check import divergences, ugly_lines
from tests.integration.commands import done, respraft
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded

CLIENTS = 8
KEPT = 300
"""Elements of each collection, so that it has rows."""
BACKUP_S = 60
FAULT_GAP_S = 20
MOVE_GAP_S = 30
SAMPLE_S = 5
ARCHIVED_S = 15
"""After this time, a write must be in the archive."""
PERIODS = 8

GROWTH_MAX = {"memory MiB": (0.02, 1), "descriptors": (0, 3), "disk MiB": (0.1, 1), "backups MiB": (0.1, 1)}
"""From the third quarter of the run to the last one: a share of the figure, and an allowance for noise."""

NAMES = ("count", "list", "sorted", "hash", "set", "stream", "document")
WRITE = f"""
    local n = redis.call('INCR', KEYS[1])
    redis.call('RPUSH', KEYS[2], n) redis.call('LTRIM', KEYS[2], -{KEPT}, -1)
    redis.call('ZADD', KEYS[3], n, n) redis.call('ZREM', KEYS[3], n - {KEPT})
    redis.call('HSET', KEYS[4], n, ARGV[1]) redis.call('HDEL', KEYS[4], n - {KEPT})
    redis.call('SADD', KEYS[5], 'm' .. n) redis.call('SREM', KEYS[5], 'm' .. n - {KEPT})
    redis.call('XADD', KEYS[6], 'MAXLEN', {KEPT}, n .. '-0', 'job', ARGV[1])
    redis.call('JSON.SET', KEYS[7], '$', '[' .. n .. ']')
    return n"""


class Customer:
    """Counts in values of all types. It sends each request to any node, until it has a reply."""

    def __init__(self, number, seed):
        self.tag = f"{{customer{number}}}"
        self.count = 0
        self._keys = [self.tag + name for name in NAMES]
        self._rng = random.Random(f"{seed} {number}")

    def work(self, nodes, rate, over):
        while not over.wait(self._rng.expovariate(rate)):
            self.count += 1
            value, session = self._rng.randbytes(200), f"{self.tag}session:{self.count}"
            script = "EVAL", WRITE, len(NAMES), *self._keys, value
            self._expect(nodes, self.count, "RAFT.ONCE", self.tag, self.count, *script)
            self._expect(nodes, True, "SET", session, value, "EX", 30)
            self._expect(nodes, value, "HGET", self.tag + "hash", self.count)
            if self.count % 50 == 0:
                self.check(nodes)

    def check(self, nodes):
        count, listed, ordered, fields, members, stream, document = self._keys
        kept = [b"%d" % number for number in range(max(0, self.count - KEPT) + 1, self.count + 1)]
        self._expect(nodes, kept[-1], "GET", count)
        self._expect(nodes, kept, "LRANGE", listed, 0, -1)
        self._expect(nodes, kept, "ZRANGE", ordered, 0, -1)
        self._expect(nodes, len(kept), "HLEN", fields)
        self._expect(nodes, {b"m" + each for each in kept}, "SMEMBERS", members)
        self._expect(nodes, len(kept), "XLEN", stream)
        self._expect(nodes, b"[%d]" % self.count, "JSON.GET", document)

    def _expect(self, nodes, expected, *words):
        def ask():
            try:
                return [self._rng.choice(nodes).execute_command(*words)]
            except (redis.ConnectionError, MovedError, ClusterDownError, TryAgainError):
                return None
            except redis.ResponseError as error:
                if str(error).startswith("TIMEOUT"):
                    return None
                raise

        [reply] = eventually(ask, what=f"a reply to {words[:3]}")
        assert reply == expected, f"{words[:3]} gives {reply!r:.300}, and not {expected!r:.300}"


def hurt(sharded, rng, events, over):
    """Kill, stop or pause one node at a time: the leader in half of the cases."""
    while not over.wait(rng.uniform(0, 2 * FAULT_GAP_S)):
        group = rng.choice(list(sharded.groups.values()))
        node_id = rng.choice((group.leader(), rng.choice(group.followers())))
        fault = group.pause if node_id == 1 else rng.choice((group.kill, group.stop, group.pause))
        assert not fault(node_id), f"node {node_id} stops with an error"
        time.sleep(rng.uniform(0, 8))
        (group.resume if fault == group.pause else group.launch)(node_id)
        group.wait_ready(*group.nodes)
        events[f"{fault.__name__}s"] += 1


def move(sharded, customers, rng, events, over):
    """Move the slot of a customer to the other group. An operator repeats a command that a fault ends."""
    slots = [slot_of(each.tag.encode()) for each in customers]
    owners = {slot: 1 if slot <= sharded.map.ranges_of(1)[0].last else 2 for slot in slots}
    while not over.wait(rng.uniform(0, 2 * MOVE_GAP_S)):
        slot = rng.choice(slots)
        owners[slot] = 3 - owners[slot]
        words = "--slots", slot, "--to", owners[slot], "--max-pause", 0
        eventually(lambda: not respraft("shard", "move", sharded.addresses()[0], *words).returncode, 120)  # noqa: B023
        events["moves"] += 1


def sample(sharded, place):
    """Return the figures of `GROWTH_MAX`. The first three are means for one node."""
    groups = sharded.groups.values()
    return (
        statistics.mean(group.rss_bytes(1) for group in groups) / MIB,
        statistics.mean(len(list(Path(f"/proc/{group.pid(1)}/fd").iterdir())) for group in groups),
        statistics.mean(disk_bytes(node.data) for group in groups for node in group.nodes.values()) / MIB,
        disk_bytes(place) / MIB,
    )


def report(samples):
    """Return the table, and the figures that grow."""

    def means(number, parts):
        part = samples[len(samples) * number // parts : len(samples) * (number + 1) // parts]
        return list(map(statistics.mean, zip(*part, strict=True)))

    rows = [[str(at + 1), *[f"{mean:.1f}" for mean in means(at, PERIODS)]] for at in range(PERIODS)]
    figures = zip(GROWTH_MAX.items(), means(2, 4), means(3, 4), strict=True)
    return markdown([[f"part of {PERIODS}", *GROWTH_MAX], *rows]), [
        f"{name} grows from {before:.1f} to {after:.1f}"
        for (name, (share, noise)), before, after in figures
        if after > before * (1 + share) + noise
    ]


def clients_of(sharded, stack):
    groups = sharded.groups.values()
    return [stack.enter_context(group.client(each, protocol=2)) for group in groups for each in group.nodes]


def endure(home, customers, options):
    """Return the samples, and how often each thing was done to the cluster. Raises at an anomaly."""
    over, events, samples = threading.Event(), Counter(), []
    backup = {"directory": str(home / "backups"), "interval_s": BACKUP_S, "keep": 3, "archive": True}
    with ExitStack() as stack:
        sharded = stack.enter_context(Sharded(home / "live", settings={"backup": backup})).start().create()
        nodes, end_s = clients_of(sharded, stack), time.monotonic() + 60 * max(1, options.minutes)
        threads = stack.enter_context(ThreadPoolExecutor(CLIENTS + 2))
        stack.callback(over.set)
        tasks = [threads.submit(each.work, nodes, options.rate / CLIENTS, over) for each in customers]
        tasks.append(threads.submit(hurt, sharded, random.Random(options.seed), events, over))
        tasks.append(threads.submit(move, sharded, customers, random.Random(options.seed + 1), events, over))
        while time.monotonic() < end_s and not wait(tasks, SAMPLE_S, FIRST_EXCEPTION).done:
            samples.append(sample(sharded, home / "backups"))
        over.set()
        for task in tasks:
            task.result()
        time.sleep(ARCHIVED_S)
    return samples, events


def check_restored(home, customers):
    """Restore the newest point, and compare it with what the customers have written."""
    with ExitStack() as stack:
        copy = stack.enter_context(Sharded(home / "copy", nodes=1))
        done("restore", home / "backups", "--dir", home / "restored")
        for number, group in copy.groups.items():
            (home / "restored" / f"group-{number}").rename(group.nodes[1].data)
        done("shard", "repair", *copy.start().addresses())
        for each in customers:
            each.check(clients_of(copy, stack))


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.chaos.endurance", description=__doc__)
    parser.add_argument("--minutes", type=float, default=60.0, help="figures need about 30 to become flat")
    parser.add_argument("--rate", type=float, default=20.0, help="scripts a second of all clients, at most")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    end_servers_on_sigterm()
    home = Path(tempfile.mkdtemp(prefix="respraft-endurance-"))
    print(f"Logs and data are in {home}, and stay there after a failure.", flush=True)
    customers = [Customer(number, options.seed) for number in range(CLIENTS)]
    samples, events = endure(home, customers, options)
    table, faults = report(samples)
    events["scripts"] = sum(each.count for each in customers)
    print(table, ", ".join(f"{count} {name}" for name, count in events.most_common()), sep="\n\n", flush=True)
    check_restored(home, customers)
    for log in home.glob("*/*/*/output.txt"):
        text = log.read_text()
        faults += [f"{log}: {lines}" for lines in (*ugly_lines(text), *divergences(text, (), ()))]
    print("\n".join(faults) or "No anomaly. The restored cluster has every write, and all figures are flat.")
    if not faults:
        shutil.rmtree(home)
    return bool(faults)


if __name__ == "__main__":
    sys.exit(main())
