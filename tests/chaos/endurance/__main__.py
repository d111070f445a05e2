"""Injects the faults, takes the samples, and judges the run."""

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

from benchmarks.machine import end_servers_on_sigterm
from benchmarks.soak import MIB, disk_bytes
from benchmarks.table import markdown
from tests.chaos import endurance
from tests.chaos.check import divergences, ugly_lines
from tests.chaos.endurance.sharded import ShardedRun
from tests.chaos.endurance.unsharded import UnshardedRun
from tests.integration.cluster import anonymous_bytes

FAULT_GAP_S = 20
SAMPLE_S = 5
ARCHIVED_S = 15
"""After this time, a write must be in the archive."""
PERIODS = 8

GROWTH_MAX = {
    "memory MiB": (0.02, 1),
    "descriptors": (0, 3),
    "disk MiB": (0.1, 1),
    "backups MiB": (0.1, 1),
    "proxy MiB": (0.02, 1),
    "proxy descriptors": (0, 3),
}
"""From the third quarter of the run to the last one: a share of the figure, and an allowance for noise."""


def hurt(run, rng, events, over):
    """Kill, stop or pause one node at a time: the leader in half of the cases."""
    while not over.wait(rng.uniform(0, 2 * FAULT_GAP_S)):
        group = rng.choice(run.groups)
        with run.idioms.lock if group is run.spared else run.idioms.fault():
            node_id = rng.choice((group.leader(), rng.choice(group.followers())))
            fault = group.pause if node_id == 1 else rng.choice((group.kill, group.stop, group.pause))
            assert not fault(node_id), f"node {node_id} stops with an error"
            time.sleep(rng.uniform(0, 8))
            (group.resume if fault == group.pause else group.launch)(node_id)
            group.wait_ready(*group.nodes)
        events[f"{fault.__name__}s"] += 1


def descriptors(pid):
    return len(list(Path(f"/proc/{pid}/fd").iterdir()))


def sample(run, backups):
    """Return figures of `GROWTH_MAX`. The first three are means for one node."""
    nodes = [node for group in run.groups for node in group.nodes.values()]
    figures = {
        "memory MiB": statistics.mean(group.anonymous_bytes(1) for group in run.groups) / MIB,
        "descriptors": statistics.mean(descriptors(group.pid(1)) for group in run.groups),
        "disk MiB": statistics.mean(disk_bytes(node.data) for node in nodes) / MIB,
        "backups MiB": disk_bytes(backups) / MIB,
    }
    if run.proxy:
        pid = run.proxy.process.pid
        figures |= {"proxy MiB": anonymous_bytes(pid) / MIB, "proxy descriptors": descriptors(pid)}
    return figures


def report(samples):
    """Return the table, and the figures that grow."""

    def mean(name, number, parts):
        part = samples[len(samples) * number // parts : len(samples) * (number + 1) // parts]
        return statistics.mean(each[name] for each in part)

    names, growing = list(samples[0]), []
    for name in names:
        (share, noise), before, after = GROWTH_MAX[name], mean(name, 2, 4), mean(name, 3, 4)
        if after > before * (1 + share) + noise:
            growing.append(f"{name} grows from {before:.1f} to {after:.1f}")
    rows = [[str(at + 1), *[f"{mean(name, at, PERIODS):.1f}" for name in names]] for at in range(PERIODS)]
    return markdown([[f"part of {PERIODS}", *names], *rows]), growing


def endure(run, home, options, events):
    """Return the samples, and count in `events` what is done to the cluster. Raises at an anomaly."""
    over, samples, end_s = threading.Event(), [], time.monotonic() + 60 * max(1, options.minutes)
    with ThreadPoolExecutor(len(run.tasks) + 1) as threads:
        try:
            tasks = [threads.submit(task, over) for task in run.tasks]
            tasks.append(threads.submit(hurt, run, random.Random(options.seed), events, over))
            while time.monotonic() < end_s and not wait(tasks, SAMPLE_S, FIRST_EXCEPTION).done:
                with run.idioms.lock:  # The connections of an idiom would hide a leak of descriptors.
                    samples.append(sample(run, home / "backups"))
        finally:
            over.set()
    for task in tasks:
        task.result()
    time.sleep(ARCHIVED_S)
    return samples


def main():
    parser = argparse.ArgumentParser(
        prog="python -m tests.chaos.endurance",
        description=endurance.__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--minutes", type=float, default=60.0, help="figures need about 30 to become flat")
    parser.add_argument("--rate", type=float, default=20.0, help="scripts a second of all clients, at most")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--unsharded", action="store_true", help="one group with large data, and the proxy")
    parser.add_argument("--gb", type=float, default=1.0, help="its data; the run needs 15 times as much disk")
    options = parser.parse_args()
    end_servers_on_sigterm()
    home = Path(tempfile.mkdtemp(prefix="respraft-endurance-"))
    print(f"Logs and data are in {home}, and stay there after a failure.", flush=True)
    events = Counter()
    with ExitStack() as stack:
        run = (UnshardedRun if options.unsharded else ShardedRun)(home, options, events, stack)
        print(f"The cluster is ready, and runs for {options.minutes:g} minutes.", flush=True)
        samples = endure(run, home, options, events)
    table, faults = report(samples)
    events["scripts"] = sum(each.count for each in run.customers)
    print(table, ", ".join(f"{count} {name}" for name, count in events.most_common()), sep="\n\n", flush=True)
    run.check_restored(home)
    for log in home.rglob("output.txt"):
        text = log.read_text()
        faults += [f"{log}: {lines}" for lines in (*ugly_lines(text), *divergences(text, (), ()))]
    print("\n".join(faults) or "No anomaly. The restored cluster has every write, and all figures are flat.")
    if not faults:
        shutil.rmtree(home)
    return bool(faults)


if __name__ == "__main__":
    sys.exit(main())
