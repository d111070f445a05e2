"""The configured passwords of the other nodes. A node that has one tells its peers the hash every second.

They differ while `client.requirepass` is changed node by node. A proxied login that a peer would refuse needs
the same care as one that this node would (`connections/record_lease.py`).
"""

from typing import Final

from respraft.node.interface import BusReceiver
from respraft.raft.message import NodeId
from respraft.runtime.bus import Send
from respraft.server.clients.auth import Accounts

KEPT_TICKS: Final = 60
"""What a peer has told counts for so long, also if its link is down."""


class PeerPasswords(BusReceiver):
    topic = b"k"

    def __init__(self, accounts: Accounts, send: Send) -> None:
        self._accounts = accounts
        self._send_to = send
        self._linked: set[NodeId] = set()
        self._told: dict[NodeId, tuple[int, frozenset[str]]] = {}  # With the tick of each.
        self._ticks = 0

    def tick(self) -> None:
        """Call this once a second."""
        self._ticks += 1
        self._told = {peer: each for peer, each in self._told.items() if self._ticks - each[0] < KEPT_TICKS}
        self._pass_on()
        if own := " ".join(self._accounts.configured_hashes).encode():
            for peer in list(self._linked):
                self._send_to(peer, own)

    def link_up(self, peer: NodeId) -> None:
        self._linked.add(peer)

    def link_down(self, peer: NodeId) -> None:
        self._linked.discard(peer)

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        self._told[sender] = self._ticks, frozenset(data.decode("ascii").split())
        self._pass_on()

    def _pass_on(self) -> None:
        self._accounts.use_hashes_of_peers({hashes for _, hashes in self._told.values()})
