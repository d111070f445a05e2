"""With three voters, a follower answers a write before the leader knows that it is committed."""

import pytest

from respraft.config import RaftConfig
from respraft.raft.message import AppendRequest, AppendResponse
from tests.simulation.log_disk import LogDisk
from tests.unit.replica.cluster import Cluster


def write_without_acknowledgements(cluster):
    """Return the client of a follower's write, and that follower."""
    cluster.advance(200)
    cluster.lose = lambda sent: isinstance(sent.message, AppendResponse)
    follower = cluster.followers()[0]
    cluster.submit(follower.id, "writer", ["INCR n"])
    cluster.settle()
    return "writer", follower


def test_a_read_on_any_node_sees_what_only_a_follower_has_committed():
    cluster = Cluster(level=5)
    client, follower = write_without_acknowledgements(cluster)
    assert follower.replies(client) == [1]
    assert cluster.leader().core.commit_index < follower.core.commit_index
    for node in cluster.live():
        cluster.submit(node.id, "reader", ["GET n"])
    cluster.advance(20)
    assert "reader" not in cluster.leader().answers
    cluster.lose = lambda sent: False
    cluster.advance(300)
    assert [node.replies("reader") for node in cluster.live()] == [[b"1"]] * 3


@pytest.mark.parametrize(
    "options", [{"level": 5, "size": 5}, {"level": 5, "raft": RaftConfig(read_mode="lease")}]
)
def test_otherwise_a_follower_waits_for_the_leaders_commit(options):
    client, follower = write_without_acknowledgements(Cluster(**options))
    assert client not in follower.answers


def test_a_disk_that_was_set_back_gets_no_vote_before_it_has_what_it_has_committed_itself():
    cluster = Cluster(level=5, raft=RaftConfig(append_bytes_max=1))
    cluster.advance(200)
    leader, (follower, other) = cluster.leader(), cluster.followers()
    old_disk = LogDisk()
    old_disk.content, old_disk.mark = bytearray(follower.disk.content), follower.disk.mark
    old_disk.synced_bytes = follower.disk.synced_bytes
    cluster.ask(leader.id, "SET confirmed 1")
    cluster.advance(200)
    cluster.crash(other.id)
    client, _ = write_without_acknowledgements(cluster)
    assert follower.replies(client) == [1]
    last_index = leader.core.last_index
    cluster.crash(follower.id)
    follower.disk = old_disk
    cluster.lose = lambda sent: (
        isinstance(sent.message, AppendRequest)
        and any(entry.index == last_index for entry in sent.message.entries)
    )
    cluster.restart(follower.id)
    cluster.advance(400)
    assert follower.core.last_index == leader.core.commit_index == last_index - 1
    assert follower.core.rollback is not None
    cluster.lose = lambda sent: False
    cluster.until(lambda: follower.core.rollback is None)
