"""Reads without a log entry (Raft dissertation, section 6.4). The tests of traps 2 and 9 also cover reads."""

from collections.abc import Iterable, Mapping

from respraft.config import RaftConfig
from respraft.raft.message import (
    AppendRequest,
    HeartbeatRequest,
    HeartbeatResponse,
    ReadIndexRequest,
    ReadIndexResponse,
)
from respraft.raft.progress import RISE_ANSWERS
from respraft.raft.ready import Role
from tests.unit.raft.cluster import Cluster, Host, configuration_of

CONFIG = RaftConfig()


def ask(host: Host, *tokens: object) -> None:
    """Ask for these reads in one turn."""
    host.observe()
    for token in tokens:
        host.node.read_index(token)
    host.turn()


def test_all_reads_of_a_turn_share_one_round() -> None:
    cluster = Cluster(3)
    leader = cluster.elect(1)
    ask(leader, *range(100))
    assert len(cluster.take(HeartbeatRequest, to=2)) == 1
    assert leader.node.status().reads_waiting == 100
    leader.receive(HeartbeatResponse(3, 2, leader.node.reads.round, 0))
    assert leader.reads == dict.fromkeys(range(100), 2)


def test_reads_that_arrive_during_a_round_wait_for_the_next_one() -> None:
    cluster = Cluster(3)
    leader = cluster.elect(1)
    ask(leader, "first")
    ask(leader, "second")
    ask(leader, "third")
    first = leader.node.reads.round
    assert len(cluster.take(HeartbeatRequest, to=2)) == 1, "only one round is in progress at a time"
    leader.receive(HeartbeatResponse(2, 2, first, 0))
    assert leader.reads == {"first": 2}
    assert len(cluster.take(HeartbeatRequest, to=2)) == 1, "the next round starts at once"
    leader.receive(HeartbeatResponse(3, 2, first, 0))
    assert leader.reads == {"first": 2}, "an echo of the first round must not confirm the later read"
    leader.receive(HeartbeatResponse(3, 2, first + 1, 0))
    assert leader.reads == {"first": 2, "second": 2, "third": 2}


def test_the_next_heartbeat_repeats_a_lost_round_for_all_waiting_reads() -> None:
    cluster = Cluster(3)
    leader = cluster.elect(1)
    ask(leader, "first")
    ask(leader, "second")
    cluster.take(HeartbeatRequest)
    leader.tick(CONFIG.heartbeat_ticks)
    cluster.settle()
    assert leader.reads == {"first": 2, "second": 2}


def test_a_round_needs_a_majority() -> None:
    cluster = Cluster(5)
    leader = cluster.elect(1)
    ask(leader, "read")
    leader.receive(HeartbeatResponse(2, 2, leader.node.reads.round, 0))
    leader.receive(HeartbeatResponse(2, 2, leader.node.reads.round, 0))
    assert leader.reads == {}
    leader.receive(HeartbeatResponse(5, 2, leader.node.reads.round, 0))
    assert leader.reads == {"read": 2}


def test_the_echoes_of_learners_do_not_count() -> None:
    cluster = Cluster(3, learners=[4, 5])
    leader = cluster.elect(1)
    ask(leader, "read")
    for learner in (4, 5):
        leader.receive(HeartbeatResponse(learner, 2, leader.node.reads.round, 0))
    assert leader.reads == {}


def test_a_single_voter_confirms_reads_without_messages() -> None:
    cluster = Cluster(1, learners=[2])
    leader = cluster.elect(1)
    cluster.mail.clear()
    ask(leader, "read")
    assert leader.reads == {"read": 2}
    assert cluster.mail == []


def test_the_read_index_is_the_commit_index_when_the_round_was_sent() -> None:
    cluster = Cluster(3)
    leader = cluster.elect(1)
    leader.propose(b"a")
    cluster.settle()
    ask(leader, "read")
    leader.propose(b"b")
    cluster.settle()
    assert leader.node.commit_index == 4
    assert leader.reads == {"read": 3}


def test_in_a_cluster_of_three_a_followers_request_replaces_the_round() -> None:
    cluster = Cluster(3)
    leader = cluster.elect(1)
    leader.receive(ReadIndexRequest(3, 2, (9, 4)))
    assert cluster.take(HeartbeatRequest) == []
    (answer,) = cluster.take(ReadIndexResponse)
    assert (answer.to, answer.message) == (3, ReadIndexResponse(1, 2, (9, 4), 2))


def test_in_a_cluster_of_five_a_followers_request_waits_for_a_round() -> None:
    cluster = Cluster(5)
    leader = cluster.elect(1)
    cluster[2].cluster.send(2, 1, ReadIndexRequest(2, 2, (7, 1)))
    leader.observe()
    leader.node.read_index("own")
    leader.node.step(ReadIndexRequest(3, 2, (9, 4)))
    leader.turn()
    assert len(cluster.take(HeartbeatRequest, to=3)) == 1
    leader.receive(HeartbeatResponse(2, 2, leader.node.reads.round, 0))
    assert cluster.take(ReadIndexResponse) == []
    leader.receive(HeartbeatResponse(4, 2, leader.node.reads.round, 0))
    (answer,) = cluster.take(ReadIndexResponse)
    assert (answer.to, answer.message) == (3, ReadIndexResponse(1, 2, (9, 4), 2))
    assert leader.reads == {"own": 2}
    cluster.settle()
    assert cluster[2].reads == {(7, 1): 2}


