"""The simulated state thread of the driver: flushes, transfers of snapshots to peers, and their installation.

Each step takes some time, and the power may fail after it. `transfer.py` simulates how a snapshot travels.
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, cast

from respraft.node.interface import States, StatesOwner
from respraft.node.snapshots import INSTALL_LOOK_S, RETRY_S, InstallWait
from respraft.peer.snapshot_transfer import Offer
from respraft.raft.message import Index, InstallSnapshot, NodeId, SnapshotPoint, Term
from respraft.replica.applier import META_APPLIED, META_CONFIGURATION, decode_applied
from respraft.replica.health import STATE
from respraft.replica.state_machine import META_PREFIX
from respraft.storage.state_interface import StateStore
from tests.simulation.transfer import Arriving, Sending, files_of, sizes_of

if TYPE_CHECKING:
    from tests.simulation.node import SimulatedNode
    from tests.simulation.state_disk import StateDisk


SECOND_US: Final = 1_000_000


class SimulatedStates(States):
    """The state thread of one life, and the snapshots that this life sends."""

    def __init__(self, node: SimulatedNode) -> None:
        self._node = node
        self._life = node.lives
        self._sending: set[NodeId] = set()
        self.brought: dict[NodeId, Index] = {}
        """The peers that are being sent a snapshot, each with a lower bound for the snapshot's last index."""
        self._number = 0  # Number of the newest snapshot that has arrived.
        self.arriving = Arriving(node, self._arrived)
        self._owner: StatesOwner

    def start(self, owner: StatesOwner) -> None:
        self._owner = owner

    def stop(self) -> None:
        """Do nothing. In the simulation, every life ends with a crash."""

    def flush(self, flush: Callable[[], None]) -> None:
        begin = partial(self._later, self._some_us(5_000), lambda: self._flush(flush))
        self._node.hangs.passing(STATE, begin)

    def send(self, peer: NodeId) -> None:
        if peer in self._sending:
            return
        self._sending.add(peer)
        index = self._node.replica.status().applied_index
        self._owner.snapshot_begun(peer, index)
        self.brought[peer] = index
        flush, store, disk = self._node.machine.begin_flush(), self._node.store, self._node.state
        self._later(self._some_us(20_000), lambda: self._take_snapshot(peer, index, store, disk, flush))

    def installed(self, install: InstallSnapshot) -> None:
        node = self._node
        node.say(f"goes over to state {install.state_number}, as of {install.point.index}")
        node.state_number, node.store = install.state_number, cast(StateStore, install.state)
        self.brought.clear()  # This node does not lead. A later leader cannot use these snapshots.
        for number in [number for number in node.states if number < install.state_number]:
            del node.states[number]
        node.world.installed(node)
        node.storage_point()

    def _arrived(self, offer: Offer, snapshot: bytes) -> None:
        """A peer's snapshot is complete and on disk. Open it, and offer it to the driver."""
        node, term = self._node, offer.term
        node.say(f"has received the state of n{offer.sender}")
        node.has_claimed_more = True  # A large state takes long enough to be reported. Here it may not.
        number = self._number = max(self._number, *node.states) + 1
        disk = node.new_state(snapshot)
        store = node.opened(disk)
        node.storage_point()
        point = SnapshotPoint(*decode_applied(store.get(META_PREFIX + META_APPLIED)))
        configuration = store.get(META_PREFIX + META_CONFIGURATION)
        assert configuration is not None, "the sender of a snapshot must have a configuration"
        install = InstallSnapshot(term, point, configuration, number, store)
        self._later(self._some_us(50_000), lambda: node.give(lambda: self._install(install, disk)))

    def _install(self, install: InstallSnapshot, disk: StateDisk) -> None:
        node = self._node
        node.storage_point(node.world.faults.opening_crashes)
        if install.state_number < max(node.states):
            return  # Production opens snapshots on one thread, so it offers none after a later one.
        node.states[install.state_number] = disk
        if self._owner.install_snapshot(install):
            node.say(f"installs a state as of {install.point.index}")
        else:
            del node.states[install.state_number]

    def _flush(self, flush: Callable[[], None]) -> None:
        flush()
        self._node.storage_point()
        self._later(self._some_us(100), lambda: self._node.give(self._owner.flushed))

    def _take_snapshot(
        self, peer: NodeId, index: Index, store: StateStore, disk: StateDisk, flush: Callable[[], None]
    ) -> None:
        flush()
        path = Path(str(len(disk.checkpoints)))
        store.checkpoint(path)
        snapshot = disk.checkpoints[path]
        disk.checkpoints[path] = b""
        self._node.storage_point()
        term = self._node.core.term  # The present term, which may be newer than the snapshot.
        self._bring(peer, term, index, snapshot, lambda arrived: self._brought(peer, index, arrived))
        if self._node.world.rng.random() < self._node.world.faults.repeat:
            # Send the same snapshot again, as an earlier or later leader could do.
            wait_us = self._some_us(2 * self._node.world.faults.transfer_us)
            self._later(wait_us, lambda: self._bring(peer, term, index, snapshot, lambda _: None))

    def _bring(
        self, peer: NodeId, term: Term, index: Index, snapshot: bytes, ended: Callable[[bool], None]
    ) -> None:
        node, rng = self._node, self._node.world.rng
        files = files_of(snapshot, pieces=3)
        offer = Offer(node.id, rng.getrandbits(62), term, index, sizes_of(files), vouches=True)
        Sending(node, peer, offer, files, ended).connect()

    def _brought(self, peer: NodeId, index: Index, arrived: bool) -> None:
        node = self._node
        if arrived:
            now_s = node.clock.monotonic_s()
            raft, links = node.core.status(), node.world.links_to(node, peer)
            self._until_installed(peer, InstallWait(peer, index, raft, links, now_s))
        else:
            self._later(RETRY_S * SECOND_US, lambda: node.give(lambda: self._end(peer)))

    def _until_installed(self, peer: NodeId, installing: InstallWait) -> None:
        node = self._node
        links, now_s = node.world.links_to(node, peer), node.clock.monotonic_s()
        if installing.is_over(node.core.status(), links, now_s):
            node.give(lambda: self._end(peer))
        else:
            self._later(INSTALL_LOOK_S * SECOND_US, lambda: self._until_installed(peer, installing))

    def _end(self, peer: NodeId) -> None:
        self._sending.discard(peer)
        self.brought.pop(peer, None)
        self._owner.snapshot_ended(peer)

    def _some_us(self, most_us: int) -> int:
        return int(self._node.world.rng.random() ** 2 * most_us)

    def _later(self, delay_us: float, action: Callable[[], None]) -> None:
        node = self._node
        node.world.schedule.after(delay_us, lambda: self._guarded(action))

    def _guarded(self, action: Callable[[], None]) -> None:
        if self._node.up and self._node.lives == self._life:
            self._node.guarded(action)
