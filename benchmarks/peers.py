"""What is compared: each peer starts its own processes on free loopback ports, in a directory of its own.

All keep what they acknowledge: redis-server syncs its append-only file before each reply, etcd and respraft
sync their logs on a majority of three nodes. Only processes started here are ended, by their pid.
"""

import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final, Protocol

import redis

import respraft
from benchmarks.machine import QUIET_TIMEOUT_S, wait_until_quiet
from benchmarks.relay import Relays
from benchmarks.table import EARLIER
from benchmarks.workload import Endpoint, Workload
from respraft import version as build
from tests.integration.cluster import Cluster, Settings
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports

READY_TIMEOUT_S: Final = 30.0
STOP_TIMEOUT_S: Final = 20.0


class Peer(Protocol):
    """A server, or a cluster of them. Implementations name this class as a base."""

    name: str
    protocol: str  # "redis", "etcd" or "own": which load generators can drive it.

    def missing(self) -> str | None:
        """Return why this peer cannot run on this machine, or None."""
        ...

    def version(self) -> str:
        """Return the version of the installed program."""
        ...

    def takes(self, workload: Workload) -> bool:
        """Whether the workload means something on this peer."""
        plain = workload.command in ("SET", "GET") and workload.scene in ("", "strings")
        ours_only = workload.follower or workload.spread or workload.scene == "expiry"
        return (self.protocol == "redis" or plain) and not ours_only

    def start(self, directory: Path) -> None:
        """Start all processes, with their files under `directory`, and wait until they serve."""
        ...

    def endpoint(self, *, follower: bool = False) -> Endpoint:
        """Return where the leader, or the only node, takes clients now; or a node that follows."""
        ...

    def endpoints(self, workload: Workload) -> list[Endpoint]:
        """Return where the clients of a workload connect; each place gets its part of them."""
        return [self.endpoint(follower=workload.follower)]

    def pids(self) -> list[int]:
        """Return the server processes, whose CPU time is the peer's."""
        ...

    def settle(self) -> None:
        """Wait until earlier writes have left no work behind."""
        wait_until_quiet(self.pids())

    def stop(self) -> None:
        """End what `start` started. May be called at any time, also twice."""
        ...


class RespraftCluster(Peer):
    """respraft with its default configuration, except for `settings`."""

    name = "respraft"
    protocol = "redis"

    def __init__(
        self,
        nodes: int = 3,
        installed: Path | None = None,
        settings: Settings | None = None,
        relays: Relays | None = None,
    ) -> None:
        """Prepare a cluster.

        Args:
            nodes: How many.
            installed: Directory of another version of respraft, as `pip install --target` makes it.
            settings: Keys that differ from the defaults, on every node.
            relays: Lie between the nodes.
        """
        self._relays = relays
        self._settings = settings
        self._nodes = nodes
        self._installed = installed
        if installed is not None:
            self.name = EARLIER
        self._cluster: Cluster | None = None

    def missing(self) -> str | None:
        return not_installed("redis-benchmark")

    def version(self) -> str:
        if self._installed is None:
            return f"{respraft.__version__} ({build.kind()})"
        said = _first_line(sys.executable, "-m", "respraft", "--version", environment=self._environment())
        kind = "with" if any(self._installed.glob("respraft/**/*.so")) else "WITHOUT"
        return f"{said.split()[1].rstrip(',')} ({self._installed}, {kind} compiled modules)"

    def start(self, directory: Path) -> None:
        environments = dict.fromkeys(range(1, self._nodes + 1), self._environment())
        relays = self._relays
        self._cluster = Cluster(
            directory,
            nodes=self._nodes,
            settings=self._settings,
            environments=environments,
            between=None if relays is None else lambda node: relays.open(node.peer_port),
        )
        self._cluster.start()

    def takes(self, workload: Workload) -> bool:
        return self._nodes > 1 or not (workload.follower or workload.spread)

    def endpoint(self, *, follower: bool = False) -> Endpoint:
        cluster = self.cluster
        leader = cluster.leader()
        [chosen, *_] = [node_id for node_id in cluster.nodes if (node_id != leader) == follower]
        return Endpoint(LOOPBACK, cluster.nodes[chosen].client_port)

    def endpoints(self, workload: Workload) -> list[Endpoint]:
        if not workload.spread:
            return super().endpoints(workload)
        return [Endpoint(LOOPBACK, node.client_port) for node in self.cluster.nodes.values()]

    def pids(self) -> list[int]:
        cluster = self.cluster
        return [cluster.pid(node_id) for node_id, node in cluster.nodes.items() if node.alive]

    def settle(self) -> None:
        """Flush the state of each node first. An idle node would do that seconds later, in the next run."""
        cluster = self.cluster
        committed = cluster.status(cluster.leader())["commit_index"]
        eventually(
            lambda: all(cluster.status(each)["applied_index"] >= committed for each in cluster.living()),
            QUIET_TIMEOUT_S,
            what="all nodes up to date",
        )
        for node_id in cluster.living():
            with cluster.client(node_id) as client:
                client.execute_command("RAFT.SNAPSHOT", "NOW")
        super().settle()

    def stop(self) -> None:
        if self._cluster is not None:
            self._cluster.close()

    @property
    def cluster(self) -> Cluster:
        """The nodes, to be looked at and hurt."""
        assert self._cluster is not None, "start comes first"
        return self._cluster

    def _environment(self) -> dict[str, str]:
        return {"PYTHONPATH": str(self._installed), "PYTHONSAFEPATH": "1"} if self._installed else {}


