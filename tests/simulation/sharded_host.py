"""A node among the groups: production's `Groups` and `Directory`, with simulated timers, tasks and links."""

import random
from collections import Counter
from collections.abc import Callable, Coroutine
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final, cast

from respraft.engine.catalog.definition import Args
from respraft.keyspace.shard_map import Card, GroupNode
from respraft.resp.errors import ReplyError, outcome_unknown
from respraft.resp.replies import OK
from respraft.runtime.refusals import refusal_error
from respraft.services.groups import NO_ANSWER, REPLY_S, Groups, _Request, _Route
from respraft.sharding.directory import Task
from respraft.sharding.ownership import Ownership
from tests.simulation.chaos import SECOND_US
from tests.simulation.node import SimulatedNode
from tests.simulation.tasks import Resume, Until, spawn

if TYPE_CHECKING:
    from tests.simulation.sharded import RaftGroup, ShardedSimulation

LATE_US: Final = 2 * SECOND_US
"""The longest delay between two groups."""

CUT_US: Final = 5 * SECOND_US
"""The longest cut between two groups. It suffices to make a group silent."""


class GroupNetwork:
    """Carries requests and replies between groups. It loses, repeats and delays them, each by itself."""

    def __init__(self, cluster: ShardedSimulation, scale: float) -> None:
        """`scale` shortens cuts, delays and timeouts."""
        self._scale = scale
        self._cluster = cluster
        self._rng = rng = random.Random(f"between groups {cluster.seed}")
        self._delay_us = rng.choice((200, 5_000))
        self._loss, self._repeat, self._late = (rng.choice(cluster.message_faults) for _ in range(3))
        self._cuts = rng.choice((0.0, 0.0, 0.01))  # Share of messages with which a cut begins.
        self._cut_until_us: dict[tuple[int, int], int] = {}  # By sender and receiver.
        self._is_calm = False

    def __repr__(self) -> str:
        return (
            f"between groups: loss {self._loss}, repeat {self._repeat}, late {self._late}, cuts {self._cuts}"
        )

    def heal(self) -> None:
        """End all faults. Late messages still arrive."""
        self._loss = self._repeat = self._late = self._cuts = 0.0
        self._cut_until_us.clear()
        self._is_calm = True

    def patience_s(self) -> float:
        """Return how long a request waits for its reply. A link that breaks ends the wait early."""
        if self._is_calm:
            return REPLY_S
        return max(0.02, self._scale * self._rng.choice((0.05, 0.3, 0.3, REPLY_S)))

    def carry(self, sender: int, receiver: int, arrive: Callable[[], None]) -> None:
        """Send a message from one group to another."""
        rng, schedule = self._rng, self._cluster.schedule
        if rng.random() < self._cuts:
            self._cut_until_us[sender, receiver] = schedule.now_us + int(self._scale * rng.randint(1, CUT_US))
        if schedule.now_us < self._cut_until_us.get((sender, receiver), 0) or rng.random() < self._loss:
            return
        for _ in range(2 if rng.random() < self._repeat else 1):
            most_us = self._scale * LATE_US if rng.random() < self._late else self._delay_us
            schedule.after(most_us * rng.random() ** 2, arrive)


class SimulatedHost(Groups):
    """The `GroupAccess` of one life. It runs every coroutine that `Groups` spawns, until the node dies."""

    def __init__(self, group: RaftGroup, node: SimulatedNode) -> None:
        replica, machine = node.replica, node.machine
        consensus = SimpleNamespace(
            replica=replica, origin=lambda: replica.membership.origin, network=SimpleNamespace()
        )
        unused = cast(Any, None)
        super().__init__(
            cast(Any, consensus),
            node.room.effects,
            unused,
            ownership=Ownership(needs_map=False),
            slots=lambda: machine.slots,
            status=unused,
        )
        self._group = group
        self._simulated = node
        self._room = node.room
        self._room.has_listeners = True
        self._failures: Counter[int] = Counter()  # Of requests to each group, since its last reply.
        self._paused: dict[Task | int, list[Resume]] = {}
        self._woken: set[Task | int] = set()

    def own_card(self) -> Card | None:
        return self._group.card_of(self._simulated) if self.speaks_for_group() else None

    def peers(self) -> list[str]:
        card = self._group.card_of(self._simulated)
        return [node.peer for node in card.nodes if node.ready and node.id != card.leader] if card else []

    def now_s(self) -> float:
        return self._simulated.clock.monotonic_s()

    async def pause(self, task: Task | int, seconds: float) -> None:
        def begin(resume: Resume) -> None:
            self._paused.setdefault(task, []).append(resume)
            self._room.call_later(0 if task in self._woken else max(seconds, 0.001), resume, None)

        await Until(begin)
        self._woken.discard(task)

    def wake(self, task: Task | int) -> None:
        self._woken.add(task)
        for resume in self._paused.pop(task, ()):
            resume(None)

    async def run(self, command: Args) -> Any:
        answer = await self._group.submit(self._simulated, [tuple(command)])
        if answer is None:
            raise outcome_unknown()
        reply = answer.replies[0] if answer.refusal is None else refusal_error(answer.refusal)
        if isinstance(reply, ReplyError):
            raise ReplyError(reply.code, reply.text)
        return reply

    def _spawn(self, work: Coroutine[None, None, None]) -> None:
        spawn(work, self._room.call_soon)

    async def _ask(self, route: _Route, card: Card, request: _Request) -> Any:
        """Send a request to a node of the card. After a failure, the next request goes to another one."""
        nodes = card.leader_first()
        to = nodes[self._failures[card.group] % len(nodes)]
        reply = await Until(partial(self._request, to, request))
        self._simulated.say(f"<- {to.peer} {b' '.join(request.command[:2]).decode()}: {reply!r:.100}")
        if isinstance(reply, ReplyError):
            self._failures[card.group] += reply.code != "ERR"
            raise ReplyError(reply.code, reply.text)
        return reply if isinstance(reply, bytes | int) else OK

    def _request(self, to: GroupNode, request: _Request, resume: Resume) -> None:
        network = self._group.cluster.network
        group, node = self._group.cluster.node_at(to.peer)

        def reply(value: Any) -> None:
            network.carry(group.number, self._group.number, lambda: resume(value))

        def arrive() -> None:
            if node.up:
                host = group.hosts[node.id]
                host._room.call_soon(lambda: host._spawn(host._reply_to(request, reply)))
            else:
                reply(ReplyError(NO_ANSWER, "connection refused"))

        network.carry(self._group.number, group.number, arrive)
        self._room.call_later(network.patience_s(), resume, ReplyError(NO_ANSWER, "no reply"))

    async def _reply_to(self, request: _Request, reply: Resume) -> None:
        try:
            reply(await self._answer(request))
        except ReplyError as error:
            reply(error.caught())
