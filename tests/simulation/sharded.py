"""A sharded cluster: two or three `Simulation`s on one schedule, each with its own faults and checkers.

`sharded_host.py` connects the groups, and `sharded_client.py` has the clients. An operator creates the
cluster, and then changes users and settings, and moves slots. `move_faults.py` strikes at the steps of these
moves. Checked in addition:

* after each entry: a group stores only keys that it serves or has to purge, and its slot index equals its
  records; and `move_checks.py`. This looks at the group's reference, with which all its nodes are compared.
* each write runs once, and each key has a linearizable history across the groups;
* a message arrives at most once in each group, and in the order of the group that has published it;
* after the faults: all moves end. All nodes have the current map, and the users and settings of group 1.
  Messages arrive.

To add an operator's action, add a coroutine to `ShardedSimulation._operate`. A coroutine that `Groups` spawns
runs without a change here, if it awaits only its `GroupAccess`.
"""

import math
import random
from collections import Counter
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any, Final

from msgspec import msgpack
from msgspec.structs import replace

from respraft.compat import FEATURE_LEVEL
from respraft.config import TICK_MS, MemberConfig
from respraft.engine.effect_types import Message
from respraft.engine.effects import FOR_ALL_GROUPS, MAP_CHANGED, MESSAGE
from respraft.keyspace.rows.record import META, RECORDS, SLOT_INDEX, prefix_of, without_place
from respraft.keyspace.shard_map import (
    FIRST_GROUP,
    SLOTS,
    Card,
    GroupNode,
    Move,
    Phase,
    Plan,
    ShardMap,
    SlotRange,
)
from respraft.keyspace.slots import META_SLOTS, Slots, by_slot, slot_at, slot_of, stored_slots
from respraft.raft.message import KIND_NORMAL, Entry, HardState, Index, NodeId
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.replica.payload import UnknownPayload, has_commands, parse_commands
from respraft.replica.state_machine import LongWrite, Verdict
from respraft.resp.errors import ReplyError
from respraft.sharding.directory import SHARED, VERSIONS
from tests.simulation import checkers, move_checks, sizes
from tests.simulation.client import Client, Command, SentBundle, is_write
from tests.simulation.clock import Schedule
from tests.simulation.faults import Faults
from tests.simulation.linearizability import Operation
from tests.simulation.machine import Batch
from tests.simulation.move_checks import SLOT_OF, State, is_in, rows_below
from tests.simulation.move_faults import MoveFaults
from tests.simulation.node import SimulatedNode
from tests.simulation.sharded_client import (
    AGAIN,
    CHANNEL,
    KEYS,
    ONCE,
    PATIENCE_US,
    RETRY_US,
    TAGS,
    TOKEN,
    ShardedClient,
)
from tests.simulation.sharded_host import GroupNetwork, SimulatedHost
from tests.simulation.simulation import TICKS, Result, Simulation, failure_of, read
from tests.simulation.tasks import Resume, Until, sleep, spawn
from tests.simulation.trace import LINES_KEPT, Trace
from tests.support.jobs import SpawnedJobs

OF_EACH_GROUP: Final[Mapping[str, Any]] = {
    "levels": (FEATURE_LEVEL, FEATURE_LEVEL),
    "clients": 0,
    "workers": 0,
    "all_types": 0.0,
    "churn": 0.0,
    "accounts": 1.0,  # Only for its effect on the sizes: scripts get enough room.
}
"""A group has no clients of its own, and its nodes support sharding."""

THINNED: Final = (
    *("loss", "delay_tail", "cuts", "slows", "partitions", "resets", "fences", "transfers", "changes"),
    *("crashes", "restarts", "storage_crashes", "failed_syncs", "slow_writes", "pauses", "stalls"),
    *("wipes", "rejoins", "copies", "wrong_states", "newer_batches", "long_writes"),
)
"""A group may lack some of these faults that it has drawn, because clients need several groups."""

CREATE_MS: Final = 3000
"""Most runs wait so long for SHARD CREATE before the faults begin."""

OF_MOVES: Final[sizes.Table] = {
    "keyspace.pieces.PIECE_ROWS": (1, 1, 4, 1000),
    "sharding.mover.STEP_ROWS": (2000, 10),
    "keyspace.shard_map.BASES_MAX": (16, 2),
    "sharding.mover.RETRY_S": (0.01,),
    "sharding.directory.RETRY_S": (0.05,),
}
"""Further sizes of a `MovingSimulation`."""

