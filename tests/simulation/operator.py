"""Simulated operators. They request changes of the members and leadership transfers during faults.

Each request is answered once, unless its node dies first.
"""

from collections import Counter
from typing import Final

from msgspec.structs import replace

from respraft.raft.configuration import ChangeId, Configuration, Member
from respraft.raft.message import NOBODY, NodeId
from respraft.raft.ready import NotLeader, Role, TransferRefused
from respraft.replica.answer import Answer
from respraft.replica.membership.conf_change import (
    Action,
    AddMember,
    DemoteMember,
    MoveMember,
    PromoteMember,
    RemoveMember,
    SetMembers,
)
from tests.simulation.checkers import ChangesHappenOnce, RolesAreAskedFor
from tests.simulation.node import SimulatedNode, World

VOTERS_MAX: Final = 7
NODES_MAX: Final = 12
"""The most nodes in one run. Each pair of nodes costs two links."""
NODE_PORTS: Final = 7100
"""The peer port of a node is this number plus its id."""
REJOIN_US: Final = 300_000
"""Average time between two requests of a rejoining node."""


class Request:
    """A request to one life of a node."""

    def __init__(self, operator: Operator, node: SimulatedNode, what: str) -> None:
        self.change_id: ChangeId | None = None  # Set for a change of the members.
        self.node_id = node.id
        self.life = node.lives
        self.what = what
        self._operator = operator

    def __repr__(self) -> str:
        return f"{self.what} on n{self.node_id}"

    def answered(self, answer: Answer) -> None:
        """The request is answered."""
        outcome = answer.replies if answer.refusal is None else answer.refusal.name
        if self.change_id is not None and answer.refusal is None:
            self._operator.changes_happen_once.answered(self.change_id, answer.replies[0])
        self._operator.ended(self, f"{outcome}")


