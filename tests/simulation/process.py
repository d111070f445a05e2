"""The simulated environment of the driver: event loop, disk thread, links and clocks.

Each life of a node has its own objects. After a life has ended, its callbacks no longer run. After a pause, a
process first runs the timers that are due. Then it reads what has arrived at its sockets, a few messages per
pass, as an event loop does.
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final

from respraft.node.interface import Clocks, EventLoop, Links, LogWriter
from respraft.raft.message import NodeId
from respraft.raft.ready import LogWrite
from respraft.replica.health import LOG
from respraft.replica.message import HealthReport
from respraft.replica.status import ReplicaMessage

if TYPE_CHECKING:
    from tests.simulation.node import SimulatedNode

TIMER_LATE_US: Final = 1000
"""The resolution of uvloop's timers."""
READS_PER_PASS: Final = 20
"""The most messages that one pass reads after a pause."""


class SimulatedLoop(EventLoop):
    """The event loop of one life."""

    def __init__(self, node: SimulatedNode) -> None:
        self._node = node
        self._life = node.lives
        self._late: list[Callable[[], None]] = []  # Callbacks that became due during a pause.
        self._inputs: list[Callable[[], None]] = []  # Unread messages at the sockets.
        self._draining = False

    def call_soon(self, callback: Callable[[], None], /) -> None:
        rng = self._node.world.rng
        # Input until then belongs to the same pass. Most passes are short, and a few are long.
        pass_us = rng.random() * 100 if rng.random() < 0.95 else rng.random() * 3000
        self._after(pass_us, callback)

    def call_later(self, delay: float, callback: Callable[[], None], /) -> None:
        node = self._node
        self._after(delay * 1e6 / node.clock.rate + node.world.rng.random() * TIMER_LATE_US, callback)

    def input(self, action: Callable[[], None]) -> None:
        """Handle input now, or after the unread messages of a pause."""
        if self._node.paused or self._inputs:
            self._inputs.append(action)
        else:
            self._node.guarded(action)

    def resume(self) -> None:
        """Continue the process after a pause."""
        late, self._late = self._late, []
        for callback in late:
            self._run(callback)
        if not self._draining:
            self._draining = True
            self._after(0, self._drain)

    def _drain(self) -> None:
        self._draining = False
        for _ in range(self._node.world.rng.randint(1, READS_PER_PASS)):
            if self._inputs and self._node.lives == self._life and self._node.up:
                self._node.guarded(self._inputs.pop(0))
        if self._inputs:
            self._draining = True
            self._after(self._node.world.rng.random() * 500, self._drain)

    def _after(self, delay_us: float, callback: Callable[[], None]) -> None:
        self._node.world.schedule.after(delay_us, lambda: self._run(callback))

    def _run(self, callback: Callable[[], None]) -> None:
        node = self._node
        if not node.up or node.lives != self._life:
            return
        if node.paused:
            self._late.append(callback)
        else:
            node.guarded(callback)


class SimulatedDisk(LogWriter):
    """The log writer of one life. It waits for quick writes, and leaves the others to a thread.

    The thread continues during a pause, because its system call has already begun.
    """

    def __init__(self, node: SimulatedNode) -> None:
        self._node = node
        self._life = node.lives
        self._written: Callable[[int, float], None]

    def start(self, written: Callable[[int, float], None]) -> None:
        self._written = written

    def begin(self, write: LogWrite) -> float | None:
        node = self._node
        node.write = write
        install = write.snapshot
        if install is not None and not write.keeps_log:
            node.log.begin_install(write.hard_state, install.point, install.state_number)
        else:
            node.log.begin_append(
                write.hard_state,
                write.entries,
                first_index=write.first_index,
                state_number=install.state_number if install is not None else 0,
            )
        node.storage_point()
        faults, rng = node.world.faults, node.world.rng
        is_fast = not (node.hangs.has(LOG) or node.hangs.extra_us)
        if write.snapshot is None and is_fast and rng.random() < faults.writes_at_once:
            self._make_durable(write)
            node.write = None
            return faults.write_us / 1e6
        slowness = rng.randint(1, 100) if rng.random() < faults.slow_writes else 1
        took_us = faults.write_us * slowness * (0.5 + rng.random()) + node.hangs.extra_us
        synced = partial(self._synced, write, took_us / 1e6)
        node.world.schedule.after(took_us, lambda: node.hangs.passing(LOG, synced))
        return None

    def stop(self) -> None:
        """Do nothing. In the simulation, every life ends with a crash."""

    def _synced(self, write: LogWrite, took_s: float) -> None:
        if self._node.up and self._node.lives == self._life:
            self._node.guarded(lambda: self._finish(write, took_s))

    def _finish(self, write: LogWrite, took_s: float) -> None:
        self._make_durable(write)
        world = self._node.world
        world.schedule.after(world.rng.random() * 50, lambda: self._report(write, took_s))

    def _make_durable(self, write: LogWrite) -> None:
        node = self._node
        node.log.finish()
        node.world.durable(node, write)
        node.storage_point()

    def _report(self, write: LogWrite, took_s: float) -> None:
        if self._node.up and self._node.lives == self._life:
            self._node.give(lambda: self._done(write, took_s))

    def _done(self, write: LogWrite, took_s: float) -> None:
        self._node.write = None
        self._written(write.number, took_s)


class SimulatedLinks(Links):
    """The links of one node to its peers."""

    def __init__(self, node: SimulatedNode) -> None:
        self._node = node
        self._queue: list[tuple[NodeId, ReplicaMessage]] = []

    def send(self, to: NodeId, message: ReplicaMessage) -> None:
        if self._node.world.faults.stalls or not isinstance(message, HealthReport):
            self._queue.append((to, message))

    def set_peers(self, peers: Mapping[NodeId, str]) -> None:
        self._node.world.set_peers(self._node, peers)

    def flush(self) -> None:
        queue, self._queue = self._queue, []
        for to, message in queue:
            self._node.world.send(self._node, to, message)
        if queue:
            self._node.storage_point()


class SimulatedClocks(Clocks):
    """The clocks of one node."""

    def __init__(self, node: SimulatedNode) -> None:
        self._node = node

    def monotonic_s(self) -> float:
        return self._node.clock.monotonic_s()

    def wall_ns(self) -> int:
        node = self._node
        node.observed_us = node.world.schedule.now_us
        return node.clock.wall_ms() * 1_000_000
