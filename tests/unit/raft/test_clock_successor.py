"""The log's time over two changes of leadership. The simulator found these cases."""

import pytest

from respraft.raft.clock import SPEED_MIN, LogClock
from respraft.raft.message import NO_TIME, HeardTime, VoteRequest
from tests.unit.raft.cluster import Cluster

WALL = 1_700_000_000_000


def test_a_follower_continues_its_leaders_time_even_if_it_knew_a_later_one() -> None:
    clock = LogClock()
    clock.observe(1_000.0, WALL)
    clock.enter_term(1)
    clock.follow(WALL)  # The first leader.
    clock.observe(1_900.0, WALL + 900)
    clock.follow(WALL + 900)  # Its last heartbeat.
    clock.observe(2_000.0, WALL + 1_000)
    clock.enter_term(2)
    clock.follow(WALL + 100)  # The second leader is behind, because it was paused.
    clock.follow(WALL + 50)  # Late message of this leader.
    clock.observe(2_500.0, WALL + 1_500)
    clock.enter_term(3)
    clock.lead(last_time_ms=WALL + 200)
    assert clock.now_ms() == WALL + 600, "the second leader's time goes on"


def test_the_old_leaders_time_goes_on_until_the_new_leader_is_heard() -> None:
    clock = LogClock()
    clock.observe(1_000.0, WALL)
    clock.follow(WALL - 5_000)
    clock.enter_term(4)
    clock.observe(2_000.0, WALL + 1_000)
    assert clock.now_ms() == WALL - 4_000


def test_a_restarted_leader_continues_the_time_that_its_voters_know() -> None:
    cluster = Cluster(3)
    for node_id, skew_ms in ((1, 5_000), (2, 0), (3, 9_000)):
        cluster[node_id].wall_skew_ms = skew_ms
    cluster.elect(1)
    cluster.pass_ticks(20)
    time_ms = cluster[1].node.clock.now_ms()
    cluster[3].crash()
    cluster[3].start()
    cluster.isolate(1)
    cluster.time_ms += 1_000
    cluster[2].tick(50)  # Voter 2 no longer protects the leader.
    cluster.elect(3)
    assert abs(cluster[3].node.clock.now_ms() - (time_ms + 1_000)) <= 20, "voter 2 knows the log's time"


def test_a_time_from_a_newer_term_is_better_than_a_higher_estimate() -> None:
    clock = LogClock()
    clock.observe(10_000.0, WALL)
    clock.enter_term(7)
    clock.learn(HeardTime(term=5, said_ms=WALL - 4_000, ago_ms=100))
    clock.learn(HeardTime(term=4, said_ms=WALL + 9_000, ago_ms=900))
    clock.learn(HeardTime(term=5, said_ms=WALL - 4_200, ago_ms=320))  # Heard earlier, so less exact.
    clock.learn(NO_TIME)
    clock.lead(last_time_ms=0)
    assert clock.now_ms() == WALL - 3_900


def test_messages_that_waited_during_a_pause_do_not_change_the_time() -> None:
    clock = LogClock()
    clock.observe(1_000.0, WALL)
    clock.enter_term(1)
    clock.follow(WALL)
    clock.observe(2_500.0, WALL + 1_500)  # A pause, during which another leader was elected and died.
    clock.resume()
    clock.enter_term(2)
    clock.follow(WALL + 300)  # This is 1200 ms old, but the node cannot know that.
    clock.follow_entry(WALL + 310)
    assert clock.heard() == HeardTime(term=1, said_ms=WALL, ago_ms=1_500)
    clock.tick()
    clock.follow(WALL + 1_500)
    assert clock.heard() == HeardTime(term=2, said_ms=WALL + 1_500, ago_ms=0)


@pytest.mark.parametrize(("ahead_ms", "begins_ms"), [(0, 5_000), (900, 5_000), (3_600_000, 0)])
def test_a_late_vote_is_no_late_clock_unless_the_clocks_disagree(ahead_ms: int, begins_ms: int) -> None:
    """A leader that began 5 s behind would not know it, and the next one would take that from each TTL."""
    clock = LogClock()
    clock.observe(0.0, WALL + ahead_ms)
    clock.forget_voters()
    clock.keep_voters([1, 2, 3])
    clock.observe(5_000.0, WALL + ahead_ms + 5_000)
    clock.hear_vote(2, WALL)
    clock.lead(last_time_ms=0)
    assert clock.now_ms() == WALL + begins_ms


