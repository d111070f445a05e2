"""A write can be withdrawn until its batch is sent to a leader. Then it never runs."""

from tests.unit.replica.cluster import Cluster


def without_a_leader() -> Cluster:
    cluster = Cluster()
    for node_id in (1, 2):
        cluster.crash(node_id)
    cluster.until(lambda: cluster.nodes[3].core.leader == 0)
    return cluster


def test_a_withdrawn_write_never_runs_and_gets_no_answer() -> None:
    cluster = without_a_leader()
    node = cluster.nodes[3]
    for client in ("gives up", "waits"):
        assert cluster.submit(3, client, ["INCR k"]) is None
        cluster.advance(100)  # Each command is in its own batch.
    before = node.replica.status().in_flight_bytes

    assert node.replica.withdraw("gives up")
    assert not node.replica.withdraw("gives up")

    assert before - node.replica.status().in_flight_bytes == 100
    cluster.restart(1)
    cluster.until(lambda: bool(node.replies("waits")))
    assert node.replies("waits") == [1]
    assert node.replies("gives up") == []


def test_of_several_writes_in_a_batch_the_right_one_is_withdrawn() -> None:
    cluster = without_a_leader()
    for client in ("a", "b", "c"):
        assert cluster.submit(3, client, [f"APPEND k {client}"]) is None
    assert cluster.nodes[3].replica.withdraw("b")
    cluster.restart(1)
    cluster.until(lambda: cluster.leader_id() != 0)
    assert cluster.ask(3, "GET k") == [b"ac"]


def test_a_write_that_was_sent_to_a_leader_cannot_be_withdrawn() -> None:
    cluster = Cluster()
    node = cluster.followers()[0]
    assert cluster.submit(node.id, "client", ["INCR k"]) is None
    cluster.turn(node)
    assert not node.replica.withdraw("client")
    cluster.settle()
    assert node.replies("client") == [1]


def test_the_reads_of_a_withdrawn_bundle_do_not_run_and_other_reads_keep_their_positions() -> None:
    cluster = without_a_leader()
    node = cluster.nodes[3]
    assert cluster.submit(3, "first", ["GET k", "APPEND k a"]) is None
    assert cluster.submit(3, "gives up", ["APPEND k b", "GET k"]) is None
    assert cluster.submit(3, "last", ["APPEND k c", "GET k"]) is None
    assert node.replica.withdraw("gives up")
    cluster.restart(1)
    cluster.until(lambda: bool(node.replies("last")))
    assert node.replies("first") == [None, 1]
    assert node.replies("last") == [2, b"ac"]
    assert node.replies("gives up") == []
