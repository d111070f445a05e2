"""The groups and the tool of `procedures.py`.

Raft is left out: a group is one state machine behind a durable log with a delay. That machine, `Groups` with
all its tasks, RAFT.SHARD and the blocked clients are production code. `Site.submit` and `Site._slots_changed`
stand for those of the server.
"""

import random
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, nullcontext
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from respraft.cli.shard.groups import LEASE_MS
from respraft.commands.registry import KEYSPACE, lookup
from respraft.compat import CURRENT, FEATURE_LEVEL
from respraft.engine.catalog.definition import Args, Kind
from respraft.engine.state_machine import KeyspaceMachine
from respraft.exit_codes import Failed
from respraft.keyspace.shard_map import Card, ShardMap
from respraft.keyspace.slots import Slots
from respraft.net.client import Server, ServerFailed
from respraft.node.replies import give
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.runtime.effect_queue import EffectQueue
from respraft.server.clients.blocking import BlockedClients
from respraft.server.commands import raft_shard
from respraft.services.groups import NO_ANSWER, Groups, _Request, _Route
from respraft.sharding.description import Description
from respraft.sharding.ownership import Ownership
from respraft.sharding.standing import Standing
from respraft.sharding.tool import UNCHANGED, Group, Tool, Unanswered, refuse_replaced
from respraft.storage.state_memory import MemoryStateStore
from tests.simulation.chaos import SECOND_US
from tests.simulation.clock import WALL_MS
from tests.simulation.room import Timer
from tests.simulation.sharded_host import SimulatedHost
from tests.simulation.tasks import Resume, Until
from tests.support.jobs import SpawnedJobs

if TYPE_CHECKING:
    from tests.simulation.procedures import ProcedureSimulation

HOST: Final = "127.0.0.1"

TIMEOUT_S: Final = 0.5


class Disk(NamedTuple):
    """All that a group stores."""

    origin: int
    rows: dict[bytes, bytes]
    applied: int = 0
    term: int = 0
    is_claimed: bool = False


