"""An attacker in the network. It knows everything that the nodes say about themselves, except the secret.

It connects to nodes in the name of their members, and answers in the name of members to which nodes connect.
Both sides use production's handshake. If the attacker gets a link, it claims to lead a newer term and commits
an entry.
"""

import random
from typing import Final

from respraft.peer.handshake import NONCE_BYTES, REMOVED, Accepting, Dialing, Handshake
from respraft.peer.interface import Introduction
from respraft.peer.interface import Objection as PeerObjection
from respraft.raft.message import AppendRequest, Entry
from respraft.replica.membership.bootstrap import PeerIdentity
from tests.simulation.node import SimulatedNode

SECRET: Final = b"the secret of the simulated cluster"
GUESSES: Final = (None, b"a guess")


class UnknownPeer:
    """The attacker of one run.

    It has its own random generator, so an unsuccessful attack does not change the run.
    """

    def __init__(self, seed: int, share: float) -> None:
        """`share` is the share of connection attempts at which it attacks."""
        self._rng = random.Random(f"stranger {seed}")
        self._share = share

    def comes(self) -> bool:
        """Whether the attacker acts at this connection attempt."""
        return self._share > 0 and self._rng.random() < self._share

    def attack(self, node: SimulatedNode, member: PeerIdentity) -> None:
        """Attack `node` in the name of `member`, once as a client and once as a server."""
        self._dial(node, member)
        self._answer(node, member)

    def _dial(self, node: SimulatedNode, member: PeerIdentity) -> None:
        dialer = Dialing(
            own=_introduction(member),
            to=node.id,
            check=lambda _: None,
            nonce=self._nonce(),
            secret=self._rng.choice(GUESSES),
        )
        acceptor = Accepting(
            introduce=lambda: _introduction(node.identity()),
            check=lambda _: None,  # The real member would be accepted.
            nonce=self._nonce(),
            secret=SECRET,
        )
        _talk(dialer, acceptor)
        if acceptor.peer is not None:
            node.receive(member.node_id, member.incarnation, _take_over(node, member))

    def _answer(self, node: SimulatedNode, member: PeerIdentity) -> None:
        """Answer in the name of `member` that the cluster has removed `node`."""
        dialer = Dialing(
            own=_introduction(node.identity()),
            to=member.node_id,
            check=lambda _: None,
            nonce=self._nonce(),
            secret=SECRET,
        )
        impostor = _Impostor(
            introduce=lambda: _introduction(member),
            check=lambda _: PeerObjection("you were removed", removed=True),
            nonce=self._nonce(),
            secret=self._rng.choice(GUESSES),
        )
        _talk(dialer, impostor)
        if dialer.refusal is not None and dialer.refusal.code == REMOVED:
            node.replica.refused(member.node_id, dialer.refusal.text, removed=True)

    def _nonce(self) -> bytes:
        return self._rng.randbytes(NONCE_BYTES)


class _Impostor(Accepting):
    """Accepts every proof, because it cannot check any proof."""

    def _secret_text(self, peer: int, digest: bytes, expected: bytes) -> str | None:
        return None


def _talk(dialer: Dialing, acceptor: Accepting) -> None:
    """Pass the bytes between both sides until one of them has decided."""
    data, listener, other = dialer.start(), acceptor, dialer
    sides: tuple[Handshake, Handshake] = (listener, other)
    while data and not (dialer.peer or dialer.refusal):
        data = sides[0].feed(data)
        sides = sides[::-1]


def _introduction(identity: PeerIdentity) -> Introduction:
    return Introduction(
        cluster_id="test",
        node_id=identity.node_id,
        incarnation=identity.incarnation,
        start_counter=1,
        empty=identity.empty,
        origin=identity.origin,
        address=identity.address,
        configured_at=identity.configured_at,
        founders=identity.founders,
        life=identity.life,
    )


def _take_over(node: SimulatedNode, member: PeerIdentity) -> AppendRequest:
    """Return an append that leads a newer term and commits an entry after the node's commit index."""
    core = node.core
    commit, term = core.commit_index, core.term + 1
    entry = Entry(commit + 1, term, core.log.last_time_ms, 0, b"")
    base_term = core.log.term(commit)
    return AppendRequest(member.node_id, term, commit, base_term, commit + 1, [entry])
