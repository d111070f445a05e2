"""A node that is behind applies costly entries over several turns, so its memory and turns stay bounded."""

from functools import partial

import pytest

from respraft.engine.state_machine import KeyspaceMachine
from tests.unit.replica import cluster as clusters

VALUE_BYTES = 1 << 20
BUFFER_BYTES = 4 << 20


def catch_up(setup, commands):
    """Let a follower miss one entry for each command. Return how many it applies in each run."""
    cluster = clusters.Cluster()
    leader, node = cluster.leader(), cluster.followers()[0]
    cluster.ask(leader.id, setup)
    cluster.advance(100)
    runs = []
    commit = node.machine.commit

    def count(meta):
        runs.append(node.replica.counters.commands_applied - 1 - sum(runs))
        return commit(meta)

    node.machine.commit = count
    cluster.lose = lambda sent: node.id in (sent.to, sent.sender)
    for command in commands:
        cluster.ask(leader.id, command)
        cluster.advance(20)
    leader.replica.snapshots.propose_comparison()
    compared = []
    node.replica.snapshots.compare(lambda index, _: compared.append(index == node.replica.applied_index))
    cluster.settle()
    cluster.lose = lambda sent: False
    cluster.until(lambda: node.replica.applied_index == leader.replica.applied_index)
    assert compared == [True]
    assert node.machine.digest() == leader.machine.digest()
    assert sum(runs) == len(commands)
    return runs


def test_a_run_ends_when_the_write_buffer_is_full(monkeypatch):
    monkeypatch.setattr(clusters, "KeyspaceMachine", partial(KeyspaceMachine, changed_bytes_max=BUFFER_BYTES))
    runs = catch_up([b"SET", b"big", b"x" * VALUE_BYTES], [f"COPY big copy{number}" for number in range(20)])
    assert max(runs) <= BUFFER_BYTES // VALUE_BYTES


@pytest.mark.slow
def test_a_run_ends_after_the_work_of_a_full_entry():
    def longest_run(members):
        setup = [b"SADD", b"set", *[b"m%d" % number for number in range(members)]]
        return max(catch_up(setup, ["SDIFFSTORE nothing set set"] * 6))

    assert longest_run(10) == 6
    assert longest_run(30_000) <= 4
