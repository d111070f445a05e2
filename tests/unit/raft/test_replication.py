"""Replication: streaming, limits, finding the common entry, and writes. Raft paper, section 5.3."""

import pytest

from respraft.config import RaftConfig
from respraft.raft.leader import GATHER_TICKS, GATHERED_MAX, LARGE_ENTRY_BYTES
from respraft.raft.message import (
    AppendRequest,
    AppendResponse,
    Entry,
    HardState,
    HeartbeatRequest,
    HeartbeatResponse,
    ReadIndexRequest,
    VoteRequest,
)
from respraft.raft.node import COMMITTED_BYTES_MAX
from respraft.raft.progress import Progress
from respraft.raft.ready import NotLeader, Role
from tests.unit.raft.cluster import Cluster, Disk, Host, entries_of

CONFIG = RaftConfig()


def appends(cluster: Cluster, to: int) -> list[AppendRequest]:
    """Remove and return the waiting appends to a node."""
    envelopes = cluster.take(AppendRequest, to=to)
    return [each.message for each in envelopes if isinstance(each.message, AppendRequest)]


def leading(nodes: int = 3, config: RaftConfig = CONFIG) -> tuple[Cluster, Host]:
    cluster = Cluster(nodes, config=config)
    return cluster, cluster.elect(1)


# Streaming


def test_all_proposals_of_a_turn_are_one_write_and_one_append_per_peer() -> None:
    cluster, leader = leading()
    leader.propose(b"a", b"b", b"c")
    assert leader.write is not None
    assert [entry.payload for entry in leader.write.entries] == [b"a", b"b", b"c"]
    for peer in (2, 3):
        (append,) = appends(cluster, peer)
        assert append.entries == leader.write.entries
        assert (append.base_index, append.base_term) == (2, 2)


def test_only_a_leader_takes_proposals() -> None:
    cluster, _ = leading()
    with pytest.raises(NotLeader):
        cluster[2].node.propose(b"x")


def test_appends_are_sent_without_waiting_for_answers() -> None:
    cluster, leader = leading()
    for payload in (b"a", b"b", b"c"):
        leader.propose(payload)
    assert [each.base_index for each in appends(cluster, 2)] == [2, 3, 4]
    assert leader.node.status().peers[0].in_flight == 3


def test_the_number_of_appends_in_flight_is_limited() -> None:
    cluster, leader = leading(config=RaftConfig(inflight_appends_max=2))
    for payload in (b"a", b"b", b"c", b"d"):
        leader.propose(payload)
    assert len(appends(cluster, 2)) == 2
    leader.receive(AppendResponse(2, 2, 3, 0, 0, 0))
    (append,) = appends(cluster, 2)
    assert [entry.payload for entry in append.entries] == [b"c", b"d"]


def test_the_bytes_in_flight_are_limited_but_one_large_entry_is_sent() -> None:
    cluster, leader = leading(config=RaftConfig(inflight_bytes_max=10))
    leader.propose(b"x" * 1000)
    leader.propose(b"y")
    (append,) = appends(cluster, 2)
    assert len(append.entries[0].payload) == 1000
    leader.receive(AppendResponse(2, 2, 3, 0, 0, 0))
    (append,) = appends(cluster, 2)
    assert append.entries[0].payload == b"y"


def test_the_size_of_an_append_is_limited_and_the_next_turns_send_the_rest() -> None:
    cluster, leader = leading(config=RaftConfig(append_bytes_max=4))
    leader.observe()
    for payload in (b"aa", b"bb", b"cc", b"x" * 9):
        leader.node.propose(payload)
    ready = leader.node.take_ready(write_allowed=True)
    (append,) = [each for to, each in ready.messages if to == 2 and isinstance(each, AppendRequest)]
    assert [entry.payload for entry in append.entries] == [b"aa", b"bb"]
    assert ready.more
    leader.turn()  # Continues until everything is sent.
    payloads = [[entry.payload for entry in each.entries] for each in appends(cluster, 2)]
    assert payloads == [[b"cc"], [b"x" * 9]]


