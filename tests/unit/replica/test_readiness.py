"""A node is ready while the commands of its clients would work."""

from collections.abc import Callable
from dataclasses import replace

import msgspec
import pytest

from respraft.config import TICK_MS, Config
from respraft.raft.message import AppendRequest, AppendResponse, NodeId, ReadIndexResponse
from respraft.replica.bundle import Bundle
from respraft.replica.message import ForwardRequest
from respraft.replica.readiness import TRIAL_INTERVAL_MS
from respraft.resp.replies import OK
from tests.unit.replica.cluster import Cluster, Node, Sent

NOTICED_MS = 4100


def ready_cluster(size: int = 3, kind: type[Cluster] = Cluster) -> Cluster:
    cluster = kind(size, level=3)
    for node in cluster.live():
        node.replica.readiness.start()
    cluster.until(lambda: all(map(is_ready, cluster.live())), 100)
    return cluster


def is_ready(node: Node) -> bool:
    return node.replica.readiness.is_ready


def stays(cluster: Cluster, ms: int, condition: Callable[[], bool]) -> None:
    for _ in range(ms // TICK_MS):
        cluster.advance(TICK_MS)
        assert condition()


def is_large(sent: Sent) -> bool:
    return len(msgspec.msgpack.encode(sent.message)) > 1400


@pytest.mark.parametrize("size", [1, 3, 5])
def test_an_idle_cluster_stays_ready_without_log_entries(size: int) -> None:
    cluster = ready_cluster(size)
    cluster.advance(500)
    last_index = cluster.leader().core.last_index
    stays(cluster, 5000, lambda: all(map(is_ready, cluster.live())))
    assert cluster.leader().core.last_index == last_index


FAULTS: dict[str, Callable[[Sent, int], bool]] = {
    "hears nothing": lambda sent, node: sent.to == node,
    "is not heard": lambda sent, node: sent.sender == node,
    "gets only small messages": lambda sent, node: sent.to == node and is_large(sent),
    "sends only small messages": lambda sent, node: sent.sender == node and is_large(sent),
    "forwards nothing": lambda sent, node: sent.sender == node and isinstance(sent.message, ForwardRequest),
    "gets no barrier": lambda sent, node: sent.to == node and isinstance(sent.message, ReadIndexResponse),
    "gets no entries": lambda sent, node: sent.to == node and isinstance(sent.message, AppendRequest),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_follower_is_unready_while_its_link_to_the_leader_is_faulty(fault: str) -> None:
    cluster = ready_cluster()
    leader, (node, other) = cluster.leader(), cluster.followers()
    cluster.lose = lambda sent: FAULTS[fault](sent, node.id)
    cluster.submit(leader.id, object(), ["SET k v"])
    cluster.advance(NOTICED_MS)
    stays(cluster, 2000, lambda: not is_ready(node) and is_ready(leader) and is_ready(other))
    assert 2000 <= node.replica.readiness.cut_off_ms < 3200
    assert not other.replica.health.is_ready(node.id) or other.replica.health.problem_of(node.id)
    cluster.lose = lambda sent: False
    cluster.until(lambda: is_ready(node), 1500)
    assert node.replica.readiness.cut_off_ms == 0
    assert other.replica.health.is_ready(node.id)
    assert cluster.ask(node.id, "GET k") == [b"v"]


def test_a_node_whose_batch_does_not_arrive_is_unready() -> None:
    cluster = ready_cluster()
    node = cluster.followers()[0]
    cluster.lose = lambda sent: isinstance(sent.message, ForwardRequest) and bool(sent.message.payloads)
    cluster.submit(node.id, object(), ["SET k v"])
    cluster.advance(NOTICED_MS)
    stays(cluster, 3000, lambda: not is_ready(node))
    assert "do not get through to the leader" in node.replica.readiness.check()[1]


@pytest.mark.parametrize("arrives", [True, False])
def test_a_trial_across_an_election_passes_only_with_the_writes_that_have_waited(arrives: bool) -> None:
    cluster = ready_cluster()
    node, client = cluster.followers()[0], object()
    cluster.lose = lambda sent: node.id in (sent.to, sent.sender)
    cluster.advance(2500)
    cluster.submit(node.id, client, ["SET k v"])
    cluster.advance(TICK_MS)
    assert is_ready(node) and not node.core.leader
    cluster.lose = lambda sent: not arrives and bool(getattr(sent.message, "payloads", None))
    cluster.advance(NOTICED_MS - 2500)
    assert node.core.leader
    assert (is_ready(node), node.replies(client)) == ((True, [OK]) if arrives else (False, []))


def test_no_node_is_ready_while_heartbeats_pass_and_nothing_is_committed() -> None:
    cluster = ready_cluster()
    leader = cluster.leader()
    cluster.lose = lambda sent: isinstance(sent.message, AppendResponse)
    cluster.submit(leader.id, object(), ["SET k v"])
    cluster.advance(NOTICED_MS)
    assert not any(map(is_ready, cluster.live()))
    assert leader.replica.readiness.check() == (False, "leads, but no quorum confirms its entries")


def test_a_node_that_waits_for_a_snapshot_is_unready() -> None:
    cluster = ready_cluster()
    leader, node = cluster.leader(), cluster.followers()[0]
    cluster.crash(node.id)
    cluster.advance(1000)
    assert cluster.ask(leader.id, "SET k v") == [OK]
    cluster.compact(leader)
    cluster.restart(node.id)
    node.replica.readiness.start()
    stays(cluster, 2000, lambda: not is_ready(node))
    assert leader.wants == [node.id]
    assert "snapshot" in node.replica.readiness.check()[1]


@pytest.mark.parametrize("phase_ms", [0, 400, 990])
def test_an_election_makes_no_node_unready(phase_ms: int) -> None:
    cluster = ready_cluster()
    cluster.advance(phase_ms)
    cluster.crash(cluster.leader_id())
    stays(cluster, 5000, lambda: all(map(is_ready, cluster.live())))


def test_a_barrier_that_is_lost_with_its_link_does_not_hold_up_reads() -> None:
    cluster = ready_cluster()
    leader, node = cluster.leader(), cluster.followers()[0]
    cluster.lose = lambda sent: sent.sender == node.id
    cluster.until(lambda: node.replica.readiness.is_trying)
    cluster.lose = lambda sent: False
    node.replica.link_up(cluster.identity(leader))
    assert cluster.ask(node.id, "GET k") == [None]


class LenientCluster(Cluster):
    """Its stale reads ask for no barrier during a test."""

    def config(self, node_id: NodeId) -> Config:
        config = super().config(node_id)
        return replace(config, client=replace(config.client, max_stale_ms=60_000))


def test_a_node_with_a_stale_read_in_each_turn_stays_ready() -> None:
    cluster = ready_cluster(kind=LenientCluster)
    node = cluster.followers()[0]
    for _ in range(NOTICED_MS // TICK_MS + 1):
        node.replica.submit(Bundle(object(), 0, [], [(0, [b"GET", b"k"])], 10, stale=True))
        cluster.advance(TICK_MS)
        assert is_ready(node)


def test_a_draining_node_is_unready_at_once_and_serves() -> None:
    cluster = ready_cluster()
    node = cluster.followers()[0]
    node.replica.readiness.draining = True
    assert node.replica.readiness.check() == (False, "is stopping")
    cluster.advance(TICK_MS)
    assert not cluster.leader().replica.health.is_ready(node.id)
    assert cluster.ask(node.id, "SET k v") == [OK]
    assert node.replica.readiness.cut_off_ms == 0


def test_a_trial_makes_no_node_send_a_batch_twice() -> None:
    cluster = ready_cluster()
    node = cluster.followers()[0]
    before = node.replica.counters.forwards_sent
    for _ in range(2 * TRIAL_INTERVAL_MS // TICK_MS):
        cluster.submit(node.id, object(), ["INCR k"])
        cluster.advance(TICK_MS)
    assert node.replica.counters.forwards_sent - before == 2 * TRIAL_INTERVAL_MS // TICK_MS
    assert node.replica.counters.forwards_refused == 0


def test_a_read_does_not_wait_for_the_lost_barrier_of_a_trial() -> None:
    cluster = ready_cluster()
    node, client = cluster.followers()[0], object()
    cluster.lose = lambda sent: FAULTS["gets no barrier"](sent, node.id)
    cluster.until(lambda: node.replica.readiness.is_trying)
    cluster.advance(node.core.config.heartbeat_ms + TICK_MS)
    cluster.lose = lambda sent: False
    cluster.submit(node.id, client, ["GET k"])
    cluster.advance(TICK_MS)
    assert node.replies(client) == [None]
