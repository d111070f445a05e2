"""Lets one quorum after the other run alone, and requires writes from each."""

from collections.abc import Collection, Sequence
from functools import partial
from itertools import combinations
from typing import TYPE_CHECKING, Final

from respraft.raft.clock import PATIENCE_MS
from respraft.replica.health import RECOVERY_MS
from respraft.replica.membership.addresses import TRY_MS
from tests.simulation.node import SimulatedNode
from tests.simulation.simulation import ELECTION_TIMEOUTS

if TYPE_CHECKING:
    from tests.simulation.quorums.run import QuorumSimulation

QUORUMS_MAX: Final = 10
"""Five voters have so many. Of more, the seed chooses."""

ADDRESSES_MAX: Final = 3
"""A node may try so many wrong addresses of a peer."""

Nodes = tuple[SimulatedNode, ...]


class Returns:
    def __init__(self, world: QuorumSimulation) -> None:
        self._world = world

    def run(self) -> None:
        """Go through the smallest quorums. Then all nodes run again."""
        world, tried = self._world, []
        self._freeze(starts=world.off)
        while len(tried) < QUORUMS_MAX and (left := [each for each in self._quorums() if each not in tried]):
            # A leader repairs the logs of its quorum. So those that agree least come first.
            quorum = min(left, key=lambda each: (_agreement(each), world.rng.random()))
            tried.append(quorum)
            self._run_only(quorum)
            self.require_writes(quorum)
            world.counts["quorums"] += 1
            self._freeze()
        assert tried, "no nodes are a quorum"
        world.network.answer_only_at(None)
        world.network.heal_all()
        for node in list(world.off):
            world.switch_on(node)

    def can_elect(self, nodes: Sequence[SimulatedNode]) -> bool:
        """Tell whether Raft allows one of these nodes to be elected by them, given their logs.

        A majority of the committed voters may not suffice: an uncommitted configuration counts, too.
        """
        return any(each.core.quorum.has_quorum(_supporters(each, nodes)) for each in self._candidates(nodes))

    def require_writes(self, nodes: Sequence[SimulatedNode]) -> None:
        """Require a leader among these nodes, and then a write on each one that is a member."""
        world = self._world
        most_ms = ELECTION_TIMEOUTS * world.faults.raft.election_timeout_ms + world.catch_up_ms()
        most_ms += int(2 * PATIENCE_MS + RECOVERY_MS + ADDRESSES_MAX * TRY_MS)
        world.wait(most_ms, partial(_has_leader, nodes))
        world.require_writes([node for node in world.members() if node in nodes], most_ms)

    def _freeze(self, starts: Collection[SimulatedNode] = ()) -> None:
        """Cut all links, and wait until each log is on its disk."""
        world = self._world
        for link in world.network.links.values():
            world.network.cut(link)
        for node in list(starts):
            world.switch_on(node)
        world.wait(ELECTION_TIMEOUTS * world.faults.raft.election_timeout_ms, self._is_on_disk)

    def _is_on_disk(self) -> None:
        for node in self._world.nodes.values():
            assert not node.up or node.core.log.stable_index == node.core.last_index, f"n{node.id} writes"

    def _candidates(self, nodes: Sequence[SimulatedNode]) -> list[SimulatedNode]:
        voters = {
            (member.id, member.incarnation)
            for configuration in self._world.possible_configurations()
            for member in configuration.members
            if configuration.is_voter(member.id)
        }
        return [
            node
            for node in nodes
            if (node.id, node.incarnation) in voters
            and any(each.is_voter(node.id) for each in node.core.configurations.known())
        ]

    def _quorums(self) -> list[Nodes]:
        """Return the sets of nodes that can elect a leader, but not without any one of them."""
        world, found = self._world, []
        voters = {each for known in world.possible_configurations() for each in known.voters()}
        nodes = [
            node for node in world.nodes.values() if node.id in voters and (node.up or node in world.off)
        ]
        for size in range(1, len(nodes) + 1):
            larger = [each for each in combinations(nodes, size) if not any(map(set(each).issuperset, found))]
            found += filter(self.can_elect, larger)
        return found

    def _run_only(self, quorum: Nodes) -> None:
        world = self._world
        world.say(f"only {[node.id for node in quorum]} run")
        for node in world.nodes.values():
            if node not in quorum or world.rng.random() < 0.2:
                world.switch_off(node)
        members = [member for each in world.possible_configurations() for member in each.members]
        world.network.answer_only_at({(member.id, member.peer) for member in members})
        world.network.heal_all()
        for node in quorum:
            world.switch_on(node)


def _supporters(candidate: SimulatedNode, nodes: Sequence[SimulatedNode]) -> list[int]:
    log, incarnations = candidate.core.log, candidate.core.quorum.incarnations
    return [
        node.id
        for node in nodes
        if incarnations.get(node.id) == node.incarnation
        and (node.core.log.last_term, node.core.last_index) <= (log.last_term, log.last_index)
    ]


def _agreement(quorum: Nodes) -> int:
    """Return how many of its nodes have the same member entry in all of their logs."""
    members = [node.core.configuration.members if node.core.configuration else () for node in quorum]
    common = {member.id for member in members[0] if all(member in each for each in members)}
    return sum(node.id in common for node in quorum)


def _has_leader(nodes: Sequence[SimulatedNode]) -> None:
    cores = [node.core for node in nodes if node.up]
    assert any(core.takes_proposals and core.knows_commits for core in cores), (
        f"a quorum elects nobody: {[(core.node_id, core.role.name, core.term) for core in cores]}"
    )
