"""How long a leader waits until a peer has installed a snapshot."""

from types import SimpleNamespace
from typing import Any

from respraft.node.snapshots import INSTALL_S, UNSURE_S, InstallWait
from respraft.raft.message import Index, NodeId


def status(
    *, term: int = 4, peer: NodeId = 2, snapshot: bool = True, match: Index = 0, hint: Index = 70
) -> Any:
    peers = (SimpleNamespace(id=peer, snapshot=snapshot, match_index=match, hint_index=hint),)
    return SimpleNamespace(term=term, peers=peers)


def waiting() -> InstallWait:
    return InstallWait(2, 100, status(), links=1, now_s=50.0)


def test_a_peer_has_30_seconds_to_install_a_snapshot() -> None:
    installing = waiting()
    assert not installing.is_over(status(), 1, 50.0 + INSTALL_S - 1)
    assert installing.is_over(status(), 1, 50.0 + INSTALL_S)


def test_the_wait_ends_when_the_peer_reports_the_installation() -> None:
    assert waiting().is_over(status(snapshot=False, match=120), 1, 51.0)
    assert waiting().is_over(status(peer=3), 1, 51.0), "the peer was removed"


def test_the_wait_ends_if_the_installed_snapshot_is_too_old_for_the_log() -> None:
    """The leader has cut its log after the index of the snapshot, so the peer needs a newer snapshot."""
    installing = waiting()
    assert not installing.is_over(status(match=99), 1, 51.0)
    assert installing.is_over(status(match=100), 1, 51.0)


def test_the_wait_ends_when_the_log_of_the_peer_ends_somewhere_else() -> None:
    """The report of the peer was lost. But its answer to a later append tells where its log ends now."""
    assert waiting().is_over(status(hint=100), 1, 51.0)


def test_the_wait_is_short_after_a_reconnect() -> None:
    installing = waiting()
    assert not installing.is_over(status(), 2, 60.0)
    assert not installing.is_over(status(), 2, 60.0 + UNSURE_S - 0.1)
    assert installing.is_over(status(), 2, 60.0 + UNSURE_S)


def test_the_wait_is_short_after_an_election() -> None:
    installing = waiting()
    assert not installing.is_over(status(term=5), 1, 60.0)
    assert installing.is_over(status(term=5), 1, 60.0 + UNSURE_S)


def test_repeated_reconnects_do_not_extend_the_wait() -> None:
    installing = waiting()
    for number in range(10):
        assert not installing.is_over(status(), 2 + number, 60.0 + number * UNSURE_S / 10)
    assert installing.is_over(status(), 12, 60.0 + UNSURE_S)


def test_the_wait_is_short_if_another_transfer_may_have_brought_the_snapshot() -> None:
    installing = InstallWait(2, 100, status(hint=100), links=1, now_s=50.0)
    assert not installing.is_over(status(hint=100), 1, 50.0 + UNSURE_S - 0.1)
    assert installing.is_over(status(hint=100), 1, 50.0 + UNSURE_S)