def test_a_vote_that_waited_during_a_pause_does_not_replace_what_the_node_knows() -> None:
    clock = LogClock()
    clock.observe(1_000.0, WALL)
    clock.enter_term(3)
    clock.follow(WALL)
    clock.enter_term(4)
    clock.observe(2_500.0, WALL + 1_500)
    clock.resume()
    clock.learn(HeardTime(term=3, said_ms=WALL + 20, ago_ms=100))  # This was true 1300 ms ago.
    clock.lead(last_time_ms=0)
    assert clock.now_ms() == WALL + 1_500


def test_a_former_leader_reports_its_own_time_with_its_own_term() -> None:
    clock = LogClock()
    clock.observe(1_000.0, WALL)
    clock.enter_term(3)
    clock.lead(last_time_ms=WALL + 50)
    clock.enter_term(4)
    clock.step_down()
    clock.observe(1_200.0, WALL + 200)
    assert clock.heard() == HeardTime(term=3, said_ms=WALL + 50, ago_ms=200)


def test_a_voter_that_has_heard_no_leader_sends_no_time() -> None:
    cluster = Cluster(3)
    voter = cluster[2]
    voter.receive(VoteRequest(1, 2, 1, 1, False))
    assert voter.write is not None
    ((_, response),) = voter.write.messages
    assert response.granted and response.log_time == NO_TIME  # type: ignore[union-attr]


def following(*, is_steady: bool = True) -> LogClock:
    clock = LogClock()
    clock.is_steady = is_steady
    clock.enter_term(1)
    clock.follow(WALL)
    return clock


@pytest.mark.parametrize("stall_ms", [3_000, 3_600_000])
@pytest.mark.parametrize("take", [LogClock.follow, LogClock.follow_entry])
def test_messages_that_a_link_has_held_hardly_set_the_time_back(take, stall_ms: int) -> None:
    clock = following()
    clock.observe(float(stall_ms), WALL + stall_ms)
    for sent_ms in range(50, 1_000, 50):
        take(clock, WALL + sent_ms)
    assert clock.now_ms() == pytest.approx(WALL + stall_ms, abs=15)


@pytest.mark.parametrize("order", [1, -1])
def test_a_voter_whose_only_heartbeat_was_late_hardly_sets_the_time_back(order: int) -> None:
    clock = LogClock()
    clock.is_steady = True
    for known in [HeardTime(1, WALL, 3_000), HeardTime(1, WALL + 50, 100)][::order]:
        clock.learn(known)
    assert clock.now_ms() == pytest.approx(WALL + 3_000, abs=15)


@pytest.mark.parametrize("every_ms", [0.2, 50.0])
@pytest.mark.parametrize(("speed", "is_steady"), [(0.9, True), (SPEED_MIN, False)])
def test_a_follower_does_not_run_ahead_of_a_slower_leader(speed, is_steady, every_ms) -> None:
    clock = following(is_steady=is_steady)
    for beat in range(5_000):
        clock.observe(beat * every_ms, WALL)
        clock.follow(said_ms := WALL + int(beat * every_ms * speed))
    assert clock.now_ms() == pytest.approx(said_ms, abs=2)


@pytest.mark.parametrize(("is_steady", "passed_ms"), [(False, 400), (True, 800)])
def test_a_new_leader_continues_at_the_speed_of_the_old_one(is_steady: bool, passed_ms: int) -> None:
    """Without an offset, a leader's time runs at half speed while most wall clocks are hours behind."""
    clock = following(is_steady=is_steady)
    clock.observe(800.0, WALL + 800)
    clock.enter_term(2)
    clock.keep_voters([1, 2, 3])
    for voter in (2, 3):
        clock.hear(voter, WALL - 7_200_000)
    clock.lead(last_time_ms=WALL, last_term=1)
    assert clock.now_ms() == WALL + passed_ms
