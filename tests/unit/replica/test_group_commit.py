"""A batch waits for the clients that were just answered, as long as they come back in time."""

from respraft.replica.group_commit import HOLD_MAX_MS, HOLD_MS, HOLD_PER_CLIENT_MS, SKIP_MAX, GroupCommit
from respraft.resp.replies import OK
from tests.unit.replica.cluster import Cluster


def test_nothing_is_held_before_a_client_was_answered() -> None:
    assert not GroupCommit().holds(1, 0.0)


def test_one_client_alone_is_never_held() -> None:
    gathering = GroupCommit()
    for now_ms in range(10):
        gathering.answered(1, 0, float(now_ms))
        assert not gathering.holds(1, float(now_ms))


def test_a_batch_waits_for_the_clients_that_were_answered() -> None:
    gathering = GroupCommit()
    gathering.answered(30, 20, 100.0)
    assert gathering.holds(20, 100.0)
    assert gathering.holds(43, 100.3)
    assert not gathering.holds(44, 100.4)  # All but an eighth of fifty.
    assert not gathering.holds(20, 100.4)


def test_a_hold_ends_in_time() -> None:
    gathering = GroupCommit()
    gathering.answered(30, 20, 100.0)
    assert gathering.holds(20, 100.0 + HOLD_MS / 2)
    assert not gathering.holds(20, 100.0 + HOLD_MS)


def test_a_batch_waits_longer_for_many_clients_but_not_without_limit() -> None:
    for clients, hold_ms in ((256, 256 * HOLD_PER_CLIENT_MS), (100_000, HOLD_MAX_MS)):
        gathering = GroupCommit()
        gathering.answered(clients, 0, 100.0)
        assert gathering.holds(1, 100.0 + hold_ms - 0.1)
        assert not gathering.holds(1, 100.0 + hold_ms)
        assert hold_ms > HOLD_MS


def test_after_each_wasted_hold_more_batches_leave_at_once() -> None:
    gathering = GroupCommit()

    def held(comes: int) -> bool:
        gathering.answered(10, 0, 0.0)
        was_held = gathering.holds(1, 0.0)
        gathering.holds(comes, HOLD_MS)
        return was_held

    assert [held(1) for _ in range(12)] == [
        *[True, False],
        *[True, False, False, False],
        *[True, False, False, False, False, False],
    ]
    for _ in range(1000):
        held(1)
    assert sum(held(1) for _ in range(2 * (SKIP_MAX + 1))) == 2
    while not held(10):
        pass
    assert held(1)


def test_two_sets_of_clients_become_one() -> None:
    """Without holds, two sets of clients would alternate forever."""
    cluster = Cluster()
    leader = cluster.leader()
    for client in range(4):
        cluster.submit(leader.id, client, ["INCR n"])
    cluster.turn(leader)
    for client in range(4, 8):
        cluster.submit(leader.id, client, ["INCR n"])
    while not leader.replies(3):
        while cluster.wire:
            cluster.deliver(cluster.wire.popleft())
        for node in cluster.live():
            cluster.turn(node)
    assert leader.replica.status().outstanding == 0  # The second four are held,
    for client in range(4):
        cluster.submit(leader.id, client, ["SET k v"])  # and the first four come back.
    before = leader.core.last_index
    cluster.settle()
    assert leader.core.last_index == before + 1
    assert leader.replies(0)[1:] == [OK] and leader.replies(7) == [8]
