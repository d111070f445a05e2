"""A simulated node with a user's program and the library's services. It follows `AsyncNode`."""

import contextlib
from collections.abc import Callable, Iterator
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final
from unittest.mock import patch

from respraft.library import divergence
from respraft.library.adapter import Fresh, NotDeterministic
from respraft.library.agreement import Agreement
from respraft.library.code import CannotExecute, decode_logged
from respraft.library.divergence import StateCheck
from respraft.raft.message import NOBODY, NodeId
from respraft.replica.message import BusMessage
from respraft.runtime.bus import Bus
from respraft.services.integrity import consistency_check
from respraft.services.integrity.fingerprint_check import REPORT_S, FingerprintCheck
from respraft.storage.interface import StartRefused
from tests.simulation.clock import Schedule
from tests.simulation.library.programs import MISTAKES, First, Mistake, running
from tests.simulation.network import Network
from tests.simulation.node import ProcessDied, SimulatedNode
from tests.simulation.states import SimulatedStates
from tests.simulation.user_machines import WatchedUserMachine

if TYPE_CHECKING:
    from tests.simulation.library.run import LibrarySimulation

META_FLAW: Final = b"flaw"
"""The number of the last mistake that has gone into a state. It travels with snapshots, and only the
checkers read it."""

HASH_S: Final = 0.01


@contextlib.contextmanager
def simulated_host(schedule: Schedule, check_s: float) -> Iterator[None]:
    """Give `StateCheck` the simulator's clock and loop, and a data directory that is a `LibraryNode`."""
    clock = SimpleNamespace(monotonic=lambda: schedule.now_us / 1e6, perf_counter=lambda: 0.0)
    with (
        patch.multiple(
            consistency_check,
            time=clock,
            CHECK_S=check_s,
            asyncio=SimpleNamespace(get_running_loop=lambda: _Process.starting),
            free_bytes_of=lambda _node: 1 << 40,
            is_marked_wrong=lambda node: node.marked == node.incarnation,
            mark_wrong=lambda node: node.world.alarmed(node),
            unmark_wrong=lambda node: setattr(node, "marked", 0),
        ),
        patch.multiple(divergence, time=clock, CHECK_S=check_s),
        patch.object(
            consistency_check.Digests,
            "_start",
            lambda self: self._loop.call_later(HASH_S, partial(self._run, self._parts[0])),
        ),
        patch("respraft.library.adapter.READS_S_MAX", float("inf")),
    ):
        yield


class _Process:
    """What the services of one life need of `ConsensusNode`, of the event loop, and of `Jobs`."""

    starting: _Process

    def __init__(self, node: LibraryNode) -> None:
        _Process.starting = self
        self._node = node
        self.node_id, self.replica, self.machine = node.id, node.replica, node.machine
        self.driver, self.states = node.driver, node.states_thread
        self.config = SimpleNamespace(node=SimpleNamespace(data_dir=node), storage=node.world.storage)
        self.call_later, self.call_soon_threadsafe = node._loop.call_later, self.call_soon

    def time(self) -> float:
        return self._node.world.schedule.now_us / 1e6

    def call_soon(self, callback: Callable[..., None], *arguments: Any) -> None:
        self._node._loop.call_soon(partial(callback, *arguments))

    def every(self, period_s: float, work: Callable[[], object], *, at_once: bool = False) -> None:
        self.call_later(period_s, partial(self.every, period_s, work, at_once=True))
        if at_once:
            work()

    def repeat(self, pause_s: float, work: Callable[[], Any]) -> None:
        """Nothing that `work` awaits takes time here."""
        self.every(pause_s, lambda: next(work().__await__(), None), at_once=True)

    async def hand_over(self, to: NodeId = NOBODY) -> None:
        if self._node.core.transfer is None:
            self._node.world.operator.hand_over(self._node, to)

    def transfer_leadership(self, to: NodeId, client: Any) -> None:
        self.driver.wake()
        self.replica.transfer_leadership(to, SimpleNamespace(answered=client.answer))

    def state_size(self) -> Any:
        return SimpleNamespace(pinned_bytes=0, file_bytes=0)

    def fail(self, error: Exception) -> None:
        raise AssertionError(f"n{self.node_id} fails: {error}")


