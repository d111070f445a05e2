"""Does a healthy cluster under strain keep its leader and its clients? `python -m benchmarks.stability`.

Three nodes have the default timers. Clients write and read through `respraft proxy`, and repeat nothing.
With `--against`, the nodes and the proxy of another version take their turn first.
"""

import argparse
import os
import random
import signal
import socket
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final

import hiredis

from benchmarks.load import write_keys
from benchmarks.machine import cpu_seconds, end_servers_on_sigterm
from benchmarks.peers import installation
from benchmarks.relay import Relays
from benchmarks.table import markdown
from respraft.config import MIB
from tests.integration.cluster import REPOSITORY, Cluster, Settings
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.proxy.harness import ProxyProcess, addresses_of
from tests.integration.slow_disk import slow_disk

PATIENCE_S: Final = 300.0
QUOTA_PERIOD_S: Final = 0.1
"""That of a container's CPU limit."""
SCRIPT: Final = "for i = 1, tonumber(ARGV[1]) do end return redis.call('INCR', KEYS[1])"
COLUMNS: Final = ("errors", "closed", "resumed", "elections", "rps", "events", "longest ms")

Command = tuple[str | bytes | int, ...]


@dataclass
class Trial:
    """One scenario on one version."""

    cluster: Cluster
    proxy: ProxyProcess
    code: Path
    script_steps: int = 0
    ended: threading.Event = field(default_factory=threading.Event)
    errors: list[str] = field(default_factory=list)
    closed: list[str] = field(default_factory=list)

    def repeat(self, commands: Sequence[Command], pause_s: float = 0.0) -> list[float]:
        """Send a pipeline again and again, as one client. Return how long it has taken each time."""
        request, times_s = b"".join(map(hiredis.pack_command, commands)), []
        while not self.ended.is_set():
            try:
                with socket.create_connection((LOOPBACK, self.proxy.port), PATIENCE_S) as connection:
                    while not self.ended.wait(pause_s):
                        began_s = time.monotonic()
                        connection.sendall(request)
                        self._read(connection, len(commands))
                        times_s.append(time.monotonic() - began_s)
            except OSError as error:
                self.closed.append(str(error))
                self.ended.wait(0.1)
        return times_s

    def _read(self, connection: socket.socket, replies: int) -> None:
        reader = hiredis.Reader()
        for _ in range(replies):
            while (reply := reader.gets()) is False:
                if not (data := connection.recv(1 << 18)):
                    raise ConnectionError("the proxy has closed a connection")
                reader.feed(data)
            if isinstance(reply, hiredis.ReplyError):
                self.errors.append(str(reply))

    def info(self, node_id: int) -> Any:
        """Return INFO raft of a node."""
        with self.cluster.client(node_id) as client:
            return client.info("raft")

    def term(self) -> int:
        """Return the leader's term."""
        return int(self.cluster.status(self.cluster.leader())["term"])


def _fill(trial: Trial) -> None:
    write_keys(trial.cluster.nodes[trial.cluster.leader()].client_port, 10_000, 100_000)


def _send_snapshots(trial: Trial) -> int:
    """Let a follower miss entries that the others compact. The proxy does not use that node."""
    cluster, count = trial.cluster, 0
    while not trial.ended.is_set():
        behind = cluster.others(cluster.leader(), trial.proxy.node_in_use(cluster))[0]
        cluster.stop(behind)
        time.sleep(2)
        for each in cluster.living():
            with cluster.client(each) as client:
                client.execute_command("RAFT.SNAPSHOT", "NOW")
        cluster.launch(behind)
        cluster.wait_ready(behind, timeout_s=PATIENCE_S)
        count += trial.info(behind)["raft_snapshots_received"]
    return count


def _send_values(trial: Trial) -> int:
    return len(trial.repeat([("SET", "large", random.randbytes(60 * MIB)), ("GET", "large")], pause_s=2))


def _time_script(trial: Trial) -> None:
    steps = 100_000_000
    with trial.proxy.client() as client:
        for _ in range(3):
            began_s = time.monotonic()
            client.eval(SCRIPT, 1, "runs", steps)
            trial.script_steps = steps = int(steps * 2 / (time.monotonic() - began_s))


def _send_scripts(trial: Trial) -> int:
    return len(trial.repeat([("EVAL", SCRIPT, 1, "runs", trial.script_steps)], pause_s=2))


def _upgrade_and_join(trial: Trial) -> int:
    cluster = trial.cluster
    for each in (*cluster.followers(), cluster.leader()):
        time.sleep(2)
        cluster.stop(each)
        cluster.nodes[each].code = trial.code
        cluster.start(each)
    cluster.newcomer(4, trial.code, cluster={"join": ",".join(addresses_of(cluster))})
    eventually(lambda: trial.info(4)["raft_is_voting"] == "yes", PATIENCE_S, what="the new node votes")
    return len(cluster.nodes)


