"""Nodes and proxies keep to their clusters among accidents with disks."""

from functools import partial

import pytest

from tests.simulation.belonging.run import BelongingSimulation
from tests.simulation.search import passed, run_until
from tests.simulation.simulation import run_seed

run = partial(run_seed, kind=BelongingSimulation)


def test_accidents_leave_no_second_cluster_in_use():
    wanted = {"joined", "emptied", "copied", "moved", "restored", "yielded", "rejoined"}
    wanted |= {"old sites refused", "served beside a recovered member"}
    run_until(wanted, run, lambda result: result.belonging, least=11, noted=(10, 553, 572))
    assert run(0).trace_digest == run(0).trace_digest


@pytest.mark.release
@pytest.mark.parametrize("seed", [724, 792, 1012, 1495, 1529, 1676, 1696])
def test_old_copies_moved_disks_and_quick_restarts_raise_no_false_alarm(seed):
    passed(run(seed))


def test_a_node_that_joins_a_restarted_old_site_does_not_serve():
    passed(run(1827))
