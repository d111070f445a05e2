"""Links stall and then deliver what they held. All clocks are right, so no TTL may end early."""

import pytest

from respraft.raft.clock import LAG_MS_MAX
from respraft.raft.message import HeartbeatRequest, VoteResponse
from respraft.raft.ready import Role
from tests.unit.replica.test_wall_offset import assert_follows, current, near, offset_entries, restart_all

TTL_MS = 600_000


def take_lock(cluster, node):
    """Return when the lock must end."""
    cluster.until(lambda: node.replica.has_session)
    end_ms = cluster.now_ms + TTL_MS
    cluster.ask(node.id, f"SET lock v PX {TTL_MS}")
    return end_ms


def assert_ends_at(cluster, end_ms, within=30):
    for node in cluster.live():
        assert cluster.ask(node.id, "INCR other", "PTTL lock")[1] == near(end_ms - cluster.now_ms, within)
        assert cluster.ask(node.id, "PTTL lock") == [near(end_ms - cluster.now_ms, within)]


def next_leader(cluster):
    def leaders():
        return [node for node in cluster.live() if node.core.role is Role.LEADER and node.core.term > term]

    term = max(node.core.log.last_term for node in cluster.live())
    cluster.until(leaders)
    return leaders()[0]


def fail_over_after_a_stall(cluster, stall_ms, *, first=""):
    """Deliver heartbeats late, and cut their sender off. Return it and its successor."""
    old = cluster.leader()
    if first == "of a term":
        cluster.lose = lambda sent: isinstance(sent.message, HeartbeatRequest)
        cluster.crash(old.id)
        cluster.restart(old.id)
        old = next_leader(cluster)
    cluster.lose = lambda sent: True
    for node in cluster.followers() if first == "after a start" else ():
        cluster.crash(node.id)
        cluster.restart(node.id)
    cluster.advance(100)
    held = [sent for sent in cluster.lost if isinstance(sent.message, HeartbeatRequest)]
    cluster.advance(stall_ms)
    cluster.wire.extend(held)
    cluster.lose = lambda sent: old.id in (sent.sender, sent.to)
    return old, next_leader(cluster)


@pytest.mark.parametrize("stall_ms", [600, 3000])
@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize("first", ["", "after a start", "of a term"])
@pytest.mark.parametrize("old_leader_stays", [False, True])
@pytest.mark.slow
def test_a_lock_that_is_taken_after_late_heartbeats_lasts_its_ttl(stall_ms, size, first, old_leader_stays):
    cluster = current(size)
    old, new = fail_over_after_a_stall(cluster, stall_ms, first=first)
    end_ms = take_lock(cluster, new)
    down = [node.id for node in cluster.live() if not (old_leader_stays and node is old)]
    for node_id in down:
        cluster.crash(node_id)
    cluster.lose = lambda sent: False
    for node_id in down[: size // 2] if old_leader_stays else down:
        cluster.restart(node_id)
    next_leader(cluster)
    cluster.advance(300)
    assert_ends_at(cluster, end_ms)
    assert_follows(cluster, 0)


def test_late_heartbeats_do_not_prolong_a_lock():
    cluster = current()
    end_ms = take_lock(cluster, cluster.leader())
    old, _ = fail_over_after_a_stall(cluster, 3000)
    cluster.crash(old.id)
    cluster.advance(300)
    assert_ends_at(cluster, end_ms)
    assert offset_entries(cluster) == 0


def test_small_lags_of_many_failovers_do_not_add_up():
    cluster = current()
    for _ in range(7):
        fail_over_after_a_stall(cluster, 60, first="after a start")
        cluster.lose = lambda sent: False
        cluster.advance(300)
        assert cluster.leader().replica.wall_offset.recent_step_ms() == 0, "nobody has set the clocks"
    end_ms = take_lock(cluster, cluster.leader())
    restart_all(cluster)
    assert_ends_at(cluster, end_ms, LAG_MS_MAX)


@pytest.mark.parametrize("pause_ms", [700, 5000, 30_000])
@pytest.mark.parametrize("size", [3, 5])
def test_votes_that_wait_for_a_paused_candidate_do_not_count_as_late_clocks(size, pause_ms):
    cluster = current(size)
    for node_id in cluster.nodes:
        cluster.crash(node_id)
    cluster.lose = lambda sent: isinstance(sent.message, VoteResponse)
    for node_id in cluster.nodes:
        cluster.restart(node_id)
    cluster.until(lambda: cluster.lost)
    cluster.now_ms += pause_ms
    cluster.lose = lambda sent: False
    cluster.wire.extend(cluster.lost)
    end_ms = take_lock(cluster, next_leader(cluster))
    restart_all(cluster)
    assert_ends_at(cluster, end_ms)
    assert offset_entries(cluster) == 0
