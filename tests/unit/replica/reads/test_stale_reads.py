"""Stale reads are answered from the local state if it is recent enough."""

import pytest

from respraft.engine.long import sliced_reads
from respraft.raft.message import ReadIndexRequest
from respraft.replica.answer import Refusal
from respraft.replica.bundle import Bundle
from respraft.replica.reads.catch_up import WAIT_MS_MAX
from respraft.resp.replies import EncodedParts
from tests.unit.replica.cluster import Cluster, Node

MAX_STALE_MS = 5_000


def ask_stale(cluster: Cluster, node: Node, line: str, *, settle: bool = True) -> object:
    client = object()
    bundle = Bundle(client, 0, [], [(0, line.encode().split())], 10, stale=True)
    assert node.replica.submit(bundle) is None
    if settle:
        cluster.settle()
    return client


def fresh_cluster() -> tuple[Cluster, Node]:
    """Return a cluster, and a follower that has just passed a barrier."""
    cluster = Cluster()
    follower = cluster.followers()[0]
    cluster.ask(follower.id, "SET k old")
    assert cluster.ask(follower.id, "GET k") == [b"old"]
    return cluster, follower


def cut_off(cluster: Cluster, node: Node) -> None:
    cluster.lose = lambda sent: node.id in (sent.to, sent.sender)


def test_without_a_passed_barrier_a_stale_read_waits_for_one() -> None:
    cluster = Cluster()
    follower = cluster.followers()[0]
    cluster.ask(cluster.leader_id(), "SET k v")
    client = ask_stale(cluster, follower, "GET k", settle=False)
    cluster.turn(follower)
    assert follower.replies(client) == []
    assert [type(sent.message) for sent in cluster.wire] == [ReadIndexRequest]
    cluster.settle()
    assert follower.replies(client) == [b"v"]
    assert follower.replica.counters.reads_stale == 0


def test_a_stale_read_is_answered_at_once_without_a_message() -> None:
    cluster, follower = fresh_cluster()
    client = ask_stale(cluster, follower, "GET k", settle=False)
    cluster.turn(follower)
    assert follower.replies(client) == [b"old"]
    assert not cluster.wire
    assert follower.replica.counters.reads_stale == 1


@pytest.mark.parametrize(("age_ms", "answered"), [(MAX_STALE_MS - 20, True), (MAX_STALE_MS + 20, False)])
def test_a_node_without_connections_answers_stale_reads_until_its_state_is_too_old(
    age_ms: int, answered: bool
) -> None:
    cluster, follower = fresh_cluster()
    cut_off(cluster, follower)
    cluster.advance(age_ms)
    client = ask_stale(cluster, follower, "GET k")
    assert follower.replies(client) == ([b"old"] if answered else [])
    cluster.advance(3_000)
    assert follower.replies(client) == [b"old" if answered else Refusal.NO_LEADER]


def test_the_age_of_the_state_counts_from_the_request_and_not_from_the_answer() -> None:
    cluster, follower = fresh_cluster()
    cluster.now_ms += 2 * MAX_STALE_MS
    client = object()
    cluster.submit(follower.id, client, ["GET k"])
    cluster.turn(follower)
    held = list(cluster.wire)
    cluster.wire.clear()
    cluster.now_ms += 400  # The answer is on its way, or both nodes were stopped.
    cluster.wire += held
    cluster.settle()
    assert follower.replies(client) == [b"old"]
    cluster.now_ms += MAX_STALE_MS - 410
    in_time = ask_stale(cluster, follower, "GET k", settle=False)
    cluster.turn(follower)
    assert follower.replies(in_time) == [b"old"]
    cluster.wire.clear()
    cluster.now_ms += 20
    late = ask_stale(cluster, follower, "GET k", settle=False)
    cluster.turn(follower)
    assert follower.replies(late) == []


def test_stale_reads_cause_a_new_barrier_before_the_state_is_too_old() -> None:
    cluster, follower = fresh_cluster()
    asked = follower.replica.counters.barriers_asked
    cluster.ask(cluster.leader_id(), "SET k new")
    cluster.advance(20)  # The follower learns of the commit.
    for _ in range(100):
        client = ask_stale(cluster, follower, "GET k")
        assert follower.replies(client) == [b"new"]
        cluster.advance(100)
    assert follower.replica.counters.reads_stale == 100, "none of them had to wait"
    assert 3 <= follower.replica.counters.barriers_asked - asked <= 4, "one for each half of the limit"


