"""Simulated clusters conform to the model of Raft, and the check finds deliberate errors.

`python -m tests.simulation --conformance` checks more seeds.
"""

import re
from dataclasses import replace
from functools import partial
from typing import Final

import pytest

from respraft.config import RaftConfig
from tests.conformance.simulation import RecordedSimulation
from tests.simulation.faults import BASIC
from tests.simulation.mutations import MUTATIONS
from tests.simulation.search import run_until
from tests.simulation.simulation import TICKS, run_seed

BROKEN_RULES: Final = {
    "votes are not written to disk": "Figure 2 (persistent state)",
    "promises are sent before they are on disk": "Figure 2 (persistent state)",
    "logs are compared by length, then term": "§D9.6",
    "a node votes twice in a term": "§5.2 (one vote for each term)",
    "entries of older terms are committed by counting": "§5.4.2 (Figure 8)",
    "a late append removes the entries after it": "§5.3 (AppendEntries, steps 2 to 4)",
    "a follower commits old entries at the end of its log": "§5.3 (AppendEntries, step 5)",
    "a read joins a round that was sent earlier": "§D6.4",
}
"""Some of the simulator's mutations, and the rule that the model names."""

SOON: Final = "promises are sent before they are on disk"
"""Nearly every seed finds it."""

SMALL: Final = {
    **BASIC,
    "nodes": 3,
    "raft": RaftConfig(
        heartbeat_ms=40, election_timeout_ms=200, compact_entries=5, keep_entries=0, keep_bytes=0
    ),
    "clients": 2,
    "crashes": 2.0,
    "changes": 1.0,
    "down_ms": 300,
    "transfer_us": 5_000,
}


@pytest.mark.parametrize(
    ("overrides", "least"),
    [(SMALL, 2), pytest.param({}, 6, marks=pytest.mark.release)],
    ids=["small", "with all faults"],
)
def test_each_step_of_simulated_clusters_is_one_that_raft_allows(overrides: dict, least: int) -> None:
    all_that_the_model_knows = {"terms": 4, "lives": 8, "installs": 1, "changes": 3}
    run = partial(run_seed, ticks=250, overrides=overrides, kind=RecordedSimulation)
    run_until(all_that_the_model_knows, run, least=least)


@pytest.mark.parametrize(
    "breaks",
    [
        pytest.param(each, marks=pytest.mark.slow if each == SOON else pytest.mark.release)
        for each in BROKEN_RULES
    ],
)
def test_the_model_refuses_a_deliberate_error_before_other_checks_fail(breaks: str) -> None:
    [mutation] = [each for each in MUTATIONS if each.breaks == breaks]
    shows = f"(?s)^DoesNotConform.*rule:   {re.escape(BROKEN_RULES[breaks])}"
    assert replace(mutation, shows=shows, kind=RecordedSimulation).hunt(ticks=TICKS)
