"""When followers give up a silent leader (`raft/silence.py`). Time is simulated."""

from dataclasses import replace
from math import inf

import pytest

from respraft.config import RaftConfig
from respraft.raft.message import NOBODY, AppendRequest
from respraft.raft.ready import Role
from respraft.raft.silence import CALM_MS, LARGE_LASTS_MS, Silence
from tests.unit.replica.cluster import Cluster


class Servers(Cluster):
    """Only the nodes in `fixed` have timers that a user has set."""

    def __init__(self, size=3, *, fixed=(), level=7, **options):
        self.fixed = fixed
        super().__init__(size, level=level, **options)
        self.advance(1500)

    def config(self, node_id):
        return replace(super().config(node_id), automatic_timers=node_id not in self.fixed)

    def cut(self, node):
        self.lose = lambda sent: node.id in (sent.to, sent.sender)

    def heal(self):
        self.lose = lambda sent: False
        self.advance(1000)

    def stall(self, ms):
        """Let the leader hang for a while. Return the number of elections."""
        leader, term = self.leader(), self.leader().core.term
        leader.up = False
        self.advance(ms)
        leader.up = True
        self.heal()
        return self.leader().core.term - term

    def time_until(self, condition):
        began_ms = self.now_ms
        self.until(condition)
        return self.now_ms - began_ms

    def failover_ms(self):
        """Cut the leader off for some seconds. Return how long there was no other one."""
        followers = self.followers()
        self.cut(self.leader())
        took_ms = self.time_until(lambda: any(each.core.role is Role.LEADER for each in followers))
        self.advance(2000)
        self.heal()
        return took_ms


@pytest.mark.parametrize("size", [3, 5])
def test_each_of_many_faults_takes_one_quick_election(size):
    cluster = Servers(size)
    for _ in range(20):
        term = cluster.leader().core.term
        assert 140 <= cluster.failover_ms() <= 270
        assert cluster.leader().core.term == term + 1


@pytest.mark.parametrize("seed", range(10))
def test_the_follower_with_the_longer_log_wins_as_quickly(seed):
    cluster = Servers(seed=seed)
    behind, ahead = cluster.followers()
    cluster.lose = lambda sent: sent.to == behind.id and isinstance(sent.message, AppendRequest)
    cluster.ask(cluster.leader_id(), "SET k v")
    assert cluster.failover_ms() <= 270
    assert cluster.leader() is ahead


@pytest.mark.parametrize("options", [{"fixed": (1, 2, 3)}, {"fixed": (1,)}, {"fixed": (2, 3)}])
def test_timers_that_are_set_keep_the_election_timeout(options):
    cluster = Servers(**options)
    assert cluster.leader_id() == 1
    assert cluster.stall(390) == 0
    assert cluster.failover_ms() >= 400


def test_a_follower_that_is_cut_off_soon_knows_no_leader_and_disturbs_nobody():
    cluster = Servers()
    follower, term = cluster.followers()[0], cluster.leader().core.term
    cluster.cut(follower)
    assert cluster.time_until(lambda: follower.replica.leader == NOBODY) <= 200
    cluster.advance(2000)
    cluster.heal()
    assert cluster.leader().core.term == term


def test_a_leader_steps_down_only_after_the_election_timeout():
    cluster = Servers()
    leader = cluster.leader()
    cluster.cut(leader)
    assert cluster.time_until(lambda: leader.core.role is not Role.LEADER) >= 440


def test_a_promise_for_a_lease_outlasts_the_silence_timeout():
    assert Servers(raft=RaftConfig(read_mode="lease", lease_ms=500)).failover_ms() >= 440


@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize("stalls_ms", [[300] * 8, [550] * 8, [240, 580, 300, 580]])
def test_repeated_stalls_cause_at_most_two_elections(size, stalls_ms):
    cluster = Servers(size)
    assert 1 <= sum(map(cluster.stall, stalls_ms)) <= 2


def test_late_heartbeats_prevent_the_first_false_alarm():
    assert not any(map(Servers().stall, range(100, 580, 20)))


def test_false_alarms_lengthen_a_failover_within_a_limit_and_for_a_while():
    cluster = Servers()
    assert all(map(cluster.stall, [800] * 5))
    assert 590 <= cluster.failover_ms() <= 720
    cluster.advance(CALM_MS + 90_000)
    assert cluster.failover_ms() <= 270


def test_a_node_that_stalls_while_it_recovers_from_a_fault_does_not_lengthen_the_timeout():
    cluster = Servers()
    returned = cluster.leader()
    cluster.failover_ms()
    returned.up = False
    cluster.advance(500)
    returned.up = True
    cluster.heal()
    assert cluster.failover_ms() <= 270


def test_a_large_entry_lengthens_the_timeout_for_a_while():
    cluster = Servers()
    cluster.ask(cluster.leader_id(), [b"SET", b"k", bytes(16 << 20)])
    cluster.advance(100)
    assert cluster.failover_ms() >= 390
    cluster.advance(LARGE_LASTS_MS)
    assert cluster.failover_ms() <= 270


def test_the_timeout_grows_with_the_round_trip_until_the_election_timeout_counts():
    silence = Silence(RaftConfig())
    silence.is_on = True
    assert [silence.offer_ms(each, 0.0) for each in (0.0, 60.0, 150.0, inf)] == [200, 320, 0, 0]