def test_a_commit_is_reported_at_once_even_without_new_entries() -> None:
    cluster, leader = leading()
    leader.propose(b"a")
    leader.persist()
    appends(cluster, 2)
    leader.receive(AppendResponse(3, 2, 3, 0, 0, 0))
    (notice,) = appends(cluster, 2)
    assert (notice.base_index, notice.commit_index, notice.entries) == (3, 3, [])
    leader.turn()
    assert appends(cluster, 2) == [], "once"


def test_a_commit_is_reported_again_if_its_report_has_overtaken_the_entry() -> None:
    cluster, leader = leading()
    leader.propose(b"a")
    leader.persist()
    leader.receive(AppendResponse(3, 2, 3, 0, 0, 0))
    leader.receive(AppendResponse(2, 2, 3, 0, 0, 0))
    assert appends(cluster, 2)[-1].commit_index == 3
    leader.receive(AppendResponse(2, 2, 0, 3, 2, 2))
    (notice,) = appends(cluster, 2)
    assert (notice.base_index, notice.commit_index, notice.entries) == (3, 3, [])
    leader.receive(AppendResponse(2, 2, 0, 3, 2, 2))
    assert appends(cluster, 2) == [], "once: a peer that has lost the entry would refuse for ever"


def test_with_expect_commit_only_peers_with_waiting_clients_are_told_at_once() -> None:
    cluster, leader = leading()
    leader.node.reports_commits_at_once = False
    leader.node.expect_commit(2, 3)
    leader.node.expect_commit(9, 3)  # Not a member, so nothing happens.
    leader.propose(b"a")
    leader.persist()
    cluster.take(AppendRequest)
    leader.receive(AppendResponse(3, 2, 3, 0, 0, 0))
    (notice,) = appends(cluster, 2)
    assert (notice.commit_index, notice.entries) == (3, [])
    assert appends(cluster, 3) == []
    leader.tick()
    (notice,) = appends(cluster, 3)
    assert (notice.commit_index, notice.entries) == (3, [])
    assert appends(cluster, 2) == []


def test_the_commit_of_a_large_entry_is_reported_to_all_at_once() -> None:
    cluster, leader = leading()
    leader.node.reports_commits_at_once = False
    leader.propose(bytes(LARGE_ENTRY_BYTES))
    leader.persist()
    cluster.take(AppendRequest)
    leader.receive(AppendResponse(3, 2, 3, 0, 0, 0))
    for peer in (2, 3):
        assert [append.commit_index for append in appends(cluster, peer)] == [3]
    leader.turn()
    assert appends(cluster, 2) == appends(cluster, 3) == [], "once"


def gathering(nodes: int = 3) -> tuple[Cluster, Host]:
    """Return a cluster whose leader, node 1, knows its fast majority and has sent appends in this tick."""
    cluster = Cluster(nodes)
    leader = cluster.elect(1)
    leader.node.reports_commits_at_once = False
    cluster.pass_ticks()
    leader.propose(b"first")
    cluster.settle()
    return cluster, leader


def test_only_the_fast_majority_gets_each_entry_at_once() -> None:
    cluster, leader = gathering(5)
    for payload in (b"a", b"b"):
        leader.propose(payload)
        assert [each.to for each in cluster.mail] == [2, 3]
        cluster.settle()
        assert leader.node.commit_index == leader.node.last_index
    leader.tick()
    for peer in (4, 5):
        (append,) = appends(cluster, peer)
        assert [entry.payload for entry in append.entries] == [b"a", b"b"]


def test_a_follower_that_hangs_delays_only_one_write_until_the_next_tick() -> None:
    cluster, leader = gathering()
    cluster.isolate(2)
    leader.propose(b"a")
    cluster.settle()
    assert leader.node.commit_index < leader.node.last_index, "only node 2 got the entry, and it hangs"
    cluster.pass_ticks()
    assert leader.node.commit_index == leader.node.last_index
    for payload in (b"b", b"c"):
        leader.propose(payload)
        cluster.settle()
        assert leader.node.commit_index == leader.node.last_index, "node 3 has replaced node 2"


