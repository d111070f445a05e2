"""Commits that all followers learn at once, so that all nodes reach an entry that stops the leader."""

from tests.unit.replica.cluster import Cluster


def test_followers_learn_of_the_first_commit_without_a_tick():
    cluster = Cluster(5)
    old = cluster.leader()
    cluster.crash(old.id)
    cluster.until(lambda: cluster.leader_id() not in (0, old.id))
    first = cluster.leader().core.last_index
    assert [node.core.commit_index for node in cluster.live()] == [first] * 4


def test_all_followers_learn_of_the_first_forwarded_batch_of_a_tick():
    cluster = Cluster(3)
    for proposer in cluster.followers():
        cluster.advance(30)
        cluster.submit(proposer.id, "client", ["SET a 1"])
        cluster.settle()
        assert [node.core.commit_index for node in cluster.live()] == [cluster.leader().core.last_index] * 3