class RedisServer(Peer):
    """One redis-server that syncs every write before its reply: the measure of what respraft costs."""

    name = "redis"
    protocol = "redis"

    def __init__(self, program: str | None = None) -> None:
        """Prepare a server of this program, or of the newest Redis on PATH."""
        self._program = program or newest_redis()
        self._processes = _Processes()
        self._port = 0

    def missing(self) -> str | None:
        return not_installed(self._program, "redis-benchmark")

    def version(self) -> str:
        return _redis_version(self._program)

    def start(self, directory: Path) -> None:
        directory.mkdir(parents=True)
        [self._port] = free_ports(1)
        arguments = f"--port {self._port} --bind {LOOPBACK} --appendonly yes --appendfsync always".split()
        self._processes.start(directory, self._program, *arguments, "--save", "", "--dir", str(directory))
        eventually(self._answers, READY_TIMEOUT_S, what="redis-server ready")

    def endpoint(self, *, follower: bool = False) -> Endpoint:
        del follower  # `takes` refuses that.
        return Endpoint(LOOPBACK, self._port)

    def pids(self) -> list[int]:
        return self._processes.pids()

    def stop(self) -> None:
        self._processes.stop()

    def _answers(self) -> bool:
        try:
            with redis.Redis(LOOPBACK, self._port) as client:
                return bool(client.ping())
        except redis.ConnectionError:
            return False


