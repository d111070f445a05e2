"""Jedis, Lettuce, Redisson and Spring Boot. `java/pom.xml` pins their versions."""

from contextlib import closing
from pathlib import Path
from typing import Final

import pytest

from tests.compat.applications.languages import java, scenarios
from tests.compat.applications.languages.scenarios import ROUTES, Program, Record
from tests.compat.applications.trial import Trial
from tests.integration.cluster import STEADY, Cluster, merged
from tests.integration.proxy.harness import addresses_of

pytestmark = java.NEEDS_JAVA

WORKLOADS: Final = {
    "jedis": ("writes", "messages", "caches"),
    "lettuce": ("writes", "messages"),
    "redisson": ("writes", "messages", "locks", "caches"),
    "spring": ("writes", "messages", "locks", "caches", "sessions"),
}

MASTER_REPLICA: Final = "lettuce-master-replica"

ONE_MASTER: Final = merged(STEADY, {"client": {"follower_role": "replica"}})
"""Redisson's Replicated mode needs this, because it switches to any node that claims to be a master."""


def _program(library: str, directory: Path) -> Program:
    command = java.program("Workloads", directory)
    if library == MASTER_REPLICA:
        return Program(library, command, WORKLOADS["lettuce"], needs_sentinel_ports=True)
    return Program(library, command, WORKLOADS[library])


@pytest.mark.parametrize(
    ("library", "route"),
    [
        *((library, route) for library in WORKLOADS for route in ROUTES),
        (MASTER_REPLICA, "sentinel"),
    ],
)
def test_a_library_works_on_a_healthy_cluster(
    library: str, route: str, tmp_path: Path, record_property: Record
) -> None:
    scenarios.on_a_healthy_cluster([_program(library, tmp_path)], route, tmp_path, record_property)


@pytest.mark.parametrize("library", WORKLOADS)
def test_the_proxy_hides_kills_hangs_and_restarts(
    library: str, tmp_path: Path, record_property: Record
) -> None:
    scenarios.through_faults_behind_the_proxy([_program(library, tmp_path)], tmp_path, record_property)


@pytest.mark.parametrize("library", [*WORKLOADS, MASTER_REPLICA])
def test_transfers_and_restarts_double_no_write_in_sentinel_mode(
    library: str, tmp_path: Path, record_property: Record
) -> None:
    scenarios.through_transfers_in_sentinel_mode([_program(library, tmp_path)], tmp_path, record_property)


def test_transfers_fail_no_lock_of_redisson_in_sentinel_mode(tmp_path: Path, record_property: Record) -> None:
    """Redisson sends a lock's script in a batch with WAIT, and a batch has its own rules for retries."""
    programs = [Program("redisson", java.program("Workloads", tmp_path), ["writes", "locks"])]
    with (
        Cluster(tmp_path, settings=STEADY) as cluster,
        scenarios.running(programs, cluster, "sentinel", record_property, pace_ms=5) as run,
    ):
        for _ in range(scenarios.FAULTS):
            with cluster.client(cluster.leader()) as leader:
                leader.execute_command("RAFT.TRANSFER_LEADER")
            run.advance(steps=50)
            assert not run.errors()
        run.restart_each_node(steps=50)
    assert not run.errors()


def test_redisson_works_in_replicated_mode(tmp_path: Path, record_property: Record) -> None:
    programs = [_program("redisson", tmp_path)]
    with (
        Cluster(tmp_path, settings=ONE_MASTER) as cluster,
        scenarios.running(programs, cluster, "replicated", record_property) as run,
    ):
        run.advance(steps=100)  # It polls the roles several times meanwhile.
    assert not run.errors()


@pytest.mark.parametrize("mode", ["cluster", "sentinel", "replicated"])
def test_redisson_reads_its_own_writes(tmp_path: Path, mode: str) -> None:
    command = java.program("OwnWrites", tmp_path)
    with (
        Cluster(tmp_path, settings=ONE_MASTER if mode == "replicated" else STEADY) as cluster,
        closing(Trial(cluster.start(), tmp_path)) as trial,
    ):
        reads = trial.run(*command, "redisson", mode, *addresses_of(cluster))
    assert reads == [str(number) for number in range(100)]