def flowing(ticks: int) -> tuple[Cluster, Host, list[int]]:
    """Propose an entry before each tick. Return also how many entries node 3 lacks after each."""
    cluster, leader = gathering()
    lacking = []
    for _ in range(ticks):
        leader.propose(b"a")
        cluster.settle()
        cluster.pass_ticks()
        lacking.append(leader.node.last_index - cluster[3].node.last_index)
    return cluster, leader, lacking


def test_under_a_steady_load_the_other_follower_gets_entries_every_few_ticks() -> None:
    cluster, leader, lacking = flowing(3 * GATHER_TICKS + 1)
    assert lacking[-GATHER_TICKS:] == [4, 0, 1, 2, 3]
    cluster.pass_ticks()
    assert cluster[3].node.commit_index == leader.node.last_index, "the load has ended"


def test_under_a_steady_load_a_follower_that_hangs_is_replaced_at_the_next_tick() -> None:
    cluster, leader, _ = flowing(3 * GATHER_TICKS)
    cluster.isolate(2)
    leader.propose(b"b")
    cluster.settle()
    assert leader.node.commit_index < leader.node.last_index
    cluster.pass_ticks()
    assert leader.node.commit_index == leader.node.last_index


def test_a_follower_whose_link_ends_leaves_the_fast_majority_at_once() -> None:
    cluster, leader = gathering()
    cluster.isolate(2)
    leader.propose(b"a")
    cluster.settle()
    leader.observe()
    leader.node.peer_unreachable(2)
    leader.turn()
    cluster.settle()
    assert leader.node.commit_index == leader.node.last_index


def test_a_follower_with_a_slow_disk_is_not_in_the_fast_majority() -> None:
    cluster, leader = gathering()
    leader.propose(b"a")
    leader.tick()
    for append in cluster.take(AppendRequest):
        cluster.deliver(append)
    cluster[3].persist()
    for response in cluster.take(AppendResponse):
        cluster.deliver(response)
    cluster.time_ms += 5
    cluster.settle()
    cluster.pass_ticks()
    leader.propose(b"b")
    cluster.settle()
    leader.propose(b"c")
    assert [each.to for each in cluster.mail] == [3]


@pytest.mark.parametrize(
    "reason", ["clients wait there", "a large entry", "many entries", "a leadership transfer"]
)
def test_entries_accumulate_only_while_nobody_waits_for_them(reason: str) -> None:
    cluster, leader = gathering()
    if reason == "clients wait there":
        leader.node.expect_commit(3, leader.node.last_index + 1)
    elif reason == "a leadership transfer":
        leader.propose(b"a")
        leader.node.transfer_leadership(3)
        leader.turn()
    if reason == "many entries":
        leader.propose(*[b"a"] * (GATHERED_MAX + 1))
    elif reason != "a leadership transfer":
        leader.propose(bytes(LARGE_ENTRY_BYTES) if reason == "a large entry" else b"a")
    assert len(appends(cluster, 3)) == 1


def test_a_node_with_waiting_reads_is_told_of_their_commit_at_once() -> None:
    cluster, leader = leading()
    leader.node.reports_commits_at_once = False
    leader.propose(b"a")
    leader.persist()
    cluster.take(AppendRequest)
    leader.receive(AppendResponse(2, 2, 3, 0, 0, 0))
    leader.receive(AppendResponse(3, 2, 3, 0, 0, 0))
    assert appends(cluster, 3) == []
    leader.receive(ReadIndexRequest(3, 2, (1, 1)))
    (notice,) = appends(cluster, 3)
    assert notice.commit_index == 3


def test_new_entries_also_report_the_commit() -> None:
    cluster, leader = leading()
    leader.propose(b"a")
    leader.persist()
    appends(cluster, 2)
    leader.observe()
    leader.node.step(AppendResponse(3, 2, 3, 0, 0, 0))
    leader.node.propose(b"b")
    leader.turn()
    (append,) = appends(cluster, 2)
    assert (append.commit_index, [entry.payload for entry in append.entries]) == (3, [b"b"])