class Site:
    """One life of a group. It is also the `Owner` and the event loop of its blocked clients."""

    def __init__(self, world: ProcedureSimulation, port: int, disk: Disk, *, needs_map: bool) -> None:
        self.world, self.port, self.needs_map = world, port, needs_map
        self.origin, self._index, self._term = disk.origin, disk.applied, disk.term + 1
        self.is_claimed = disk.is_claimed
        self.server = Server(host=HOST, port=port)
        self.is_up, self.is_cut_off = True, False
        self.excused_s = (0.0, 0.0)
        """In this time it may be a second owner, and clients stay away."""
        self._store = MemoryStateStore()
        self._store.write(disk.rows)
        self.machine = KeyspaceMachine(self._store, lookup=lookup, rng=random.Random(0))
        self.machine.use_level(FEATURE_LEVEL)
        self._log: deque[Callable[[], None]] = deque()
        self.effects = EffectQueue(want=self.machine.want_effects, call_soon=self.call_soon)
        self.blocked = BlockedClients(self, self.effects, self, self.machine.meter, lookup, clock_s=float)
        self.waiting: dict[Any, bytes] = {}
        """The key of each blocked client."""
        self.groups = _Host(self)
        self.groups.start(SpawnedJobs(self.groups._spawn))

    def __repr__(self) -> str:
        slots = self.slots
        name = f"group {slots.group} [{slots.map.slots_text(slots.group)}]" if slots else "no map"
        return f"{name} at {self.port}"

    @property
    def slots(self) -> Slots | None:
        return self.machine.slots

    def disk(self) -> Disk:
        self.machine.flush()
        rows = dict(self._store.iterate(b"", b"\xff"))
        return Disk(self.origin, rows, self._index, self._term, self.is_claimed)

    def is_serving(self) -> bool:
        return self.is_up and self.groups.standing() is Standing.SERVING

    def status(self) -> Any:
        address = self.server.address
        node = SimpleNamespace(id=1, client=address, peer=address, connected=True, problem="")
        return SimpleNamespace(
            members=[node],
            node_id=1,
            leader_id=1,
            origin=self.origin,
            term=self._term,
            applied_index=self._index,
        )

    def call_soon(self, callback: Callable[..., None], *arguments: Any) -> None:
        self.call_later(0, callback, *arguments)

    def call_later(self, delay_s: float, callback: Callable[..., None], *arguments: Any) -> Timer:
        timer = Timer(callback, arguments)
        self.world.schedule.after(delay_s * SECOND_US, lambda: timer.run() if self.is_up else None)
        return timer

    def in_order(self, step: Callable[[], None]) -> None:
        """Run something after a commit or a read barrier."""
        self._log.append(step)
        self.call_later(self.world.delay_s(), self._next)

    def _next(self) -> None:
        self._log.popleft()()

    def execute(self, command: Args) -> Any:
        """Apply a write, or read."""
        now_ms, before = self.next_log_time_ms(), self.slots
        if KEYSPACE.check(command).kind is not Kind.WRITE:
            return self.machine.read([(0, command)], now_ms, now_ms)[0]
        self._index += 1
        (reply,) = self.machine.apply(CommittedBatch(self._index, now_ms, [command], [0]))
        self.world.result.entries += 1
        if effects := self.machine.commit({}):
            self.effects.on_effects(effects)
        if self.slots is not before:
            self.world.changed(self, command)
        return reply

    def raft_shard(self, words: Args, reply: Resume) -> None:
        sizes = self.machine.sizes
        view = _View(
            site=self,
            groups=self.groups,
            accounts=SimpleNamespace(has_caught_up=lambda: True),
            compat=CURRENT,
            config=SimpleNamespace(
                node=SimpleNamespace(group=0, sharded=self.needs_map),
                client=SimpleNamespace(standalone=False),
                peer=SimpleNamespace(listen="any"),
            ),
            revisions_for_repair=lambda: self.machine.revisions.for_repair(self.next_log_time_ms()),
            machine=self.machine,
            data_weight=lambda: 0,
            stats=SimpleNamespace(
                raft_status=self.status,
                database_sizes=lambda: {n: SimpleNamespace(keys=keys) for n, (keys, _) in sizes().items()},
            ),
        )
        try:
            raft_shard.shard(view, None, [b"RAFT.SHARD", *words]).when_resolved(reply)
        except ReplyError as error:
            reply(error.caught())

    def _slots_changed(self) -> None:
        if self.groups.standing().has_slots:
            self.blocked.redirect()
        else:
            self.blocked.unblock_all(ReplyError("CLOSED", "the connection is closed"))

    # -- Owner ---------------------------------------------------------------------------------------

    def submit(self, commands: Bundle) -> Refusal | None:
        def run() -> None:
            replies = [self.execute(each) for each in (*commands.writes, *[r for _, r in commands.reads])]
            give(
                [
                    Answer(
                        commands.client, commands.count, replies, index=self._index if commands.writes else 0
                    )
                ]
            )

        if commands.count and not self.is_serving():
            return Refusal.NO_SLOTS
        self.in_order(run)
        self.blocked.queues.submitted(commands)
        return None

    def withdraw(self, _client: object) -> bool:
        return False

    def holds_writes(self) -> bool:
        return False

    def refusal_error(self, refusal: Refusal) -> ReplyError:
        return ReplyError(refusal.name, "refused")

    def next_log_time_ms(self) -> int:
        return WALL_MS + self.world.schedule.now_us // 1000

    def ready_keys(self) -> Any:
        return self.machine.ready_keys(self.next_log_time_ms())


class _View(SimpleNamespace):
    """What RAFT.SHARD needs of a server."""

    @property
    def slots(self) -> Slots | None:
        return self.site.slots


class _Host(Groups):
    pause, wake, _spawn, _reply_to = (
        SimulatedHost.pause,
        SimulatedHost.wake,
        SimulatedHost._spawn,
        SimulatedHost._reply_to,
    )

    def __init__(self, site: Site) -> None:
        replica = SimpleNamespace(leading=SimpleNamespace(active=True), has_session=True)
        super().__init__(
            SimpleNamespace(replica=replica, origin=lambda: site.origin, network=SimpleNamespace()),
            site.effects,
            None,
            ownership=Ownership(needs_map=site.needs_map, is_claimed=site.is_claimed),
            slots=lambda: site.slots,
            status=site.status,
            store_claim=lambda: setattr(site, "is_claimed", True),
        )
        self.when_changed = site._slots_changed
        self._room, self._paused, self._woken = site, {}, set()
        self.standing()  # As a server does in each turn.

    def now_s(self) -> float:
        return self._room.world.now_s()

    async def run(self, command: Args) -> Any:
        site = self._room
        return _returned(await Until(lambda resume: site.in_order(lambda: resume(site.execute(command)))))

    async def check_links(self, planned: ShardMap) -> None:
        for card in [planned.cards[group] for group in planned.groups() if group != planned.group]:
            await self._ask(_Route(), card, _Request("", card.group, [], card.origin))

    async def _ask(self, route: _Route, card: Card, request: _Request) -> Any:
        def arrive(site: Site, reply: Resume) -> None:
            is_late = site.world.has_late_verdicts and request.command[1:2] in ([b"TAKE"], [b"DROP"])
            site.call_later(
                TIMEOUT_S if is_late else 0, lambda: site.groups._spawn(site.groups._reply_to(request, reply))
            )

        return _returned(await exchange(self._room.world, self._room, port_of(card.nodes[0].peer), arrive))