def test_a_lost_request_for_this_barrier_is_repeated() -> None:
    cluster, follower = fresh_cluster()
    cut_off(cluster, follower)
    cluster.advance(MAX_STALE_MS / 2 + 10)
    ask_stale(cluster, follower, "GET k")
    cluster.advance(1_500)
    cluster.lose = lambda sent: False
    cluster.until(lambda: follower.core.leader != 0)
    cluster.advance(500)
    client = ask_stale(cluster, follower, "GET k")
    assert follower.replies(client) == [b"old"]
    cluster.settle()
    cut_off(cluster, follower)
    cluster.advance(MAX_STALE_MS - 1_000)
    late = ask_stale(cluster, follower, "GET k")
    assert follower.replies(late) == [b"old"], "it was fresh again"


def test_a_stale_read_of_an_expired_key_uses_the_time_of_the_last_applied_entry() -> None:
    """A later time would need a leader."""
    cluster, follower = fresh_cluster()
    cluster.ask(follower.id, "SET k v PX 100")
    cluster.ask(follower.id, "GET k")
    cut_off(cluster, follower)
    cluster.advance(500)
    client = ask_stale(cluster, follower, "GET k")
    assert follower.replies(client) == [b"v"]


def test_a_stale_read_sees_earlier_writes_of_its_client() -> None:
    cluster, follower = fresh_cluster()
    for number in range(5):
        cluster.ask(follower.id, f"SET k {number}")
        client = ask_stale(cluster, follower, "GET k")
        assert follower.replies(client) == [b"%d" % number]


def test_a_node_follows_since_a_time_only_if_it_has_not_led_meanwhile() -> None:
    cluster, follower = fresh_cluster()
    old, began_ms = cluster.leader(), cluster.now_ms
    cluster.ask(old.id, "GET k")
    assert follower.replica.follows_since(began_ms)
    assert not old.replica.follows_since(began_ms + 1)
    cut_off(cluster, old)
    cluster.until(lambda: old.core.leader != old.id and follower.core.leader not in (0, old.id))
    cluster.advance(20)
    later_ms = cluster.now_ms
    assert not old.replica.follows_since(later_ms), "its state is that of a deposed leader"
    cluster.lose = lambda sent: False
    cluster.until(lambda: old.core.leader != 0)
    assert cluster.ask(old.id, "GET k") == [b"old"]
    assert old.replica.follows_since(later_ms)
    assert not old.replica.follows_since(began_ms)


def test_a_stale_read_that_needs_several_turns_needs_no_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sliced_reads, "SLICE_ELEMENTS", 300)
    cluster, follower = fresh_cluster()
    cluster.ask(follower.id, "SADD set " + " ".join(map(hex, range(600))), "PEXPIRE set 100")
    cut_off(cluster, follower)
    cluster.advance(200)
    long = ask_stale(cluster, follower, "SMEMBERS set", settle=False)
    behind = ask_stale(cluster, follower, "SCARD set")
    assert follower.replies(behind) == [600]
    assert [type(reply) for reply in follower.replies(long)] == [EncodedParts]


def test_the_ttl_of_a_stale_read_falls_while_nobody_writes():
    cluster, follower = fresh_cluster()
    cluster.ask(follower.id, "SET k v EX 100")
    cluster.advance(2_000)
    assert follower.replies(ask_stale(cluster, follower, "TTL k")) == [98]


@pytest.mark.parametrize("writer", [1, 2, 3])
def test_followers_with_readers_have_each_write_without_a_tick(writer):
    cluster = Cluster()
    followers = cluster.followers()
    cluster.leader().replica.leading.followers_with_readers = [each.id for each in followers]
    for each in followers:
        cluster.ask(each.id, "GET k")
    for number in range(5):
        cluster.ask(writer, f"SET k {number}")
        for each in followers:
            assert each.replies(ask_stale(cluster, each, "GET k")) == [b"%d" % number]
    assert [each.replica.counters.reads_stale for each in followers] == [5, 5]


def behind_its_disk():
    """Return a cluster, and a follower that knows of a commit which it has not written."""
    cluster, follower = fresh_cluster()
    cluster.leader().replica.leading.followers_with_readers = [each.id for each in cluster.followers()]
    follower.disk_held = True
    cluster.ask(cluster.leader_id(), "SET k new")
    return cluster, follower


def test_a_stale_read_waits_for_the_disk_but_needs_no_leader():
    cluster, follower = behind_its_disk()
    cut_off(cluster, follower)
    client = ask_stale(cluster, follower, "GET k")
    assert follower.replies(client) == []
    follower.disk_held = False
    cluster.settle()
    assert follower.replies(client) == [b"new"]


def test_a_slow_disk_delays_only_the_first_stale_read():
    cluster, follower = behind_its_disk()
    client = ask_stale(cluster, follower, "GET k")
    cluster.advance(WAIT_MS_MAX + 10)
    assert follower.replies(client) == [b"old"]
    assert follower.replies(ask_stale(cluster, follower, "GET k")) == [b"old"]