class EtcdCluster(Peer):
    """Three etcd nodes with their default configuration; its reads are linearizable as ours are."""

    name = "etcd"
    protocol = "etcd"

    def __init__(self, nodes: int = 3, relays: Relays | None = None) -> None:
        self._relays = relays
        self._nodes = nodes
        self._processes = _Processes()
        self._client_ports: list[int] = []

    def missing(self) -> str | None:
        return not_installed("etcd")

    def version(self) -> str:
        return _first_line("etcd", "--version").rpartition(" ")[2]

    def takes(self, workload: Workload) -> bool:
        # Streams end one by one: there is no pipeline to be whole.
        return not workload.whole and super().takes(workload)

    def start(self, directory: Path) -> None:
        ports = free_ports(2 * self._nodes)
        self._client_ports, peer_ports = ports[: self._nodes], ports[self._nodes :]
        announced = peer_ports if self._relays is None else list(map(self._relays.open, peer_ports))
        members = ",".join(f"n{place}=http://{LOOPBACK}:{port}" for place, port in enumerate(announced))
        for place, (client, peer) in enumerate(zip(self._client_ports, peer_ports, strict=True)):
            home = directory / f"n{place}"
            home.mkdir(parents=True)
            self._processes.start(
                home,
                *("etcd", "--name", f"n{place}", "--data-dir", str(home / "data"), "--log-level", "warn"),
                *("--listen-client-urls", f"http://{LOOPBACK}:{client}"),
                *("--advertise-client-urls", f"http://{LOOPBACK}:{client}"),
                *("--listen-peer-urls", f"http://{LOOPBACK}:{peer}"),
                *("--initial-advertise-peer-urls", f"http://{LOOPBACK}:{announced[place]}"),
                *("--initial-cluster", members),
            )
        eventually(self._leader_port, READY_TIMEOUT_S, what="etcd ready")

    def endpoint(self, *, follower: bool = False) -> Endpoint:
        leader = eventually(self._leader_port, READY_TIMEOUT_S, what="an etcd leader")
        return Endpoint(LOOPBACK, next(port for port in self._client_ports if (port != leader) == follower))

    def pids(self) -> list[int]:
        return self._processes.pids()

    def stop(self) -> None:
        self._processes.stop()

    def _leader_port(self) -> int | None:
        """Return the leader's client port once every node knows the leader."""
        try:
            reports = {port: _etcd_status(port) for port in self._client_ports}
        except OSError:
            return None
        for port, report in reports.items():
            if all(other.get("leader") == report["header"]["member_id"] for other in reports.values()):
                return port
        return None


def installation(text: str) -> Path:
    """Read the argument of `--against`."""
    if not Path(text, "respraft", "__main__.py").exists():
        raise argparse.ArgumentTypeError(f"there is no package respraft in {text}")
    return Path(text).resolve()


def newest_redis() -> str:
    """Return the newest of the programs on PATH that are named `redis-server`, or like `redis-server-8.8`."""
    names = {path.name for directory in os.get_exec_path() for path in Path(directory).glob("redis-server*")}
    programs = sorted(
        name for name in names if re.fullmatch(r"redis-server(-[\d.]+)?", name) and shutil.which(name)
    )
    return max(
        programs, key=lambda name: [*map(int, _redis_version(name).split("."))], default="redis-server"
    )


def _redis_version(program: str) -> str:
    return _first_line(program, "--version").split("v=")[1].split()[0]


def _etcd_status(port: int) -> dict[str, Any]:
    request = urllib.request.Request(f"http://{LOOPBACK}:{port}/v3/maintenance/status", data=b"{}")
    with urllib.request.urlopen(request, timeout=5) as response:
        status = json.load(response)
    assert isinstance(status, dict)
    return status


def not_installed(*programs: str) -> str | None:
    """Return a sentence about those that are not on PATH, or None."""
    missing = [program for program in programs if shutil.which(program) is None]
    return f"{' and '.join(missing)} not installed" if missing else None


def _first_line(*command: str, environment: Mapping[str, str] | None = None) -> str:
    done = subprocess.run(
        command, env={**os.environ, **(environment or {})}, capture_output=True, text=True, check=True
    )
    return done.stdout.splitlines()[0]


class _Processes:
    """Child processes with their output in their directory."""

    def __init__(self) -> None:
        self._children: list[subprocess.Popen[bytes]] = []

    def start(self, directory: Path, *command: str) -> None:
        with (directory / "output.txt").open("wb") as output:
            child = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                start_new_session=True,  # A Ctrl-C at the terminal is for the harness.
            )
        self._children.append(child)

    def pids(self) -> list[int]:
        return [child.pid for child in self._living()]

    def stop(self) -> None:
        for child in self._living():
            child.send_signal(signal.SIGTERM)
        for child in self._children:
            try:
                child.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                child.kill()
                child.wait()
        self._children.clear()

    def _living(self) -> Iterable[subprocess.Popen[bytes]]:
        return [child for child in self._children if child.poll() is None]
