"""Simulated clusters pass all checks, and a seed gives the same trace in any process and release."""

import os
import random
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import Final

import pytest

from respraft.config import RaftConfig
from tests.simulation import faults
from tests.simulation.mutations_states import RESUMES
from tests.simulation.node import ProcessDied
from tests.simulation.proxied.run import ProxiedSimulation
from tests.simulation.restores.cluster import CALM
from tests.simulation.search import passed, run_until
from tests.simulation.sharded import ShardedSimulation
from tests.simulation.simulation import Simulation, run_seed

SHORT_TICKS: Final = 250

_IN_ANOTHER_RELEASE: Final = """
import respraft.version
respraft.version.VERSION = "10.20.30.post4+a.much.longer.version"
from respraft.replica import applier
assert applier.VERSION == respraft.version.VERSION
from tests.simulation.test_simulation import digests
print(*digests())
"""


def test_simulated_clusters_pass_all_checks() -> None:
    run_until({"commands": 300, "entries": 80, "lives": 6}, partial(run_seed, ticks=SHORT_TICKS), least=2)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(100, 105))
def test_a_further_seed_passes(seed: int) -> None:
    passed(run_seed(seed))


@pytest.mark.slow
def test_snapshots_resume() -> None:
    run = partial(run_seed, ticks=SHORT_TICKS, overrides=faults.BASIC | RESUMES | {"clients": 3})
    run_until({"after a lost connection", "blocks vouched for"}, run, lambda result: result.resumes)


@pytest.mark.release
def test_snapshots_resume_with_other_sources_and_damaged_files() -> None:
    wanted = {"after a lost connection", "after a restart", "from another node", "with another snapshot"}
    wanted |= {"damaged files", "blocks vouched for", "blocks that differ", "given up"}
    run_until(wanted, partial(run_seed, overrides=RESUMES), lambda result: result.resumes)


def test_the_product_never_takes_a_power_failure_for_an_internal_error() -> None:
    assert not issubclass(ProcessDied, Exception)


def test_a_new_fault_changes_no_other_setting_of_a_seed() -> None:
    before = faults.choose(faults.CHOICES, random.Random(0))
    after = faults.choose({"new": (0.0, 1.0), **faults.CHOICES}, random.Random(0))
    assert before.items() < after.items()


def digests() -> list[str]:
    """Return the digests of short runs. The first has snapshots, which contain the version."""
    small = CALM | {"nodes": 3, "clients": 2, "raft": RaftConfig(heartbeat_ms=20, election_timeout_ms=100)}
    results = [run_seed(0, ticks=100, overrides=small | {"wrong_states": 20.0})]
    assert results[0].installs
    for kind in (ProxiedSimulation, ShardedSimulation):
        results.append(run_seed(0, ticks=50, overrides=small, kind=kind))
    return [result.trace_digest for result in results]


@pytest.mark.slow
def test_a_seed_gives_the_same_trace_in_another_process_and_with_a_longer_version() -> None:
    other = subprocess.run(
        [sys.executable, "-c", _IN_ANOTHER_RELEASE],
        capture_output=True,
        text=True,
        cwd=Path(__file__).parents[2],
        env={**os.environ, "PYTHONHASHSEED": "1"},
    )
    assert other.stdout.split() == digests(), other.stderr


def test_another_seed_draws_other_settings() -> None:
    assert Simulation(0).settings() != Simulation(1).settings()
