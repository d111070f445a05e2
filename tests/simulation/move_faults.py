"""Faults at each step of a move, on any node of its source or its target."""

import random
from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec import msgpack

from respraft.keyspace.shard_map import Move, Phase, Plan, SlotRange
from respraft.keyspace.slots import slot_of
from respraft.raft.message import Index
from tests.simulation.client import Command
from tests.simulation.node import SimulatedNode
from tests.simulation.sharded_client import KEYS, ShardedClient

if TYPE_CHECKING:
    from tests.simulation.sharded import RaftGroup, ShardedSimulation

STEPS: Final = ("FREEZE", "STAGE", "GIVE", "CANCEL", "TAKE", "DROP", "END", "unpack", "purge")
"""The last two are STEP."""

FAULTS: Final = (*["crash"] * 4, "pause", "new leader", "snapshot", "cancel", "replay")

PAUSE_US: Final = 300_000
"""The longest pause. It ends earlier if the node's group begins another move."""

REPLAYED: Final = 12
"""So many of the latest steps of a group may come again."""


class Crash(NamedTuple):
    step: str
    is_committed: bool
    side: str
    """source or target."""
    is_leader: bool


CRASHES: Final = len(STEPS) * 2 * 2 * 2
"""The number of different ones."""


class MoveFaults:
    def __init__(self, cluster: ShardedSimulation) -> None:
        self.crashes: Counter[Crash] = Counter()
        self._cluster = cluster
        self._rng = rng = random.Random(f"move faults {cluster.seed}")
        # Steps differ much in how often they come, so each run prefers some.
        self._shares = {step: rng.choice((0.0, 0.05, 0.2, 0.4)) for step in STEPS}
        self._meddling = rng.choice(cluster.meddling)
        self._earlier: dict[int, list[Command]] = {}
        self._paused: list[tuple[RaftGroup, SimulatedNode, int]] = []

    def reached(self, group: RaftGroup, index: Index, command: Sequence[bytes]) -> None:
        """A leader has appended a SHARD command, or the first node is applying it. A fault may follow."""
        step, move = command[1].decode(), group.slots and group.slots.map.move
        if step == "FREEZE":
            move = Move(Phase.FROZEN, 0, 0, source=group.number, target=int(command[4]))
        elif step in ("STAGE", "TAKE", "DROP"):
            move = msgpack.decode(command[2], type=Move)
        elif step == "STEP" and move is not None:
            step = {Phase.UNPACKING: "unpack", Phase.PURGING: "purge"}.get(move.phase, "")
        if step not in STEPS or move is None:
            return
        earlier, schedule = self._earlier.setdefault(group.number, []), self._cluster.schedule
        if tuple(command) not in earlier:
            earlier.append(tuple(command))
        if step == "FREEZE":
            for paused in [each for each in self._paused if each[0] is group]:
                schedule.after(0, partial(self._resume, paused))
        if index <= group.reference.index and self._rng.random() < self._meddling:
            schedule.after(0, partial(self._meddle, group, step, move, command))
        if self._rng.random() < self._shares[step]:
            schedule.after(0, partial(self._strike, group, index, step, move))

    def _meddle(self, group: RaftGroup, step: str, move: Move, command: Sequence[bytes]) -> None:
        """Send what could do the most harm right after a step."""
        cluster, rng, earlier = self._cluster, self._rng, self._earlier[group.number]
        if cluster.is_calm:
            return
        if step == "FREEZE":
            for late in [each for each in earlier if each[1] in (b"GIVE", b"END")][-3:]:
                self._send(group, late)
        elif step == "STAGE":
            following = (b"STAGE", b"%d" % (int(command[4]) + 1))
            for late in [each for each in earlier if (each[1], *each[4:5]) == following][-1:]:
                self._send(group, late)
            if cluster.flushes:
                self._send(cluster.groups[move.source], (b"FLUSHALL",))
        elif step == "GIVE":  # Another group wants to give slots to the source, which has to purge first.
            other = rng.choice([each for each in cluster.groups.values() if each is not group])
            for own in other.slots.map.ranges_of(other.number)[:1] if other.slots else ():
                plan = Plan((SlotRange(own.first, own.first, group.number),))
                self._send(other, (b"SHARD", b"PLAN", msgpack.encode(plan)))
        elif step in ("TAKE", "unpack", "purge"):
            tags = tuple(tag for tag in cluster.tags if move.first <= slot_of(tag) <= move.last)
            keys = [key for key in KEYS if key.startswith(tags)]
            if keys:
                address = group.address_of(rng.choice(group.members()).id)
                cluster.start(ShardedClient(cluster, 0).read(keys, address))

    def _strike(self, group: RaftGroup, index: Index, step: str, move: Move) -> None:
        if self._cluster.is_calm:
            return
        rng, groups = self._rng, self._cluster.groups
        fault, side = rng.choice(FAULTS), rng.choice(("source", "target"))
        hit = groups[move.source if side == "source" else move.target]
        leader, live = hit.leader(), [node for node in hit.members() if node.up]
        if not live:
            return
        node = leader if leader is not None and rng.random() < 0.4 else rng.choice(live)
        group.say(f"at {step}, entry {index}: {fault}, {side} n{node.id}")
        if fault == "crash":
            self.crashes[Crash(step, index <= group.durability.commit_index, side, node is leader)] += 1
            node.die("during a move", killed=rng.random() < 0.5)
        elif fault == "pause" and not node.paused:
            node.pause()
            self._paused.append((hit, node, node.lives))
            self._cluster.schedule.after(rng.randint(1, PAUSE_US), partial(self._resume, self._paused[-1]))
        elif fault == "new leader":
            hit.chaos.depose_leader()
        elif fault == "snapshot":
            hit.chaos.replace_state(node)
        elif fault == "cancel":
            self._send(groups[move.source], (b"SHARD", b"PLAN", msgpack.encode(Plan())))
        elif fault == "replay":
            earlier = self._earlier.get(hit.number, [])[-REPLAYED:]
            for command in rng.sample(earlier, min(len(earlier), 4)):
                self._send(hit, command)

    def _resume(self, paused: tuple[RaftGroup, SimulatedNode, int]) -> None:
        _, node, life = paused
        if paused in self._paused:
            self._paused.remove(paused)
            if node.up and node.paused and node.lives == life:
                node.resume()

    def _send(self, group: RaftGroup, command: Command) -> None:
        group.submit(group.leader() or self._rng.choice(group.members()), [command]).begin(lambda _: None)