FLUSHALL: Final = b"FLUSHALL"

PROBE: Final = b"probe"
"""The channel of the messages that show that a node serves."""


class _Submitted:
    """Commands that wait on a node."""

    def __init__(self, group: RaftGroup, node: SimulatedNode, count: int, resume: Resume) -> None:
        self.node = node
        self.resume = resume
        self.since_us = group.schedule.now_us
        self._group = group
        self._count = count

    def __repr__(self) -> str:
        return f"{self._count} commands on n{self.node.id}"

    def answered(self, answer: Answer) -> None:
        answer.check(self._count)
        self._group.submitted.remove(self)
        self.resume(answer)


class _Sessions(checkers.ExactlyOnce):
    """Checks only which batches run. A command of a batch may get MOVED, and come again."""

    def _batch(self, commands: Sequence[list[bytes]], databases: list[int]) -> None:
        pass


class RaftGroup(Simulation):
    """One group."""

    def __init__(self, cluster: ShardedSimulation, number: int, overrides: Mapping[str, Any]) -> None:
        overrides = {**cluster.draw_group(), **overrides, **OF_EACH_GROUP}
        super().__init__(10 * cluster.seed + number, overrides=overrides, schedule=cluster.schedule)
        self.cluster = cluster
        self.number = number
        self.trace = cluster.trace
        self.exactly_once = _Sessions()
        self.hosts: dict[NodeId, SimulatedHost] = {}
        """Of each node's last life."""
        self.slots: Slots | None = None
        """After the last entry that any node has applied."""
        self.state: State | None = None
        """The same with its rows."""
        self.submitted: list[_Submitted] = []
        self._rows: Mapping[bytes, bytes] = {}  # The last ones that were checked.
        self._calm_us = 0
        self._time_ms = 0  # Of the entry that a node applies.

    def submit(self, node: SimulatedNode, commands: Sequence[Command], patience_us: int = 0) -> Until:
        """Send a pipeline to a node. The result is its `Answer`, or None if the connection has ended."""
        writes: list[list[bytes]] = []
        reads: list[tuple[int, list[bytes]]] = []
        for command in commands:
            if is_write(command):
                writes.append(list(command))
            else:
                reads.append((len(writes), list(command)))
        size = sum(len(word) for command in commands for word in command)

        def arrive(client: _Submitted) -> None:
            refusal = node.room.submit(Bundle(client, 0, writes, reads, size))
            if refusal is not None:
                client.answered(Answer(client, len(commands), (), refusal))

        def begin(resume: Resume) -> None:
            client = _Submitted(self, node, len(commands), resume)
            self.submitted.append(client)
            if node.up:
                node.give(partial(arrive, client))
            else:
                client.answered(Answer(client, len(commands), (), Refusal.NO_CLUSTER))
            if patience_us:
                self.schedule.after(patience_us, lambda: resume(None))

        return Until(begin)

    def leader(self) -> SimulatedNode | None:
        """Return the leader with the highest term."""
        leaders = [node for node in self.nodes.values() if node.up and node.replica.leading.active]
        return max(leaders, key=lambda node: node.core.term, default=None)

    def address_of(self, node_id: NodeId) -> str:
        """Return the address of a node in the cards."""
        return f"127.0.0.{self.number}:{7000 + node_id}"

    def card_of(self, leader: SimulatedNode) -> Card | None:
        """Return the card as a leader sees it. None: it is no member."""
        configuration = leader.core.configuration
        if configuration is None or configuration.member(leader.id) is None:
            return None
        nodes = []
        for each in sorted(configuration.ids()):
            address = self.address_of(each)
            is_ready = each == leader.id or self.network.links[leader.id, each].up
            nodes.append(GroupNode(each, address, address, is_ready))
        return Card(self.number, leader.replica.membership.origin, leader.core.term, leader.id, tuple(nodes))

    # -- Simulation ----------------------------------------------------------------------------------

    def boot(self) -> None:
        super().boot()
        self.reference.also_collect(MAP_CHANGED | MESSAGE | FOR_ALL_GROUPS)

    def stop_faults(self) -> Faults:
        self._calm_us = self.schedule.now_us
        return super().stop_faults()

    def say(self, text: str) -> None:
        super().say(f"g{self.number} {text}")

    def booted(self, node: SimulatedNode, hard_state: HardState) -> None:
        super().booted(node, hard_state)
        self.hosts[node.id] = SimulatedHost(self, node)
        self.hosts[node.id].start(SpawnedJobs(self.hosts[node.id]._spawn))

    def died(self, node: SimulatedNode) -> None:
        super().died(node)
        for each in [each for each in self.submitted if each.node is node]:
            self.submitted.remove(each)
            each.resume(None)

    def ended(self, bundle: SentBundle) -> None:
        """Ignore the result of `_ask`."""

    def compare(self, node: SimulatedNode) -> None:
        super().compare(node)
        slots, stored = (
            node.machine.slots,
            _slots_in(self.reference.rows(node.replica.status().applied_index)),
        )
        assert (slots and slots.map) == (stored and stored.map), f"n{node.id} does not use its stored map"

    def appended(self, node: SimulatedNode, entry: Entry) -> None:
        super().appended(node, entry)
        if entry.kind == KIND_NORMAL and entry.payload and has_commands(entry.payload[0]):
            with suppress(UnknownPayload):
                self._reached(entry.index, parse_commands(entry.payload)[0])

    def applied(self, node: SimulatedNode, index: Index, time_ms: int, batch: Batch | None) -> None:
        self._time_ms = time_ms
        super().applied(node, index, time_ms, batch)

    def applied_long(self, node: SimulatedNode, write: LongWrite, verdict: Verdict) -> bytes:
        self._time_ms = write.time_ms
        return super().applied_long(node, write, verdict)

    def _reached(self, index: Index, commands: Sequence[Sequence[bytes]]) -> None:
        for command in commands:
            if command[0] == b"SHARD":
                self.cluster.move_faults.reached(self, index, command)

    def _executed(self, index: Index, batch: Batch | None) -> None:
        super()._executed(index, batch)
        cluster, writes = self.cluster, []
        for command, reply in zip(batch.commands, batch.values, strict=False) if batch else ():
            if command[0] == b"SHARD":
                self._reached(index, [command])
                self._note_verdict(command, reply)
            elif not (isinstance(reply, ReplyError) and reply.code in AGAIN):
                writes.append(command)
        rows = self.reference.rows(index)
        if rows is not self._rows:
            self._observe(rows, writes)
        for command in writes:
            cluster.executed(self, command)
        for effect in self.reference.effects(index):
            if isinstance(effect, Message) and effect.channel == CHANNEL:
                self.cluster.messages.delivered(self.number, effect)

    def _note_verdict(self, command: Sequence[bytes], reply: object) -> None:
        move, cluster = self.slots and self.slots.map.move, self.cluster
        if reply == 1 and command[1] == b"STAGE":
            frozen = msgpack.decode(command[2], type=Move)
            lead_ms = self._time_ms - frozen.time_ms if frozen.time_ms else math.inf
            cluster.keys.leads_ms.setdefault((frozen.origins, frozen.number), lead_ms)
        if reply != 1 or move is None:
            return
        if command[1] == b"GIVE":
            cluster.keys.given(move, self._time_ms)
        elif command[1] == b"TAKE":
            given = msgpack.decode(command[2], type=Move)
            cluster.keys.taken(
                given, self._time_ms, cluster.keys.leads_ms.get((given.origins, given.number), math.inf)
            )
        elif command[1] == b"END":
            cluster.moves["given" if move.phase is Phase.GIVEN else "cancelled"] += 1

    def _observe(self, rows: Mapping[bytes, bytes], writes: Sequence[Sequence[bytes]]) -> None:
        is_other_map = rows.get(META + META_SLOTS) != self._rows.get(META + META_SLOTS)
        self._rows, self.slots = rows, _slots_in(rows) if is_other_map else self.slots
        records = {without_place(key): row for key, row in rows_below(rows, prefix_of(RECORDS, 0)).items()}
        foreign = [key for key in records if not self._may_store(slot_of(key))]
        assert not foreign, f"group {self.number} stores keys that it does not serve: {foreign}"
        wrong = sorted({by_slot(key) for key in records} ^ rows_below(rows, prefix_of(SLOT_INDEX, 0)).keys())
        assert not wrong, f"the slot index of group {self.number} differs from its records in {wrong}"
        if self.slots is not None:
            self.state = State(self.slots.map, rows, records)
            if is_other_map:
                self.cluster.check_owners()
            self.cluster.keys.observe(self.state, self._time_ms, writes)

    def _may_store(self, slot: int) -> bool:
        slots = self.slots
        return slots is not None and (
            slots.owners[slot] == self.number or is_in(slot, slots.map.move, Phase.GIVEN, Phase.PURGING)
        )

    def _make_node(self, node_id: NodeId, members: tuple[MemberConfig, ...]) -> SimulatedNode:
        """Give each group its own origin, which is the incarnation of a founder. Real ones are random."""
        node = super()._make_node(node_id, members)
        node.incarnation += 100 * (self.seed % 10 - FIRST_GROUP)
        return node

    def _check_state(self, node: SimulatedNode) -> None:
        """Leave out the check of revisions, because a script writes several strings."""
        assert not node.workers.open, f"n{node.id} has not ended a worker"
        node.machine.check_tally()
        self.compare(node)
        self.references_are_exact.observe(node)
        names = [name for name, _ in node.machine.once_records()]
        foreign = [name for name in names if not self._may_store(slot_at(name))]
        assert not foreign, f"group {self.number} keeps records of RAFT.ONCE of other groups: {foreign}"

    def _waiting(self) -> list[object]:
        """Return what has no answer yet. Later calls are left out, because the directory never stops."""
        return [*super()._waiting(), *[each for each in self.submitted if each.since_us < self._calm_us]]

    def _ask(self, node: SimulatedNode, database: int) -> SentBundle:
        """Send a write and a read that need no slot."""
        client = Client(0, self, self.nodes, self, 0)
        client.stop()
        return client.ask(node, 0, [(b"PUBLISH", PROBE, b""), tuple(VERSIONS)])


