"""Time comes from the log, so all nodes agree on which keys have expired."""

from respraft.engine.state_machine import EXPIRED_KEYS_MAX
from respraft.replica.bundle import Bundle
from respraft.replica.payload import KIND_TIME, parse_header
from respraft.resp.replies import OK
from tests.unit.replica.cluster import Cluster, Node

DAY_MS = 24 * 60 * 60 * 1000


def time_entries(node: Node) -> int:
    return sum(
        1
        for e in node.core.log.iterate(1)
        if e.payload and not e.kind and parse_header(e.payload)[0] == KIND_TIME
    )


def test_the_logs_time_never_decreases_and_is_the_same_on_every_node() -> None:
    cluster = Cluster()
    for step in range(20):
        cluster.ask(1 + step % 3, "INCR n")
        cluster.advance(50)
    stamps = [[e.time_ms for e in node.core.log.iterate(1)] for node in cluster.live()]
    assert stamps[0] == sorted(stamps[0])
    assert stamps[0] == stamps[1] == stamps[2]


def test_a_key_is_expired_exactly_when_the_logs_time_has_reached_its_expire_time() -> None:
    cluster = Cluster()
    assert cluster.ask(1, "SET k v PX 200") == [OK]
    cluster.advance(190)
    assert [cluster.ask(i, "GET k") for i in (1, 2, 3)] == [[b"v"]] * 3
    cluster.advance(10)
    assert [cluster.ask(i, "GET k") for i in (1, 2, 3)] == [[None]] * 3


def test_the_wall_clock_of_a_node_does_not_influence_ttl() -> None:
    cluster = Cluster()
    ahead, behind = cluster.followers()
    cluster.ask(ahead.id, f"SET k v PX {2 * DAY_MS}", "SET soon v PX 50000")
    cluster.advance(1000)
    ahead.wall_offset_ms, behind.wall_offset_ms = DAY_MS, -DAY_MS
    for node in cluster.live():
        assert cluster.ask(node.id, "PTTL k") == [2 * DAY_MS - 1000]
        assert cluster.ask(node.id, "PTTL soon") == [49_000]
    assert ahead.replica.counters.reads_at_entry == 0


def test_a_read_of_an_expired_key_needs_a_log_entry_if_no_applied_entry_is_as_late() -> None:
    cluster = Cluster()
    follower = cluster.followers()[0]
    cluster.ask(follower.id, "SET k v PX 200", "SET other w")
    last = follower.core.last_index
    cluster.now_ms += 300
    assert cluster.ask(follower.id, "GET k") == [None]
    assert follower.core.last_index == last + 1
    assert cluster.ask(follower.id, "GET other") == [b"w"]
    assert follower.core.last_index == last + 1
    assert follower.replica.counters.reads_at_entry == 1


def test_after_one_node_has_answered_nil_no_node_returns_the_value() -> None:
    cluster = Cluster()
    fast, slow = cluster.followers()
    fast.wall_offset_ms, slow.wall_offset_ms = 2000, -2000
    cluster.ask(fast.id, "SET k v PX 200")
    seen_nil = False
    for _ in range(60):
        cluster.advance(10)
        for node in cluster.live():
            (reply,) = cluster.ask(node.id, "GET k")
            assert reply is None or not seen_nil
            seen_nil = seen_nil or reply is None
    assert seen_nil


def test_a_leader_without_commands_appends_one_entry_for_an_expired_key() -> None:
    cluster = Cluster()
    cluster.ask(1, "SET k v PX 200")
    cluster.advance(190)
    assert time_entries(cluster.leader()) == 0
    cluster.advance(20)
    assert time_entries(cluster.leader()) == 1
    assert {node.machine.next_upkeep() for node in cluster.live()} == {None}
    cluster.advance(1000)
    assert time_entries(cluster.leader()) == 1


def test_expired_keys_are_removed_in_steps_of_limited_size() -> None:
    cluster = Cluster()
    leader = cluster.leader()
    writes = [[b"SET", b"k%d" % i, b"v", b"PX", b"100"] for i in range(1000)]
    leader.replica.submit(Bundle("c", 0, writes, [], 1000))
    cluster.settle()
    assert cluster.ask(1, "DBSIZE") == [1000]
    cluster.advance(110)
    assert leader.machine.sizes() == {}, "no step waits for a tick"
    assert time_entries(leader) == 1000 // EXPIRED_KEYS_MAX


def test_the_logs_time_does_not_jump_at_a_new_leader() -> None:
    """The clocks are 2 s apart, so the new leader has another median. Keys must not expire earlier or
    later."""
    cluster = Cluster()
    first, second = cluster.followers()
    first.wall_offset_ms, second.wall_offset_ms = 2000, 4000
    cluster.advance(500)
    cluster.ask(1, "SET k v PX 3000")
    begin = cluster.now_ms
    cluster.crash(cluster.leader_id())
    cluster.until(lambda: cluster.leader_id() != 0)
    node = cluster.leader()
    while cluster.now_ms < begin + 2900:
        assert cluster.ask(node.id, "GET k") == [b"v"]
        cluster.advance(50)
    cluster.advance(250)
    assert cluster.ask(node.id, "GET k") == [None]


def test_a_ttl_gives_the_same_expire_time_at_every_replay() -> None:
    cluster = Cluster()
    cluster.ask(1, "SET a v PX 100000", "SET b v EX 50")
    digest = cluster.leader().machine.digest()
    victim = cluster.followers()[0]
    cluster.crash(victim.id)  # Its state was never flushed, so the whole log is applied again.
    cluster.advance(1000)
    cluster.restart(victim.id)
    cluster.until(lambda: cluster.leader_id() != 0 and bool(victim.replica.status().session))
    cluster.ask(victim.id, "GET a")
    assert victim.machine.meta(b"applied") == cluster.leader().machine.meta(b"applied")
    assert victim.machine.digest() == cluster.leader().machine.digest() != digest
