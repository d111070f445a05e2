"""Runs programs side by side on three nodes, and fails on any damage.

Each scenario takes pytest's `tmp_path` and `record_property`, through which it reports each driver's errors.
"""

import re
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from tests.compat.applications.languages.damage import PROGRESS, damage, noted, outstanding
from tests.compat.applications.recipes.faults import FAULT_S, Faults
from tests.compat.applications.trial import Trial
from tests.integration.cluster import STEADY, Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports
from tests.integration.proxy.harness import ProxyProcess, addresses_of

ROUTES: Final = ("single", "node", "sentinel", "cluster", "proxy")
"""`single` is a cluster of one node. With `node`, a program gets only the address of a follower."""

FAULTS: Final = 10
PACE_MS: Final = 50

_PATIENCE_S: Final = 120.0
"""Spring looks for expired sessions once a minute."""

_OUTPUT_SHOWN: Final = 3000

Record = Callable[[str, object], None]


@dataclass(frozen=True)
class Program:
    """One library, in a program that keeps the contract of this package."""

    library: str
    command: Sequence[str]
    """The words before LIBRARY."""
    workloads: Sequence[str]
    needs_sentinel_ports: bool = False


def on_a_healthy_cluster(programs: Sequence[Program], route: str, directory: Path, record: Record) -> None:
    """Each workload makes progress on one of ROUTES, without any error."""
    with (
        Cluster(directory, nodes=1 if route == "single" else 3, settings=STEADY) as cluster,
        running(programs, cluster, route, record) as run,
    ):
        run.advance(steps=30)
    assert not (errors := run.errors()), errors


