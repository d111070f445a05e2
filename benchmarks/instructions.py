"""Instructions and system calls of one command: `python -m benchmarks.instructions`.

Each row has the sum of all three nodes, and the leader's part of it.

The drift of a host hides a gain of 5 % in time, and these counts vary less. Keep the host idle: on a busy
one, a run has more ticks and smaller batches. The nodes run under valgrind's callgrind. Their clocks are
slowed down about as much, so that ticks keep their share of the work. Under valgrind, each reading of a clock
is a system call.
"""

import argparse
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

import redis

from benchmarks.load import run_generator
from benchmarks.machine import end_servers_on_sigterm
from benchmarks.peers import installation
from benchmarks.table import markdown
from benchmarks.workload import WATCHED, Endpoint
from tests.integration.clocks import clocks_slower
from tests.integration.cluster import LOOPBACK, Cluster
from tests.integration.forked import PLANTED

SLOWER: Final = 25

SLEEPING_WAITS: Final = """
import threading, time

def wait(self, timeout=None, without_limit=threading.Event.wait):
    if timeout is None:
        return without_limit(self)
    if not self.is_set():
        time.sleep(timeout)
    return self.is_set()

threading.Event.wait = wait
"""
"""On libfaketime's slow clock, a timed wait for a lock ends at once. Periodic threads would then spin."""

LIMITER: Final = (
    "local n = redis.call('INCR', KEYS[1]) redis.call('PEXPIRE', KEYS[1], 600000) "
    "return {n, redis.call('PTTL', KEYS[1])}"
)
VALUE: Final = "x" * 100
ROWS: Final = {
    "GET 1 client": (1, 1000, ["GET", "key:__rand_int__"]),
    "SET 1 client": (1, 1000, ["SET", "key:__rand_int__", VALUE]),
    "HSET 1 client": (1, 1000, ["HSET", "hash:__rand_int__", "field", VALUE]),
    "SET 1 client of a follower": (1, 1000, ["SET", "key:__rand_int__", VALUE]),
    "GET 50 clients": (50, 5000, ["GET", "key:__rand_int__"]),
    "SET 50 clients": (50, 5000, ["SET", "key:__rand_int__", VALUE]),
    "HSET 50 clients": (50, 5000, ["HSET", "hash:__rand_int__", "field", VALUE]),
    "Lua rate limiter 50 clients": (50, 1000, ["EVALSHA", "SHA", "1", "limit:__rand_int__"]),
    f"{WATCHED} 20 clients": (20, 1000, [WATCHED]),
    "SET 50 clients, with a subscriber": (50, 5000, ["SET", "key:__rand_int__", VALUE]),
    "Lua rate limiter 50 clients, with a subscriber": (
        50,
        1000,
        ["EVALSHA", "SHA", "1", "limit:__rand_int__"],
    ),
}


def _control(pids: list[int], *words: str) -> None:
    subprocess.run(["callgrind_control", *words, *map(str, pids)], check=True, capture_output=True)


def _send(port: int, clients: int, count: int, words: list[str]) -> None:
    if words == [WATCHED]:
        run_generator("watched", Endpoint(LOOPBACK, port), f"--clients={clients}", f"--requests={count}")
    else:
        command = ["redis-benchmark", *f"-p {port} -c {clients} -n {count} -r 100".split(), *words]
        subprocess.run(command, check=True, capture_output=True)


def _figure(dumps: list[Path], requests: int) -> str:
    totals = [re.findall(r"^summary: (\d+) (\d+)", dump.read_text(), re.MULTILINE)[0] for dump in dumps]
    instructions, calls = (sum(map(int, column)) / requests for column in zip(*totals, strict=True))
    return f"{instructions:,.0f} ({calls:.1f})"


def measure(home: Path, installed: Path | None, only: str) -> dict[str, list[str]]:
    """Return the figures of each row: of all nodes, and of the leader. Callgrind's files stay in `home`."""
    home.mkdir(parents=True)
    (planted := home / "sitecustomize.py").write_text(SLEEPING_WAITS)
    environment = {"PYTHONHASHSEED": "0", PLANTED: str(planted), **clocks_slower(SLOWER)}
    environment |= {"PYTHONPATH": str(installed), "PYTHONSAFEPATH": "1"} if installed else {}
    settings = {"node": {"watchdog_s": 0}}
    figures = {}
    with Cluster(home, settings=settings, environments=dict.fromkeys((1, 2, 3), environment)) as cluster:
        for node in cluster.nodes.values():
            node.wrapper = (
                *("valgrind", "--tool=callgrind", "--instr-atstart=no"),
                *("--collect-systime=yes", f"--callgrind-out-file={node.directory}/counts"),
            )
            cluster.launch(node.node_id)
        cluster.wait_ready(timeout_s=300)
        leader = cluster.leader()
        pids = list(map(cluster.pid, cluster.nodes))
        with redis.Redis(port=cluster.nodes[leader].client_port, socket_timeout=None) as client:
            client.mset({f"key:{number:012}": VALUE for number in range(100)})
            for number in range(100):
                client.hset(f"hash:{number:012}", "field", VALUE)
            sha = str(client.script_load(LIMITER))
        _control(pids, "--instr=on")
        for dump, title in enumerate([title for title in ROWS if re.search(only, title)], 1):
            clients, requests, words = ROWS[title]
            port = cluster.nodes[cluster.others(leader)[0] if "follower" in title else leader].client_port
            subscriber = redis.Redis(port=port, socket_timeout=None).pubsub()
            if "subscriber" in title:
                subscriber.execute_command("SUBSCRIBE", "news")
            for count in (requests // 5, requests):  # The first run warms up.
                _control(pids, "--zero")
                _send(port, clients, count, [sha if word == "SHA" else word for word in words])
            _control(pids, "--dump")
            subscriber.close()
            dumps = {node_id: node.directory / f"counts.{dump}" for node_id, node in cluster.nodes.items()}
            figures[title] = [_figure(list(dumps.values()), requests), _figure([dumps[leader]], requests)]
            print(title, *figures[title], file=sys.stderr)
    return figures


def main() -> None:
    """Measure what the command line asks for, and print it."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.instructions", description=__doc__)
    parser.add_argument("--only", default="", help="titles that match this regular expression")
    parser.add_argument("--against", type=installation, help="also the respraft of `pip install --target`")
    parser.add_argument("--keep", type=Path, help="a new directory for callgrind's files")
    options = parser.parse_args()
    end_servers_on_sigterm()
    versions = {"respraft": None} | ({"earlier": options.against} if options.against else {})
    with tempfile.TemporaryDirectory() as directory:
        home = options.keep or Path(directory)
        columns = [measure(home / name, installed, options.only) for name, installed in versions.items()]
    rows = [[title, *[cell for column in columns for cell in column[title]]] for title in columns[0]]
    heads = [head for name in versions for head in (name, f"{name}, leader")]
    print(markdown([["instructions (system calls)", *heads], *rows]))


if __name__ == "__main__":
    main()
