"""The disk space of one life, which decides how much log it keeps, and the checks of that."""

import random
import sys
from typing import TYPE_CHECKING, Final

from respraft.raft.message import Index
from respraft.replica import retention
from respraft.replica.compaction import ENTRY_BYTES
from tests.simulation.faults import LARGE_STATE

if TYPE_CHECKING:
    from tests.simulation.node import SimulatedNode
    from tests.simulation.process import SimulatedLoop

LOOK_S: Final = 0.1


class Space:
    def __init__(self, node: SimulatedNode, loop: SimulatedLoop) -> None:
        self.was_full = False
        self.was_told_to_compact = False
        self._node, self._loop = node, loop
        self._rng = random.Random(f"space {node.world.seed} {node.id} {node.lives}")
        self._room = sys.maxsize
        node.replica.snapshots.retention.disk = retention.Disk(node.world.faults.state_bytes)
        if node.world.faults.state_bytes:
            loop.call_later(LOOK_S, self._look)

    def cut(self, index: Index) -> None:
        """With much data and room, a node removes no entry that a member could have continued from."""
        node, world = self._node, self._node.world
        if world.faults.state_bytes < LARGE_STATE or self.was_full or self.was_told_to_compact:
            return
        # A new member of the library begins with a snapshot, whatever the log has.
        first = max(node.core.log.base.index, int(node.core.withholds_first_entry))
        for peer in map(world.nodes.get, node.core.configuration.peers_of(node.id)):
            if peer is not None and hasattr(peer, "core") and not peer.has_claimed_more:
                assert not first <= peer.core.last_index < index, (
                    f"n{node.id} removes entries up to {index}, which n{peer.id} has missed"
                )

    def _look(self) -> None:
        """Do what `ConsensusNode._observe_disk` does."""
        node, faults, rng = self._node, self._node.world.faults, self._rng
        self._loop.call_later(LOOK_S, self._look)
        if not faults.full_disks or rng.random() < 0.3:
            self._room = rng.choice((0, 500, 5000)) if rng.random() < faults.full_disks else sys.maxsize
        is_full, log, snapshots = self._room < sys.maxsize, node.core.log, node.replica.snapshots
        self.was_full |= is_full
        sizes = [ENTRY_BYTES + len(entry.payload) for entry in log.iterate(log.first_index)]
        if snapshots.observe(retention.Disk(faults.state_bytes, sum(sizes), self._room)):
            node.wake()
        node.replica.health.snapshot_index = node.states_thread.arriving.index
        node.has_claimed_more |= node.replica.health.snapshot_index > 0
        if is_full and not snapshots.state_is_wrong and node.core.installing is None:
            first = max(log.base.index, log.inherited_index, snapshots.installed_index)  # Sizes are exact.
            kept = [entry for entry in log.iterate(first + 1) if entry.index <= snapshots._due_index]
            size = sum(ENTRY_BYTES + len(entry.payload) for entry in kept)
            assert size <= self._room, f"n{node.id} keeps {size} bytes of log on a full disk"
