"""Drivers in Cluster mode, and BullMQ, go on when the leader of each group of a sharded cluster dies.

The key "b" belongs to group 1, and "a" to group 2.
"""

import pytest

from tests.compat.applications.trial import NODE_SOURCES, PYTHON, Trial
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK

NOTES = 100
"""So much work is done before and after each kill."""


@pytest.fixture
def groups(tmp_path):
    with Sharded(tmp_path / "nodes") as groups:
        yield groups.start().create()


@pytest.fixture
def trial(groups, tmp_path):
    trial = Trial(groups[1], tmp_path)
    yield trial
    trial.close()


def urls(groups):
    """Return the nodes of group 1. The driver must find the others."""
    return [f"redis://{LOOPBACK}:{groups.port(1, node_id)}" for node_id in groups[1].nodes]


def count_on(groups, trial, command, **environment):
    """Each note has the sequence number of RAFT.ONCE, the reply of its INCR, and that of a GET."""
    trial.start(*command, *urls(groups), environment=environment)
    trial.wait_for_notes(NOTES)
    for group in groups.groups.values():
        group.kill(group.leader())
        trial.wait_for_notes(len(trial.notes()) + NOTES)
    trial.close()
    assert [note for note in trial.notes() if len(set(note.split())) != 1] == []


@pytest.mark.parametrize("client", ["redis-py", "redis-py, asyncio", "Valkey GLIDE"])
def test_a_python_driver_counts_exactly_once(groups, trial, client):
    count_on(groups, trial, [*PYTHON, "tests.compat.applications.sharded_counter"], CLIENT=client)


@pytest.mark.parametrize("client", ["ioredis", "node-redis"])
def test_a_nodejs_driver_counts_exactly_once(groups, trial, node_path, client):
    count_on(groups, trial, ["node", str(NODE_SOURCES / "sharded.js")], CLIENT=client, NODE_PATH=node_path)


def test_bullmq_with_hash_tags_loses_no_job(groups, trial, node_path):
    jobs = 400
    program = str(NODE_SOURCES / "bullmq_sharded.js")
    trial.start("node", program, *urls(groups), environment={"NODE_PATH": node_path})
    for number, group in groups.groups.items():
        trial.wait_for_notes(number * NOTES)
        group.kill(group.leader())
    eventually(lambda: trial.all_run() and len(set(trial.notes())) >= jobs, what="all jobs")
    assert sorted(map(int, trial.notes())) == list(range(jobs))
