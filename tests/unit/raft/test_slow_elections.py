"""Elections that take longer than the election timeout, because disks or the network are slow."""

from collections.abc import Callable, Mapping

import pytest

from respraft.config import RaftConfig
from respraft.raft.backoff import CAMPAIGN_MS_MAX
from respraft.raft.message import NOBODY, NodeId, PreVoteRequest, PreVoteResponse, VoteRequest, VoteResponse
from respraft.raft.ready import LogWrite, Role
from tests.unit.raft.cluster import TICK_MS, WALL_START_MS, Cluster, Envelope, Host

TIMEOUT_MS = RaftConfig().election_timeout_ms
HOUR_MS = 3_600_000
SEEDS = range(8)


class SlowCluster(Cluster):
    """A cluster in which writes and messages take time."""

    def __init__(self, nodes: int, seed: int = 0, config: RaftConfig | None = None) -> None:
        super().__init__(nodes, seed=seed, config=config)
        self.sync_ms: Mapping[NodeId, int] = {}
        self.delay_ms = 0
        self._under_way: list[tuple[int, Envelope]] = []
        self._began: dict[NodeId, tuple[LogWrite, int]] = {}

    def slow_down(self, sync_ms: int) -> None:
        self.sync_ms = dict.fromkeys(self.hosts, sync_ms)

    def step(self) -> bool:
        self._under_way += [(self.time_ms + self.delay_ms, each) for each in self.mail]
        self.mail = []
        if self._under_way and self._under_way[0][0] <= self.time_ms:
            self.deliver(self._under_way.pop(0)[1])
            return True
        for host in self.hosts.values():
            if host.write is None:
                continue
            if host.id not in self._began or self._began[host.id][0] is not host.write:
                self._began[host.id] = host.write, self.time_ms
            if self.time_ms - self._began[host.id][1] >= self.sync_ms.get(host.id, 0):
                host.persist()
                return True
        return False

    def pass_ms(self, ms: int) -> None:
        self.pass_ticks(ms // TICK_MS)

    def wait(self, most_ms: int, condition: Callable[[], object]) -> None:
        end_ms = self.time_ms + most_ms
        while not condition():
            assert self.time_ms < end_ms, [host.node.status() for host in self.hosts.values()]
            self.pass_ticks()

    def elects(self, within_ms: int) -> Host:
        """Wait for a leader. It must commit an entry of its term, and stay."""
        self.wait(within_ms, self.leader)
        leader = self.leader()
        assert leader is not None
        term = leader.node.term
        self.pass_ms(4 * (max([TIMEOUT_MS, *self.sync_ms.values()]) + self.delay_ms))
        assert (leader.node.role, leader.node.term, leader.node.knows_commits) == (Role.LEADER, term, True)
        return leader

    def kill(self, host: Host) -> None:
        host.crash()
        for other in self.hosts.values():
            other.node.peer_gone(host.id)


@pytest.mark.parametrize("is_noticed", [False, True])
@pytest.mark.parametrize("nodes", [3, 5])
@pytest.mark.parametrize("sync_ms", [300, 700, 1500, 3000])
def test_nodes_with_slow_disks_replace_their_leader(sync_ms: int, nodes: int, is_noticed: bool) -> None:
    for seed in SEEDS:
        cluster = SlowCluster(nodes, seed)
        old = cluster.elect(1)
        cluster.slow_down(sync_ms)
        cluster.kill(old) if is_noticed else old.crash()
        cluster.elects(within_ms=4 * TIMEOUT_MS + 6 * sync_ms)


@pytest.mark.parametrize("read_mode", ["read-index", "lease"])
@pytest.mark.parametrize("nodes", [1, 2, 3, 5])
def test_nodes_that_start_on_slow_disks_elect_a_leader(nodes: int, read_mode: str) -> None:
    for seed in SEEDS:
        cluster = SlowCluster(nodes, seed, RaftConfig(read_mode=read_mode))
        cluster.slow_down(1500)
        cluster.elects(within_ms=10_000)


@pytest.mark.parametrize("nodes", [3, 5])
def test_a_fast_candidate_waits_longer_and_longer_for_a_slow_voter_that_it_needs(nodes: int) -> None:
    for seed in SEEDS:
        cluster = SlowCluster(nodes, seed)
        cluster[2].node.abstain(True)
        cluster.sync_ms = {2: 3000}
        for node_id in range(nodes // 2 + 2, nodes + 1):
            cluster[node_id].crash()
        cluster.elects(within_ms=30_000)


@pytest.mark.parametrize("nodes", [2, 3, 5])
@pytest.mark.parametrize("round_trip_ms", [600, 1200, 3000])
def test_nodes_elect_a_leader_if_a_round_trip_exceeds_the_timeout(round_trip_ms: int, nodes: int) -> None:
    for seed in SEEDS:
        cluster = SlowCluster(nodes, seed)
        cluster.delay_ms = round_trip_ms // 2
        cluster.wait(40 * round_trip_ms, lambda c=cluster: c.leader() and c.leader().node.knows_commits)
        cluster.elects(within_ms=0)


@pytest.mark.parametrize("sync_ms", [300, 700, 3000])
def test_a_transfer_on_slow_disks_elects_its_target(sync_ms: int) -> None:
    for seed in SEEDS:
        cluster = SlowCluster(3, seed)
        old = cluster.elect(1)
        cluster.slow_down(sync_ms)
        old.node.transfer_leadership(3)
        old.turn()
        cluster.wait(TIMEOUT_MS, lambda old=old: old.node.role is Role.FOLLOWER)
        assert cluster.elects(within_ms=3 * sync_ms).id == 3


def _campaign_unanswered(host: Host) -> int:
    """Let node 2 grant a pre-vote and never vote. Return for how many ms the candidate waits."""
    while host.node.role is not Role.PRE_CANDIDATE:
        host.tick()
    host.receive(PreVoteResponse(2, host.node.term + 1, True))
    host.persist()
    began = host.node.ticks
    while host.node.role is Role.CANDIDATE:
        host.tick()
    return (host.node.ticks - began) * TICK_MS


def test_the_campaign_timeout_doubles_up_to_its_bound() -> None:
    cluster = Cluster(3)
    cluster.isolate(1)
    waits_ms = [_campaign_unanswered(cluster[1]) for _ in range(8)]
    assert all(TIMEOUT_MS <= ms < 2 * TIMEOUT_MS for ms in waits_ms[:2])
    assert waits_ms[2:] == [1000, 2000, 4000, 8000, CAMPAIGN_MS_MAX, CAMPAIGN_MS_MAX]


def _backed_off(seed: int) -> SlowCluster:
    """Return three nodes that are cut off from each other, and have the longest campaign timeout."""
    cluster = SlowCluster(3, seed)
    for host in cluster.hosts.values():
        cluster.isolate(host.id)
        while host.node.backoff.ticks * TICK_MS < CAMPAIGN_MS_MAX:
            host.node.campaign(transfer=True)
            host.turn()
            host.persist()
    return cluster


def test_the_campaign_timeout_shrinks_when_there_is_a_leader() -> None:
    for seed in SEEDS:
        cluster = _backed_off(seed)
        cluster.heal()
        cluster.elects(within_ms=4 * TIMEOUT_MS)
        host = next(each for each in (cluster[1], cluster[3]) if each is not cluster.leader())
        cluster.isolate(host.id)
        assert _campaign_unanswered(host) < 2 * TIMEOUT_MS


def test_nodes_that_were_cut_off_for_long_elect_a_leader_as_fast_as_ever() -> None:
    for seed in SEEDS:
        cluster = _backed_off(seed)
        cluster.pass_ms(2 * CAMPAIGN_MS_MAX)
        cluster[2].crash()
        cluster.heal()
        cluster.elects(within_ms=2 * TIMEOUT_MS)


@pytest.mark.parametrize("nodes", [3, 5])
def test_nodes_whose_disks_hung_for_long_elect_a_leader_as_fast_as_ever(nodes: int) -> None:
    for seed in SEEDS:
        cluster = SlowCluster(nodes, seed)
        old = cluster.elect(1)
        cluster.slow_down(HOUR_MS)
        cluster.kill(old)
        cluster.pass_ms(2 * CAMPAIGN_MS_MAX)
        cluster.slow_down(0)
        cluster.elects(within_ms=2 * TIMEOUT_MS)


def test_a_split_vote_ends_the_wait_for_slow_voters() -> None:
    cluster = Cluster(3)
    cluster.isolate(1)
    host = cluster[1]
    host.tick(host.node.election_tick)
    host.receive(PreVoteResponse(2, 2, True))
    host.tick(1000)
    host.persist()
    host.receive(VoteResponse(2, 2, False, WALL_START_MS))
    host.tick(2 * TIMEOUT_MS // TICK_MS)
    assert host.node.role is Role.PRE_CANDIDATE


def test_a_node_that_writes_its_vote_neither_campaigns_nor_grants_a_pre_vote() -> None:
    cluster = Cluster(3)
    voter = cluster[2]
    voter.receive(VoteRequest(1, 2, 1, 1, transfer=False))
    voter.tick(1000)
    voter.receive(PreVoteRequest(3, 3, 1, 1))
    assert [each.message for each in cluster.mail] == [PreVoteResponse(2, 2, False)]


def test_the_requests_of_a_candidate_do_not_pile_up_while_its_disk_hangs() -> None:
    host = Cluster(3)[1]
    host.node.campaign(transfer=True)
    host.tick(2 * TIMEOUT_MS // TICK_MS)
    waiting = len(host.node.durable_messages)
    host.tick(1000)
    assert len(host.node.durable_messages) == waiting


def test_a_follower_whose_disk_hangs_notices_that_its_leader_is_silent() -> None:
    cluster = SlowCluster(3)
    cluster.sync_ms = {3: HOUR_MS}
    cluster.elect(1).crash()
    cluster.pass_ms(2 * TIMEOUT_MS)
    assert cluster[3].node.leader == NOBODY


def test_a_leader_that_a_majority_has_answered_steps_down_in_time_after_a_slow_election() -> None:
    cluster = SlowCluster(3)
    cluster.slow_down(3000)
    cluster.wait(20_000, cluster.leader)
    leader = cluster.leader()
    assert leader is not None
    cluster.isolate(leader.id)
    cluster.wait(TIMEOUT_MS, lambda: leader.node.role is Role.FOLLOWER)
