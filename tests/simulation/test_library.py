"""Typed state machines in mixed versions never diverge, and a node that computes wrongly heals itself."""

import logging
from collections import Counter
from typing import Final

import pytest

from tests.simulation.library.run import LibrarySimulation
from tests.simulation.mutations import Mutation
from tests.simulation.mutations_library import LIBRARY_MUTATIONS
from tests.simulation.simulation import TICKS, run_seed

pytestmark = pytest.mark.slow

EVENTS: Final = {
    *("upgrades", "failed upgrades", "calls not upgraded", "calls of new code"),
    *("stops", "refused states", "founders of another version"),
    *("mistakes", "heals", "ties", "undos", "refusals"),
}


@pytest.fixture(autouse=True)
def _no_log(monkeypatch: pytest.MonkeyPatch) -> None:
    """The nodes would log thousands of undos."""
    monkeypatch.setattr(logging.getLogger("respraft.machine"), "disabled", True)


def _small(seed: int) -> dict[str, float]:
    return {"nodes": 3 if seed % 4 else 2, "clients": 3, "think_ms": 60, "changes": 0.0, "loss": 0.0}


def test_clusters_with_typed_machines_in_mixed_versions_pass_all_checks() -> None:
    counts: Counter[str] = Counter()
    for seed in range(100):
        result = run_seed(seed, kind=LibrarySimulation, overrides=_small(seed))
        assert result.passed, "\n".join([f"seed {seed}", *result.last_events[-30:]])
        counts += result.library
        if seed >= 15 and counts.keys() >= EVENTS:
            break
    assert not EVENTS - counts.keys(), "if too little happens, the checkers cannot find errors"


def test_a_seed_of_the_library_gives_the_same_run_again() -> None:
    first, second = (run_seed(1, kind=LibrarySimulation, overrides=_small(1)) for _ in range(2))
    assert first.trace_digest == second.trace_digest


@pytest.mark.release
@pytest.mark.parametrize("mutation", LIBRARY_MUTATIONS, ids=lambda mutation: mutation.breaks)
def test_the_simulator_finds_the_mutation_of_the_library(mutation: Mutation) -> None:
    assert mutation.hunt(ticks=TICKS) is not None, f"not found in {mutation.seeds} seeds"
