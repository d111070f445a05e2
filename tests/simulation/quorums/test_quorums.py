"""Runs a few seeds with quorums that return. `test_mutations.py` checks what they find."""

from collections import Counter

import pytest

from tests.simulation.mutations_quorums import ROLES
from tests.simulation.quorums.run import QuorumSimulation
from tests.simulation.simulation import run_seed


@pytest.mark.slow
def test_every_quorum_serves_wherever_a_change_was_cut_off():
    """Few seeds cut at a planned configuration. Which ones do depends even on the version's length."""
    cuts = {f"cuts at a {stage} configuration" for stage in ("planned", "joint", "settled")}
    results, counts = [], Counter()
    for seed in range(64):
        results.append(run_seed(seed, kind=QuorumSimulation))
        counts += results[-1].quorums
        if len(results) >= 16 and cuts <= counts.keys():
            break
    assert [(each.seed, each.failure) for each in results if not each.passed] == []
    assert counts["quorums"] > 50 and counts["reused ids"]
    assert cuts <= counts.keys()
    assert run_seed(0, kind=QuorumSimulation).trace_digest == results[0].trace_digest


@pytest.mark.slow
def test_voters_are_demoted_and_learners_lose_their_disks():
    results = [run_seed(seed, overrides=ROLES) for seed in range(6)]
    assert [(each.seed, each.failure) for each in results if not each.passed] == []
    counts = sum((each.roles for each in results), Counter())
    assert counts.keys() >= {"promotions", "demotions", "demotions of the leader", "replaced learners"}