def _shared_of(node: SimulatedNode) -> Any:
    with node.own_sizes():
        return read(node, 0, tuple(SHARED))


def _slots_in(rows: Mapping[bytes, bytes]) -> Slots | None:
    return stored_slots(rows.get(META + META_SLOTS))


class Messages:
    """A message arrives at most once in each group, and in the order of the group that has published it."""

    def __init__(self) -> None:
        self._published: dict[bytes, tuple[int, int]] = {}  # Group and rank, by text.
        self._last: dict[tuple[int, int], int] = {}  # The rank that has arrived, by sender and receiver.

    def delivered(self, group: int, message: Message) -> None:
        """The subscribers of a group get a message."""
        text = message.text
        if message.kind & FOR_ALL_GROUPS:
            assert text not in self._published, f"{text!r} is published twice"
            self._published[text] = group, len(self._published)
            return
        sender, rank = self._published[text]
        is_next = sender != group and rank > self._last.get((sender, group), -1)
        assert is_next, f"{text!r} of group {sender} arrives in group {group} twice, or out of order"
        self._last[sender, group] = rank

    def receivers(self, text: bytes) -> int:
        """Return how many other groups have got a message, if no later one of its group was published."""
        published = self._published.get(text)
        return sum((sender, rank) == published for (sender, _), rank in self._last.items())


