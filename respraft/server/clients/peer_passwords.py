"""The configured passwords of the other nodes. A node that has one tells its peers the hash every second.

They differ while `client.requirepass` is changed node by node. A proxied login that a peer would refuse needs
the same care as one that this node would (`connections/record_lease.py`). A node that has none asks its
clients for that of another member.
"""

from typing import Final

from respraft.node.interface import BusReceiver
from respraft.node.trust import PeerTrust
from respraft.raft.message import NodeId
from respraft.runtime.bus import Send
from respraft.server.clients.auth import Accounts

KEPT_TICKS: Final = 60
"""What a peer has told counts for so long, also if its link is down."""


class PeerPasswords(BusReceiver):
    topic = b"k"

    def __init__(self, accounts: Accounts, trust: PeerTrust, send: Send) -> None:
        self._accounts = accounts
        self._trust = trust
        self._send_to = send
        self._linked: set[NodeId] = set()
        self._told: dict[NodeId, tuple[int, frozenset[str]]] = {}  # With the tick of each.
        self._ticks = 0
        trust.when_changed = self._borrow
        self._borrow()

    def tick(self) -> None:
        """Call this once a second."""
        self._ticks += 1
        self._pass_on()
        for peer in list(self._linked):
            self._tell(peer)

    def link_up(self, peer: NodeId) -> None:
        self._linked.add(peer)
        self._tell(peer)

    def link_down(self, peer: NodeId) -> None:
        self._linked.discard(peer)

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        self._told[sender] = self._ticks, frozenset(data.decode("ascii").split())
        self._trust.note_password(sender, has_one=True)  # The handshake of 0.8.0 does not tell.
        self._pass_on()

    def _tell(self, peer: NodeId) -> None:
        if own := " ".join(self._accounts.configured_hashes).encode():
            self._send_to(peer, own)

    def _pass_on(self) -> None:
        recent = {hashes for tick, hashes in self._told.values() if self._ticks - tick < KEPT_TICKS}
        self._accounts.use_hashes_of_peers(recent)
        self._borrow()

    def _borrow(self) -> None:
        members = self._trust.members_with_password()
        hashes = frozenset(each for peer in members & self._told.keys() for each in self._told[peer][1])
        self._accounts.borrow_passwords(hashes if members else None)
