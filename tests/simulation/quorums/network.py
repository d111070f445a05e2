"""A network in which a node answers only at its own addresses."""

from collections.abc import Collection, Mapping

from respraft.raft.message import NodeId
from tests.simulation.network import REDIAL_US, Link, Network
from tests.simulation.node import SimulatedNode, World


class AddressedNetwork(Network):
    def __init__(self, world: World, nodes: dict[NodeId, SimulatedNode]) -> None:
        super().__init__(world, nodes)
        self._dialled: dict[NodeId, Mapping[NodeId, str]] = {}
        self._open: Collection[tuple[NodeId, str]] | None = None

    def answer_only_at(self, addresses: Collection[tuple[NodeId, str]] | None) -> None:
        """Close all other addresses. None: a node answers wherever it is dialled."""
        self._open = addresses
        for link in self.links.values():
            if link.up and self._is_misdirected(link):
                self.end(link)

    def separate(self, side: Collection[NodeId]) -> None:
        """Cut these nodes off from the others, until `heal_all`."""
        for link in self.links.values():
            if (link.sender in side) != (link.receiver in side):
                self.cut(link)

    def set_peers(self, node: SimulatedNode, peers: Mapping[NodeId, str]) -> None:
        before, self._dialled[node.id] = self._dialled.get(node.id, {}), peers
        for peer, address in peers.items():
            if before.get(peer, address) != address:
                self.end(self.links[node.id, peer])
        super().set_peers(node, peers)

    def _dial(self, link: Link, life: int) -> None:
        sender = self._nodes[link.sender]
        if sender.up and sender.lives == life and self._is_misdirected(link):
            self._dial_later(link, REDIAL_US)
        else:
            super()._dial(link, life)

    def _is_misdirected(self, link: Link) -> bool:
        address = self._dialled.get(link.sender, {}).get(link.receiver)
        return self._open is not None and address is not None and (link.receiver, address) not in self._open
