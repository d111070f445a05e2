"""Growth with the Raft groups of a sharded cluster, and what sharding costs: `python -m benchmarks.groups`.

Each group is one node, pinned to a core. Clients send long pipelines that were encoded before, and only count
the lines of the replies, so the generator takes little of the cores.
"""

import argparse
import os
import selectors
import socket
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from typing import Final

from benchmarks import results
from benchmarks.machine import end_servers_on_sigterm, family_cpu_seconds, stopped, wait_until_quiet
from benchmarks.table import markdown, with_range
from respraft import version
from respraft.keyspace.shard_map import SLOTS
from respraft.keyspace.slots import Slots, slot_of
from respraft.net.client import packed
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK

PIPELINE: Final = 200
CLIENTS: Final = 4
"""Of each group."""
HASHES: Final = 20_000
"""Of all groups together, so that a hash is written equally often in each cluster."""
VALUE: Final = b"v" * 100
SETTINGS: Final = {"node": {"memory_bytes": 2 << 30}}

UNSHARDED: Final = 0

Runs = dict[str, tuple[list[float], list[float]]]
"""By cluster: the rate of each run, and the CPU time of a command in microseconds."""


class Subject:
    """A cluster with so many groups, or an unsharded one."""

    def __init__(self, stack: ExitStack, directory: Path, groups: int, *, pinned: bool = True) -> None:
        self.cluster = stack.enter_context(
            Sharded(directory, groups or 1, nodes=1, settings=SETTINGS)
        ).start()
        self.owners = Slots(self.cluster.create().map).owners if groups else b"\1" * SLOTS
        cores = sorted(os.sched_getaffinity(0))
        self.nodes = [group.pid(1) for group in self.cluster.groups.values()]
        for place, pid in enumerate(self.nodes if pinned else ()):
            for task in Path(f"/proc/{pid}/task").iterdir():
                os.sched_setaffinity(int(task.name), {cores[place % len(cores)]})
        self._numbers = count()
        self.hashes = self.new_keys(HASHES // (groups or 1))

    def new_keys(self, each: int) -> dict[int, list[bytes]]:
        """Return so many unused keys for each group."""
        keys: dict[int, list[bytes]] = {group: [] for group in self.cluster.groups}
        left = each * len(keys)
        while left:
            key = b"key:%012d" % next(self._numbers)
            if len(own := keys[self.owners[slot_of(key)]]) < each:
                own.append(key)
                left -= 1
        return keys

    def send(self, commands: dict[int, list[bytes]], lines: int = 1) -> float:
        """Send each group its commands, to one group for each core at a time. Return the seconds.

        Each reply has so many lines.
        """
        groups, cores = list(commands), len(os.sched_getaffinity(0))
        turns = [groups[at : at + cores] for at in range(0, len(groups), cores)]
        return sum(self._send_at_once({group: commands[group] for group in turn}, lines) for turn in turns)

    def _send_at_once(self, commands: dict[int, list[bytes]], lines: int) -> float:
        with selectors.DefaultSelector() as waiting, ExitStack() as connections:
            began_s = time.perf_counter()
            for group, own in commands.items():
                pipelines = iter([own[at : at + PIPELINE] for at in range(0, len(own), PIPELINE)])
                for _ in range(CLIENTS):
                    client = connections.enter_context(
                        socket.create_connection((LOOPBACK, self.cluster.port(group)))
                    )
                    exchange = _exchange(client, pipelines, lines)
                    if next(exchange, False):
                        waiting.register(client, selectors.EVENT_READ, exchange)
            while waiting.get_map():
                for ready, _ in waiting.select():
                    if not next(ready.data, False):
                        waiting.unregister(ready.fileobj)
            return time.perf_counter() - began_s

    def flush(self) -> None:
        for group in self.cluster.groups.values():
            with group.client(1) as client:
                client.execute_command("RAFT.SNAPSHOT", "NOW")
        wait_until_quiet(self.nodes)


def _exchange(client: socket.socket, pipelines: Iterator[list[bytes]], lines: int) -> Iterator[bool]:
    """Send pipelines one after the other. Yield before each read."""
    for pipeline in pipelines:
        client.sendall(b"".join(pipeline))
        left = lines * len(pipeline)
        while left:
            yield True
            replies = client.recv(1 << 16)
            assert replies and b"-" not in replies, replies
            left -= replies.count(b"\n")


def hsets(subject: Subject, requests: int, run: int) -> dict[int, list[bytes]]:
    each = requests // len(subject.hashes)
    return {
        group: [packed(["HSET", keys[at % len(keys)], "f", b"%d" % run + VALUE]) for at in range(each)]
        for group, keys in subject.hashes.items()
    }


def new_strings(subject: Subject, requests: int, _run: int) -> dict[int, list[bytes]]:
    keys = subject.new_keys(requests // len(subject.hashes))
    return {group: [packed(["SET", key, VALUE]) for key in own] for group, own in keys.items()}


def compare(
    subjects: dict[int, Subject],
    load: Callable[[Subject, int, int], dict[int, list[bytes]]],
    options: argparse.Namespace,
    *,
    flushes: bool,
) -> Runs:
    """Measure the subjects in turn."""
    rates: dict[int, list[float]] = {groups: [] for groups in subjects}
    cpu_us: dict[int, list[float]] = {groups: [] for groups in subjects}
    for run in range(options.runs + 1):  # The first one warms up.
        for groups, subject in subjects.items():
            commands = load(subject, options.requests, run)
            idle = [pid for other in subjects.values() if other is not subject for pid in other.nodes]
            with stopped(idle):
                before_s = family_cpu_seconds(subject.nodes)
                took_s = subject.send(commands)
                if flushes:
                    subject.flush()
                used_s = family_cpu_seconds(subject.nodes) - before_s
                subject.flush()
            if run:
                rates[groups].append(options.requests / took_s)
                cpu_us[groups].append(1e6 * used_s / options.requests)
    return {str(groups or "unsharded"): (rates[groups], cpu_us[groups]) for groups in subjects}


def table(runs: Runs) -> str:
    """Return the medians, and their ratios to the first cluster in the same round, as Markdown."""
    rows = [["groups", "rps", "ratio", "CPU us", "ratio"]]
    for name, both in runs.items():
        rows.append([name])
        for own, first, form in zip(both, next(iter(runs.values())), (",.0f", ".1f"), strict=True):
            ratios = [one / other for one, other in zip(own, first, strict=True)]
            rows[-1] += [
                format(statistics.median(own), form),
                "1" if own is first else with_range(ratios, ".2f"),
            ]
    return markdown(rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--requests", type=int, default=320_000, help="of one run, for all groups together")
    parser.add_argument("--groups", type=int, nargs="*", default=[2, 4, 16], help="to compare with one group")
    parser.add_argument("--hset-only", action="store_true", help="leave out SET of new keys")
    parser.add_argument("--json", type=Path, help="also write the runs of HSET to this file")
    options = parser.parse_args()
    end_servers_on_sigterm()
    print(f"respraft {version.VERSION} ({version.kind()}), {len(os.sched_getaffinity(0))} cores")
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        subjects = {n: Subject(stack, Path(directory, str(n)), n) for n in (1, UNSHARDED, *options.groups)}
        for subject in subjects.values():
            subject.send(hsets(subject, HASHES, 0))
        print("HSET of existing hashes: rate, and processor time of a command")
        runs = compare(subjects, hsets, options, flushes=False)
        results.store(options.json, groups=runs)
        print(table(runs), flush=True)
        if not options.hset_only:
            print("SET of new keys, with the flush of the state")
            print(
                table(compare({n: subjects[n] for n in (UNSHARDED, 1)}, new_strings, options, flushes=True))
            )


if __name__ == "__main__":
    main()