def test_in_a_cluster_of_two_a_followers_request_replaces_the_round() -> None:
    for cluster, asker in (Cluster(2), 2), (Cluster(1, learners=[2]), 2):
        leader = cluster.elect(1)
        leader.receive(ReadIndexRequest(asker, 2, (9, 4)))
        assert cluster.take(HeartbeatRequest) == []
        assert len(cluster.take(ReadIndexResponse)) == 1


def test_in_a_joint_configuration_a_request_replaces_the_round_only_with_both_majorities() -> None:
    cluster = Cluster(5)
    leader = cluster.elect(1)
    for node_id in (4, 5):
        cluster.isolate(node_id)
    leader.observe()
    leader.node.change_membership(configuration_of((1, 4, 5)).members)
    leader.turn()
    cluster.settle()
    configuration = leader.node.configurations.current
    assert configuration is not None
    assert configuration.old_voters == (1, 2, 3, 4, 5)
    leader.receive(ReadIndexRequest(4, 2, (9, 4)))
    assert cluster.take(ReadIndexResponse) == [], "two are no majority of the five old voters"


def test_the_request_of_a_learner_does_not_count_as_an_echo() -> None:
    cluster = Cluster(3, learners=[4])
    leader = cluster.elect(1)
    leader.receive(ReadIndexRequest(4, 2, (9, 4)))
    assert cluster.take(ReadIndexResponse) == []
    leader.receive(HeartbeatResponse(2, 2, leader.node.reads.round, 0))
    assert len(cluster.take(ReadIndexResponse)) == 1


def test_requests_wait_until_an_entry_of_the_leaders_term_is_committed() -> None:
    cluster = Cluster(3)
    leader = cluster.elect_by(1, [2])
    leader.receive(ReadIndexRequest(3, 2, (9, 4)))
    assert cluster.take(ReadIndexResponse) == []
    cluster.settle()
    assert cluster[3].reads == {(9, 4): 2}


def test_a_node_that_does_not_lead_refuses_at_once() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster[2].receive(ReadIndexRequest(3, 2, (1, 1)))
    (answer,) = cluster.take(ReadIndexResponse)
    assert answer.message == ReadIndexResponse(2, 2, (1, 1), 0)


def test_a_leader_that_steps_down_refuses_all_waiting_reads() -> None:
    cluster = Cluster(5)
    leader = cluster.elect(1)
    ask(leader, "in a round")
    leader.receive(ReadIndexRequest(2, 2, (5, 6)))
    ask(leader, "behind it")
    leader.receive(HeartbeatRequest(3, 9, 2, 1, 0))
    assert leader.node.role is Role.FOLLOWER
    assert leader.reads_refused == ["in a round", "behind it"]
    (answer,) = cluster.take(ReadIndexResponse)
    assert (answer.to, answer.message) == (2, ReadIndexResponse(1, 9, (5, 6), 0))


def test_an_echo_from_an_earlier_leadership_does_not_count() -> None:
    cluster = Cluster(3)
    leader = cluster.elect(1)
    ask(leader, "lost")
    echoes = cluster.take(HeartbeatRequest)
    leader.receive(HeartbeatRequest(3, 5, 0, 1, 0))
    cluster.settle()
    for host in (cluster[2], cluster[3]):
        host.node.leader = 0
    cluster.elect(1)
    ask(leader, "new")
    cluster.take(HeartbeatRequest)
    for envelope in echoes:
        leader.receive(HeartbeatResponse(envelope.to, 2, 10**6, 0))
    assert leader.reads == {}


def test_a_replaced_leader_that_does_not_know_it_confirms_no_reads() -> None:
    cluster = Cluster(3)
    old = cluster.elect(1)
    cluster.isolate(1)
    new = cluster[2]
    new.tick(CONFIG.election_ticks)
    cluster[3].tick(CONFIG.election_ticks)
    cluster.elect(2)
    new.propose(b"newer")
    cluster.settle()
    ask(old, "stale")
    cluster.heal()
    old.tick(CONFIG.heartbeat_ticks)
    cluster.settle()
    assert new.node.commit_index == 4
    assert (old.reads, old.reads_refused) == ({}, ["stale"])


def test_heartbeats_continue_during_many_reads() -> None:
    cluster = Cluster(3)
    leader = cluster.elect(1)
    for turn in range(3 * CONFIG.election_ticks):
        ask(leader, turn)
        cluster.pass_ticks()
    assert leader.node.role is Role.LEADER
    assert len(leader.reads) == 3 * CONFIG.election_ticks
    assert cluster.take(AppendRequest) == []


