"""Simulated clusters can be restored among faults."""

from functools import partial

import pytest

from tests.simulation.restores.accidents import AccidentSimulation
from tests.simulation.restores.run import RestoreSimulation
from tests.simulation.search import run_until
from tests.simulation.simulation import Run, run_seed


def test_each_listed_point_is_restored() -> None:
    wanted = {"restores", "advised points", "deletions", "restored clusters"}
    run_until(wanted, partial(run_seed, kind=RestoreSimulation), lambda result: result.restores, least=2)


@pytest.mark.slow
def test_a_quiet_group_is_restored_to_a_time_behind_its_archive() -> None:
    run = partial(run_seed, kind=RestoreSimulation)
    run_until({"presumed quiet"}, run, lambda result: result.restores, noted=[2])


def test_green_means_safe_after_accidents() -> None:
    wanted = {"branches", "answers", "green restores"}
    run_until(wanted, partial(run_seed, kind=AccidentSimulation), lambda result: result.restores, least=4)


@pytest.mark.slow
@pytest.mark.parametrize("kind", [RestoreSimulation, AccidentSimulation])
def test_a_seed_gives_the_same_trace_again(kind: type[Run]) -> None:
    assert run_seed(0, kind=kind).trace_digest == run_seed(0, kind=kind).trace_digest
