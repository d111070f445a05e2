"""Typed state machines in mixed versions never diverge, and a node that computes wrongly heals itself."""

import logging
from typing import Final

import pytest

from tests.simulation.library.run import LibrarySimulation
from tests.simulation.search import run_until
from tests.simulation.simulation import Result, run_seed

pytestmark = pytest.mark.slow

USUAL: Final = {"upgrades", "calls of new code", "mistakes", "heals", "undos", "refusals"}
RARE: Final = {
    *("failed upgrades", "calls not upgraded", "ties"),
    *("stops", "refused states", "founders of another version"),
}


@pytest.fixture(autouse=True)
def _no_log(monkeypatch: pytest.MonkeyPatch) -> None:
    """The nodes would log thousands of undos."""
    monkeypatch.setattr(logging.getLogger("respraft.machine"), "disabled", True)


def _run(seed: int) -> Result:
    small = {"nodes": 3 if seed % 4 else 2, "clients": 3, "think_ms": 60, "changes": 0.0, "loss": 0.0}
    return run_seed(seed, kind=LibrarySimulation, overrides=small)


def test_clusters_with_typed_machines_in_mixed_versions_pass_all_checks() -> None:
    run_until(USUAL, _run, lambda result: result.library, least=4)


@pytest.mark.release
def test_clusters_with_typed_machines_pass_all_checks_in_rare_situations() -> None:
    run_until(USUAL | RARE, _run, lambda result: result.library, least=16)
