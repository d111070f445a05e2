"""Cluster drivers with their defaults, through a rebalance and a rolling restart, here and on Redis Cluster.

Each program of `defaults/` increments 16 counters in turn, and prints "ok" or "error ..." for each command.

Only GLIDE's `request_timeout` is raised, as docs/clients.md says. GLIDE reconnects to a restarted node up to
4 s late. If that node is the master by then, commands wait, also on Redis Cluster. `test_resharding.py`
checks that a stopping node does not make GLIDE wait for the groups to agree.
"""

import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest
import redis

from tests.compat.applications.languages import go
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK, free_ports
from tests.unit.commands.redis_server import REFERENCE

PROGRAMS = Path(__file__).parent / "defaults"
DRAIN_S = 3
"""Between the handover of a node and its end, on both systems."""


@contextmanager
def counting(programs, port, directory):
    """Run the drivers. Afterwards the dictionary has the errors of each."""
    errors, files = {}, {name: directory / f"{name}-{port}" for name in programs}

    def successes():
        return {name: file.read_text().splitlines().count("ok") for name, file in files.items()}

    def all_advance():
        before = successes()
        eventually(lambda: all(count > before[name] + 32 for name, count in successes().items()), 90)

    with ExitStack() as stack:
        for name, program in programs.items():
            output = stack.enter_context(files[name].open("w"))
            process = stack.enter_context(subprocess.Popen([*program, name, str(port)], stdout=output))
            stack.callback(process.kill)
        all_advance()
        yield errors
        all_advance()
    with redis.RedisCluster(LOOPBACK, port) as client:
        for name, count in successes().items():
            assert sum(int(client.get(f"{name}:{number}")) for number in range(16)) >= count
            lines = files[name].read_text().splitlines()
            errors[name] = Counter(line for line in lines if line.startswith("error"))


def on_respraft(programs, directory):
    with Sharded(directory, settings={"node": {"drain_ms": DRAIN_S * 1000}}) as groups:
        groups.start().create()
        shard, seed = [sys.executable, "-m", "respraft", "shard"], groups.addresses()[0]
        with counting(programs, groups.port(1), directory) as errors:
            subprocess.run([*shard, "move", seed, "--slots", "0-2047", "--to", "2"], check=True)
            subprocess.run([*shard, "rebalance", seed], check=True)
            for group in groups.groups.values():
                leader = group.leader()
                for node_id in (*group.others(leader), leader):
                    group.stop(node_id)
                    group.start(node_id)
    return errors


class RedisNode:
    def __init__(self, directory, stack):
        self.port, bus = free_ports(2)
        self.client = stack.enter_context(redis.Redis(LOOPBACK, self.port))
        self.meet = ("CLUSTER", "MEET", LOOPBACK, self.port, bus)
        options = f"--bind {LOOPBACK} --port {self.port} --cluster-enabled yes --cluster-port {bus} "
        options += f"--cluster-config-file {self.port}.conf --dbfilename {self.port}.rdb "
        options += f"--logfile {self.port}.log --repl-diskless-sync-delay 0"
        self._command, self._stack = [REFERENCE, *options.split(), "--dir", directory], stack
        self.start()

    def start(self):
        self.process = self._stack.enter_context(subprocess.Popen(self._command))
        self._stack.callback(self.process.kill)
        self.ask("PING")

    def ask(self, *command):
        """Repeat a command until it succeeds."""

        def attempt():
            with suppress(redis.RedisError):
                return self.client.execute_command(*command)

        return eventually(attempt)

    def is_master(self):
        return self.ask("ROLE")[0] == b"master"

    def is_ready(self):
        is_synced = self.is_master() or b"connected" in self.ask("ROLE")
        return is_synced and b"cluster_state:ok" in self.ask("CLUSTER", "INFO")


def on_redis(programs, directory):
    with ExitStack() as stack:
        nodes = [RedisNode(directory, stack) for _ in range(6)]
        groups, seed = (nodes[:3], nodes[3:]), f"{LOOPBACK}:{nodes[0].port}"
        for node in nodes:
            for other in nodes:
                node.ask(*other.meet)
        ids = [group[0].ask("CLUSTER", "MYID").decode() for group in groups]
        for place, (master, *replicas) in enumerate(groups):
            master.ask("CLUSTER", "ADDSLOTSRANGE", place * 8192, place * 8192 + 8191)
            for replica in replicas:
                replica.ask("CLUSTER", "REPLICATE", ids[place])

        def tool(line):
            command = ["redis-cli", "--cluster", *line.split()]
            return subprocess.run(command, stdout=subprocess.DEVNULL, check=False).returncode == 0

        eventually(lambda: all(node.is_ready() for node in nodes) and tool(f"check {seed}"))
        with counting(programs, nodes[0].port, directory) as errors:
            ends = f"--cluster-from {ids[0]} --cluster-to {ids[1]}"
            assert tool(f"reshard {seed} {ends} --cluster-slots 2048 --cluster-yes")
            eventually(lambda: tool(f"rebalance {seed}"))  # It refuses until all nodes agree.
            eventually(lambda: tool(f"check {seed}"))
            for group in groups:
                for node in reversed(group):
                    if node.is_master():
                        time.sleep(DRAIN_S)  # A replica that has just started may lose its election.
                        group[1].ask("CLUSTER", "FAILOVER")
                        eventually(group[1].is_master)
                    time.sleep(DRAIN_S)
                    node.process.terminate()
                    node.process.wait()
                    node.start()
                    eventually(node.is_ready)
    return errors


@pytest.mark.requires_tool("go")
@pytest.mark.requires_tool("ruby")
@pytest.mark.requires_tool(REFERENCE)
def test_no_driver_gets_more_errors_than_on_redis_cluster(tmp_path, node_path, monkeypatch):
    monkeypatch.setenv("NODE_PATH", node_path)
    programs = {
        **dict.fromkeys(["redis-py", "glide"], (sys.executable, PROGRAMS / "count.py")),
        **dict.fromkeys(["ioredis", "node-redis"], ("node", PROGRAMS / "count.js")),
        "go-redis": (go.single_file(PROGRAMS / "count.go"),),
        "redis-rb": ("ruby", PROGRAMS / "count.rb"),
    }
    own, other = on_respraft(programs, tmp_path), on_redis(programs, tmp_path)
    for name in programs:
        sys.stdout.write(f"{name}: respraft {dict(own[name])}, Redis {dict(other[name])}\n")
    assert [name for name in programs if own[name].total() > other[name].total()] == []
