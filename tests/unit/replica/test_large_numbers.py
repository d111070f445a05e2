"""A simulated cluster whose indexes, terms, sequences, counters and uptimes pass 2^31, 2^32 and 2^53."""

import pytest

from respraft.compat import FEATURE_LEVEL
from respraft.config import RaftConfig
from respraft.keyspace.keyspace import META_NUMBER
from respraft.raft.message import COUNT_MAX, HardState, SnapshotPoint
from respraft.replica.applier import META_APPLIED, encode_applied
from respraft.replica.state_machine import META_PREFIX
from respraft.resp.replies import OK
from respraft.storage.state_interface import END
from respraft.storage.state_memory import MemoryStateStore
from respraft.worker.interface import TaskState
from tests.unit.replica.cluster import Cluster
from tests.unit.replica.test_gate import become, begin
from tests.unit.replica.test_revisions import formed, token

UPTIME_MS_MAX = 1000 << 32


def aged(number):
    """Return a cluster in which everything that counts is just below a number."""
    cluster = formed(Cluster(level=FEATURE_LEVEL, raft=RaftConfig(keep_entries=0, keep_bytes=0)))
    leader = cluster.leader()
    leader.machine.flush()
    point = number - 10, number - 2, leader.replica.log_time_ms
    rows = dict(leader.state.iterate(b"", END))
    rows[META_PREFIX + META_APPLIED] = encode_applied(*point)
    rows[META_PREFIX + META_NUMBER] = (number - 2).to_bytes(8, "big")
    cluster.now_ms = min(number, UPTIME_MS_MAX) - 2000.0
    for node in cluster.live():
        node.states[2] = MemoryStateStore()
        node.states[2].write(rows)
        node.states[2].flush()
        node.log.install(HardState(term=point[1], commit=point[0]), SnapshotPoint(*point), 2)
        cluster.crash(node.id)
    for node in cluster.nodes.values():
        cluster.boot(node)
    cluster.form()
    cluster.advance(200)
    for node in cluster.live():
        replica = node.replica
        replica._proposer._applied = replica._proposer._sent = replica._barrier._number = number - 2
        for member in cluster.nodes:
            replica._applier.sessions.of(member).sequence = number - 2
    return cluster


@pytest.mark.parametrize("number", [1 << 31, 1 << 32, 1000 << 31, 1 << 44, 1 << 53, COUNT_MAX - 1000])
def test_failovers_snapshots_and_long_writes_work(number):
    cluster, tokens = aged(number), []
    for turn in range(1, 4):
        lost, value = cluster.leader_id(), b"%d" % turn * 5000
        cluster.crash(lost)
        cluster.until(cluster.leader_id)
        for node in cluster.live():
            assert cluster.ask(node.id, [b"SET", b"large", value], "SET short 1 PX 900") == [OK, OK]
        begin(cluster, cluster.followers()[0])
        become(cluster, TaskState.DONE)
        cluster.advance(1000)
        cluster.compact(cluster.leader())
        cluster.restart(lost)
        cluster.advance(300)
        cluster.catch_up()
        cluster.advance(300)
        tokens.append(token(cluster))
        for node in cluster.live():
            assert cluster.ask(node.id, "GET n", "GET large", "GET short") == [
                b"%d" % (2 * turn),
                value,
                None,
            ]
        assert cluster.nodes[lost].effects_missed, "it has installed a snapshot"
    assert len({node.machine.digest() for node in cluster.live()}) == 1
    assert min(cluster.leader().core.term, cluster.leader().replica.applied_index) > number
    assert tokens == sorted(set(tokens)) and tokens[-1] < 1 << 53