class Operator:
    """Sends requests, and keeps those that are not answered yet."""

    def __init__(self, world: World, nodes: dict[NodeId, SimulatedNode]) -> None:
        self.waiting: list[Request] = []
        self.changes_happen_once = ChangesHappenOnce()
        self.roles_are_asked_for = RolesAreAskedFor()
        # Number of change requests that each life of a node has accepted.
        self._asked: Counter[tuple[NodeId, int]] = Counter()
        self._world = world
        self._nodes = nodes

    def ended(self, request: Request, outcome: str) -> None:
        """A request has ended."""
        assert request in self.waiting, f"{request} is answered twice"
        self.waiting.remove(request)
        self._world.say(f"{request}: {outcome}")

    def node_died(self, node_id: NodeId) -> None:
        """Forget the requests to this node, because they get no answer."""
        self.waiting = [each for each in self.waiting if each.node_id != node_id]

    def transfer(self) -> None:
        """Ask a node, usually a leader, to hand leadership over."""
        rng = self._world.rng
        live = [node for node in self._nodes.values() if node.up]
        leaders = [node for node in live if node.core.role is Role.LEADER]
        if not live:
            return
        node = rng.choice(leaders if leaders and rng.random() < 0.9 else live)
        to = rng.choice([NOBODY, *sorted(self._nodes)])
        life = node.lives
        node.give(lambda: self._transfer(node, to) if node.lives == life else None)

    def hand_over(self, node: SimulatedNode, to: NodeId) -> None:
        """Ask a leader to hand leadership over to a voter, or to the best one (NOBODY)."""
        life = node.lives
        node.give(lambda: self._transfer(node, to) if node.lives == life else None)

    # -- Membership ------------------------------------------------------------------------------------

    def change(self) -> None:
        """Ask a random member for a random change of the members."""
        rng = self._world.rng
        configuration = self._world.configuration
        if configuration is None:
            return
        self._replace_nodes(configuration)
        live = [node for node in self._members(configuration) if node.up]
        action = self._action(configuration)
        if not live or action is None:
            return
        self._ask(rng.choice(live), action)

    def change_role(self, configuration: Configuration) -> None:
        """Ask for a demotion or a promotion. The leader alone must see that a quorum remains."""
        rng = self._world.rng
        live = [node for node in self._members(configuration) if node.up]
        if not live:
            return
        asked, member = rng.choice(live), rng.choice(configuration.members)
        if rng.random() < 0.3:
            member = configuration.member(asked.core.leader) or member
        self._ask(asked, DemoteMember(member.id) if member.voter else PromoteMember(member.id))

    def remove_lost(self, node: SimulatedNode) -> None:
        """Ask a node to remove a member whose disk is lost, unless another change is under way."""
        configuration = self._world.configuration
        if configuration is not None and not self.waiting and (lost := self.lost(configuration)):
            self._ask(node, RemoveMember(lost[0]))

    def _ask(self, node: SimulatedNode, action: Action) -> None:
        life = node.lives
        node.give(lambda: self._change(node, action) if node.lives == life else None)

    def lost(self, configuration: Configuration) -> list[NodeId]:
        """Return the members whose disks are lost. They never vote again."""
        present = [node.id for node in self._members(configuration)]
        return [member.id for member in configuration.members if member.id not in present]

    def rejoin(self, lost: SimulatedNode) -> None:
        """Let the host of a lost node join again, with a new id and in the place of the old node."""
        node = self._world.add_node(replaces=lost.id)
        self._world.say(f"n{node.id} comes in the place of n{lost.id}")
        self._ask_to_rejoin(node)

    def rejoining(self) -> list[SimulatedNode]:
        """Return the nodes that have not yet taken the place of the lost node that they replace."""
        return [node for node in self._nodes.values() if node.replaces and self._on_its_way(node)]

    def _on_its_way(self, node: SimulatedNode) -> bool:
        configuration = self._world.configuration
        assert configuration is not None, "there must be a committed configuration"
        if node.id in configuration.removed_ids:
            return False  # An operator removed it, and it does not try again.
        member = configuration.member(node.id)
        is_planned = node.id in configuration.planned_voters and not configuration.is_voter(node.id)
        return member is None or is_planned or configuration.member(node.replaces) is not None

    def _ask_to_rejoin(self, node: SimulatedNode) -> None:
        """Ask random members until its own log says that the node is a member, as `Joining` does."""
        world = self._world
        assert world.configuration is not None, "there must be a committed configuration"
        if not self._on_its_way(node):
            return
        live = [each for each in self._members(world.configuration) if each.up]
        applied = node.replica.status().applied_configuration if node.up else None
        if live and node.up and (applied is None or applied.member(node.id) is None):
            asked = world.rng.choice(live)
            place = NODE_PORTS + node.replaces
            voter = not world.faults.roles or world.rng.random() < 0.7  # Its setting may be outdated.
            member = Member(node.id, f"127.0.0.1:{place}", f"127.0.0.1:{place}", node.incarnation, voter)
            action, life = AddMember(member, node.replaces), asked.lives
            asked.give(lambda: self._change(asked, action) if asked.lives == life else None)
        retry_us = world.rng.randint(1, 2 * REJOIN_US)
        world.schedule.after(retry_us, lambda: self._ask_to_rejoin(node))

    def _members(self, configuration: Configuration) -> list[SimulatedNode]:
        nodes = self._nodes
        return [
            nodes[member.id]
            for member in configuration.members
            if nodes[member.id].incarnation == member.incarnation
        ]

    def _change(self, node: SimulatedNode, action: Action) -> None:
        request = Request(self, node, f"{action}")
        node.wake()
        timeout_ms = self._world.faults.request_timeout_ms
        refusal = node.replica.membership.ask(request, action, node.driver.now_ms, timeout_ms)
        self._world.say(f"{request}: {'asked' if refusal is None else refusal.name}")
        if refusal is None:
            self._asked[node.id, node.lives] += 1
            start_counter = node.replica.identity.start_counter
            request.change_id = (node.id, start_counter, self._asked[node.id, node.lives])
            self.roles_are_asked_for.asked[request.change_id] = action
            self.waiting.append(request)

    def _replace_nodes(self, configuration: Configuration) -> None:
        """Switch off some of the removed nodes, and add new nodes that can join later."""
        rng = self._world.rng
        for node_id in configuration.removed_ids:
            node = self._nodes[node_id]
            if not node.gone and rng.random() < 0.5:
                self._world.say(f"n{node_id} is switched off for good")
                node.gone = True
                if node.up:
                    node.die("switched off")
        if len(self._spares(configuration)) < 2 and len(self._nodes) < NODES_MAX:
            self._world.add_node()

    def _spares(self, configuration: Configuration) -> list[SimulatedNode]:
        used = [*[member.id for member in configuration.members], *configuration.removed_ids]
        mine = [node for node in self._nodes.values() if not node.gone and not node.replaces]
        return [node for node in mine if node.id not in used]

    def _action(self, configuration: Configuration) -> Action | None:
        rng = self._world.rng
        spares = self._spares(configuration)
        voters = [member.id for member in configuration.members if member.voter]
        learners = [member.id for member in configuration.members if not member.voter]
        lost = self.lost(configuration)
        everybody = [member.id for member in configuration.members]
        moves = self._world.faults.moves
        draw = 0.8 if moves and rng.random() < moves else rng.random()
        if lost and draw < 0.3:
            return RemoveMember(lost[0])
        if draw < 0.5 and spares:
            return AddMember(_member(rng.choice(spares), voter=rng.random() < 0.8))
        if draw < 0.75:
            removed = rng.choice(everybody)
            return RemoveMember(removed) if self._safe([v for v in voters if v != removed], lost) else None
        if draw < 0.8 and learners:
            return PromoteMember(rng.choice(learners))
        if draw < 0.85:
            return MoveMember(rng.choice(everybody), f"127.0.0.1:{rng.randint(8000, 9000)}", "")
        return self._replacement(configuration, spares, lost)

    def _replacement(
        self, configuration: Configuration, spares: list[SimulatedNode], lost: list[NodeId]
    ) -> Action | None:
        """Return a change that removes and adds several members at once, and may change roles."""
        rng = self._world.rng
        going = rng.sample(configuration.members, rng.randint(0, len(configuration.members)))
        coming = rng.sample(spares, rng.randint(0, len(spares)))
        # The list may be old when the change begins. A node that rejoins may be a voter by then.
        wanted = [
            replace(member, voter=member.voter or bool(self._nodes[member.id].replaces))
            for member in configuration.members
            if member not in going
        ]
        wanted += [_member(node, voter=rng.random() < 0.8) for node in coming]
        if not self._safe([member.id for member in wanted if member.voter], lost):
            return None
        return SetMembers(tuple(wanted))

    @staticmethod
    def _safe(voters: list[NodeId], lost: list[NodeId]) -> bool:
        """Whether these voters have a majority without the lost ones."""
        missing = [voter for voter in voters if voter in lost]
        return 2 * len(missing) < len(voters) <= VOTERS_MAX

    def _transfer(self, node: SimulatedNode, to: NodeId) -> None:
        request = Request(self, node, f"transfer to n{to}" if to else "transfer")
        node.wake()
        try:
            node.replica.ask_for_transfer(to, request)
        except (NotLeader, TransferRefused) as error:
            self._world.say(f"{request}: {error!r}")
        else:
            self._world.say(f"{request}: begun")
            self.waiting.append(request)


def _member(node: SimulatedNode, *, voter: bool) -> Member:
    peer, client = f"127.0.0.1:{NODE_PORTS + node.id}", f"127.0.0.1:{7000 + node.id}"
    return Member(node.id, peer, client, node.incarnation, voter)