def through_faults_behind_the_proxy(programs: Sequence[Program], directory: Path, record: Record) -> None:
    """The proxy's node dies and hangs in turn, and then all nodes restart. Work goes on during each fault."""
    with (
        Cluster(directory, automatic_timers=True) as cluster,
        running(programs, cluster, "proxy", record) as run,
    ):
        assert run.proxy is not None
        faults = Faults(cluster)
        for _ in range(FAULTS // 2):
            for fault, seconds in (faults.kill, 0.0), (faults.pause, FAULT_S):
                with fault(run.proxy.node_in_use(cluster)):
                    time.sleep(seconds)
                    run.advance()
                run.recover()
        run.restart_each_node()


def through_transfers_in_sentinel_mode(programs: Sequence[Program], directory: Path, record: Record) -> None:
    """Writers never rest while leadership is transferred again and again, and then all nodes restart."""
    writers = [replace(each, workloads=["writes"]) for each in programs if "writes" in each.workloads]
    with (
        Cluster(directory, settings=STEADY) as cluster,
        running(writers, cluster, "sentinel", record, pace_ms=0) as run,
    ):
        for _ in range(FAULTS):
            with cluster.client(cluster.leader()) as leader:
                leader.execute_command("RAFT.TRANSFER_LEADER")
            run.advance(steps=500)
        run.restart_each_node(steps=500)


class Run:
    """The programs of one scenario."""

    def __init__(self, cluster: Cluster, proxy: ProxyProcess | None) -> None:
        self.proxy: Final = proxy
        self._cluster = cluster
        self._started: list[tuple[Program, Trial]] = []

    def start(self, program: Program, trial: Trial, arguments: list[str], pace_ms: int) -> None:
        environment = {
            "APPLICATION_WORKLOADS": ",".join(program.workloads),
            "APPLICATION_PACE_MS": str(pace_ms),
            "APPLICATION_STOP": str(trial.directory / "stop"),
        }
        trial.start(*program.command, program.library, *arguments, environment=environment)
        self._started.append((program, trial))

    def advance(self, steps: int = 5) -> None:
        """Wait until each workload has done so many more steps. A stale cache does none."""
        before = [_steps(*each) for each in self._started]

        def stalled() -> list[str]:
            return [
                f"{workload} of {program.library}"
                for (program, trial), earlier in zip(self._started, before, strict=True)
                for workload, count in _steps(program, trial).items()
                if count < earlier[workload] + steps
            ]

        self._wait(lambda: not stalled())
        assert not stalled(), f"no progress: {stalled()}; errors: {self.errors()}"

    def recover(self, steps: int = 5) -> None:
        """Wait until the cluster can take the next fault."""
        self._cluster.wait_ready()
        if self.proxy is not None:
            self.proxy.wait_usable(len(self._cluster.nodes))
        self.advance(steps)

    def restart_each_node(self, steps: int = 5) -> None:
        """Do a rolling restart. It begins with the leader, so that leadership moves at least twice."""
        for node_id in (self._cluster.leader(), *self._cluster.followers()):
            assert self._cluster.stop(node_id) == 0, f"node {node_id} did not stop cleanly"
            self._cluster.start(node_id)
            self.recover(steps)

    def finish(self) -> None:
        """Stop the workloads, wait for what is under way, and judge the notes."""
        trials = {program.library: trial for program, trial in self._started}
        for trial in trials.values():
            (trial.directory / "stop").touch()
        self._wait(lambda: all(_has_finished(each.notes()) for each in trials.values()))
        with self._cluster.client(self._cluster.leader(), decode_responses=True) as client:
            found = [
                f"{library}: {len(cases)} {kind}, such as {cases[:5]}"
                for library, trial in trials.items()
                for kind, cases in damage(trial.notes(), client.lrange(f"{library}:writes", 0, -1)).items()
            ]
        found += [f"{name} has not stopped" for name, each in trials.items() if "stopped" not in each.notes()]
        assert not found, "\n".join(found)

    def errors(self) -> dict[str, Counter[str]]:
        """Count the texts of errors, for each library that had any."""
        return {program.library: texts for program, trial in self._started if (texts := _errors(trial))}

    def report(self, record: Record) -> None:
        """Add a line for each library to pytest's summary, and print what a failure should show."""
        for program, trial in self._started:
            done = ", ".join(f"{count} {workload}" for workload, count in _steps(program, trial).items())
            errors = _errors(trial)
            texts = "".join(f" [{count} x {text[:160]}]" for text, count in errors.most_common(5))
            record("outcome", f"{program.library}: {done}, {errors.total()} errors{texts}")
            sys.stderr.write(f"--- {program.library}\n{trial.output()[-_OUTPUT_SHOWN:]}")
        for node_id in self._cluster.nodes:
            sys.stderr.write(f"--- node {node_id}\n{self._cluster.log_text(node_id)[-_OUTPUT_SHOWN:]}")

    def _wait(self, condition: Callable[[], bool]) -> None:
        """Fail if a program ends. After a timeout, the caller says what is missing."""

        def all_run() -> bool:
            return all(trial.all_run() for _, trial in self._started)

        with suppress(AssertionError):
            eventually(lambda: all_run() and condition(), _PATIENCE_S)
        all_run()


@contextmanager
def running(
    programs: Sequence[Program], cluster: Cluster, route: str, record: Record, pace_ms: int = PACE_MS
) -> Iterator[Run]:
    """Start the cluster and the programs, and wait until they work. Judge their notes at the end."""
    assert programs, "a scenario without programs proves nothing"
    needs_ports = route == "sentinel" and any(each.needs_sentinel_ports for each in programs)
    sentinels = add_sentinel_ports(cluster) if needs_ports else []
    cluster.start().wait_for_features()
    with ExitStack() as stack:
        proxy, mode, addresses = None, route, addresses_of(cluster)
        if route == "proxy":
            proxy = stack.enter_context(ProxyProcess(addresses)).wait_usable(len(addresses))
            mode, addresses = "node", [f"{LOOPBACK}:{proxy.port}"]
        elif route == "single":
            mode = "node"
        elif route == "node":
            addresses = addresses_of(cluster, cluster.followers()[0])
        run = Run(cluster, proxy)
        stack.callback(run.report, record)
        for program in programs:
            home = cluster.nodes[1].directory.with_name(program.library)
            home.mkdir()
            own = sentinels if sentinels and program.needs_sentinel_ports else addresses
            run.start(program, stack.enter_context(closing(Trial(cluster, home))), [mode, *own], pace_ms)
        run.advance()
        yield run
        run.finish()


def add_sentinel_ports(cluster: Cluster) -> list[str]:
    """Give each node a Sentinel port for its next start, and return the addresses."""
    addresses = [f"{LOOPBACK}:{port}" for port in free_ports(len(cluster.nodes))]
    for node_id, address in zip(cluster.nodes, addresses, strict=True):
        cluster.configure(node_id, client={"sentinel_listen": address})
    return addresses


def _steps(program: Program, trial: Trial) -> dict[str, int]:
    notes = trial.notes()
    return {workload: len(noted(notes, PROGRESS[workload])) for workload in program.workloads}


def _errors(trial: Trial) -> Counter[str]:
    return Counter(re.sub(r":\d{4,5}\b", ":PORT", text) for text in noted(trial.notes(), "error"))


def _has_finished(notes: list[str]) -> bool:
    return "stopped" in notes and not outstanding(notes)