def time_echoes(cluster: Cluster, leader: Host, echo_ms: Mapping[int, int]) -> None:
    """Let the leader send a heartbeat. Each other node echoes it after its time in `echo_ms`."""
    leader.tick(CONFIG.heartbeat_ticks)
    sent_ms = cluster.time_ms
    for beat in sorted(cluster.take(HeartbeatRequest), key=lambda beat: echo_ms[beat.to]):
        cluster.time_ms = sent_ms + echo_ms[beat.to]
        cluster.deliver(beat)
        cluster.settle()
    leader.tick()


def timed(
    nodes: int = 3, *, learners: Iterable[int] = (), echo_ms: Mapping[int, int]
) -> tuple[Cluster, Host]:
    """Return a cluster whose leader, node 1, has timed one echo of each other node."""
    cluster = Cluster(nodes, learners=learners)
    leader = cluster.elect(1)
    time_echoes(cluster, leader, echo_ms)
    return cluster, leader


def asked(cluster: Cluster) -> list[int]:
    """Return the nodes that are sent a heartbeat now. The heartbeats are lost."""
    return [each.to for each in cluster.take(HeartbeatRequest)]


def test_a_round_for_reads_goes_only_to_the_fast_majority() -> None:
    cluster, leader = timed(5, learners=[6], echo_ms={2: 4, 3: 1, 4: 3, 5: 2, 6: 0})
    ask(leader, "read")
    assert asked(cluster) == [3, 5]


def test_in_a_joint_configuration_a_round_for_reads_goes_to_majorities_of_both_groups() -> None:
    cluster, leader = timed(5, echo_ms={2: 1, 3: 2, 4: 3, 5: 4})
    leader.observe()
    leader.node.change_membership(configuration_of((1, 4, 5)).members)
    leader.turn()
    cluster.take(AppendRequest)
    ask(leader, "read")
    assert leader.node.quorum.has_quorum([1, *asked(cluster)])


def test_a_follower_that_hangs_delays_only_one_read_until_the_next_tick() -> None:
    cluster, leader = timed(echo_ms={2: 1, 3: 2})
    cluster.isolate(2)
    ask(leader, "first")
    cluster.settle()
    assert leader.reads == {}, "only node 2 was asked, and it hangs"
    cluster.pass_ticks()
    assert leader.reads.keys() == {"first"}
    ask(leader, "second")
    cluster.settle()
    assert leader.reads.keys() == {"first", "second"}, "node 3 is asked, because node 2 has not answered yet"


def test_a_follower_that_is_fast_again_returns_to_the_fast_majority() -> None:
    cluster, leader = timed(echo_ms={2: 9, 3: 2})
    ask(leader, "first")
    assert asked(cluster) == [3]
    for _ in range(2 * RISE_ANSWERS):
        time_echoes(cluster, leader, {2: 1, 3: 2})
    ask(leader, "second")
    assert asked(cluster) == [2]


def test_a_follower_keeps_its_place_unless_another_one_is_clearly_faster() -> None:
    cluster, leader = timed(echo_ms={2: 9, 3: 2})
    for echo_ms in [{2: 5, 3: 4}] * 40 + [{2: 4, 3: 5}] * 40 + [{2: 4, 3: 9}]:
        time_echoes(cluster, leader, echo_ms)
    ask(leader, "read")
    assert asked(cluster) == [3]


def test_a_follower_whose_link_has_ended_is_asked_last() -> None:
    cluster, leader = timed(echo_ms={2: 1, 3: 2})
    leader.node.peer_unreachable(2)
    ask(leader, "read")
    assert asked(cluster) == [3]


def test_heartbeats_go_to_all_peers_during_many_reads() -> None:
    cluster, leader = timed(echo_ms={2: 1, 3: 2})
    heard = set[int]()
    for read in range(CONFIG.heartbeat_ticks + 1):
        ask(leader, read)
        cluster.time_ms += 10
        leader.tick()
        heard |= {each.to for each in cluster.mail if isinstance(each.message, HeartbeatRequest)}
        cluster.settle()
    assert heard == {2, 3}


def test_a_new_leader_asks_all_peers_until_it_has_timed_them() -> None:
    cluster = Cluster(3)
    cluster[2].crash()
    leader = cluster.elect(1)
    ask(leader, "first")
    assert asked(cluster) == [2, 3]
    cluster.pass_ticks()
    ask(leader, "second")
    assert asked(cluster) == [3]


def test_if_a_peer_has_never_answered_the_next_tick_asks_all_peers() -> None:
    cluster = Cluster(3)
    leader = cluster.elect_by(1, [2])
    cluster.take(HeartbeatRequest)
    while leader.node.commit_index < leader.node.last_index:
        cluster.step()
    cluster.isolate(2)
    leader.node.peer_unreachable(3)
    ask(leader, "read")
    assert asked(cluster) == []
    cluster.pass_ticks()
    assert leader.reads.keys() == {"read"}
