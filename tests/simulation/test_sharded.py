"""Sharded clusters pass all checks of the simulator."""

from functools import partial

import pytest

from tests.simulation.search import run_until
from tests.simulation.sharded import MovingSimulation, ShardedSimulation
from tests.simulation.simulation import Result, run_seed


def test_simulated_groups_pass_all_checks() -> None:
    run_until({"commands": 60}, partial(run_seed, ticks=200, kind=ShardedSimulation))


@pytest.mark.slow
def test_moves_with_faults_at_their_steps_pass_all_checks() -> None:
    def seen(result: Result) -> dict[str, int]:
        return {**result.moves, "crashes": result.move_crashes.total()}

    wanted = {"given": 8, "cancelled": 2, "crashes": 4}
    run_until(wanted, partial(run_seed, kind=MovingSimulation), seen, least=6)