def test_a_late_answer_changes_nothing() -> None:
    cluster, leader = leading()
    leader.propose(b"a")
    cluster.settle()
    before = leader.node.status()
    leader.receive(AppendResponse(2, 2, 2, 0, 0, 0))
    leader.receive(AppendResponse(2, 2, 0, 2, 1, 1))  # A late refusal.
    leader.receive(AppendResponse(9, 2, 99, 0, 0, 0))  # An unknown node.
    assert leader.node.status() == before


# Back-off


def test_the_end_of_a_short_log_is_found_in_one_round_trip() -> None:
    cluster = Cluster(3, terms=[1] * 30)
    cluster.replace(3, cluster.disk_with([1] * 5))
    cluster[1].node.campaign()
    cluster[1].turn()
    refusals = set()
    while cluster.step():
        for each in cluster.mail:
            if isinstance(each.message, AppendResponse) and each.message.reject_index:
                refusals.add((each.message.reject_index, each.message.hint_index))
    assert refusals == {(30, 5)}
    assert cluster[3].node.last_index == 31
    assert cluster[3].node.commit_index == 31


@pytest.mark.parametrize(
    ("leader_terms", "follower_terms", "probes"),
    [
        # Raft paper, figure 7: the leader of term 8, and followers (a) to (f).
        ([1, 1, 1, 4, 4, 5, 5, 6, 6, 6], [1, 1, 1, 4, 4, 5, 5, 6, 6], 2),
        ([1, 1, 1, 4, 4, 5, 5, 6, 6, 6], [1, 1, 1, 4], 2),
        ([1, 1, 1, 4, 4, 5, 5, 6, 6, 6], [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6], 1),
        ([1, 1, 1, 4, 4, 5, 5, 6, 6, 6], [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7], 1),
        ([1, 1, 1, 4, 4, 5, 5, 6, 6, 6], [1, 1, 1, 4, 4, 4, 4], 2),
        ([1, 1, 1, 4, 4, 5, 5, 6, 6, 6], [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3], 2),
        # Many entries of an unknown term cost one round trip, not one per entry.
        ([1, *[5] * 40], [1, *[2] * 40], 2),
        ([1, *[2] * 40], [1, *[5] * 40], 2),
        ([1, *[2] * 10, *[6] * 10], [1, *[2] * 3, *[4] * 20], 3),
    ],
)
def test_a_differing_log_is_repaired_within_a_round_trip_per_term(
    leader_terms: list[int], follower_terms: list[int], probes: int
) -> None:
    """Raft paper, section 5.3, figure 7."""
    cluster = Cluster(3)
    cluster.replace(1, cluster.disk_with(leader_terms, term=7))
    cluster.replace(2, cluster.disk_with(leader_terms, term=7))
    follower = cluster.replace(3, cluster.disk_with(follower_terms, term=7))
    leader = cluster[1]
    leader.node.campaign()
    leader.turn()
    sent = 0
    while cluster.mail or any(host.write for host in cluster.hosts.values()):
        if not leader.node.peers or leader.node.peers[3].probing:
            head = cluster.mail[0] if cluster.mail else None
            sent += head is not None and head.to == 3 and isinstance(head.message, AppendRequest)
        cluster.step()
    assert leader.node.role is Role.LEADER
    assert [entry.term for entry in follower.disk.log] == [*leader_terms, 8]
    assert follower.node.commit_index == len(leader_terms) + 1
    assert sent == probes


def test_a_late_refusal_does_not_disturb_a_newer_probe() -> None:
    progress = Progress(10, 0)
    progress.refused(9, 4)
    assert progress.next_index == 5
    progress.refused(9, 1)
    assert progress.next_index == 5
    progress.accepted(4)
    progress.refused(4, 1)
    assert (progress.next_index, progress.probing) == (5, False)


