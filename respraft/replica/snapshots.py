"""Flush the state, compact the log, send snapshots to peers, and install a snapshot of a peer.

    flush due ──Outcome.flush──> another thread flushes ──flushed()──> the next write compacts the log

    a peer needs entries that were compacted ──Outcome.snapshots──> begun(), the snapshot is sent, ended()

    the state is wrong ──> nothing is applied until a snapshot of another node has replaced it

One flush runs at a time. It covers the entries that were applied when it began. `Compaction` decides when the
state is flushed, and how much of the log is due to go. `Retention` decides how much of that stays.
"""

import logging
from collections.abc import Callable, Sequence
from typing import Final

from respraft.config import RaftConfig
from respraft.raft.message import Entry, Index, InstallSnapshot, NodeId, SnapshotPoint
from respraft.raft.node import RaftNode
from respraft.replica.applier import Applier
from respraft.replica.compaction import Compaction
from respraft.replica.payload import COMPARE_PAYLOAD, CONTINUE_PREFIX
from respraft.replica.retention import Disk, Retention
from respraft.replica.state_machine import Machine
from respraft.replica.turn import ReplicaCounters

_log: Final = logging.getLogger("respraft.replica")


class Snapshots:
    """The driver calls `want_flush`, `flushed`, `begun` and `ended`. The node calls `observe`."""

    def __init__(
        self,
        *,
        config: RaftConfig,
        core: RaftNode,
        machine: Machine,
        applier: Applier,
        counters: ReplicaCounters,
        wants_flush: Callable[[], bool] | None = None,
    ) -> None:
        """Begin with the log as it is. The first `observe` compacts it.

        `wants_flush` is for a state machine that would else flush by itself, so that two flushes could meet.
        Such a flush leaves the log alone: it may come so often that an absent node would need a snapshot.
        """
        self._config = config
        self._core = core
        self._machine = machine
        self._applier = applier
        self._counters = counters
        self._compaction = Compaction(config, applier.index)
        self.durable = self._applied_point()
        """Up to here, the state on disk survives a crash without the log."""
        self._flushing: SnapshotPoint | None = None  # What `durable` becomes when the flush ends.
        self._under_way = False  # A flush is running, maybe of a state that has been replaced since.
        self._wanted = self._cut_wanted = self._compact_all = False
        self._compacts = True  # The log is compacted when the flush ends.
        self._wants_flush = wants_flush
        self.state_is_wrong = False
        """This state differs from that of other nodes. Until a snapshot replaces it, this node applies
        nothing and serves nobody. Set it with `Replica.give_up_state`, and reset it with `keep_state`."""
        self.installed_index: Index = 0
        """The last entry in the last snapshot that this process has installed; 0: none."""
        self._needed_by_archive: Callable[[], list[Index]] = list
        self.before_compaction: Callable[[SnapshotPoint, Index], None] = lambda _base, _index: None
        """Is called before the entries after `base` and up to `index` leave the log."""
        self.is_cramped = False
        """The log has taken half of its room."""
        self.retention: Final = Retention(config, core.log.base.index)
        self._due_index = self._compaction.before_margin(applier.index)  # It goes when nobody needs it.

    # Flushing

    def want_flush(self, *, compact_all: bool = True) -> None:
        """Flush the state soon. `compact_all`: compact the log as far as no connected follower needs it,
        without a margin."""
        self._wanted = True
        self._cut_wanted |= compact_all

    def flushed(self) -> None:
        """Note that a flush is complete, and compact the log."""
        assert self._under_way, "no flush was begun"
        self._under_way = False
        self._counters.flushes += 1
        point, self._flushing = self._flushing, None
        if point is not None:
            self.durable = point
            if self._compacts and not self.state_is_wrong:  # This node could send no snapshot.
                self._compact_log(point.index)

    def flush_due(self) -> Callable[[], None] | None:
        """Begin a flush if one is due. Return the function that completes it on another thread."""
        if self._under_way:
            return None
        self._compacts = self._wanted or self._compaction.due
        if self._compacts:
            self._compact_all, self._cut_wanted, self._wanted = self._cut_wanted, False, False
            self._compaction.flush_begun()
        elif self.state_is_wrong or self._wants_flush is None or not self._wants_flush():
            return None
        flush = self._machine.begin_flush()
        if flush is not None:
            self._under_way = True
            self._flushing = self._applied_point()
        return flush

    def drop_margin(self, index: Index) -> None:
        """Compact the log up to an entry, as far as the state on disk has it and no peer needs it."""
        if not self.state_is_wrong:
            self._due_index = max(self._due_index, min(index, self.durable.index))
            self._release(self._due_index, for_absent=True)

    def observe(self, disk: Disk) -> bool:
        """Take the present sizes, and compact what is no longer kept. Return whether that needs a turn."""
        log = self._core.log
        base = log.base.index
        self.retention.disk = disk
        self.is_cramped = 2 * disk.log_bytes > disk.room_bytes
        self._compaction.inherit(base, log.last_index, disk.log_bytes)
        if not self.state_is_wrong and self._core.installing is None:
            self._release(self._due_index, for_absent=True)
        return log.base.index > base

    def applied(self, entries: Sequence[Entry]) -> None:
        """Note that these entries have been applied."""
        self._compaction.applied(entries)

    def attach_archive(self, needed: Callable[[], list[Index]]) -> None:
        """Keep entries for an archive, as for a follower that is behind.

        `needed` returns the last archived entry, or nothing if the later ones need not stay.
        """
        self._needed_by_archive = needed

    # Comparing

    def compare(self, call: Callable[[Index, bytes], None]) -> None:
        """Call a function whenever all nodes compare their states; see `Applier.compare`."""
        self._applier.compare = call

    def propose_comparison(self, low: bytes = b"") -> None:
        """Let all nodes compare their states soon, from the row `low` on, if this node leads."""
        if self._core.takes_proposals:
            self._core.propose(CONTINUE_PREFIX + low if low else COMPARE_PAYLOAD)

    def keep_state(self) -> None:
        """Continue with this state: no other node can send a right one, or it has become right."""
        self.state_is_wrong = False

    # Transfers to peers

    def give_to_new_members(self, gives: bool) -> None:
        """Say whether a new member begins with a snapshot even if the log has all entries."""
        self._core.withholds_first_entry = gives

    def begun(self, peer: NodeId, index: Index) -> None:
        """Note that `peer` is being sent a snapshot which contains at least the entries up to `index`.

        Several peers may get the same snapshot. The log entries after `index` are kept, within a limit.
        """
        self.retention.transfer_begun(peer, index)

    def obstacle(self, peer: NodeId) -> str:
        """Return why `peer` could not continue from the snapshot that it is being sent, or ""."""
        progress = self._core.peers.get(peer)
        return self.retention.obstacle(peer) if progress is not None and progress.snapshot else ""

    def ended(self, peer: NodeId) -> None:
        """Note that the transfer to `peer` has ended, successfully or not.

        If the peer still needs a snapshot, the next turn may ask for one. So after a failure, the driver
        waits before it calls this.
        """
        self.retention.transfer_ended(peer)
        self._core.snapshot_ended(peer)

    # Installing

    def switch_state(self, install: InstallSnapshot) -> None:
        """Replace this node's state by a snapshot that has arrived and is named in the log."""
        point = install.point
        self._machine.restore(install.state)
        self._applier.load()
        assert (self._applier.index, self._applier.term) == (point.index, point.term), (
            f"a snapshot as of entry {point.index} was announced, but it is as of entry {self._applier.index}"
        )
        self._compaction = Compaction(self._config, point.index)
        self.retention.log_replaced(self._core.log.base.index)
        self._flushing = None  # A flush that is running belongs to the replaced state.
        self.durable = point
        self.state_is_wrong = False
        self.installed_index = point.index
        self._counters.snapshots_installed += 1
        _log.info("installed a snapshot of another node: entry %d, term %d", point.index, point.term)

    def _applied_point(self) -> SnapshotPoint:
        return SnapshotPoint(self._applier.index, self._applier.term, self._applier.log_time_ms)

    def _compact_log(self, flushed_index: Index) -> None:
        self._due_index = max(self._due_index, self._compaction.before_margin(flushed_index))
        self._release(
            flushed_index if self._compact_all else self._due_index, for_absent=not self._compact_all
        )

    def _release(self, index: Index, *, for_absent: bool) -> None:
        """Compact the log up to `index`, but for the entries that are needed."""
        core, configuration = self._core, self._core.configuration
        index = self.retention.compactable_index(
            self._compaction,
            core.log.base.index,
            index,
            members=() if configuration is None else configuration.peers_of(core.node_id),
            followers=core.needed_by_peers(),
            archive=self._needed_by_archive(),
            for_absent=for_absent,
        )
        if index > core.log.base.index:
            self.before_compaction(core.log.base, index)
            core.compact_to(index)
            self._compaction.compacted(index)
