"""A slow peer costs its leader a limited number of appends and bytes, and nothing that grows.

Entries for this peer wait in the log, and the log keeps only a limited part of itself in memory. See also
`test_replication.py` for the limits, and `tests/integration/test_flow_control.py` for real processes.
"""

import pytest

from respraft.config import RaftConfig
from respraft.raft.log import ENTRY_OVERHEAD_BYTES
from respraft.raft.message import AppendRequest
from tests.unit.raft.cluster import Cluster

KIB = 1024
CONFIG = RaftConfig(
    append_bytes_max=64 * KIB, inflight_bytes_max=256 * KIB, inflight_appends_max=16, entry_cache_bytes=0
)


def settle_but(cluster: Cluster, silent: int) -> None:
    """Deliver everything except messages to a node that hangs. These keep waiting."""
    while True:
        for place, envelope in enumerate(cluster.mail):
            if envelope.to != silent:
                del cluster.mail[place]
                cluster.deliver(envelope)
                break
        else:
            writers = [host for host in cluster.hosts.values() if host.write is not None]
            if not writers:
                return
            writers[0].persist()


def under_way(cluster: Cluster, to: int) -> list[AppendRequest]:
    """Return the waiting appends with entries. Those without entries only report commits."""
    messages = [each.message for each in cluster.mail if each.to == to]
    return [each for each in messages if isinstance(each, AppendRequest) and each.entries]


@pytest.mark.parametrize("size", [1, KIB, 100 * KIB])
def test_a_peer_that_hangs_gets_a_limited_number_of_appends_and_catches_up_later(size: int) -> None:
    cluster = Cluster(3, config=CONFIG)
    leader = cluster.elect(1)
    payload = b"x" * size
    for _ in range(100):
        leader.propose(*[payload] * 10)
        settle_but(cluster, silent=3)
        appends = under_way(cluster, 3)
        assert len(appends) <= CONFIG.inflight_appends_max
        sizes = [sum(len(entry.payload) for entry in append.entries) for append in appends]
        # The last append may start just below the limit. An entry larger than an append is sent alone.
        assert sum(sizes) < CONFIG.inflight_bytes_max + max(CONFIG.append_bytes_max, size)
        assert max(sizes, default=0) <= max(CONFIG.append_bytes_max, size)
    assert leader.node.commit_index == leader.node.last_index, "the other nodes continue"
    assert leader.node.log._cache_bytes < 10 * (size + ENTRY_OVERHEAD_BYTES)

    cluster.settle()
    assert cluster[3].disk.log == leader.disk.log
    assert not any(peer.in_flight for peer in leader.node.status().peers)


def test_a_peer_that_returns_gets_entries_within_the_limits_again() -> None:
    """After a link has ended, its unanswered appends no longer count."""
    cluster = Cluster(3, config=CONFIG)
    leader = cluster.elect(1)
    for _ in range(50):
        leader.propose(b"x" * 64 * KIB)
        settle_but(cluster, silent=3)
    assert leader.node.status().peers[1].in_flight == 4
    cluster.mail.clear()
    leader.node.peer_unreachable(3)
    for _ in range(5):
        leader.propose(b"x" * 64 * KIB)
        leader.tick(CONFIG.heartbeat_ticks)
        settle_but(cluster, silent=3)
    assert under_way(cluster, 3) == [], "until the peer answers, it gets only heartbeats"
    cluster.settle()
    assert cluster[3].disk.log == leader.disk.log
