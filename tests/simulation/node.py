"""A simulated node: the data that survives a crash, and the process of its present life.

Production's driver runs this process. A life may end by power loss at any moment, in particular after each
storage operation (`ProcessDied`).
"""

import random
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple, NoReturn, Protocol

from respraft.commands.registry import lookup
from respraft.config import TICK_MS, Config
from respraft.engine.effect_types import KeyEffect
from respraft.keyspace.rows.ordered_map import ROW_OVERHEAD_BYTES
from respraft.node.driver import Driver
from respraft.raft.clock import LogClock
from respraft.raft.configuration import Configuration
from respraft.raft.log import RaftLog
from respraft.raft.message import NOBODY, Entry, HardState, Index, Message, NodeId
from respraft.raft.node import RaftNode
from respraft.raft.ready import LogWrite, Ready
from respraft.replica.answer import Answer
from respraft.replica.applier import META_CONFIGURATION, load_applied
from respraft.replica.membership.bootstrap import PeerIdentity
from respraft.replica.membership.rollback_check import nonce_of
from respraft.replica.message import BusMessage
from respraft.replica.payload import size_of
from respraft.replica.replica import Replica
from respraft.replica.state_machine import LongWrite, Verdict
from respraft.replica.status import Identity, ReplicaMessage
from respraft.replica.turn import Applied
from respraft.storage.interface import StorageFailed
from respraft.storage.state_interface import StateStore
from respraft.storage.state_thread import ThreadedStateStore
from tests.simulation import habits, sizes
from tests.simulation.clock import NodeClock, Schedule
from tests.simulation.faults import Faults, changed
from tests.simulation.log_disk import DiskLog, LogDisk, open_disk_log
from tests.simulation.long_commands import LongCommands, SimulatedWorkers, Step
from tests.simulation.machine import Batch, WatchedMachine
from tests.simulation.process import SimulatedClocks, SimulatedDisk, SimulatedLinks, SimulatedLoop
from tests.simulation.room import Room
from tests.simulation.space import Space
from tests.simulation.stalls import Hangs
from tests.simulation.state_disk import SimulatedAhead, SimulatedThread, SimulatedWaits, StateDisk
from tests.simulation.states import SimulatedStates
from tests.simulation.transfer import PartialState


class ProcessDied(BaseException):
    """The power failed during a step. No `except Exception` in the product may survive that."""


class World(Protocol):
    """The surroundings of a node: the network, the clients and the checkers."""

    seed: int
    schedule: Schedule
    rng: random.Random
    faults: Faults
    switch: sizes.Switch
    long_commands: LongCommands
    resumes: Counter[str]
    configuration: Configuration | None
    """The newest committed configuration."""
    core_type: type[WatchedCore]
    """The class of the nodes' cores."""

    def add_node(self, replaces: NodeId = NOBODY) -> SimulatedNode:
        """Add a node that belongs to no cluster yet. It may replace a node that lost its disk."""

    def contacts(self) -> Mapping[NodeId, str]:
        """Return the nodes that a joining node may know."""

    def say(self, text: str) -> None:
        """Add to the trace."""

    def send(self, node: SimulatedNode, to: NodeId, message: ReplicaMessage) -> None:
        """Send a message."""

    def set_peers(self, node: SimulatedNode, peers: Mapping[NodeId, str]) -> None:
        """A node sets the peers to which it connects."""

    def answered(self, node: SimulatedNode, answer: Answer) -> None:
        """A client of the node gets its answer."""

    def died(self, node: SimulatedNode) -> None:
        """A life has ended."""

    def may_lose(self, node: SimulatedNode) -> bool:
        """Whether the cluster can do without this running node's disk, and the node may rejoin."""

    def ruined(self, node: SimulatedNode) -> None:
        """A node has died, and its state on disk is incomplete, so it could not start."""

    def wiped(self, node: SimulatedNode) -> None:
        """A node is about to lose its disk."""

    def booted(self, node: SimulatedNode, hard_state: HardState) -> None:
        """A life has begun."""

    def ready(self, node: SimulatedNode, ready: Ready) -> None:
        """The core returns this `Ready`."""

    def appended(self, node: SimulatedNode, entry: Entry) -> None:
        """A core has created an entry as a leader."""

    def committed(self, node: SimulatedNode) -> None:
        """A core has a higher commit index."""

    def durable(self, node: SimulatedNode, write: LogWrite) -> None:
        """A log write is durable."""

    def reach(self, node: SimulatedNode, to: NodeId) -> SimulatedNode | None:
        """Return the peer if `node` can connect to it now."""

    def links_to(self, node: SimulatedNode, to: NodeId) -> int:
        """Return how often a link from `node` to this peer has come up."""

    def flushed(self, node: SimulatedNode, index: Index) -> None:
        """The present state is on disk, at least up to entry `index`."""

    def installed(self, node: SimulatedNode) -> None:
        """A node has switched to another node's state."""

    def compare(self, node: SimulatedNode) -> None:
        """Let a node write its state, and compare all of it."""

    def applied(self, node: SimulatedNode, index: Index, time_ms: int, batch: Batch | None) -> None:
        """A node's state machine has applied an entry."""

    def applied_long(self, node: SimulatedNode, write: LongWrite, verdict: Verdict) -> bytes:
        """A node is about to apply a long entry. Return the right reply to it."""

    def gave_up_state(self, node: SimulatedNode) -> None:
        """A node waits for another node's state from now on."""

    def turned(self, node: SimulatedNode, applied: int, effects: Sequence[KeyEffect]) -> None:
        """A turn has ended, in which this many entries were applied, with these effects."""


