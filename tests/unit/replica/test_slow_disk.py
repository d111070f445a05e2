"""A leader whose disk hangs continues to lead, because other nodes commit its entries. Its memory must be
limited."""

from respraft.config import RaftConfig
from tests.unit.replica.cluster import Cluster, Node

KIB = 1024
LIMIT = 256 * KIB


def held(node: Node) -> int:
    return node.core.log.unwritten_bytes


def test_a_leader_appends_no_batches_while_too_much_waits_for_its_disk() -> None:
    cluster = Cluster(raft=RaftConfig(entry_cache_bytes=0, unwritten_bytes_max=LIMIT, pack_bytes_min=1 << 20))
    leader, proposer = cluster.leader(), cluster.followers()[0]
    term = leader.core.term
    leader.disk_held = True
    for number in range(100):
        cluster.submit(proposer.id, number, [f"APPEND k{number % 7} {'x' * 16 * KIB}"])
        cluster.submit(leader.id, -number, [f"APPEND own {'x' * KIB}"])
        cluster.advance(20)
        assert held(leader) <= LIMIT + 32 * KIB
    assert held(leader) > LIMIT, "it was the limit that held it up"
    assert (leader.core.term, cluster.leader_id()) == (term, leader.id)

    leader.disk_held = False
    cluster.finish_write(leader)
    cluster.until(lambda: all(proposer.replies(number) for number in range(100)))
    assert [proposer.replies(number) for number in range(100)] == [
        [(number // 7 + 1) * 16 * KIB] for number in range(100)
    ]
    cluster.until(lambda: leader.replica.status().outstanding == 0)
    (own,) = cluster.ask(proposer.id, "GET own")
    assert isinstance(own, bytes) and len(own) == 100 * KIB


def test_a_refused_batch_is_not_sent_again_and_again() -> None:
    """The proposer sends it again once, and then after an election timeout."""
    cluster = Cluster(raft=RaftConfig(entry_cache_bytes=0, unwritten_bytes_max=LIMIT, pack_bytes_min=1 << 20))
    leader, proposer = cluster.leader(), cluster.followers()[0]
    leader.disk_held = True
    for number in range(30):
        cluster.submit(proposer.id, number, [f"APPEND k {'x' * 16 * KIB}"])
        cluster.advance(20)
    refused = proposer.replica.counters.forwards_refused
    cluster.advance(1000)
    assert proposer.replica.counters.forwards_refused - refused <= 8
