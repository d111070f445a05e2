"""Typed state machines in mixed versions never diverge, and a node that computes wrongly heals itself."""

import logging
from functools import partial
from typing import Final

import pytest

from respraft import version
from respraft.library import divergence
from respraft.replica import applier
from tests.simulation.library.run import LibrarySimulation
from tests.simulation.restores.cluster import CALM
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


def test_a_seed_gives_the_same_trace_with_a_longer_version(monkeypatch: pytest.MonkeyPatch) -> None:
    """In one process, because replies contain sets, whose order differs between processes."""
    run = partial(run_seed, 0, ticks=50, overrides=CALM | {"nodes": 3, "clients": 2}, kind=LibrarySimulation)
    before = run().trace_digest
    for module in (version, applier, divergence):
        monkeypatch.setattr(module, "VERSION", "10.20.30.post4+a.much.longer.version")
    assert run().trace_digest == before


@pytest.mark.release
def test_clusters_with_typed_machines_pass_all_checks_in_rare_situations() -> None:
    run_until(USUAL | RARE, _run, lambda result: result.library, least=16)