class DiskCopy(NamedTuple):
    """A copy of a data directory."""

    log: bytes
    mark: int
    state_number: int
    state: bytes


class WatchedCore(RaftNode):
    """A core that reports each `Ready`, each entry it creates, each commit and each compaction."""

    watch: Callable[[Ready], None]
    watch_append: Callable[[Entry], None]
    watch_commit: Callable[[], None]
    watch_cut: Callable[[Index], None]

    def compact_to(self, index: Index) -> None:
        self.watch_cut(index)
        super().compact_to(index)

    def commit_to(self, index: Index) -> bool:
        news = super().commit_to(index)
        if news:
            self.watch_commit()
        return news

    def append(self, entry: Entry) -> None:
        super().append(entry)
        self.watch_append(entry)

    def take_ready(self, *, write_allowed: bool, apply_allowed: bool = True) -> Ready:
        ready = super().take_ready(write_allowed=write_allowed, apply_allowed=apply_allowed)
        self.watch(ready)
        return ready

    def take_messages(self) -> list[tuple[NodeId, Message]] | None:
        """Also check that a whole turn would have had nothing else to do."""
        messages = super().take_messages()
        if messages is not None:
            ready = super().take_ready(write_allowed=self.write_in_flight is None)
            assert not any(vars(ready).values()), f"this turn should not have been skipped: {ready}"
        return messages


class WatchedReplica(Replica):
    """A replica that reports each turn."""

    watch_turn: Callable[[int, Sequence[KeyEffect]], None]
    watch_wrong_state: Callable[[], None]

    def _wait_for_state(self) -> None:
        super()._wait_for_state()
        self.watch_wrong_state()

    def finish_turn(self) -> Applied:
        outcome = super().finish_turn()
        if outcome.applied:
            self.watch_turn(outcome.applied, outcome.effects)
        return outcome


