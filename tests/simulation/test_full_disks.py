"""On nearly full disks no transaction or script is torn, and the simulator finds deliberate errors."""

from collections import Counter

import pytest

from respraft.engine import disk_full
from tests.simulation.full_disks import FullDiskSimulation
from tests.simulation.mutations import Mutation
from tests.simulation.mutations_full_disks import FULL_DISK_MUTATIONS
from tests.simulation.simulation import TICKS, run_seed

pytestmark = pytest.mark.slow


def test_clusters_with_nearly_full_disks_pass_all_checks() -> None:
    results = [run_seed(seed, kind=FullDiskSimulation) for seed in range(10)]
    for result in results:
        assert result.passed, "\n".join([f"seed {result.seed}", *result.last_events[-30:]])
    # If too little happens, the checkers cannot find errors.
    counts = sum((result.full_disks for result in results), Counter())
    assert counts.keys() == {"adds refused", "moves refused", "moves run", "full learners"}


def test_a_full_disk_is_reported_again_if_its_report_expires_early(monkeypatch) -> None:
    monkeypatch.setattr(disk_full, "LASTS_MS", 50)  # The log's time seldom jumps.
    results = [run_seed(seed, kind=FullDiskSimulation) for seed in range(4)]
    assert all(result.passed for result in results)
    assert sum(result.full_disks["expired reports repeated"] for result in results)


@pytest.mark.release
@pytest.mark.parametrize("mutation", FULL_DISK_MUTATIONS, ids=lambda mutation: mutation.breaks)
def test_the_simulator_finds_the_mutation_of_full_disks(mutation: Mutation) -> None:
    assert mutation.hunt(ticks=TICKS) is not None, f"not found in {mutation.seeds} seeds"
