"""A new leader reports its first commit at once, so all nodes reach an entry that has stopped the old one."""

from tests.unit.replica.cluster import Cluster


def test_followers_learn_of_the_first_commit_without_a_tick():
    cluster = Cluster(5)
    old = cluster.leader()
    cluster.crash(old.id)
    cluster.until(lambda: cluster.leader_id() not in (0, old.id))
    first = cluster.leader().core.last_index
    assert [node.core.commit_index for node in cluster.live()] == [first] * 4
