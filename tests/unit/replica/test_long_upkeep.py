"""The leader proposes the upkeep that needs a worker."""

import pytest

from respraft.compat import FEATURE_LEVEL
from respraft.worker.interface import TaskState
from tests.unit.replica.cluster import Cluster


@pytest.fixture
def cluster():
    cluster = Cluster(level=FEATURE_LEVEL)
    cluster.until(lambda: all(node.replica.status().level == FEATURE_LEVEL for node in cluster.live()))
    large = [b"HSET", b"k", b"t", b"x" * 500_000]
    cluster.ask(1, "CONFIG SET long-command-timeout 0", large, "FT.CREATE i SCHEMA t TEXT")
    return cluster


def become(cluster, state):
    cluster.until(lambda: all(node.workers.tasks for node in cluster.live()))
    for node in cluster.live():
        node.workers.tasks[-1].state = state
    cluster.advance(500)


def assert_rests(cluster):
    index = cluster.leader().replica.applied_index
    cluster.advance(2000)
    assert {node.replica.applied_index for node in cluster.live()} == {index}
    assert len({node.machine.digest() for node in cluster.live()}) == 1


@pytest.mark.parametrize("fails_over", [False, True])
def test_a_large_document_is_indexed_although_long_commands_are_off(cluster, fails_over):
    if fails_over:
        cluster.crash(cluster.leader().id)
    become(cluster, TaskState.RUNNING)
    become(cluster, TaskState.DONE)
    assert cluster.ask(cluster.leader().id, "FT.SEARCH i xx* NOCONTENT")[0].resp2 == [1, b"k"]
    assert_rests(cluster)


def test_upkeep_that_is_dropped_is_tried_once_more(cluster):
    for _ in range(2):
        become(cluster, TaskState.OUT_OF_MEMORY)
    assert [node.machine.failed_indexes() for node in cluster.live()] == [[(0, b"i")]] * 3
    assert_rests(cluster)
