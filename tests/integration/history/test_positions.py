"""A position of RAFT.WATCH outlasts restarts."""

import signal

import pytest

from tests.integration.history.feed import ask, is_compacted, sent, written


def assert_resumes(cluster, node_id, position, revisions):
    with sent(cluster, node_id, f"RAFT.WATCH quiet FROM {position}") as feed:
        assert feed.read() == [b"raft.watch", b"quiet", position]
        assert [feed.read()[1] for _ in revisions] == revisions


@pytest.mark.parametrize(("end", "busy"), [(signal.SIGTERM, 0), (signal.SIGKILL, 2500)])
def test_a_position_outlasts_a_rolling_restart(cluster, end, busy):
    position = ask(cluster, 3, "RAFT.WATCH quiet")[2]
    revisions = [written(cluster, 3, "quiet")]
    for node_id in (1, 2):
        with cluster.client(node_id) as client, client.pipeline(transaction=False) as pipeline:
            for number in range(busy):
                pipeline.set(f"busy:{number}", 1)
            pipeline.save().execute()
        cluster.stop(node_id, end)
        cluster.start(node_id)
    cluster.kill(3)
    revisions.append(written(cluster, 1, "quiet"))
    cluster.start(3)
    for node_id in cluster.nodes:
        assert_resumes(cluster, node_id, position, revisions)


def test_a_single_node_tells_the_position_that_outlasts_its_restart(make_cluster):
    cluster = make_cluster(nodes=1).start()
    with sent(cluster, 1, "RAFT.WATCH quiet") as feed:
        first = feed.read()[2]
        written(cluster, 1, "other")
        cluster.stop(1)
        _, last, events = feed.read()
    assert not events and is_compacted(cluster.start(), 1, first)
    assert_resumes(cluster, 1, last, [written(cluster, 1, "quiet")])
