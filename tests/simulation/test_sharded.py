"""Sharded clusters pass all checks of the simulator, and it finds deliberate errors in them."""

import pytest

from tests.simulation.mutations import Mutation
from tests.simulation.mutations_sharded import MOVE_MUTATIONS, SHARDED_MUTATIONS
from tests.simulation.sharded import MovingSimulation, ShardedSimulation
from tests.simulation.simulation import TICKS, run_seed


@pytest.mark.parametrize("seeds", [2, pytest.param(4, marks=pytest.mark.slow)])
def test_simulated_groups_pass_all_checks(seeds: int) -> None:
    results = [run_seed(seed, ticks=200, kind=ShardedSimulation) for seed in range(seeds)]
    for result in results:
        assert result.passed, "\n".join([f"seed {result.seed}", *result.last_events[-30:]])
    # If too few commands succeed, the checkers cannot find errors.
    assert sum(result.commands for result in results) > 30 * seeds


@pytest.mark.slow
def test_moves_with_faults_at_their_steps_pass_all_checks() -> None:
    seeds = 20
    results = [run_seed(seed, kind=MovingSimulation) for seed in range(seeds)]
    for result in results:
        assert result.passed, "\n".join([f"seed {result.seed}", *result.last_events[-30:]])
    assert sum(result.moves["given"] for result in results) > seeds
    assert sum(result.moves["cancelled"] for result in results) > seeds / 4
    assert sum(result.move_crashes.total() for result in results) > seeds / 2


@pytest.mark.slow
def test_the_same_seed_gives_the_same_trace_of_all_groups() -> None:
    first, again = (run_seed(0, ticks=50, kind=ShardedSimulation) for _ in range(2))
    assert first.trace_digest == again.trace_digest


@pytest.mark.release
@pytest.mark.parametrize(
    "mutation", [*SHARDED_MUTATIONS, *MOVE_MUTATIONS], ids=lambda mutation: mutation.breaks
)
def test_the_simulator_finds_the_mutation_of_sharding(mutation: Mutation) -> None:
    assert mutation.hunt(ticks=TICKS) is not None, f"not found in {mutation.seeds} seeds"
