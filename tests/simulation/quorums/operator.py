"""An operator whose new nodes take the id that a member offers, as `bootstrap/joining.py` does."""

from typing import TYPE_CHECKING

from respraft.raft.configuration import Member
from respraft.replica.membership.conf_change import Action, AddMember, next_id
from tests.simulation.node import SimulatedNode
from tests.simulation.operator import NODE_PORTS, Operator

if TYPE_CHECKING:
    from tests.simulation.quorums.run import QuorumSimulation


class JoiningOperator(Operator):
    _world: QuorumSimulation

    def joiner(self, asked: SimulatedNode, *, voter: bool = True) -> Member:
        """Return the member for a node that has asked `asked` for the next free id.

        If an earlier join with that id has failed, it is another data directory, perhaps on another host.
        """
        world = self._world
        rejoiners = tuple(node.id for node in self._nodes.values() if node.replaces)
        node_id = next_id(asked.core.configuration or world.configuration, rejoiners)
        node = self._nodes.get(node_id) or world.add_node()
        if world.has_failed_to_join(node) and not any(each.paused for each in self._nodes.values()):
            self._empty(node)
        host = f"127.0.0.{1 + world.seed % 2 * node.incarnation // 1000}"
        peer, client = f"{host}:{NODE_PORTS + node.id}", f"{host}:{7000 + node.id}"
        return Member(node.id, peer, client, node.incarnation, voter)

    def request(self, node: SimulatedNode, action: Action) -> None:
        """Ask a node for exactly this change."""
        super()._ask(node, action)

    def _ask(self, node: SimulatedNode, action: Action) -> None:
        if isinstance(action, AddMember):
            action = AddMember(self.joiner(node, voter=action.member.voter))
        self.request(node, action)

    def _empty(self, node: SimulatedNode) -> None:
        world = self._world
        world.counts["reused ids"] += 1
        world.switch_off(node)
        for link in world.network.links.values():
            if link.receiver == node.id:
                world.network.end(link)  # Otherwise a late request could add the old directory.
        node.wipe()
        world.switch_on(node)
