"""On nearly full disks no transaction or script is torn."""

from functools import partial

import pytest

from respraft.engine import disk_full
from tests.simulation.full_disks import FullDiskSimulation
from tests.simulation.search import run_until
from tests.simulation.simulation import run_seed

pytestmark = pytest.mark.slow

run = partial(run_seed, kind=FullDiskSimulation, overrides={"stalls": 0.0, "slow_syncs": 0})


def test_clusters_with_nearly_full_disks_pass_all_checks() -> None:
    wanted = {"adds refused", "moves refused", "moves run", "full learners"}
    run_until(wanted, run, lambda result: result.full_disks)


def test_a_full_disk_is_reported_again_if_its_report_expires_early(monkeypatch) -> None:
    monkeypatch.setattr(disk_full, "LASTS_MS", 50)  # The log's time seldom jumps.
    run_until({"expired reports repeated"}, run, lambda result: result.full_disks)
