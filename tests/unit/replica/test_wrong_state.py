"""A node whose state differs from that of the others: it serves nobody, and goes over to another state."""

from respraft.engine.budget import TURN_BYTES_MAX
from respraft.keyspace.rows.record import RECORDS
from respraft.raft.message import Index
from respraft.replica.answer import Refusal
from respraft.replica.bundle import Bundle
from respraft.resp.replies import OK
from tests.unit.replica.cluster import Cluster, Node


def with_wrong_state(cluster: Cluster) -> Node:
    """Return a follower on whose disk one row has changed."""
    cluster.ask(cluster.leader_id(), "SET key right", "SET other 1")
    cluster.advance(50)
    follower = cluster.followers()[0]
    follower.machine.flush()
    ((row, value),) = (
        pair for pair in follower.state.iterate(RECORDS, RECORDS + b"\xff") if pair[0].endswith(b"key")
    )
    cluster.crash(follower.id)
    follower.state.write({row: value.replace(b"right", b"wrong")})
    follower.state.flush()
    cluster.restart(follower.id)
    cluster.advance(500)
    assert cluster.ask(follower.id, "GET key") == [b"wrong"]
    return follower


def replace_state(cluster: Cluster, node: Node) -> bool:
    """Send a node the state of the leader."""
    needed = cluster.install(node, cluster.take_snapshot(cluster.leader(), node.id))
    cluster.settle()
    return needed


def test_a_node_goes_over_to_the_state_of_another_node_and_keeps_its_log() -> None:
    cluster = Cluster()
    node = with_wrong_state(cluster)
    node.replica.give_up_state()
    first_index = node.core.log.first_index
    assert cluster.ask(node.id, "GET key") == [Refusal.LOADING]
    assert replace_state(cluster, node)
    assert cluster.ask(node.id, "GET key", "SET key new", "GET key") == [b"right", OK, b"new"]
    cluster.advance(50)
    assert len({each.machine.digest() for each in cluster.live()}) == 1
    assert node.core.log.first_index == first_index
    assert node.log.state_number() == 2
    cluster.crash(node.id)
    cluster.restart(node.id)
    cluster.advance(500)
    assert cluster.ask(node.id, "GET key") == [b"new"]


def test_a_node_with_a_wrong_state_takes_log_entries_but_does_not_apply_them() -> None:
    cluster = Cluster()
    node = with_wrong_state(cluster)
    node.replica.give_up_state()
    applied_index = node.replica.applied_index
    other = next(each for each in cluster.followers() if each is not node)
    cluster.crash(other.id)
    assert cluster.ask(cluster.leader_id(), "SET key new") == [OK], "two of three nodes are a majority"
    cluster.advance(50)
    assert node.replica.applied_index == applied_index < node.core.commit_index
    assert replace_state(cluster, node)
    assert cluster.ask(node.id, "GET key") == [b"new"]


def test_a_wrong_state_is_not_flushed_for_its_full_write_buffer() -> None:
    cluster = Cluster()
    wrong, right = with_wrong_state(cluster), cluster.leader()
    wrong.replica.give_up_state()
    for node in (wrong, right):
        node.flush_held = True
        node.buffer_is_full = True
    cluster.advance(50)
    assert wrong.flush is None and right.flush is not None


def test_a_state_that_is_older_than_the_wrong_one_is_not_used() -> None:
    cluster = Cluster()
    node = with_wrong_state(cluster)
    old = cluster.take_snapshot(cluster.leader(), node.id)
    cluster.ask(node.id, "SET key new")
    node.replica.give_up_state()
    assert not cluster.install(node, old)
    assert replace_state(cluster, node)
    assert cluster.ask(node.id, "GET key") == [b"new"]


def test_a_client_of_a_batch_in_the_snapshot_is_told_that_the_reply_is_lost() -> None:
    cluster = Cluster()
    node = with_wrong_state(cluster)
    cluster.submit(node.id, "writer", ["INCR other"])
    cluster.turn(node)
    node.replica.give_up_state()
    cluster.settle()
    assert replace_state(cluster, node)
    assert node.replies("writer") == [Refusal.REPLY_LOST]
    assert cluster.ask(node.id, "GET other") == [b"2"]


def test_all_nodes_compare_their_states_after_the_same_entry() -> None:
    cluster = Cluster()
    seen: list[tuple[Index, bytes]] = []
    for node in cluster.live():

        def note(index: Index, low: bytes, node: Node = node) -> None:
            seen.append((index, low + node.machine.digest()))

        node.replica.snapshots.compare(note)
    for number in range(3):
        cluster.submit(1, f"before {number}", ["INCR counter"])
        cluster.leader().replica.snapshots.propose_comparison(b"k" * number)
        cluster.submit(2, f"after {number}", ["INCR counter"])
    cluster.settle()
    cluster.advance(50)
    assert len(seen) == 9
    assert len(set(seen)) == 3, "three entries, and one state after each of them"


def test_reads_that_wait_for_the_next_turn_are_refused_and_cause_no_more_turns() -> None:
    cluster = Cluster()
    node = cluster.leader()
    cluster.ask(node.id, f"SET key {'x' * TURN_BYTES_MAX}")
    cluster.ask(node.id, "GET other")  # Stale reads can run at once after this.
    for client in ("first", "second"):
        bundle = Bundle(client, 0, [], [(0, [b"GET", b"key"])], 100, stale=True)
        assert node.replica.submit(bundle) is None
    cluster.turn(node)
    assert len(node.replies("first")) == 1
    assert not node.replies("second")
    node.replica.give_up_state()
    cluster.turn(node)
    assert node.replies("second") == [Refusal.LOADING]
    assert not cluster.turn(node)