class _States(SimulatedStates):
    @property
    def installing(self) -> bool:
        return self._node.core.installing is not None

    def send(self, peer: NodeId) -> None:
        """A state that was given up is not sent, as in `node/snapshots.py`."""
        if not self._node.replica.snapshots.state_is_wrong:
            super().send(peer)
        elif peer not in self._sending:
            self._sending.add(peer)
            self._owner.snapshot_begun(peer, self._node.replica.applied_index)
            self._brought(peer, 0, False)


class _Machine(WatchedUserMachine):
    """Shows each write and each state to the checkers."""

    node: LibraryNode

    @property
    def program(self) -> First:
        return self._machine

    @property
    def flaw(self) -> int:
        return int(self.meta(META_FLAW) or 0)

    def use_code(self, index: int, time_ms: int, code: bytes) -> None:
        before, logged = self.code, decode_logged(code)
        super().use_code(index, time_ms, code)
        if self.code is not before:
            self.node.say(f"uses code {logged.number} at entry {index}, with version {self.code.version}")
            self.node.world.used_code(self.node, index, before, logged)

    def note_flaw(self, number: int) -> None:
        self._meta[META_FLAW] = b"%d" % number

    def _write(self, index, place, time_ms, args):
        node = self.node
        mistake = node.mistake if args[1] == b"add" else None
        MISTAKES[:] = [mistake] if mistake else []
        reply = super()._write(index, place, time_ms, args)
        if mistake and not MISTAKES:
            node.mistake = None
            node.world.erred(node, mistake)
        MISTAKES.clear()
        node.world.wrote(node, (index, place), time_ms, tuple(args), reply)
        return reply


class LibraryNode(SimulatedNode):
    world: LibrarySimulation
    machine: _Machine
    states_type = _States

    program: type[First] = First
    version_max = 0
    mistake: Mistake | None = None
    """It makes this one in its next `add`."""
    marked = 0
    """The incarnation whose data directory has the mark of a wrong state."""

    def boot(self) -> bool:
        self.world.deploy(self)
        self.say(f"starts {self.program.__name__}, version_max {self.version_max}")
        try:
            with running(self.program):
                return super().boot()
        except StartRefused as error:
            self.world.stopped(self, error)
        except ProcessDied:
            self.state.crash(writes_kept=self.world.rng.randint(0, self.state.unflushed_writes))
        self.disk.crash()
        return False

    def machine_type(self, store, **_options):
        program = self.program()
        fresh, version = Fresh.of(program), program.__code_version__
        fresh.store_as_first(self.state, None if self.log.last_index() else version)
        machine = _Machine(store, program, fresh=fresh, journal_bytes_min=self.rng.choice((0, 4000, 1 << 20)))
        machine.node = self
        return machine

    def _drive(self):
        self.driver = super()._drive()
        process, clock_s = _Process(self), self.clock.monotonic_s
        self.bus = Bus(lambda to, data: self.world.network.send(self, to, BusMessage(self.id, data)))
        send = self.bus.sender
        self.agreement = Agreement(
            process,
            send=send(Agreement),
            version_max=self.version_max,
            call_soon=process.call_soon,
            clock_s=clock_s,
        )
        self.state_check = StateCheck(process, send=send(StateCheck))
        self.fingerprint_check = FingerprintCheck(
            process, send=send(FingerprintCheck), give_up=self.state_check.replace_state, clock_s=clock_s
        )
        self.machine.changed = self.agreement.changed
        self.bus.receive(self.agreement, self.state_check, self.fingerprint_check)
        self.agreement.start(process)
        self.state_check.start(process)
        process.every(REPORT_S, self.fingerprint_check.tick)
        return self.driver

    def receive(self, sender, incarnation, message):
        if not isinstance(message, BusMessage):
            super().receive(sender, incarnation, message)
        else:
            self.give(partial(self._take_bus_message, sender, incarnation, message))

    def _take_bus_message(self, sender: NodeId, incarnation: int, message: BusMessage) -> None:
        if self.replica.membership.heeds(sender, incarnation, message):
            self.bus.on_bus_message(sender, message.data)

    def guarded(self, action: Callable[[], None]) -> None:
        try:
            with running(self.program):
                super().guarded(action)
        except (CannotExecute, StartRefused, NotDeterministic) as error:
            self.world.stopped(self, error)
            self.die("because it has stopped", killed=True)


class BusNetwork(Network):
    @staticmethod
    def _link_up(node, peer):
        Network._link_up(node, peer)
        node.bus.link_up(peer.node_id)

    @staticmethod
    def _link_down(node, peer):
        Network._link_down(node, peer)
        node.bus.link_down(peer)