class SimulatedNode:
    """A simulated node."""

    machine_type, workers_type = WatchedMachine, SimulatedWorkers
    loop_type, states_type = SimulatedLoop, SimulatedStates

    log: DiskLog
    core: WatchedCore
    store: StateStore
    machine: WatchedMachine
    habits: habits.Habits
    rng: random.Random
    """For what only this life does."""
    replica: WatchedReplica
    driver: Driver
    room: Room
    space: Space
    workers: SimulatedWorkers
    states_thread: SimulatedStates
    _loop: SimulatedLoop

    def __init__(
        self, world: World, node_id: NodeId, config: Config, clock: NodeClock, incarnation: int
    ) -> None:
        self.id = node_id
        self.incarnation = incarnation
        self.clock = clock
        self.up = False
        self.paused = False
        self.gone = False  # Switched off for good.
        self.replaces = NOBODY  # The lost node whose place and address this node takes.
        self.killed = False  # Only the process of the last life ended. The host still ran.
        self.has_claimed_more = False  # Than its log may have: it has lost a disk, or reported a snapshot.
        self.observed_us = 0  # When the node last read its clocks.
        self.is_in_turn = False  # Only then is the disk cold: the simulator's own reads cannot wait.
        self.lives = 0  # Number of lives of all incarnations. It identifies the present life.
        self.disk = LogDisk()
        self.states = {1: StateDisk()}  # By number. The log names the one in use.
        self.state_number = 1
        self.partial: PartialState | None = None
        self.write: LogWrite | None = None
        self.world = world
        self.hangs = Hangs(self)
        self._config = config
        self.listed = bool(config.cluster.members)  # Whether it is one of the nodes that found the cluster.
        # The disk before the present life. Only set if copies are restored.
        self.copy: DiskCopy | None = None

    @property
    def state(self) -> StateDisk:
        """The disk of the state in use."""
        return self.states[self.state_number]

    def new_state(self, snapshot: bytes) -> StateDisk:
        """Return the disk of a snapshot that has arrived from a peer. All of it is durable."""
        state = StateDisk.loaded(snapshot)
        assert isinstance(state, StateDisk)
        return self._watched(state)

    def opened(self, state: StateDisk) -> StateStore:
        """Return the store that the state machine uses, on top of `state`."""
        if not self.habits.gathered:
            return state
        ahead, waits = SimulatedAhead(self, state), SimulatedWaits(self, self._keep_alive)
        return ThreadedStateStore(state, SimulatedThread(self), ahead, waits)

    def _keep_alive(self) -> None:
        """No time passes in a turn, so keepalives leave by chance."""
        if self.is_in_turn and self.habits.cold and self.rng.random() < self.habits.cold / 20:
            self.driver._send(self.core.keepalives())

    def say(self, text: str) -> None:
        """Add to the trace."""
        self.world.say(f"n{self.id} {text}")

    @property
    def level(self) -> int:
        """The feature level that this node supports.

        The first restart upgrades it. Nodes that are added later have the new release from the start.
        """
        first, later = self.world.faults.levels
        return first if self.listed and self.lives == 1 else later

    @property
    def said_incarnation(self) -> int:
        """The incarnation in the data directory.

        It differs from `incarnation` after an older copy was restored.
        """
        return self.log.identity().incarnation

    def identity(self) -> PeerIdentity:
        """Return what this node says about itself in a handshake now."""
        membership = self.replica.membership
        return PeerIdentity(
            self.id,
            self.said_incarnation,
            self.core.last_index == 0,
            membership.origin,
            *membership.own_address,
            membership.founders,
            self.replica.identity.nonce,
            self.replica.identity.level,
            committed_address=membership.committed_address,
        )

    # -- Life and death ------------------------------------------------------------------------------

    def boot(self) -> bool:
        """Start a life with what is on disk. Return False if the disk fails immediately."""
        self.lives += 1
        self.rng = random.Random(f"{self.world.seed} {self.id} {self.lives}")
        self.habits = habits.draw(self.world.faults, self.id, self.rng)
        with self.own_sizes():
            return self._boot()

    @contextmanager
    def own_sizes(self) -> Iterator[None]:
        """Set this life's sizes of caches and buffers for a while. `guarded` does it, too."""
        self.world.switch.enter(self.habits.sizes)
        try:
            yield
        finally:
            self.world.switch.leave()

    def _boot(self) -> bool:
        world = self.world
        log_before, mark_before = bytes(self.disk.content), self.disk.mark
        if world.faults.settings and world.rng.random() < world.faults.settings:
            self._config = replace(self._config, raft=changed(self._config.raft, world.rng))
        self.disk.before_sync = self._maybe_fail
        try:
            self.log = open_disk_log(self.disk, self.id, "simulation", incarnation=self.incarnation)
        except StorageFailed:
            self.disk.crash()
            return False
        seeds = world.rng.getrandbits(64), world.rng.getrandbits(64)
        self.state_number = self.log.state_number()
        self.states = {self.state_number: self.states[self.state_number]}
        if world.faults.copies:
            self.copy = DiskCopy(log_before, mark_before, self.state_number, self._state_on_disk())
        self._watched(self.state)
        self.store = self.opened(self.state)
        self.workers = self.workers_type(self)
        self.machine = self.machine_type(
            self.store,
            workers=self.workers,
            lookup=lookup,
            rng=random.Random(seeds[0]),
            read_bytes_max=self.habits.read_bytes_max,
            changed_bytes_max=2 * self.habits.gathered * ROW_OVERHEAD_BYTES,
        )
        self.machine.want_effects(self.habits.effects)
        self.machine.watch_entry = lambda *entry: world.applied(self, *entry)
        self.machine.watch_long = lambda *entry: world.applied_long(self, *entry)
        self.machine.watch_too_long = lambda: world.long_commands.reached(self, Step.TOO_LONG)
        self.machine.is_long_read = world.long_commands.is_long_read
        self.machine.cut = world.long_commands.cut
        self.machine.timeout_ms = lambda: world.faults.long_timeout_ms
        hard_state = self.log.hard_state()
        self.core = self._core(hard_state, random.Random(seeds[1]))
        self.core.distance_ms_min = world.faults.distance_ms_min
        self.core.watch = lambda ready: world.ready(self, ready)
        self.core.watch_append = lambda entry: world.appended(self, entry)
        self.core.watch_commit = lambda: world.committed(self)
        start_counter = self.log.identity().start_counter
        nonce = nonce_of(start_counter, world.rng.getrandbits(62))
        self.replica = WatchedReplica(
            identity=Identity(self.id, self.said_incarnation, start_counter, nonce, self.level),
            config=self._config,
            core=self.core,
            machine=self.machine,
        )
        if world.seed % 2:  # The node tries its readiness, as a server does.
            self.replica.readiness.start()
        self.before_turns()
        self.up, self.paused, self.write = True, False, None
        self.replica.watch_turn = lambda applied, effects: world.turned(self, applied, effects)
        self.replica.watch_wrong_state = lambda: world.gave_up_state(self)
        self.driver = self._drive()
        world.say(f"n{self.id} boots, life {self.lives}: {hard_state} last {self.core.last_index}")
        if world.faults.own_sizes:
            self.say(f"has {self.habits}")
        world.booted(self, hard_state)
        self.hear_of_members()
        # The driver starts only after addresses are bound and links are up.
        self._loop.call_later(world.rng.random() * TICK_MS / 1000, self.driver.start)
        if world.faults.stalls:
            self.hangs.start_probes()
        return True

    def before_turns(self) -> None:
        """The replica of a new life exists, and has had no input."""

    def die(self, why: str, *, killed: bool = False) -> None:
        """End this life.

        After a power loss, unsynced writes may be lost. With `killed`, every write stays.
        """
        world = self.world
        writes_kept = self._writes_kept()
        self.up = False
        self.killed = killed
        keep = self.disk.unsynced_bytes()
        if keep and not killed:
            # The last write may be cut anywhere, or complete although nobody was told.
            keep = world.rng.choice((0, keep, world.rng.randint(0, keep))) if world.faults.torn else 0
        world.say(f"n{self.id} dies ({why}), keeps {keep} bytes and {writes_kept} writes")
        self.disk.crash(keep)
        self.state.crash(writes_kept=writes_kept)
        for number, state in self.states.items():
            if number != self.state_number:
                state.crash()
        if self.state.holds_half():
            world.ruined(self)
        world.died(self)

    def _writes_kept(self) -> int:
        """Return how many unflushed writes of the state survive this crash."""
        world, state = self.world, self.state
        if not state.half_way:
            return world.rng.randint(0, state.unflushed_writes)
        if world.rng.random() < world.faults.half_steps and world.may_lose(self):
            return world.rng.randint(1, state.unflushed_writes)
        return 0

    def wipe(self) -> None:
        """Lose the disk. The next life is a new node with the same id."""
        assert not self.up
        self.world.say(f"n{self.id} loses its disk")
        self.world.wiped(self)
        self.incarnation += 1000
        self.has_claimed_more = True
        self.disk = LogDisk()
        self.states = {1: StateDisk()}
        self.partial = None
        self.state_number = 1

    def set_back(self) -> None:
        """Restore the disk from before the last life, like a virtual machine that goes back to a snapshot.

        For the checkers it is another disk. The node itself does not know.
        """
        assert not self.up and self.copy is not None
        self.world.say(f"n{self.id} goes back to an older copy of its disk")
        self.world.wiped(self)
        self.incarnation += 1000
        self.has_claimed_more = True
        copy = self.copy
        self.disk = LogDisk()
        self.disk.content += copy.log
        self.disk.synced_bytes, self.disk.mark = len(copy.log), copy.mark
        self.states = {copy.state_number: self.new_state(copy.state)}
        self.state_number = copy.state_number

    def pause(self) -> None:
        """Stop the process, as SIGSTOP does."""
        self.paused = True
        self.world.say(f"n{self.id} pauses")

    def resume(self) -> None:
        """Continue the process."""
        self.world.say(f"n{self.id} resumes")
        self.paused = False
        self._loop.resume()

    def want_flush(self) -> None:
        """Request a flush and a compaction, as RAFT.SNAPSHOT NOW does. Pass this to `give()`."""
        self.wake()
        self.space.was_told_to_compact = True
        self.replica.snapshots.want_flush()

    def hear_of_members(self) -> None:
        """Tell a joining node which nodes it can ask. Pass this to `give()`."""
        if self.replica.membership.joining:
            self.wake()
            self.replica.membership.contact(self.world.contacts())

    def storage_point(self, more: float = 0.0) -> None:
        """A storage operation has ended, and the power may fail now. `more` is an additional probability."""
        crashes = self.world.faults.storage_crashes + more
        if crashes and self.world.rng.random() < crashes:
            raise ProcessDied

    # -- Driver --------------------------------------------------------------------------------------

    def give(self, action: Callable[[], None]) -> None:
        """Pass input to the process now, or after its pause. `action` calls the replica."""
        if self.up:
            self._loop.input(action)

    def receive(self, sender: NodeId, incarnation: int, message: ReplicaMessage) -> None:
        """Receive a peer's message."""
        if self.up and isinstance(message, BusMessage):
            self._loop.input(lambda: self.room.waiting.queues.remote.on_bus_message(sender, message.data))
        elif self.up:
            self._loop.input(lambda: self.driver.received(sender, incarnation, message))

    def wake(self) -> None:
        """Request a turn at the end of this pass of the event loop."""
        self.driver.wake()

    def guarded(self, action: Callable[[], None]) -> None:
        """Run `action` in the process. The process may die during it."""
        switch = self.world.switch
        switch.enter(self.habits.sizes)
        try:
            action()
        except ProcessDied:
            self.die("at a storage operation", killed=self.world.rng.random() < self.world.faults.kills)
        except StorageFailed as error:
            self.die(str(error), killed=True)
        finally:
            switch.leave()

    # -- Private -------------------------------------------------------------------------------------

    def _watched(self, state: StateDisk) -> StateDisk:
        def flushed() -> None:
            if self.states.get(self.state_number) is state:
                self.world.flushed(self, state.durable_index())

        state.after_write, state.after_flush = self.storage_point, flushed
        state.piece_puts = self.world.faults.piece_puts
        return state

    def _state_on_disk(self) -> bytes:
        """Return a copy of the state on disk before a life begins."""
        path = Path(f"before life {self.lives}")
        self.state.checkpoint(path)
        return self.state.checkpoints.pop(path)

    def _drive(self) -> Driver:
        finish_turn = self.replica.finish_turn

        def watched_turn() -> Applied:
            self.is_in_turn = True
            try:
                return finish_turn()
            finally:
                self.is_in_turn = False

        self.replica.finish_turn = watched_turn
        if self.world.faults.stale:  # Some followers have told this node of their readers.
            self.replica.leading.followers_with_readers = list(range(1, self.lives))
        self._loop = self.loop_type(self)
        self.room = Room(self, self._loop)
        self.space = Space(self, self._loop)
        self.core.watch_cut = self.space.cut
        self.states_thread = self.states_type(self)
        return Driver(
            loop=self._loop,
            clocks=SimulatedClocks(self),
            replica=self.replica,
            log_writer=SimulatedDisk(self),
            links=SimulatedLinks(self),
            states=self.states_thread,
            deliver=self._deliver,
            report=self._report,
            die=_raise_again,
            rest_ticks_max=self.world.faults.rest_ticks_max,
        )

    def _report(self, effects: Sequence[KeyEffect], missed: bool) -> None:
        self.room.report(effects, missed)

    def _deliver(self, answers: Iterable[Answer]) -> None:
        for answer in self.room.waiting.take_answers(answers):
            self.world.answered(self, answer)

    def _core(self, hard_state: HardState, rng: random.Random) -> WatchedCore:
        applied_index: Index = load_applied(self.machine)[0]
        assert applied_index <= self.log.last_index(), "the state is ahead of the durable log"
        configuration = self.machine.meta(META_CONFIGURATION)
        return self.world.core_type(
            node_id=self.id,
            config=self._config.raft,
            log=RaftLog(
                self.log,
                applied_index=applied_index,
                commit_index=hard_state.commit,
                cache_bytes_max=self._config.raft.entry_cache_bytes,
                size_of=size_of,
            ),
            hard_state=hard_state,
            configuration=Configuration.decode(configuration) if configuration else None,
            clock=LogClock(),
            rng=rng,
        )

    def _maybe_fail(self) -> None:
        world = self.world
        if world.faults.failed_syncs and world.rng.random() < world.faults.failed_syncs:
            raise OSError("the disk failed")


def _raise_again() -> NoReturn:
    raise  # noqa: PLE0704 (in place of `die`, which is called while an exception is handled)
