"""A cluster at an old feature level opens with the present release after a stop of all nodes."""

from functools import partial
from typing import Final

import pytest

from tests.simulation.mutations_levels import SMALL
from tests.simulation.search import run_until
from tests.simulation.simulation import run_seed
from tests.simulation.stopped import OLD_LEVELS, StoppedSimulation

SITUATIONS: Final = {
    *("quorums alone", "old peers", "late by log", "late by snapshot"),
    *("old entries applied after the stop", "verdicts on old entries"),
}

run = partial(run_seed, kind=StoppedSimulation)


def test_a_quorum_serves_old_data() -> None:
    run_until({"quorums alone"}, partial(run, overrides=SMALL), lambda result: result.stopped, noted=[2])


@pytest.mark.slow
def test_old_data_of_each_level_opens_among_faults() -> None:
    wanted = SITUATIONS | {f"level {level}" for level in OLD_LEVELS}
    run_until(wanted, partial(run, overrides={"nodes": 3, "long_writes": 0.1}), lambda result: result.stopped)
