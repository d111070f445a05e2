"""Cuts a leader off during a change of the members. The others go on with another change, if they can."""

from typing import TYPE_CHECKING, Final

from respraft.raft.configuration import Configuration
from respraft.replica.membership.conf_change import Action, AddMember, MoveMember, RemoveMember, SetMembers
from tests.simulation.node import SimulatedNode

if TYPE_CHECKING:
    from tests.simulation.quorums.run import QuorumSimulation

ENTRIES: Final = {"add": 3, "replace": 3, "remove": 2, "add a learner": 1, "move": 1}
"""The kinds of changes, and how many configurations each one appends."""

UNHEARD_ENTRIES: Final = 60
"""A leader that is cut off may append so many entries before its change. The others append fewer."""

TIMEOUTS_OF_A_CHANGE: Final = 10
"""After so many election timeouts, the run goes on wherever a change is."""


class CutChanges:
    def __init__(self, world: QuorumSimulation) -> None:
        self._world = world
        self._side: list[SimulatedNode] = []  # The leader, and the nodes that are cut off with it.
        self._entries_left = 0  # Configurations until the cut.

    def run(self) -> None:
        world, rng = self._world, self._world.rng
        kind = rng.choice(list(ENTRIES))
        side = self._change(kind, cut_at=rng.choice((0, rng.randint(1, ENTRIES[kind]))))
        for node in side:
            if rng.random() < 0.7:
                world.switch_off(node)
        others = [node for node in world.nodes.values() if node.up and node not in side]
        world.pass_timeouts(2)
        if world.returns.can_elect(others):
            world.returns.require_writes(others)
            kind = rng.choice((*ENTRIES, "replace", "replace", "add"))
            self._change(kind, cut_at=rng.choice((None, None, rng.randint(1, ENTRIES[kind]))), away=side)

    def appended(self, configuration: Configuration) -> None:
        """A leader has appended a configuration. The cut comes before, while or after it is replicated."""
        world, self._entries_left = self._world, self._entries_left - 1
        if self._entries_left == 0:
            stage = "joint" if configuration.old_voters else "settled" if configuration.settled else "planned"
            world.counts[f"cuts at a {stage} configuration"] += 1
            commit_us = 2 * (world.faults.delay_us + world.faults.write_us)
            world.schedule.after(world.rng.choice((0, world.rng.randint(0, commit_us))), self._cut)

    def _cut(self) -> None:
        self._world.say(f"cut off: {[node.id for node in self._side]}")
        self._world.network.separate([node.id for node in self._side])

    def _change(
        self, kind: str, *, cut_at: int | None, away: list[SimulatedNode] | None = None
    ) -> list[SimulatedNode]:
        """Cut the leader off at its n-th configuration. 0: before the change. None: never."""
        world, rng = self._world, self._world.rng
        leader = world.leader()
        before = leader.core.configuration
        action, joiner = self._action(kind, leader, away or [])
        if away:  # The joiner may be new, or have the id of one of them.
            world.network.heal_all()
            world.network.separate([node.id for node in away if node not in joiner])
        followers = [world.nodes[each] for each in before.voters() if each != leader.id]
        minority = rng.sample(followers, rng.randint(0, max(0, len(followers) // 2 - 1)))
        self._side = [leader, *minority, *(joiner if cut_at == 0 or rng.random() < 0.5 else ())]
        self._entries_left = 0 if cut_at is None else max(1, cut_at)
        if cut_at == 0:
            self._cut()
            leader.give(lambda: _append_unheard(leader, rng.choice((0, UNHEARD_ENTRIES, UNHEARD_ENTRIES))))
        world.operator.request(leader, action)
        for _ in range(TIMEOUTS_OF_A_CHANGE):
            world.pass_timeouts(1)
            is_cut = cut_at is not None and self._entries_left <= 0
            if is_cut or (not world.operator.waiting and world.configuration.settled):
                break
        world.pass_timeouts(1)
        if self._entries_left > 0:  # The change was refused, or is slow.
            self._entries_left = 0
            self._cut()
        return self._side

    def _action(
        self, kind: str, leader: SimulatedNode, away: list[SimulatedNode]
    ) -> tuple[Action, list[SimulatedNode]]:
        """Return a change, and the node that it adds."""
        world, configuration = self._world, leader.core.configuration
        present = [each for each in configuration.voters() if world.nodes[each] not in away]
        chosen = world.rng.choice(world.operator.lost(configuration) or present)
        if kind == "remove":
            return RemoveMember(chosen), []
        if kind == "move":
            return MoveMember(chosen, f"127.0.0.1:{world.rng.randint(8000, 9000)}", ""), []
        new = world.operator.joiner(leader, voter=kind != "add a learner")
        staying = [each for each in configuration.members if each.id != chosen]
        return SetMembers((*staying, new)) if kind == "replace" else AddMember(new), [world.nodes[new.id]]


def _append_unheard(leader: SimulatedNode, count: int) -> None:
    leader.wake()
    for _ in range(count if leader.core.takes_proposals else 0):
        leader.core.propose(b"")
