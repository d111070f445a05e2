"""Wall clocks are set: TTLs last their real duration, and absolute times follow a majority."""

import itertools

import pytest

from respraft.compat import FEATURE_LEVEL
from respraft.raft.clock import PATIENCE_MS
from respraft.raft.message import HeartbeatResponse
from respraft.replica.payload import KIND_OFFSET
from respraft.replica.wall_offset import STAMP_MS
from respraft.worker.interface import TaskState
from tests.unit.replica.cluster import WALL_MS, Cluster

HOUR_MS = 3_600_000
STEPS = [HOUR_MS, -HOUR_MS, 1500, -1500, -WALL_MS + HOUR_MS]
FOLLOW_MS = 500
TIME = [b"EVAL", b"local t = redis.call('TIME') return t[1] * 1000 + t[2] / 1000", b"0"]


def current(size=3, **options):
    cluster = Cluster(size, level=FEATURE_LEVEL, **options)
    cluster.advance(100)
    return cluster


def step(cluster, by_ms, nodes=None):
    for node in cluster.nodes.values() if nodes is None else nodes:
        node.wall_offset_ms += by_ms


def wall_ms(cluster, ahead_ms=0):
    return WALL_MS + int(cluster.now_ms) + ahead_ms


def near(ms, within=30):
    return pytest.approx(ms, abs=within)


def offset_entries(cluster):
    entries = cluster.leader().core.log.iterate(1)
    return sum(not entry.kind and entry.payload[:1] == bytes([KIND_OFFSET]) for entry in entries)


def restart_all(cluster, *, down_ms=0, by_ms=0, nodes=None, up=None):
    for node_id in cluster.nodes:
        cluster.crash(node_id)
    cluster.now_ms += down_ms
    step(cluster, by_ms, nodes)
    for node_id in up or cluster.nodes:
        cluster.restart(node_id)
    cluster.until(lambda: all(node.replica.has_session for node in cluster.live()))


def assert_follows(cluster, ahead_ms):
    for node in cluster.live():
        now_ms = wall_ms(cluster, ahead_ms)
        assert node.replica.wall_offset.unix_ms() == near(now_ms)
        replies = cluster.ask(node.id, f"SET at v PXAT {now_ms + 600_000}", "PTTL at", "PEXPIRETIME at", TIME)
        assert replies[1:] == [near(600_000), now_ms + 600_000, near(now_ms)]


@pytest.mark.parametrize("by_ms", STEPS)
@pytest.mark.parametrize(("size", "stepping"), [(1, 1), (3, 3), (3, 2), (5, 3)])
def test_absolute_times_follow_a_majority_and_a_ttl_lasts_its_real_duration(size, stepping, by_ms):
    cluster = current(size)
    cluster.ask(1, "SET lock v PX 3000")
    end_ms = cluster.now_ms + 3000
    step(cluster, by_ms, [*cluster.followers(), cluster.leader()][:stepping])
    cluster.advance(FOLLOW_MS)
    assert_follows(cluster, by_ms)
    assert cluster.leader().replica.wall_offset.recent_step_ms() == near(by_ms)
    cluster.advance(end_ms - cluster.now_ms - 20)
    assert cluster.ask(1, "GET lock") == [b"v"]
    cluster.advance(30)
    assert cluster.ask(1, "GET lock") == [None]
    assert offset_entries(cluster) == 1


@pytest.mark.parametrize("by_ms", [HOUR_MS, -HOUR_MS])
@pytest.mark.parametrize(("size", "wrong", "down"), [(3, 1, 0), (3, 1, 1), (5, 2, 0), (5, 2, 2), (4, 2, 0)])
def test_a_minority_has_no_effect_even_if_it_leads_and_others_are_down(size, wrong, down, by_ms):
    cluster = current(size)
    for node in cluster.followers()[size - 1 - down :]:
        cluster.crash(node.id)
    step(cluster, by_ms, [cluster.leader(), *cluster.followers()][:wrong])
    cluster.advance(12_000 if down else 1000)
    assert_follows(cluster, 0)
    assert offset_entries(cluster) == 0
    assert cluster.leader().replica.status().skew_ms == near(HOUR_MS)


def test_an_error_below_a_second_leaves_expire_times_as_they_were_set():
    cluster = current()
    at_ms = wall_ms(cluster, HOUR_MS)
    cluster.ask(1, f"SET k v PXAT {at_ms}")
    step(cluster, 900)
    cluster.advance(2000)
    assert cluster.ask(1, "PEXPIRETIME k") == [at_ms]


def test_echoes_that_have_waited_do_not_count_as_late_clocks():
    cluster = current()
    cluster.advance(3000)

    def late(sent):
        message = sent.message
        if isinstance(message, HeartbeatResponse) and message.wall_ms == wall_ms(cluster):
            old = HeartbeatResponse(message.sender, message.term, message.round - 40, message.wall_ms - 2000)
            cluster.nodes[sent.to].replica.receive(sent.sender, sent.incarnation, old)
            return True
        return False

    cluster.lose = late
    cluster.advance(2000)
    assert cluster.lost
    assert offset_entries(cluster) == 0