def _throttle(trial: Trial) -> int:
    """Stop a node for the rest of a period when it has used half of it, as a cgroup would."""
    pids, count = [trial.cluster.pid(each) for each in trial.cluster.nodes], 0
    while not trial.ended.is_set():
        end_s = time.monotonic() + QUOTA_PERIOD_S
        limits_s = {pid: cpu_seconds([pid]) + QUOTA_PERIOD_S / 2 for pid in pids}
        while time.monotonic() < end_s:
            time.sleep(0.003)
            for pid in [pid for pid, limit_s in limits_s.items() if cpu_seconds([pid]) >= limit_s]:
                os.kill(pid, signal.SIGSTOP)
                del limits_s[pid]
                count += 1
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
    return count


@dataclass(frozen=True)
class Scenario:
    """One kind of strain."""

    strain: Callable[[Trial], int] = lambda _: 0
    """Runs beside the clients, and returns the number of its events."""
    prepare: Callable[[Trial], None] = lambda _: None
    clients: int = 10
    pipeline: int = 1
    pause_s: float = 0.01
    round_trip_ms: int = 0
    sync_ms: int = 0
    settings: Settings | None = None


SCENARIOS: Final = {
    "load": Scenario(clients=50, pipeline=64, pause_s=0),
    "snapshot": Scenario(_send_snapshots, _fill, settings={"raft": {"keep_bytes": 0}}),
    "values": Scenario(_send_values),
    "scripts": Scenario(_send_scripts, _time_script),
    "distance": Scenario(_upgrade_and_join, round_trip_ms=150),
    "syncs": Scenario(sync_ms=100),
    "half-core": Scenario(_throttle, clients=50, pipeline=64, pause_s=0),
}


def run(scenario: Scenario, code: Path, older: Path, seconds: float) -> list[float]:
    """Return the `COLUMNS` for the version in `code`. An upgrade begins with the one in `older`."""
    with tempfile.TemporaryDirectory(prefix="respraft-stability-") as home, ExitStack() as stack:
        relays = stack.enter_context(closing(Relays(scenario.round_trip_ms)))
        between = (lambda node: relays.open(node.peer_port)) if scenario.round_trip_ms else None
        cluster = stack.enter_context(Cluster(Path(home), settings=scenario.settings, between=between))
        for node in cluster.nodes.values():
            node.code = older if scenario.strain is _upgrade_and_join else code
            node.environment = slow_disk(Path(home), 0, scenario.sync_ms) if scenario.sync_ms else {}
        leader = cluster.start().leader()
        proxy = stack.enter_context(ProxyProcess(addresses_of(cluster, leader), code=code))
        trial = Trial(cluster, proxy.wait_usable(3), code)
        scenario.prepare(trial)
        return _measure(scenario, trial, seconds)


def _pipeline(client: int, length: int) -> list[Command]:
    """Every fifth client reads what its neighbour writes."""
    if client % 5:
        return [("SET", f"{client}:{number}", random.randbytes(100)) for number in range(length)]
    return [("GET", f"{client + 1}:{number}") for number in range(length)]


def _measure(scenario: Scenario, trial: Trial, seconds: float) -> list[float]:
    term, resumed = trial.term(), trial.proxy.metrics()["connections_resumed_total"]
    with ThreadPoolExecutor(scenario.clients + 1) as threads:
        try:
            clients = [
                threads.submit(trial.repeat, _pipeline(each, scenario.pipeline), scenario.pause_s)
                for each in range(scenario.clients)
            ]
            events = threads.submit(scenario.strain, trial)
            time.sleep(seconds)
        finally:
            trial.ended.set()
    times_s = [each for client in clients for each in client.result()]
    for text, count in Counter(trial.errors + trial.closed).most_common(3):
        print(f"{trial.code}, {count} times: {text}")
    return [
        len(trial.errors),
        len(trial.closed),
        trial.proxy.metrics()["connections_resumed_total"] - resumed,
        trial.term() - term,
        len(times_s) * scenario.pipeline / seconds,
        events.result(),
        1000 * max(times_s, default=seconds),
    ]


def main() -> None:
    """Measure what the command line asks for, and print it."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.stability", description=__doc__)
    parser.add_argument("--only", choices=SCENARIOS, nargs="+", default=list(SCENARIOS))
    parser.add_argument("--seconds", type=float, default=180, help="of each scenario and version")
    parser.add_argument("--against", type=installation, help="a directory with another package respraft")
    parser.add_argument("--together", action="store_true", help="both at once, if the host's speed drifts")
    options = parser.parse_args()
    end_servers_on_sigterm()
    versions = ({"other": options.against} if options.against else {}) | {"this": REPOSITORY}
    for name in options.only:
        lines = [[name, *COLUMNS]]
        run_on = partial(run, SCENARIOS[name], older=options.against or REPOSITORY, seconds=options.seconds)
        with ThreadPoolExecutor(len(versions)) as threads:
            codes = versions.values()
            results = threads.map(run_on, codes) if options.together else map(run_on, codes)
            for version, figures in zip(versions, results, strict=True):
                lines.append([version, *[f"{figure:,.0f}" for figure in figures]])
        print(markdown(lines), end="\n\n", flush=True)


if __name__ == "__main__":
    main()