def test_after_a_refusal_probing_starts_after_the_last_confirmed_entry() -> None:
    progress = Progress(10, 0)
    progress.accepted(9)
    progress.sent(12, 1, 0)
    progress.sent(15, 1, 0)
    progress.refused(12, 3)
    assert (progress.next_index, progress.probing, len(progress.inflight)) == (10, True, 0)


def test_only_the_answer_to_a_probe_ends_probing() -> None:
    """After a lost append, refusals arrive at once, and confirmations of earlier appends arrive later."""
    progress = Progress(10, 0)
    progress.accepted(9)
    for last_index in (10, 11, 12, 13, 14):
        progress.sent(last_index, 1, 0)
    progress.refused(13, 12)  # The peer is still writing 10 to 12, and never got 13.
    progress.sent(20, 1, 0)
    for match_index in (10, 11, 12):
        assert progress.accepted(match_index)
        assert progress.probing and progress.paused
    assert progress.next_index == 13
    progress.refused(13, 12)  # Refuses an append that was sent after the gap.
    assert progress.paused
    assert progress.accepted(20)
    assert (progress.probing, progress.next_index) == (False, 21)


# Loss


def test_the_next_append_shows_that_one_was_lost() -> None:
    cluster, leader = leading()
    leader.propose(b"a")
    appends(cluster, 3)
    leader.propose(b"b")
    cluster.settle()
    assert cluster[3].node.commit_index == 4


def test_a_lost_append_is_noticed_even_if_no_other_follows() -> None:
    """The peer answers heartbeats, but an append is unanswered. So the leader asks what the peer has."""
    cluster, leader = leading()
    leader.propose(b"a")
    appends(cluster, 2)
    appends(cluster, 3)
    cluster.settle()
    assert leader.node.commit_index == 2
    cluster.pass_ticks(2 * CONFIG.heartbeat_ticks)
    assert leader.node.commit_index == 3


def test_a_lost_probe_is_repeated_when_the_peer_answers_again() -> None:
    cluster = Cluster(3)
    cluster.isolate(3)
    leader = cluster.elect(1)
    cluster.pass_ticks(10 * CONFIG.heartbeat_ticks)
    cluster.cut.clear()
    assert appends(cluster, 3) == [], "a node that does not answer gets only heartbeats"
    cluster.pass_ticks(2 * CONFIG.heartbeat_ticks)
    assert cluster[3].node.commit_index == leader.node.commit_index


def test_after_a_link_has_ended_nothing_is_sent_until_the_peer_answers() -> None:
    cluster, leader = leading()
    leader.propose(b"a")
    cluster.take(AppendRequest, to=3)
    leader.node.peer_unreachable(3)
    leader.node.peer_unreachable(9)  # Not a member, so nothing happens.
    leader.propose(b"b")
    assert appends(cluster, 3) == []
    cluster.pass_ticks(2 * CONFIG.heartbeat_ticks)
    assert cluster[3].node.commit_index == 4


# Followers


def test_a_follower_answers_several_appends_with_the_highest_index() -> None:
    cluster = Cluster(3)
    follower = cluster[2]
    follower.receive(AppendRequest(1, 2, 1, 1, 1, entries_of([2], first=2)))
    for index in (3, 4, 5):
        follower.receive(AppendRequest(1, 2, index - 1, 2, 1, entries_of([2], first=index)))
    follower.persist()
    follower.persist()
    answers = [each.message for each in cluster.take(AppendResponse)]
    assert answers == [AppendResponse(2, 2, 2, 0, 0, 0), AppendResponse(2, 2, 5, 0, 0, 0)]


def test_of_an_append_below_the_commit_index_only_the_later_entries_count() -> None:
    cluster = Cluster(3, terms=[1, 1, 1])
    follower = cluster[2]
    follower.receive(HeartbeatRequest(1, 2, 3, 1, 0))
    follower.receive(AppendRequest(1, 2, 1, 1, 3, [*follower.disk.log[1:], *entries_of([2], first=4)]))
    assert follower.node.last_index == 4
    follower.receive(AppendRequest(1, 2, 0, 0, 3, follower.disk.log[:1]))
    assert follower.node.last_index == 4


