"""Peers refuse a node that runs on an older copy of its data directory, and accept a restarted node."""

import pytest

from respraft.replica.membership.bootstrap import PeerIdentity
from respraft.replica.membership.rollback_check import is_older_copy, nonce_of
from tests.unit.replica.cluster import Cluster


def test_an_older_copy_has_a_start_counter_that_is_not_new() -> None:
    newest = nonce_of(5, 0x1234)
    assert not is_older_copy(newest, newest), "links of one process"
    assert not is_older_copy(nonce_of(6, 0), newest), "the next start"
    assert is_older_copy(nonce_of(4, 0x1234), newest)
    assert is_older_copy(nonce_of(5, 0x9999), newest), "another process that was the fifth, too"


@pytest.mark.parametrize("unknown", [0, 1, (1 << 63) - 1])
def test_without_a_start_counter_no_node_is_an_older_copy(unknown: int) -> None:
    newest = nonce_of(5, 0)
    assert not is_older_copy(unknown, newest)
    assert not is_older_copy(nonce_of(1, 0), unknown)


@pytest.mark.parametrize("restarted", [False, True])
def test_members_refuse_an_older_copy_and_say_how_the_node_can_come_back(restarted: bool) -> None:
    cluster = Cluster()
    node = cluster.nodes[3]
    copy = bytes(node.disk.content)
    cluster.crash(3)
    cluster.restart(3)
    cluster.until(lambda: node.replica.status().session != 0)
    cluster.advance(50)  # Until the other nodes know of the commit.
    newest = cluster.identity(node)
    cluster.crash(3)
    node.disk.content[:] = copy
    node.disk.mark = 0
    cluster.boot(node)
    for peer_id in (1, 2):
        if restarted:  # Then its state does not have the newest nonce, but its log does.
            cluster.crash(peer_id)
            cluster.boot(cluster.nodes[peer_id])
            assert cluster.nodes[peer_id].replica.status().applied_index == 0
        check = cluster.nodes[peer_id].replica.check_peer
        objection = check(cluster.identity(node))
        assert objection is not None and "respraft repair --rejoin" in objection.text
        assert not objection.removed
        assert check(newest) is None, "a late word of the life that the cluster knows"


def test_a_restarted_node_is_accepted_even_if_earlier_starts_failed() -> None:
    cluster = Cluster()
    node = cluster.nodes[2]
    for _ in range(3):
        cluster.crash(2)
        cluster.boot(node)
    for peer_id in (1, 3):
        assert cluster.nodes[peer_id].replica.check_peer(cluster.identity(node)) is None
        assert cluster.nodes[peer_id].replica.check_peer(PeerIdentity(2, 102, False)) is None
