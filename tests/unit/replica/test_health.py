"""A node whose disk hangs or is slow leaves leadership and clients to others, if they can do better."""

import pytest

from respraft.config import ClientConfig
from respraft.raft.message import NOBODY, TimeoutNow
from respraft.raft.ready import Role, TransferRefused
from respraft.replica import resignation
from respraft.replica.answer import Refusal
from respraft.replica.health import BEHIND_ENTRIES, LOG, RECOVERY_MS, SILENT, STALL_MS, STATE
from respraft.resp.replies import OK
from tests.unit.replica.cluster import Cluster, Node

NOTICED_MS = STALL_MS + 200
PROBE_MS = 500


def healthy(size: int = 3) -> Cluster:
    cluster = Cluster(size, level=3)
    cluster.advance(300)
    return cluster


def hang(node: Node, part: str = LOG) -> None:
    node.disk_held = part == LOG
    node.replica.health.probe_began(part)


def heal(node: Node, part: str = LOG) -> None:
    node.disk_held = False
    node.replica.health.probe_ended(part, 0)


def probe(cluster: Cluster, ms: int, took_ms: dict[int, int]) -> None:
    """Let time pass in which the probes of some nodes take so long, and those of the others 1 ms."""
    for _ in range(ms // PROBE_MS):
        for node in cluster.live():
            node.replica.health.probe_ended(LOG, 1000 * took_ms.get(node.id, 1))
        cluster.advance(PROBE_MS)


@pytest.mark.parametrize(("size", "part"), [(3, LOG), (3, STATE), (5, LOG)])
def test_an_idle_leader_whose_disk_hangs_hands_over_and_comes_back(size: int, part: str) -> None:
    cluster = healthy(size)
    old = cluster.leader()
    hang(old, part)
    cluster.advance(NOTICED_MS)
    new = cluster.leader()
    assert new is not old
    assert {node.replica.health.problem_of(old.id) for node in cluster.live()} == {part}
    assert cluster.ask(new.id, "SET k v") == [OK]
    heal(old, part)
    cluster.advance(RECOVERY_MS + 100)
    assert {node.replica.health.problem_of(old.id) for node in cluster.live()} == {""}
    assert cluster.ask(old.id, "GET k") == [b"v"]
    assert cluster.leader() is new


def test_a_log_write_that_hangs_needs_no_probe() -> None:
    cluster = healthy()
    old = cluster.leader()
    old.disk_held = True
    assert cluster.ask(cluster.followers()[0].id, "SET k v") == [OK]
    cluster.advance(NOTICED_MS)
    assert cluster.leader() is not old


def test_a_stalled_node_refuses_what_has_not_run_and_only_that() -> None:
    cluster = healthy()
    node = cluster.followers()[0]
    hang(node)
    for client, command in (("sent", "INCR n"), ("waits", "INCR n"), ("reads", "GET n")):
        cluster.submit(node.id, client, [command])
        cluster.advance(20)
    cluster.advance(NOTICED_MS)
    assert node.replies("waits") == node.replies("reads") == [Refusal.STALLED]
    assert cluster.ask(node.id, "INCR n") == cluster.ask(node.id, "GET n") == [Refusal.STALLED]
    assert node.replies("sent") == []
    heal(node)
    cluster.advance(RECOVERY_MS + 100)
    assert node.replies("sent") == [1]
    assert cluster.ask(node.id, "GET n") == [b"1"]


def test_a_node_whose_state_hangs_serves_as_long_as_it_can_apply() -> None:
    cluster = healthy()
    node = cluster.followers()[0]
    hang(node, STATE)
    cluster.advance(NOTICED_MS)
    assert node.replica.status().stall == STATE
    assert cluster.ask(node.id, "SET k v") == [OK]


@pytest.mark.parametrize("part", [LOG, STATE])
def test_a_stalled_node_takes_no_transfer_and_does_not_campaign(part: str) -> None:
    cluster = healthy()
    leader, (node, other) = cluster.leader(), cluster.followers()
    term = leader.core.term
    hang(node, part)
    cluster.advance(NOTICED_MS)
    for asked in cluster.live():
        with pytest.raises(TransferRefused, match="its disk hangs"):
            asked.replica.ask_for_transfer(node.id, "operator")
    node.replica.receive(leader.id, leader.incarnation, TimeoutNow(leader.id, term))
    node.core.campaign()
    assert (node.core.role, node.core.term) == (Role.FOLLOWER, term)
    leader.replica.transfer_leadership(NOBODY, "operator")
    cluster.settle()
    assert cluster.leader() is other


def test_a_node_whose_state_hangs_campaigns_if_no_other_can_win() -> None:
    cluster = healthy()
    leader, (node, behind) = cluster.leader(), cluster.followers()
    hang(node, STATE)
    cluster.advance(NOTICED_MS)
    cluster.lose = lambda sent: sent.to == behind.id and sent.sender == leader.id
    cluster.ask(leader.id, "SET k v")
    cluster.advance(50)
    cluster.crash(leader.id)
    cluster.until(lambda: cluster.leader_id() == behind.id)
    assert cluster.ask(behind.id, "GET k") == [b"v"]


@pytest.mark.parametrize("size", [3, 5])
def test_stalled_nodes_elect_one_of_them_if_all_disks_are_that_slow(size: int) -> None:
    cluster = healthy(size)
    cluster.crash(cluster.leader_id())
    for node in cluster.live():
        hang(node)
    for _ in range(4):
        cluster.advance(STALL_MS + 1000)
        for node in cluster.live():
            cluster.finish_write(node)
    assert cluster.leader().replica.status().stall == LOG


def test_a_stalled_leader_steps_down_if_the_transfer_fails() -> None:
    cluster = healthy()
    old = cluster.leader()
    cluster.lose = lambda sent: isinstance(sent.message, TimeoutNow)
    hang(old)
    cluster.until(lambda: cluster.leader_id() not in (NOBODY, old.id))
    assert cluster.lost


@pytest.mark.parametrize(("size", "hanging"), [(1, 1), (3, 2), (3, 3), (5, 3)])
@pytest.mark.slow
def test_a_leader_stays_and_serves_reads_if_nobody_can_do_better(size: int, hanging: int) -> None:
    cluster = healthy(size)
    leader = cluster.leader()
    term, nodes = leader.core.term, [leader, *cluster.followers()][:hanging]
    cluster.ask(leader.id, "SET k v")
    hang(leader)
    cluster.advance(PROBE_MS)  # The other probes begin later.
    for node in nodes[1:]:
        hang(node)
    cluster.advance(ClientConfig(listen="127.0.0.1:1").request_timeout_ms)
    assert cluster.ask(leader.id, "GET k") == [b"v"]
    assert cluster.ask(leader.id, "SET k w") == [Refusal.STALLED]
    for node in nodes:
        heal(node)
    cluster.advance(100)
    assert cluster.ask(leader.id, "SET k w") == [OK]
    cluster.advance(RECOVERY_MS)
    assert (cluster.leader(), leader.core.term) == (leader, term)


def test_a_write_that_takes_a_second_is_no_stall() -> None:
    cluster = healthy()
    leader = cluster.leader()
    for _ in range(4):
        hang(leader)
        cluster.advance(1000)
        assert not leader.replica.status().stall
        heal(leader)
    assert cluster.leader() is leader


def test_a_node_whose_reports_end_is_silent() -> None:
    cluster = healthy()
    leader, node = cluster.leader(), cluster.followers()[0]
    node.up = False  # Its links stay.
    cluster.advance(NOTICED_MS)
    assert leader.replica.health.problem_of(node.id) == SILENT
    node.up = True
    cluster.advance(300)
    assert leader.replica.health.problem_of(node.id) == ""


@pytest.mark.slow
def test_a_slow_leader_hands_over_to_a_fast_node_once() -> None:
    cluster = healthy(5)
    old, slow = cluster.leader(), cluster.followers()[0]
    term = old.core.term
    probe(cluster, 11_000, {old.id: 50, slow.id: 20})
    assert cluster.leader() not in (old, slow)
    assert old.core.term == term + 1


@pytest.mark.parametrize("took_ms", [(200, 200, 200), (200, 200, 1), (200, 60, 60), (10, 1, 1)])
@pytest.mark.slow
def test_a_leader_stays_unless_a_majority_is_far_faster(took_ms: tuple[int, ...]) -> None:
    cluster = healthy()
    nodes = [cluster.leader(), *cluster.followers()]
    probe(cluster, 8000, {node.id: ms for node, ms in zip(nodes, took_ms, strict=True)})
    assert nodes[0].replica.status().transfers_begun == 0


@pytest.mark.slow
def test_a_slow_node_leads_for_a_while_only_if_an_operator_names_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resignation, "CHOSEN_MS", 5000)
    cluster = healthy()
    slow = cluster.followers()[0]
    probe(cluster, 5000, {slow.id: 50})
    for _ in range(2):
        cluster.leader().replica.transfer_leadership(NOBODY, "operator")
        cluster.advance(100)
        assert cluster.leader() is not slow
    cluster.leader().replica.transfer_leadership(slow.id, "operator")
    probe(cluster, 7000, {slow.id: 50})
    assert cluster.leader() is slow
    probe(cluster, 2000, {slow.id: 50})
    assert cluster.leader() is not slow


@pytest.mark.parametrize("place", [0, 1])
def test_a_follower_with_much_to_apply_lets_another_one_lead(place: int, monkeypatch) -> None:
    cluster = healthy()
    leader, late, other = cluster.leader(), cluster.followers()[place], cluster.followers()[1 - place]
    monkeypatch.setattr(late.machine, "takes_more", lambda: False)
    for _ in range(BEHIND_ENTRIES + 1):
        cluster.ask(leader.id, "INCR key")
    cluster.advance(300)
    cluster.crash(leader.id)
    late.replica.peer_gone(leader.id)
    cluster.advance(1500)
    assert cluster.leader_id() == other.id


def test_a_probe_may_end_on_its_thread_while_the_median_is_taken() -> None:
    class Growing(list):
        def __iter__(self):
            yield from self.copy()
            self.append(2000)

    health = healthy().live()[0].replica.health
    health._speeds_us = Growing([1000])
    assert health.usual_us() == 1000
