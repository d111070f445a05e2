"""Nodes and proxies keep to their clusters among accidents with disks, and deliberate errors are found."""

from collections import Counter

import pytest

from tests.simulation.belonging.run import BelongingSimulation
from tests.simulation.mutations_belonging import BELONGING_MUTATIONS
from tests.simulation.simulation import TICKS, run_seed


def test_accidents_leave_no_second_cluster_in_use():
    results = [run_seed(seed, kind=BelongingSimulation) for seed in (*range(8), 10, 553, 572)]
    for result in results:
        assert result.passed, "\n".join([*result.last_events[-30:], result.failure])
    happened = sum([result.belonging for result in results], Counter())
    assert happened.keys() >= {"joined", "emptied", "copied", "moved", "restored", "yielded", "rejoined"}
    assert happened.keys() >= {"old sites refused", "served beside a recovered member"}
    assert run_seed(0, kind=BelongingSimulation).trace_digest == results[0].trace_digest


@pytest.mark.parametrize("seed", [724, 792, 1012, 1495, 1529, 1676, 1696])
def test_old_copies_moved_disks_and_quick_restarts_raise_no_false_alarm(seed):
    result = run_seed(seed, kind=BelongingSimulation)
    assert result.passed, "\n".join([*result.last_events[-30:], result.failure])


def test_a_node_that_joins_a_restarted_old_site_does_not_serve():
    result = run_seed(1827, kind=BelongingSimulation)
    assert result.passed, "\n".join([*result.last_events[-30:], result.failure])


@pytest.mark.release
@pytest.mark.parametrize("mutation", BELONGING_MUTATIONS, ids=lambda mutation: mutation.breaks)
def test_the_simulator_finds_the_mutation(mutation):
    assert mutation.hunt(ticks=TICKS) is not None, f"not found in {mutation.seeds} seeds"