def test_a_heartbeat_commits_only_up_to_its_commit_index() -> None:
    cluster = Cluster(3, terms=[1, 1, 1])
    cluster[2].receive(HeartbeatRequest(1, 1, 2, 7, 0))
    assert cluster[2].node.commit_index == 2
    (echo,) = cluster.take(HeartbeatResponse)
    assert isinstance(echo.message, HeartbeatResponse) and echo.message.round == 7


def test_a_heartbeat_names_only_entries_that_the_follower_has_confirmed() -> None:
    cluster, leader = leading()
    cluster.isolate(3)
    leader.propose(b"a")
    cluster.settle()
    cluster.heal()
    leader.tick(CONFIG.heartbeat_ticks)
    commits = {
        each.to: each.message.commit_index
        for each in cluster.take(HeartbeatRequest)
        if isinstance(each.message, HeartbeatRequest)
    }
    assert commits == {2: 3, 3: 2}


# Writes


def test_entries_that_are_replaced_during_their_write_are_not_confirmed() -> None:
    """The write completes after another leader has replaced its entries."""
    cluster = Cluster(3)
    follower = cluster[3]
    follower.receive(AppendRequest(1, 2, 1, 1, 1, entries_of([2, 2], first=2)))
    follower.receive(AppendRequest(2, 3, 1, 1, 3, entries_of([3, 3], first=2)))
    follower.persist()
    assert cluster.take(AppendResponse) == []
    assert follower.node.log.stable_index == 1
    assert follower.applied == [], "the entry is committed, but not on this disk yet"
    follower.persist()
    assert [entry.term for entry in follower.applied] == [1, 3, 3]
    assert [each.message for each in cluster.take(AppendResponse)] == [AppendResponse(3, 3, 3, 0, 0, 0)]


def test_a_follower_applies_entries_only_when_the_term_is_on_disk() -> None:
    """Otherwise a crash could leave the new state, but not the term.

    The node could then follow an older leader, and confirm entries to it that this leader never had.
    """
    cluster = Cluster(3, terms=[1, 1, 1])
    follower = cluster[3]
    follower.receive(AppendRequest(2, 5, 3, 1, 3, []))
    assert (follower.node.commit_index, follower.applied) == (3, [])
    follower.persist()
    assert [entry.index for entry in follower.applied] == [1, 2, 3]
    follower.receive(HeartbeatRequest(2, 6, 3, 1, 0))
    follower.receive(AppendRequest(2, 6, 3, 1, 3, []))
    assert len(follower.applied) == 3


def test_entries_that_arrive_during_a_write_go_into_the_next_one() -> None:
    _, leader = leading()
    for payload in (b"a", b"b", b"c"):
        leader.propose(payload)
    first = leader.write
    assert first is not None and [entry.payload for entry in first.entries] == [b"a"]
    leader.persist()
    second = leader.write
    assert second is not None and [entry.payload for entry in second.entries] == [b"b", b"c"]
    assert second.number == first.number + 1


def test_no_write_begins_while_the_driver_forbids_it() -> None:
    cluster, leader = leading()
    leader.observe()
    leader.node.propose(b"a")
    assert leader.node.take_ready(write_allowed=False).write is None
    cluster[2].observe()
    cluster[2].node.step(VoteRequest(3, 9, 9, 9, transfer=True))
    ready = cluster[2].node.take_ready(write_allowed=False)
    assert (ready.write, ready.messages) == (None, [])
    write = cluster[2].node.take_ready(write_allowed=True).write
    assert write is not None and len(write.messages) == 1


def test_a_commit_alone_causes_no_write() -> None:
    cluster = Cluster(3, terms=[1, 1, 1])
    cluster[2].receive(AppendRequest(1, 1, 3, 1, 3, []))
    assert cluster[2].node.commit_index == 3
    assert cluster[2].write is None


