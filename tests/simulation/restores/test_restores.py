"""Simulated clusters can be restored among faults, and deliberate errors are found."""

from collections import Counter

import pytest

from tests.simulation.mutations import Mutation
from tests.simulation.mutations_restores import RESTORE_MUTATIONS
from tests.simulation.restores.accidents import AccidentSimulation
from tests.simulation.restores.run import RestoreSimulation
from tests.simulation.simulation import TICKS, run_seed

FOUND_BUGS = (12, 208, 278, 542, 1039, 1974)


def test_each_listed_point_is_restored() -> None:
    results = [run_seed(seed, kind=RestoreSimulation) for seed in (0, 1, 9, 278)]
    for result in results:
        assert result.passed, "\n".join([f"seed {result.seed}", *result.last_events[-30:], result.failure])
    ran = sum([result.restores for result in results], Counter[str]())
    assert ran.keys() >= {"restores", "advised points", "deletions", "presumed quiet", "restored clusters"}
    assert run_seed(0, kind=RestoreSimulation).trace_digest == results[0].trace_digest


def test_green_means_safe_after_accidents() -> None:
    results = [run_seed(seed, kind=AccidentSimulation) for seed in (*range(8), 261, 318)]
    for result in results:
        assert result.passed, "\n".join([f"seed {result.seed}", *result.last_events[-30:], result.failure])
    ran = sum([result.restores for result in results], Counter[str]())
    assert ran.keys() >= {"branches", "answers", "green restores"}
    assert run_seed(0, kind=AccidentSimulation).trace_digest == results[0].trace_digest


@pytest.mark.slow
@pytest.mark.parametrize("seed", [*range(2, 6), *FOUND_BUGS])
def test_a_further_seed_passes(seed: int) -> None:
    result = run_seed(seed, kind=RestoreSimulation)
    assert result.passed, "\n".join([*result.last_events[-30:], result.failure])


@pytest.mark.release
@pytest.mark.parametrize("mutation", RESTORE_MUTATIONS, ids=lambda mutation: mutation.breaks)
def test_the_simulator_finds_the_mutation_of_restores(mutation: Mutation) -> None:
    assert mutation.hunt(ticks=TICKS) is not None, f"not found in {mutation.seeds} seeds"