@pytest.mark.parametrize(("late", "by_ms"), list(itertools.product([1, 2, 3], [-24 * HOUR_MS, 24 * HOUR_MS])))
def test_one_wrong_clock_at_the_first_start_has_no_effect(late, by_ms):
    cluster = Cluster(level=FEATURE_LEVEL, form=False)
    step(cluster, by_ms, [cluster.nodes[late]])
    cluster.form()
    cluster.advance(100)
    assert_follows(cluster, 0)
    assert offset_entries(cluster) == 0


@pytest.mark.parametrize("flushed", [False, True])
@pytest.mark.parametrize("by_ms", [HOUR_MS, -HOUR_MS])
def test_the_time_of_an_outage_is_counted_with_the_newest_offset(by_ms, flushed):
    cluster = current()
    step(cluster, by_ms)
    cluster.advance(FOLLOW_MS)
    cluster.ask(1, "SET k v PX 100000")
    end_ms = cluster.now_ms + 100_000
    for node in cluster.live() if flushed else ():
        cluster.compact(node)
    restart_all(cluster, down_ms=30_000)
    assert cluster.ask(1, "PTTL k") == [near(end_ms - cluster.now_ms)]
    assert_follows(cluster, by_ms)


@pytest.mark.parametrize(("wrong", "by_ms"), list(itertools.product([1, 2, 3], [HOUR_MS, -HOUR_MS])))
def test_one_wrong_clock_does_not_change_the_time_of_an_outage(wrong, by_ms):
    cluster = current()
    cluster.ask(1, "SET k v PX 100000")
    end_ms = cluster.now_ms + 100_000
    restart_all(cluster, down_ms=30_000, by_ms=by_ms, nodes=[cluster.nodes[wrong]])
    assert cluster.ask(1, "PTTL k") == [near(end_ms - cluster.now_ms)]


def test_if_the_only_voters_disagree_after_an_outage_no_lock_ends_early():
    cluster = current()
    cluster.ask(1, "SET k v PX 100000")
    begun_ms = cluster.now_ms
    restart_all(cluster, by_ms=HOUR_MS, nodes=[cluster.nodes[1]], up=[1, 2])
    assert cluster.now_ms - begun_ms > PATIENCE_MS
    assert cluster.ask(1, "PTTL k") == [near(begun_ms + 100_000 - cluster.now_ms)]


def test_clocks_that_are_set_back_during_an_outage_return_no_key_and_little_time():
    cluster = current()
    cluster.ask(1, "SET gone v PX 100", "SET k v PX 100000")
    cluster.advance(3 * STAMP_MS + 200)
    restart_all(cluster, down_ms=1000, by_ms=-HOUR_MS)
    gone, left_ms = cluster.ask(1, "GET gone", "PTTL k")
    assert gone is None
    assert left_ms == near(100_000 - 3 * STAMP_MS, 200)
    cluster.advance(FOLLOW_MS)
    assert_follows(cluster, -HOUR_MS)


def test_an_idle_cluster_without_ttls_appends_nothing():
    cluster = current()
    cluster.ask(1, "SET k v")
    last = cluster.leader().core.last_index
    cluster.advance(STAMP_MS + 100)
    assert cluster.leader().core.last_index == last


def test_the_offset_survives_a_failover_and_travels_in_a_snapshot():
    cluster = current()
    behind = cluster.followers()[0]
    cluster.crash(behind.id)
    step(cluster, HOUR_MS)
    cluster.advance(FOLLOW_MS)
    leader = cluster.leader()
    cluster.compact(leader)
    cluster.restart(behind.id)
    assert cluster.install(behind, cluster.take_snapshot(leader, behind.id))
    cluster.crash(leader.id)
    cluster.until(lambda: cluster.leader_id() and behind.replica.has_session)
    cluster.advance(FOLLOW_MS)
    assert_follows(cluster, HOUR_MS)


def test_stream_ids_follow_the_clocks_and_never_decrease():
    cluster = current()
    ids = []
    for by_ms in (0, HOUR_MS, -2 * HOUR_MS):
        step(cluster, by_ms)
        cluster.advance(FOLLOW_MS)
        ids += [tuple(map(int, each.split(b"-"))) for each in cluster.ask(1, "XADD s * f v")]
    assert ids[1][0] - ids[0][0] == near(HOUR_MS + FOLLOW_MS)
    assert ids[2] == (ids[1][0], 1)


def test_a_long_command_has_the_offset():
    cluster = current()
    step(cluster, -HOUR_MS)
    cluster.advance(FOLLOW_MS)
    now_ms = wall_ms(cluster, -HOUR_MS)
    script = b"redis.call('SET', 'k', 1) for i = 1, 1200000 do end " + TIME[1]
    cluster.submit(1, "c", [[b"EVAL", script, b"0"]])
    cluster.until(lambda: all(node.workers.tasks for node in cluster.live()))
    for node in cluster.live():
        node.workers.tasks[0].state = TaskState.DONE
    cluster.until(lambda: bool(cluster.nodes[1].replies("c")))
    assert cluster.nodes[1].replies("c") == [near(now_ms)]


def test_below_feature_level_3_the_log_gets_no_offset():
    cluster = Cluster(level=2)
    step(cluster, HOUR_MS)
    cluster.advance(1000)
    assert offset_entries(cluster) == 0
