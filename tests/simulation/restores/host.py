"""Production's `BackupSchedule`, with its archiver and its retention, on one life of a simulated node."""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

from msgspec import msgpack
from msgspec.structs import replace

from respraft.backup.place import Place, place_of
from respraft.backup.points import Point, point_of
from respraft.config import Config
from respraft.config.buckets import SCHEME
from respraft.replica.answer import Refusal
from respraft.replica.bundle import Bundle
from respraft.runtime.jobs import Jobs
from respraft.services.backups import ownership_check
from respraft.services.backups.environment import BackupEnvironment
from respraft.services.backups.schedule import BackupSchedule
from respraft.status.node_view import BackupStatus
from tests.simulation.node import SimulatedNode
from tests.simulation.restores.machine import Mount
from tests.simulation.restores.store import MemoryPath
from tests.simulation.room import Timer
from tests.support.jobs import StrictRunner

if TYPE_CHECKING:
    from tests.simulation.restores.cluster import Cluster

REPORT_SHARE: Final = 0.4
"""The time between two reports to the other members, as a share of `AGREE_S`. Production has the same."""


class Killed(Exception):
    """The process ends in the middle of a request to the store."""


class _Loop(asyncio.AbstractEventLoop):
    """As much of asyncio as tasks, locks and timeouts need, in virtual time."""

    def __init__(self, node: SimulatedNode) -> None:
        self._room, self._clock = node.room, node.clock
        self._ready: deque[Timer] = deque()
        self._tasks: list[asyncio.Task[Any]] = []
        self._is_running = False

    def time(self) -> float:
        return self._clock.monotonic_s()

    def get_debug(self) -> bool:
        return False

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(self, coro: Any, **_options: Any) -> asyncio.Task[Any]:
        self._tasks.append(asyncio.Task(coro, loop=self))
        return self._tasks[-1]

    def call_soon(self, callback: Any, *args: Any, context: Any = None) -> Any:
        if not self._ready and not self._is_running:
            self._room.call_later(0, self._run, int)
        self._ready.append(Timer(callback, args))
        return self._ready[-1]

    def call_later(self, delay: float, callback: Any, *args: Any, context: Any = None) -> Any:
        return self._room.call_later(delay, self._run, callback, *args)

    def call_at(self, when: float, callback: Any, *args: Any, context: Any = None) -> Any:
        return self.call_later(when - self.time(), callback, *args)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Do nothing: `SimulatedHost._start` raises the errors that count."""

    def close(self) -> None:
        self._run(lambda: [task.cancel() for task in self._tasks])

    @contextmanager
    def running(self) -> Iterator[None]:
        asyncio._set_running_loop(self)
        self._is_running = True
        try:
            yield
            while self._ready:
                self._ready.popleft().run()
        finally:
            self._is_running = False
            asyncio._set_running_loop(None)

    def _run(self, callback: Callable[..., object], *args: Any) -> None:
        with self.running():
            callback(*args)


class SimulatedHost(BackupEnvironment):
    """It is also the `OutsidePath` of the schedule, and the `states` of its node."""

    def __init__(self, cluster: Cluster, node: SimulatedNode) -> None:
        self.cluster, self._node = cluster, node
        self.machine = cluster.machines[node.id]
        self._heard: dict[SimulatedHost, BackupStatus] = {}
        self.releases = 0
        self.loop = _Loop(node)
        consensus: Any = SimpleNamespace(
            config=cluster.config_of(node),
            cluster_id=cluster.cluster_id,
            node_id=node.id,
            origin=lambda: node.replica.membership.origin,
            replica=node.replica,
            driver=node.driver,
            machine=node.machine,
            log_store=node.log,
            submit=self._submit,
            states=self,
        )
        with self.loop.running():
            self.backups = BackupSchedule(consensus, self)
            self._start(self.backups.run(Jobs(StrictRunner(None), "backups")))
            self._start(self._report())

    def __str__(self) -> str:
        return f"{self.cluster.name} n{self._node.id}"

    def saved_ms(self) -> int:
        """Return the log's time of the newest point that it reports."""
        age_ms = self.backups.status().age_ms
        return 0 if age_ms is None else self._node.replica.next_log_time_ms - age_ms

    def accept(self) -> None:
        """Do what `respraft member accept-backups` does."""
        self.machine.trusted_us = self.cluster.schedule.now_us
        self._start(self.backups.accept())

    def release_memory(self) -> None:
        self.releases += 1

    def stop(self) -> None:
        """Do what SIGTERM does."""

        async def finish() -> None:
            await self.backups.stop()
            await self._die("stopped")

        self._start(finish())

    def _linked(self) -> list[SimulatedHost]:
        cluster = self.cluster
        return [
            host for to, host in cluster.hosts.items() if host is not self and cluster.reach(self._node, to)
        ]

    async def _report(self) -> None:
        while True:
            await asyncio.sleep(REPORT_SHARE * ownership_check.AGREE_S)
            self.cluster.check_alarms(status := self.backups.status())
            for host in self._linked():
                host._heard[self] = status
            if self._node.machine.slots and self._node.replica.leader == self._node.id:
                self._spread_card([status, *(self.fellows() or ())])

    def _spread_card(self, reports: list[BackupStatus]) -> None:
        """Tell all groups of this one's branch, as `sharding/directory.py` does."""
        group = self.cluster.group
        card = self._node.machine.slots.map.cards[group]
        branchings, history = max((each.branchings, each.history) for each in reports)
        if branchings and card.branch != history:
            new = replace(card, branch=history, version=card.version + 1)
            self.cluster.write([b"SHARD", b"CARD", msgpack.encode(new), msgpack.encode([])])
        for other in [each for each in self.cluster.site if each is not self.cluster]:
            maps = [node.machine.slots.map for node in other.present if node.up and node.machine.slots]
            if maps and all(each.cards[group].version < card.version for each in maps):
                other.write([b"SHARD", b"LEARN", msgpack.encode([card]), msgpack.encode([])])

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        def ended(task: asyncio.Task[None]) -> None:
            if not task.cancelled() and (error := task.exception()):
                raise error.exceptions[0] if isinstance(error, ExceptionGroup) else error

        self.loop.create_task(work).add_done_callback(ended)

    async def _die(self, why: str) -> None:
        self._node.room.call_later(0, lambda: self._node.die(why, killed=True))
        await self.loop.create_future()

    def _submit(self, bundle: Bundle) -> Refusal | None:
        self.cluster.log.saw(self._node.replica.next_log_time_ms)
        return self._node.room.submit(bundle)

    async def _delay(self) -> None:
        await asyncio.sleep(self.cluster.latency_s * self.cluster.rng.random() ** 3)

    # -- BackupEnvironment ---------------------------------------------------------------------------

    def path(self, name: str) -> MemoryPath:
        store = self.cluster.store
        return MemoryPath(
            Mount(self.machine, store, lambda: setattr(store, "user", self)), name.removeprefix(SCHEME)
        )

    def outside(self, name: str) -> Any:
        return self

    def address(self, name: str) -> str:
        return f"{name} {self.cluster.store.moves}"

    def memory(self) -> MemoryPath:
        return MemoryPath(self.machine.memory, "memory")

    def home(self) -> str:
        return f"{self.machine.name} {self.machine.boots}"

    def place(self, config: Config) -> Place:
        return place_of(config, self.machine.host, "data")

    def fellows(self) -> list[BackupStatus] | None:
        linked = self._linked()
        self._heard = {host: self._heard[host] for host in linked if host in self._heard}
        return list(self._heard.values()) if len(self._heard) == len(linked) else None

    def nonce(self) -> str:
        return f"{self.cluster.rng.getrandbits(64):016x}"

    def now(self) -> datetime:
        return datetime.fromtimestamp(self._node.clock.wall_ms() / 1000, UTC)

    async def point_of(self, snapshot: Any, history: str, confirmed_ms: int) -> Point:
        await self._delay()
        return point_of(snapshot.get, history, confirmed_ms)

    # -- OutsidePath ---------------------------------------------------------------------------------

    async def call(self, work: Callable[[], Any]) -> Any:
        await self._delay()
        try:
            result = work()
        except Killed:
            return await self._die("in a request to the store")
        await self._delay()
        return result

    def note_progress(self, rest_s: float = 0.0) -> None:
        """Do nothing: there is no deadline."""

    def join(self, seconds: float) -> None:
        """Do nothing: there is no thread."""

    # -- Snapshots -----------------------------------------------------------------------------------

    async def take_snapshot(self) -> tuple[Any, Any]:
        """Return one file with all rows. These also stand for its path."""
        self._node.machine.flush()
        rows = dict(self._node.store.iterate(b"", b"\xff"))
        content = msgpack.encode(rows)
        files = SimpleNamespace(path=rows, read=lambda _name, at, size: content[at : at + size])
        return SimpleNamespace(files=[("rows", len(content))]), files

    def remove_snapshot(self, files: Any) -> None:
        """Do nothing."""