def _returned(reply: Any) -> Any:
    if isinstance(reply, ReplyError):
        raise ReplyError(reply.code, reply.text)
    return reply


def port_of(address: str) -> int:
    return int(address.rpartition(":")[2])


def exchange(
    world: ProcedureSimulation, sender: Site | None, port: int, arrive: Callable[[Site, Resume], None]
) -> Until:
    """Send a request of a group or of the tool. It, or its reply, may be lost or come after the timeout."""

    def carry(step: Callable[[], None]) -> None:
        is_faulty = world.has_faults and world.rng.random() < world.loss * (1 if sender else 0.1)
        if not (is_faulty and world.rng.random() < 0.5):
            delay_s = world.rng.uniform(0, 3 * TIMEOUT_S) if is_faulty else world.delay_s()
            world.schedule.after(delay_s * SECOND_US, step)

    def begin(resume: Resume) -> None:
        site = world.sites.get(port)
        if site is not None and not site.is_cut_off and not (sender and sender.is_cut_off):
            carry(lambda: site.call_soon(arrive, site, lambda reply: carry(partial(resume, reply))))
        world.schedule.after(TIMEOUT_S * SECOND_US, lambda: resume(ReplyError(NO_ANSWER, "no reply")))

    return Until(begin)


class Killed(BaseException):
    """The tool ends at once."""


class SimulatedTool(Tool):
    """One call of `respraft shard`. It may be killed before and after each request."""

    def __init__(self, world: ProcedureSimulation) -> None:
        self._world = world
        self._kills = world.rng.choice((0.0, 0.1, 0.3)) if world.has_faults else 0.0

    def now_s(self) -> float:
        return self._world.now_s()

    def unix_ns(self) -> int:
        return (WALL_MS * 1000 + self._world.schedule.now_us) * 1000

    async def sleep(self, seconds: float) -> None:
        await self._world.sleep(seconds)

    def node_at(self, login: Server, address: str) -> Server:
        return Server(host=HOST, port=port_of(address))

    async def describe(
        self, server: Server, silence_s: float = 0, *, is_current: bool = False
    ) -> Description:
        reply = await self._request(server, [b"CURRENT" if is_current else b"STATUS"], self._kills / 20)
        if isinstance(reply, ReplyError):
            raise ServerFailed(f"{server.address}: {reply}")
        return msgspec.json.decode(reply, type=Description)

    async def send(self, server: Server, *args: object, outcome: str = UNCHANGED) -> None:
        words = [msgspec.json.encode(a) if isinstance(a, msgspec.Struct) else str(a).encode() for a in args]
        reply = await self._request(server, words, self._kills / 2)
        if isinstance(reply, ReplyError):
            raise (Failed if reply.code == "ERR" else Unanswered)(f"{server.address}: {reply}. {outcome}")

    async def ask_any(self, seed: Group, card: Card, ask: Callable[[Server], Awaitable[Any]]) -> Any:
        is_own = card.group == seed.map.group
        return await ask(seed.server if is_own else self.node_at(seed.server, card.nodes[0].client))

    async def gather(self, calls: Sequence[Callable[[], Awaitable[Any]]]) -> list[Any]:
        return [await call() for call in calls]

    def progress(self, title: str, total: int) -> Any:
        return nullcontext(int)

    @asynccontextmanager
    async def paused(self, groups: Iterable[Group]) -> AsyncIterator[None]:
        """Leave the lease to run out after any failure."""
        groups = list(groups)
        refuse_replaced(groups)
        for group in groups:
            await self.send(group.server, "PAUSE", LEASE_MS)
        yield
        for group in groups:
            await self.send(group.server, "PAUSE", 0)

    async def _request(self, server: Server, words: Args, kills: float) -> Any:
        world = self._world
        if world.rng.random() < kills:
            raise Killed
        reply = await exchange(world, None, server.port, lambda site, reply: site.raft_shard(words, reply))
        if world.rng.random() < kills:
            raise Killed
        return reply
