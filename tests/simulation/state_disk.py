"""The state of a simulated node on disk, and the thread that writes changes from memory to it.

The state machine writes to `storage/state_thread.py` as in production, or directly to this disk in some runs.
Many changes are written in several pieces, as in production (`storage/state_batches.py`), and the power may
fail after each piece. Usually all pieces are then lost, as with RocksDB, whose memtable becomes one file. In
some runs (`half_steps`) a part of them stays. The node must then recognise this by a mark, and must not
start.
"""

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Executor, Future
from typing import TYPE_CHECKING, Any

from respraft.raft.message import Index
from respraft.replica.applier import META_APPLIED, decode_applied
from respraft.replica.health import STATE
from respraft.replica.state_machine import META_PREFIX
from respraft.storage.disk_waits import SLICE_PAGES, DiskWaits
from respraft.storage.read_ahead import ReadAhead
from respraft.storage.state_batches import HALF_WAY, Step, in_pieces
from respraft.storage.state_memory import MemoryStateStore

if TYPE_CHECKING:
    from tests.simulation.node import SimulatedNode


class StateDisk(MemoryStateStore):
    """The state on disk. The node may die at each write."""

    def __init__(self) -> None:
        super().__init__()
        self.after_write: Callable[[], None] = lambda: None
        self.after_flush: Callable[[], None] = lambda: None
        self.piece_puts = 1 << 30
        """Larger steps are written in pieces of this many records."""
        self.half_way = False
        """Whether a step is being written in pieces."""

    def flush(self) -> None:
        super().flush()
        self.after_flush()

    def durable_index(self) -> Index:
        """The last entry that a state after a crash would contain."""
        return decode_applied(self._disk.get(META_PREFIX + META_APPLIED))[0]

    def write(self, puts: Mapping[bytes, bytes | None], cleared: Sequence[tuple[bytes, bytes]] = ()) -> None:
        super().write(puts, cleared)
        self.after_write()

    def write_down(self, step: Step) -> None:
        if step.count <= self.piece_puts:
            super().write_down(step)
            return
        self.flush()
        self.half_way = True
        for keys, values, cleared in in_pieces(step, self.piece_puts):
            self.write(dict(zip(keys, values, strict=True)), cleared)
        self.half_way = False
        self.flush()

    def crash(self, *, writes_kept: int = 0) -> None:
        super().crash(writes_kept=writes_kept)
        self.half_way = False

    def holds_half(self) -> bool:
        """Whether the state is incomplete, so that the node must not start."""
        return self.get(HALF_WAY) is not None


class SimulatedWaits(DiskWaits):
    """Lookups are cold by chance. Simulated reads make few, so the first one can already end a slice."""

    def __init__(self, node: SimulatedNode, keep_alive: Callable[[], None]) -> None:
        super().__init__(keep_alive, self._draw, lambda: 0.0)
        self._node = node
        self._drawn = 0

    def begin(self) -> None:
        super().begin()
        self._pages_before = self._drawn

    def _draw(self) -> int:
        node = self._node
        is_cold = node.habits.cold and node.is_in_turn and not node.machine._is_probed
        if is_cold and node.rng.random() < (0.7 if self.interrupts else node.habits.cold):
            self._drawn += node.rng.choice((2, SLICE_PAGES, 20 * SLICE_PAGES))
        return self._drawn


class SimulatedAhead(ReadAhead):
    """Reads ahead without a thread. A fetch takes a random time."""

    def __init__(self, node: SimulatedNode, disk: StateDisk) -> None:
        super().__init__(disk.get_many, Executor())
        self._node = node
        self._disk = disk

    def pays(self, lookups_total: int) -> bool:
        return self._node.habits.reads > 0

    def begin(self, keys: list[bytes]) -> None:
        self._read(keys)

    def fetch(self, keys: list[bytes]) -> list[Future[None]]:
        node, done = self._node, Future[None]()
        assert node.machine._store._store is self._disk, "a fetch uses a store that was replaced"
        self._read(keys)
        delay_us = 30_000 * node.rng.random() ** 6
        node.world.schedule.after(delay_us, lambda: done.set_result(None))
        return [done]


class _Task(Future[Any]):
    """A task for the thread."""

    def __init__(self, thread: SimulatedThread, action: Callable[[], Any]) -> None:
        super().__init__()
        self._thread = thread
        self._action = action

    def result(self, timeout: float | None = None) -> Any:
        while not self.done():  # The caller waits. No virtual time passes.
            self._thread.step()
        return super().result(timeout)

    def carry_out(self) -> None:
        try:
            self.set_result(self._action())
        except BaseException as error:
            self.set_exception(error)
            raise


class SimulatedThread(Executor):
    """The thread of one life. It runs tasks in order, each after a delay or when somebody waits for it."""

    def __init__(self, node: SimulatedNode) -> None:
        self._node = node
        self._life = node.lives
        self._tasks: list[_Task] = []

    def submit(self, function: Callable[..., Any], /, *arguments: Any, **named: Any) -> Future[Any]:
        assert not named
        task = _Task(self, lambda: function(*arguments))
        self._tasks.append(task)
        node = self._node
        delay_us = 20 * node.world.faults.write_us * node.world.rng.random() ** 2
        node.world.schedule.after(delay_us, lambda: node.hangs.passing(STATE, lambda: self._reach(task)))
        return task

    def step(self) -> None:
        """Run the next task."""
        self._tasks.pop(0).carry_out()

    def _reach(self, task: _Task) -> None:
        """Run all tasks up to this one. They also run during a pause, as a flush does."""
        node = self._node
        while node.up and node.lives == self._life and not task.done():
            node.guarded(self.step)
