"""The rule of `vouching.py` keeps the properties of Figure 3, and none of its conditions can go."""

from contextlib import suppress
from unittest.mock import patch

import pytest

from tests.conformance import model, vouching
from tests.conformance.log import Configuration, Entry
from tests.conformance.model import NotAllowed, Role
from tests.conformance.test_model import Cluster, Servers


class VouchingCluster(Cluster):
    """Leaders vouch and followers commit whenever the rule allows it. Notices may be of any age."""

    def __init__(self, seed):
        super().__init__(seed)
        self.notices = {name: [] for name in self.servers}
        self.own_commits = 0

    def work(self, server):
        super().work(server)
        for follower in self.servers.keys() - {server.name}:
            with suppress(NotAllowed):
                index = self.random.randint(server.commit_index, server.log.last_index)
                self.notices[follower].append(vouching.vouch(server, follower, index))

    def answer(self, server, to, reply):
        """Try it before and after the write."""
        self.commit(server)
        if self.random.random() < 0.9:
            super().answer(server, to, reply)
            self.commit(server)

    def commit(self, server):
        for notice in self.notices[server.name][-5:] if server.role is Role.FOLLOWER else ():
            for index in range(server.commit_index + 1, server.log.last_index + 1):
                with suppress(NotAllowed):
                    vouching.commit(server, notice, index)
                    self.own_commits += 1


@pytest.mark.parametrize("first", [0, *[pytest.param(n, marks=pytest.mark.slow) for n in (10, 20)]])
def test_random_steps_keep_the_properties_of_figure_3(first):
    clusters = [VouchingCluster(seed) for seed in range(first, first + 10)]
    for cluster in clusters:
        for _ in range(2_000):
            cluster.step()
    assert sum(cluster.own_commits for cluster in clusters) > 20


def commit_at_2(cluster, index):
    """Let server 1 vouch for an entry, and server 2 commit it."""
    vouching.commit(cluster.servers[2], vouching.vouch(cluster.servers[1], 2, index), index)


def leader_has_not_synced():
    cluster = Servers(3)
    leader = cluster.elect(1, [3])
    model.client_request(leader, Entry(1, "lost"))
    model.handle_append_entries(cluster.servers[2], model.append_entries(leader, 0, 1))
    model.flush(cluster.servers[2])
    commit_at_2(cluster, 1)
    model.restart(leader)
    return cluster.elect(3, [1]), 1


def follower_has_not_synced():
    cluster = Servers(3)
    leader = cluster.elect(1, [3])
    model.client_request(leader, Entry(1, "lost"))
    model.flush(leader)
    model.handle_append_entries(cluster.servers[2], model.append_entries(leader, 0, 1))
    commit_at_2(cluster, 1)
    model.restart(cluster.servers[2])
    return cluster.elect(3, [2]), 1


def entry_of_an_earlier_term():
    cluster = Servers(3)
    model.client_request(cluster.elect(1, [2]), Entry(1, "lost"))
    model.flush(cluster.servers[1])
    model.client_request(cluster.elect(3, [2]), Entry(2, "wins"))
    model.flush(cluster.servers[3])
    cluster.replicate(cluster.elect(1, [2]), [2])
    commit_at_2(cluster, 1)
    return cluster.elect(3, [2]), 1


def five_voters():
    cluster = Servers(5)
    leader = cluster.elect(1, [2, 3])
    model.client_request(leader, Entry(1, "lost"))
    cluster.replicate(leader, [2])
    commit_at_2(cluster, 1)
    return cluster.elect(5, [3, 4]), 1


def joint_configuration():
    """Servers 1 and 2 are a quorum of the new voters only."""
    cluster = Servers(5)
    leader = cluster.elect(1, [2, 3])
    model.client_request(leader, Entry(1, "no-op"))
    cluster.replicate(leader, [2, 3, 4, 5])
    model.advance_commit_index(leader, 1)
    joint = Configuration(frozenset({1, 2, 3}), frozenset(range(1, 6)))
    model.client_request(leader, Entry(1, "lost", joint))
    cluster.replicate(leader, [2])
    commit_at_2(cluster, 2)
    return cluster.elect(5, [3, 4]), 2


@pytest.mark.parametrize(
    ("scenario", "refusal"),
    [
        (leader_has_not_synced, "not on the leader's disk"),
        (follower_has_not_synced, "not on the follower's disk"),
        (entry_of_an_earlier_term, "Figure 8"),
        (five_voters, "no quorum"),
        (joint_configuration, "members are changing"),
    ],
)
def test_without_a_condition_the_next_leader_lacks_a_committed_entry(scenario, refusal):
    with pytest.raises(NotAllowed, match=refusal):
        scenario()
    with patch.object(vouching, "require"):
        successor, index = scenario()
    assert not successor.log.has(index, 1)
