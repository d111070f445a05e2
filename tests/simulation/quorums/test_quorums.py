"""Runs a few seeds with quorums that return. `test_mutations.py` checks what they find."""

from functools import partial

import pytest

from tests.simulation.faults import BASIC
from tests.simulation.mutations_quorums import ROLES
from tests.simulation.quorums.run import QuorumSimulation
from tests.simulation.search import run_until
from tests.simulation.simulation import run_seed

pytestmark = pytest.mark.slow

run = partial(run_seed, kind=QuorumSimulation)


def test_every_quorum_serves_after_changes_that_were_cut_off():
    wanted = {"quorums": 15, "cuts at a joint configuration": 1, "cuts at a settled configuration": 1}
    run_until(wanted, run, lambda result: result.quorums, least=4)


@pytest.mark.release
def test_every_quorum_serves_wherever_a_change_was_cut_off():
    cuts = {f"cuts at a {stage} configuration" for stage in ("planned", "joint", "settled")}
    run_until({*cuts, "reused ids"}, run, lambda result: result.quorums, least=16)
    assert run(0).trace_digest == run(0).trace_digest


def test_voters_are_demoted_and_learners_lose_their_disks():
    wanted = {"promotions", "demotions", "demotions of the leader", "replaced learners"}
    run_until(wanted, partial(run_seed, overrides=BASIC | ROLES), lambda result: result.roles)