class ShardedSimulation:
    """The run of one seed. `overrides` hold for each group."""

    option = " --sharded"
    time_scale = 1.0
    """Of the time with faults, and of the operator's pauses."""
    network_scale = 1.0
    message_faults: tuple[float, ...] = (0.0, 0.05, 0.3)
    """Choices for the shares of the messages between groups that are lost, repeated and late."""
    heal_ms = 60_000
    """Limit of each wait after the faults. A leader may try each node of an old card, and wait for each."""
    meddling: tuple[float, ...] = (0.0, 0.2, 0.6)
    """Choices for the share of steps that `MoveFaults._meddle` follows."""
    tag_counts: tuple[int, ...] = (2, len(TAGS))
    client_counts: tuple[int, ...] = (4, 8)
    think_us: tuple[int, ...] = (10_000, 60_000)
    pipelines: tuple[int, ...] = (1, 4, 8)
    """Choices for the longest pause and pipeline of a client."""

    def __init__(
        self,
        seed: int,
        *,
        ticks: int = TICKS,
        keep_trace: int | None = LINES_KEPT,
        overrides: Mapping[str, Any] | None = None,
    ) -> None:
        self.seed = seed
        self.rng = random.Random(f"sharded {seed}")
        self.schedule = Schedule()
        self.trace = Trace(keep=keep_trace)
        self.network = GroupNetwork(self, self.network_scale)
        self.linearizability = checkers.Linearizability()
        self.messages = Messages()
        self.tags = self.rng.sample(TAGS, self.rng.choice(self.tag_counts))
        """Those that the clients use."""
        self.flushes = self.rng.random() < 0.25
        self.keys = move_checks.Keys()
        self.move_faults = MoveFaults(self)
        self.moves: Counter[str] = Counter()
        self.is_calm = False
        self._ticks = ticks
        self._is_created = False
        self._tasks: list[str] = []  # Those of clients and operators that have not ended.
        self._log_places: dict[bytes, int] = {}  # By token, in the order of execution in any group.
        numbers = range(FIRST_GROUP, FIRST_GROUP + self.rng.choice((2, 2, 3)))
        self.groups = {number: RaftGroup(self, number, overrides or {}) for number in numbers}
        self._first = self.groups[FIRST_GROUP]
        self.stamp = self._first.stamp
        of_run = self._draw_sizes()
        for group in self.groups.values():  # The sizes are constants of modules.
            group.sizes, group.switch = of_run, self._first.switch

    def draw_group(self) -> dict[str, Any]:
        """Return the fields of `Faults` that replace those that a group draws."""
        kept = self.rng.choice((0.2, 0.5, 1.0))
        milder = {name: 0.0 for name in THINNED if self.rng.random() >= kept}
        return {"nodes": self.rng.choice((1, 3, 3, 3, 3, 5)), **milder}

    def _draw_sizes(self) -> sizes.Sizes:
        return self._first.sizes

    def run(self) -> Result:
        """Do the whole run. Errors of the nodes are in the result and are not raised."""
        result = Result(self.seed, self.option, failure_of(self._run, self._first.sizes))
        if result.failure:
            self.trace.say(self.schedule.now_us, result.failure)
        result.moves, result.move_crashes = self.moves, self.move_faults.crashes
        result.undecided = self.linearizability.undecided
        result.trace_digest = self.trace.digest()
        result.last_events = list(self.trace.lines)
        histories = self.linearizability.operations.values()
        result.commands = sum(each.returned is not None for history in histories for each in history)
        for group in self.groups.values():
            group.count_into(result)
        return result

    def settings(self) -> str:
        """Return what the seed has drawn."""
        groups = [f"g{number} {group.faults}" for number, group in self.groups.items()]
        return "\n".join([*groups, f"{self._first.sizes}", f"{self.network}"])

    def start(self, work: Coroutine[Any, Any, None]) -> None:
        """Start a task of a client or an operator. It must end after the faults (`is_calm`)."""

        async def run() -> None:
            await work
            self._tasks.remove(work.__qualname__)

        self._tasks.append(work.__qualname__)
        spawn(run(), partial(self.schedule.after, 0))

    def node_at(self, address: str) -> tuple[RaftGroup, SimulatedNode]:
        """Return the node with an address of a card."""
        host, _, port = address.partition(":")
        group = self.groups[int(host.rpartition(".")[2])]
        return group, group.nodes[int(port) - 7000]

    def any_node(self, rng: random.Random) -> tuple[RaftGroup, SimulatedNode]:
        """Return a random member of a random group."""
        group = rng.choice(list(self.groups.values()))
        return group, rng.choice(group.members())

    async def insist(self, group: RaftGroup, command: Command) -> Any:
        """Send a command that may run twice to members of a group, until it succeeds. Return the reply."""
        while True:
            patience_us = 0 if self.is_calm else PATIENCE_US
            answer = await group.submit(self.rng.choice(group.members()), [command], patience_us)
            if answer is not None and answer.replies:
                [reply] = answer.replies
                if not isinstance(reply, ReplyError):
                    return reply
                assert reply.code in ("DROPPED", *AGAIN), f"{command[:2]} got {reply}"
            await sleep(self.schedule, RETRY_US)

    # -- Checks --------------------------------------------------------------------------------------

    def check_owners(self) -> None:
        """Check who has which slots, once all groups have a map."""
        maps = {number: group.slots.map for number, group in self.groups.items() if group.slots is not None}
        if len(maps) == len(self.groups):
            move_checks.check_owners(maps)

    def executed(self, group: RaftGroup, command: Sequence[bytes]) -> None:
        """A group has executed a write. Only RAFT.ONCE may come again, because it then changes nothing."""
        if command[0] == FLUSHALL and group.slots is not None:  # Only the log tells which keys it deletes.
            tags = tuple(move_checks.served_tags(group.slots.map))
            for key in [key for key in KEYS if key.startswith(tags)]:
                operation = Operation((FLUSHALL, key), self.stamp(), returned=self.stamp())
                self.linearizability.operations.setdefault(key, []).append(operation)
        for token in TOKEN.findall(b" ".join(command)):
            assert command[0] == ONCE or token not in self._log_places, f"{token!r} is written twice"
            self._log_places.setdefault(token, len(self._log_places))

    def check_executed(self, commands: Sequence[Command]) -> None:
        """A node says that the only write among these has run, and that its reply is lost."""
        for command in [each for each in commands if is_write(each) and each[0] != ONCE]:
            missing = set(TOKEN.findall(b" ".join(command))) - self._log_places.keys()
            assert not missing, f"{command} is reported as executed, but was not"

    def _moves_ended(self) -> None:
        move_checks.check_ended([group.state for group in self.groups.values() if group.state is not None])

    def _informed(self) -> None:
        """All nodes must have the current cards, and the users and settings of the first group."""
        cards = {}
        for number, group in self.groups.items():
            leader = group.leader()
            assert leader is not None and group.slots is not None, f"group {number} has no leader"
            card = cards[number] = group.slots.map.cards[number]
            assert replace(card, version=0) == group.card_of(leader), f"{card} is outdated"
        shared = _shared_of(self._first.members()[0])
        for group in self.groups.values():
            for node in group.members():
                name, slots = f"g{group.number} n{node.id}", node.machine.slots
                assert slots is not None and slots.map.cards == cards, f"{name} lacks some of {cards}"
                assert not slots.map.silent, f"{name} takes the groups {slots.map.silent} for silent"
                own = _shared_of(node)
                assert own == shared, f"{name} has the users and settings {own!r}, not {shared!r}"

    # -- The course of a run -------------------------------------------------------------------------

    def _run(self) -> None:
        groups = list(self.groups.values())
        for group in groups:
            group.boot()
        self.start(self._operate())
        if self.rng.random() < 0.8:
            while not self._is_created and self.schedule.now_us < CREATE_MS * 1000:
                self._pass_ms(TICK_MS)
        for group in groups:
            group.start_faults()
        self._pass_ms(int(self._ticks * TICK_MS * self.time_scale))

        self.is_calm = True
        self.network.heal()
        faults = [group.stop_faults() for group in groups]
        self._wait(self._moves_ended)
        self._wait(self._tasks_ended)
        for group, before in zip(groups, faults, strict=True):
            group.settle(before)
        self._wait(self._moves_ended)  # A plan may have been on its way.
        self._wait(self._informed)
        self.start(ShardedClient(self, 0).read([key for key in KEYS if key.startswith(tuple(self.tags))]))
        for group in groups:
            self.start(self._reach_all(group))
        self._wait(self._tasks_ended)
        for group in groups:
            self._wait(partial(group.liveness.agreed, group.members()))
            group.check_states()
        values = [
            each.command[2:3] for history in self.linearizability.operations.values() for each in history
        ]
        tokens = {value: TOKEN.findall(value)[0] for (value,) in filter(None, values)}
        places = self._log_places
        self.linearizability.finish({value: places[each] for value, each in tokens.items() if each in places})

    def _pass_ms(self, ms: int) -> None:
        self.schedule.run_until(self.schedule.now_us + ms * 1000)

    def _wait(self, condition: Callable[[], None]) -> None:
        self._first.wait(self.heal_ms, condition)

    def _tasks_ended(self) -> None:
        assert not self._tasks, f"these tasks have not ended: {self._tasks}"

    # -- The operator --------------------------------------------------------------------------------

    async def _operate(self) -> None:
        await self._create()
        for number in range(1, 1 + self.rng.choice(self.client_counts)):
            self.start(ShardedClient(self, number).work())
        self.start(self._change_shared())
        self.start(self._plan_moves())
        if self.flushes:
            self.start(self._flush())

    async def _create(self) -> None:
        """Do what `respraft shard create` does. With three groups, the first one may get no slots."""
        cards: dict[int, Card] = {}
        for number, group in self.groups.items():
            while number not in cards:
                await sleep(self.schedule, RETRY_US)
                leader = group.leader()
                if (
                    leader
                    and leader.replica.status().level == FEATURE_LEVEL
                    and (card := group.card_of(leader))
                ):
                    cards[number] = card
                elif leader and self.is_calm:  # The level waits for each member, also for a lost one.
                    group.operator.remove_lost(leader)
        owners = list(cards)[-self.rng.choice((2, 3, 3)) :]
        size = SLOTS // self.rng.choice((4, 8))
        ranges = [
            SlotRange(first, first + size - 1, owners[first // size % len(owners)])
            for first in range(0, SLOTS, size)
        ]
        for number, group in self.groups.items():
            planned = ShardMap("simulation", tuple(ranges), cards, number)
            await self.insist(group, (b"SHARD", b"CREATE", msgpack.encode(planned)))
        await ShardedClient(self, 99).fill()
        self._is_created = True

    async def _change_shared(self) -> None:
        """Change users and settings in the first group. Only the directory brings them to the others."""
        rng = self.rng
        while not self.is_calm:
            user, number = b"user-%d" % rng.randrange(3), b"%d" % rng.randrange(1000)
            commands = (
                (b"ACL", b"SETUSER", user, b"off", b"resetkeys", b"~" + number),
                (b"ACL", b"DELUSER", user),
                (b"CONFIG", b"SET", b"hash-max-listpack-entries", number),
            )
            await self.insist(self._first, rng.choice(commands))
            await sleep(self.schedule, rng.randint(0, 600_000))

    async def _plan_moves(self) -> None:
        """Store plans. They replace each other, cross each other, and bring slots back."""
        rng = self.rng
        pause_us = self.time_scale * rng.choice((200_000, 1_000_000))
        slots = [SLOT_OF[tag] for tag in self.tags]
        while not self.is_calm:
            group = rng.choice(list(self.groups.values()))
            assert group.slots is not None
            known, ranges = group.slots.map, []
            others = [number for number in self.groups if number != group.number]
            for own in known.ranges_of(group.number):
                if inside := [slot for slot in slots if own.first <= slot <= own.last]:
                    slot, reach = rng.choice(inside), rng.choice((0, 1, SLOTS))
                    first, last = max(own.first, slot - reach), min(own.last, slot + reach)
                    ranges.append(SlotRange(first, last, rng.choice(others)))
            if not known.plan.ranges or rng.random() < 0.2:
                plan = Plan(tuple(rng.sample(ranges, min(len(ranges), rng.randint(1, 2)))))
                command = (b"SHARD", b"PLAN", msgpack.encode(plan))
                await group.submit(rng.choice(group.members()), [command], PATIENCE_US)
            await sleep(self.schedule, rng.random() * pause_us)

    async def _flush(self) -> None:
        while not self.is_calm:
            group, node = self.any_node(self.rng)
            await group.submit(node, [(FLUSHALL,)], PATIENCE_US)
            await sleep(self.schedule, self.rng.random() * self.time_scale * 1_500_000)

    async def _reach_all(self, group: RaftGroup) -> None:
        """Publish until a message arrives in all groups. Those behind a lost request may be dropped."""
        for number in count():
            text = b"last %d of group %d" % (number, group.number)
            await group.submit(self.rng.choice(group.members()), [(b"PUBLISH", CHANNEL, text)])
            for _ in range(50):
                await sleep(self.schedule, RETRY_US)
                if self.messages.receivers(text) == len(self.groups) - 1:
                    return


class MovingSimulation(ShardedSimulation):
    """A short run with small, quick groups. Most of its faults are those of `move_faults.py`."""

    option = " --moves"
    time_scale = 0.06
    network_scale = 0.02
    message_faults = (0.0, 0.03, 0.1)
    heal_ms = 10_000
    meddling = (0.0, 0.5, 1.0)
    tag_counts = (2,)
    client_counts = (2, 3)
    think_us = (30_000, 80_000)
    pipelines = (1, 3)

    def draw_group(self) -> dict[str, Any]:
        rng = self.rng
        return {
            **{name: 0.0 for name in THINNED if rng.random() >= 0.05},
            "nodes": rng.choice((1, 3, 3)),
            "stalls": 0.0,
            "jumps": 0.0,
            "drift": 0.0,
            "delay_us": rng.choice((100, 1000)),
            "write_us": rng.choice((50, 300, 3000)),
            "down_ms": rng.choice((10, 100)),
            "transfer_us": 5000,
            "worker_us": 5000,
            "looks": 0.05,
        }

    def _draw_sizes(self) -> sizes.Sizes:
        return sizes.Sizes(
            {**sizes.BY_SEED, **sizes.OF_PIECES, **OF_MOVES, **sizes.OF_DELETIONS},
            random.Random(f"sizes {self.seed}"),
        )