def test_entries_are_committed_without_the_leaders_disk() -> None:
    """The other nodes may be the majority. The leader applies an entry when its own disk has it, too."""
    cluster, leader = leading()
    leader.propose(b"a")
    held, leader.write = leader.write, None
    while cluster.step():
        pass
    assert leader.node.commit_index == 3
    assert leader.applied[-1].index == 2
    assert cluster[2].applied[-1].index == 3
    leader.write = held
    cluster.settle()
    assert leader.applied[-1].payload == b"a"


def test_the_size_of_committed_entries_in_a_ready_is_limited() -> None:
    cluster = Cluster(1)
    big = [Entry(index, 1, 0, 0, b"x" * (COMMITTED_BYTES_MAX // 2)) for index in range(2, 7)]
    node = cluster.replace(1, Disk([*cluster[1].disk.log, *big], HardState(1, 1, 6))).node
    readies = [node.take_ready(write_allowed=True) for _ in range(4)]
    assert [[entry.index for entry in ready.committed] for ready in readies] == [[1, 2], [3, 4], [5, 6], []]
    assert [ready.more for ready in readies] == [True, True, False, False]


def test_entries_that_left_the_cache_are_read_from_the_disk() -> None:
    cluster = Cluster(3, config=RaftConfig(entry_cache_bytes=0, append_bytes_max=100))
    cluster.isolate(3)
    leader = cluster.elect(1)
    for number in range(50):
        leader.propose(b"%020d" % number)
        cluster.settle()
    cluster.heal()
    cluster.pass_ticks(4 * CONFIG.heartbeat_ticks)
    assert [entry.payload for entry in cluster[3].applied] == [entry.payload for entry in leader.applied]


# Time


def test_time_stamps_never_decrease_when_leaders_with_different_clocks_change() -> None:
    cluster = Cluster(3)
    for node_id, skew_ms in ((1, 2_000), (2, 0), (3, -2_000)):
        cluster[node_id].wall_skew_ms = skew_ms
    cluster.elect(1).propose(b"a")
    cluster.pass_ticks(100)
    cluster[1].propose(b"b")
    cluster.settle()
    before_ms, at_ms = cluster[1].applied[-1].time_ms, cluster.time_ms
    cluster[1].crash()
    cluster.pass_ticks(100)
    cluster[2].node.campaign()
    cluster.pass_ticks(5)
    leader = cluster.leader()
    assert leader is not None
    leader.propose(b"c")
    cluster.settle()
    times = [entry.time_ms for entry in leader.applied[1:]]
    assert times == sorted(times)
    passed_ms = cluster.time_ms - at_ms
    assert leader.applied[-1].time_ms - before_ms == pytest.approx(passed_ms, abs=30)


def test_the_clocks_of_learners_do_not_count() -> None:
    cluster = Cluster(2, learners=[3, 4, 5])
    leader = cluster.elect(1)
    for learner in (3, 4, 5):
        cluster[learner].wall_skew_ms = 10**9
    cluster.pass_ticks(3 * CONFIG.heartbeat_ticks)
    assert leader.node.clock.skew_ms < 100


def test_nothing_is_handed_out_while_the_state_machine_is_busy() -> None:
    _, leader = leading(1)
    leader.observe()
    leader.node.propose(b"a")
    write = leader.node.take_ready(write_allowed=True).write
    assert write is not None
    leader.node.persisted(write.number)
    waiting = leader.node.take_ready(write_allowed=True, apply_allowed=False)
    assert (waiting.committed, waiting.more) == ([], False)
    ready = leader.node.take_ready(write_allowed=True)
    assert [entry.payload for entry in ready.committed] == [b"a"]


def test_entries_that_wait_for_the_state_machine_need_a_whole_turn() -> None:
    _, leader = leading(1)
    leader.propose(b"a")
    assert leader.write is not None
    number = leader.write.number
    leader.disk.write(leader.write)
    leader.write = None
    leader.node.persisted(number)
    assert leader.node.take_ready(write_allowed=True, apply_allowed=False).committed == []
    assert leader.node.take_messages() is None
    assert [entry.payload for entry in leader.node.take_ready(write_allowed=True).committed] == [b"a"]
    assert leader.node.take_messages() == []
