"""Production's `BackupSchedule`, with its archiver and its retention, on one life of a simulated node."""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from msgspec import msgpack

from respraft.backup.points import Point, point_of
from respraft.replica.answer import Refusal
from respraft.replica.bundle import Bundle
from respraft.server.cluster.backup_host import Host
from respraft.server.cluster.backup_schedule import BackupSchedule
from respraft.server.stats.node_view import BackupStatus
from tests.simulation.node import SimulatedNode
from tests.simulation.restores.store import MemoryPlace
from tests.simulation.room import Timer

if TYPE_CHECKING:
    from tests.simulation.restores.cluster import Cluster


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


class SimulatedHost(Host):
    """It is also the `OutsidePath` of the schedule, and the `states` of its node."""

    def __init__(self, cluster: "Cluster", node: SimulatedNode) -> None:
        self._cluster, self._node = cluster, node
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
            self._start(self.backups.run())

    def release_memory(self) -> None:
        self.releases += 1

    def stop(self) -> None:
        """Do what SIGTERM does."""

        async def finish() -> None:
            await self.backups.finish()
            await self._die("stopped")

        self._start(finish())

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        def ended(task: asyncio.Task[None]) -> None:
            if not task.cancelled() and (error := task.exception()):
                raise error.exceptions[0] if isinstance(error, ExceptionGroup) else error

        self.loop.create_task(work).add_done_callback(ended)

    async def _die(self, why: str) -> None:
        self._node.room.call_later(0, lambda: self._node.die(why, killed=True))
        await self.loop.create_future()

    def _submit(self, bundle: Bundle) -> Refusal | None:
        self._cluster.log.saw(self._node.replica.next_log_time_ms)
        return self._node.room.submit(bundle)

    async def _delay(self) -> None:
        await asyncio.sleep(self._cluster.latency_s * self._cluster.rng.random() ** 3)

    # -- Host ----------------------------------------------------------------------------------------

    def place(self, name: str) -> MemoryPlace:
        return MemoryPlace(self._cluster.store, name)

    def outside(self, name: str) -> Any:
        return self

    def memory(self) -> MemoryPlace:
        return MemoryPlace(self._cluster.data_dirs, f"node-{self._node.id}")

    def home(self) -> str:
        return "home"

    def fellows(self) -> list[BackupStatus]:
        return [each.backups.status() for each in self._cluster.hosts.values() if each is not self]

    def nonce(self) -> str:
        return f"{self._cluster.rng.getrandbits(64):016x}"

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
