"""Flushes the state, sends snapshots to peers, and installs snapshots that arrive.

               on the thread                     on the event loop
    flush      write RocksDB's memtables         flushed()
    send       flush, make a checkpoint          transfer it, wait until the peer has installed it
    receive    open the snapshot, read its meta  (after the transfer) install_snapshot()
    installed  close and remove the old state

One thread does all disk work, one step at a time. So the event loop never waits for the disk, and a state is
never closed during a flush or a checkpoint.

All peers that need a snapshot at the same time get the same one. It is removed after the last transfer.
But a voter does not get that of a learner, whose slow link may have let it grow old.

A transfer stops as soon as the log behind its snapshot is given up. A failed transfer is logged. It is
repeated after a pause, if the peer still needs one. A failed flush ends the node, like a failed log write.

The files of an interrupted transfer to this node stay for the next one, also over a restart (`Interrupted`).
"""

import asyncio
import contextlib
import logging
import secrets
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec

from respraft.node.interface import States, StatesOwner
from respraft.node.transfers import Interrupted, Transfer, TransferStatus
from respraft.peer.network import PeerNetwork
from respraft.peer.snapshot_network import SnapshotFailed, SnapshotOwner, SnapshotTarget
from respraft.peer.snapshot_transfer import Offer, worth_keeping
from respraft.raft.message import Index, InstallSnapshot, NodeId, SnapshotPoint, Term
from respraft.raft.ready import Role
from respraft.raft.status import RaftStatus
from respraft.replica.applier import META_APPLIED, META_CONFIGURATION, META_LEVEL, decode_applied
from respraft.replica.feature_level import UnsupportedLevel, decode_level
from respraft.replica.replica import Replica
from respraft.replica.state_machine import META_PREFIX, Machine
from respraft.storage.interface import StartRefused, StorageFailed
from respraft.storage.pacing import end_rests_until
from respraft.storage.state_directory import StateDirectories, remove_state
from respraft.storage.state_files import ArrivingState, StateFiles, reusable_files
from respraft.storage.state_interface import StateStore

INSTALL_S: Final = 30.0
"""How long a peer may take to install a snapshot. Then the leader checks what the peer needs."""

UNSURE_S: Final = 1.0
"""Shorter limit if the report may never come. After a reconnect, the peer may have restarted and lost the
snapshot. After an election, it may have reported to the previous leader."""

RETRY_S: Final = 1.0
RETRY_S_MAX: Final = 60.0
"""Pause after a failed transfer, before the peer can get another snapshot. It doubles with each failure in a
row, and ends early if the peer connects anew."""

RECEIVING_S: Final = 2.0
"""A snapshot of which nothing has arrived for so long does not keep other nodes from offering theirs."""

INSTALL_LOOK_S: Final = 0.02
"""How often the node checks whether a peer has installed its snapshot."""

_log: Final = logging.getLogger("respraft.node")


class InstallWait:
    """A leader's wait until one peer has installed a snapshot that has arrived there.

    The peer reports to the core that it has installed the snapshot, or where its log ends. The report can get
    lost: the message can be dropped, name a snapshot that the leader's log does not reach back to, or be from
    an earlier term, and the peer can crash. The peer gets no entries meanwhile, so every wait has a time
    limit.
    """

    def __init__(self, peer: NodeId, index: Index, raft: RaftStatus, links: int, now_s: float) -> None:
        """Begin to wait.

        Args:
            peer: The node that has received the snapshot.
            index: The snapshot holds all entries up to this one.
            raft: The current status of the core.
            links: How many times this node has connected to the peer so far.
            now_s: Monotonic time.
        """
        self._peer = peer
        self._index = index
        self._course = (raft.term, links)
        self._hints = self._hinted(raft)
        # If the peer's log reaches the end of the snapshot already, it may have installed the same snapshot
        # from another transfer. Then there will be no other report.
        unsure = any(hint >= index for hint in self._hints)
        self._end_s = now_s + (UNSURE_S if unsure else INSTALL_S)

    def is_over(self, raft: RaftStatus, links: int, now_s: float) -> bool:
        """Return whether the wait is over, so that the leader must find out again what the peer needs."""
        if self._course != (raft.term, links):
            self._course = (raft.term, links)
            self._end_s = min(self._end_s, now_s + UNSURE_S)
        # While the peer gets no entries, only an installed snapshot can change its log.
        if self._hints != (hints := self._hinted(raft)):
            return True
        return not hints or now_s >= self._end_s

    def _hinted(self, raft: RaftStatus) -> list[Index]:
        """Return where the peer's log ends while the peer still needs the snapshot, else an empty list."""
        return [
            each.hint_index
            for each in raft.peers
            if each.id == self._peer and each.snapshot and each.match_index < self._index
        ]


class StateCounters(msgspec.Struct):
    """Totals since the start of the process, for metrics."""

    sent: int = 0
    sent_bytes: int = 0  # Over the network, also in transfers that have failed.
    received: int = 0  # Complete transfers, whether the snapshot was then installed or not.
    received_bytes: int = 0
    failed: int = 0  # Failed transfers from this node, and received snapshots that could not be opened.


@dataclass(slots=True)
class _Snapshot:
    """A snapshot of the state that is being sent to peers."""

    index: Index  # It holds all entries up to here. The log keeps the entries after it for the peers.
    taken: asyncio.Task[tuple[Offer, StateFiles]]
    users: int = 0  # Transfers that use it.


class StateThread(States, SnapshotOwner):
    """Implements `States` with one thread for the disk. Create it on the event loop."""

    def __init__(
        self,
        *,
        node_id: NodeId,
        replica: Replica,
        machine: Machine,
        store: StateStore,
        number: int,
        directories: StateDirectories,
        network: Callable[[], PeerNetwork[Any]],
        open_store: Callable[[int], StateStore],
        replaced: Callable[[StateStore], None],
        die: Callable[[], object],
        interrupted: int = 0,
    ) -> None:
        """Begin with the node's current state.

        Args:
            node_id: This node.
            replica: For its status, and for the retention of the log. The driver passes on all else.
            machine: The state machine of the replica.
            store: The current state.
            number: The number of its directory, as the log has it.
            directories: Where the states are.
            network: Returns the network, which is created later: it gives arriving snapshots to this object.
            open_store: Opens the state with a number. Called on the thread.
            replaced: Called with the new store when an installed snapshot has replaced the current state. The
                caller closes the new store in the end.
            die: Called on the thread while the exception of a failed flush is handled. If it returns, the
                flush is not reported, so no other flush begins.
            interrupted: See `StateDirectories.interrupted`.
        """
        self.counters = StateCounters()
        self.flushed_s = int(time.time())
        """When the last flush ended, or this process began, in Unix seconds."""
        self._flush_s: list[float] = []
        self._network = network
        self._node_id = node_id
        self._replica = replica
        self._machine = machine
        self._store = store
        self._directories = directories
        self._open_store = open_store
        self._replaced = replaced
        self._die = die
        self._owner: StatesOwner | None = None
        self._loop = asyncio.get_running_loop()
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="respraft-state")
        self.number = number
        """The number of the current state."""
        self._after_flush: list[Callable[[], None]] = []  # Called after the next flush.
        self._opened: dict[int, StateStore] = {}  # Received snapshots that are not installed yet, by number.
        self._sending: dict[NodeId, asyncio.Task[None]] = {}
        self._transfers: dict[NodeId, Transfer] = {}  # The present or last one for each peer.
        self._streams: dict[asyncio.Timeout, Path] = {}  # What ends each running one, and its files.
        self._target: _Target | None = None  # Of the last snapshot that has begun to arrive.
        self._shared: _Snapshot | None = None  # For all peers that need one now.
        self._arrivals: set[asyncio.Task[None]] = set()
        self._stopped = False
        self._interrupted: Interrupted | None = None
        self._interrupted_lock = threading.Lock()  # The network's threads take and leave the files.
        if interrupted:
            self._leave(interrupted, replica.status().raft.last_index + 1)

    @property
    def path(self) -> Path:
        """The directory of the current state."""
        return self._directories.path(self.number)

    @property
    def sending(self) -> tuple[NodeId, ...]:
        """The peers that are being sent a snapshot."""
        return tuple(sorted(self._sending))

    @property
    def installing(self) -> bool:
        """Whether a snapshot of another node has arrived and is not installed yet."""
        return bool(self._arrivals or self._opened)

    def transfers(self) -> tuple[TransferStatus, ...]:
        """Return the progress of the snapshots that this node sends."""
        now_s = time.monotonic()
        found = [self._transfers[peer].status(now_s) for peer in self.sending if peer in self._transfers]
        return tuple(each for each in found if each.size_bytes or each.failure)

    def abort_sending(self, reason: str) -> None:
        """Let the running transfers fail, so that their snapshot is removed."""
        for transfer in self._transfers.values():
            transfer.obstacle = reason
        for deadline in self._streams:  # A peer that hangs would delay the failure.
            if not deadline.expired():
                deadline.reschedule(0)

    def sent_checkpoints(self) -> set[Path]:
        """Return the directories of the snapshots that are being sent."""
        return set(self._streams.values())

    def note_failure(self, peer: NodeId, reason: str) -> None:
        """Count and log a snapshot that has not helped a peer."""
        self.counters.failed += 1
        self._transfers.setdefault(peer, Transfer(peer)).failed(reason, time.monotonic())
        _log.error("sending a snapshot to node %d failed and will be tried again: %s", peer, reason)

    def report_arrival(self) -> None:
        """Tell the peers about the snapshot that this node receives, so that they keep the log behind it."""
        target, health = self._target, self._replica.health
        if target is None or target.has_ended or (target.has_arrived and not self.installing):
            health.snapshot_index, health.is_receiving = 0, False
        else:
            health.snapshot_index = target.index
            health.is_receiving = target.has_arrived or time.monotonic() - target.written_s < RECEIVING_S

    def review_interrupted(self, *, is_disk_short: bool) -> None:
        """Remove the files of an interrupted transfer if they are no longer worth their space."""
        with self._interrupted_lock:
            left = self._interrupted
            if left is None or self._stopped:
                return
            if reason := left.why_over(self._replica.status(), time.monotonic(), is_disk_short=is_disk_short):
                _log.info("removing the files of an interrupted snapshot: %s", reason)
                self._interrupted = None
                self._thread.submit(_remove, self._directories.path(left.number))

    def take_flush_seconds(self) -> list[float]:
        """Return the duration of each flush since the last call."""
        taken, self._flush_s = self._flush_s, []
        return taken

    def when_flushed(self, done: Callable[[], None]) -> None:
        """Call `done` after the next flush that begins, when the log was compacted."""
        flushed: Future[None] = Future()
        end_rests_until(flushed)
        self._after_flush += [lambda: flushed.set_result(None), done]

    def adopt(self, node_id: NodeId) -> None:
        """Use another id for this node."""
        self._node_id = node_id

    async def take_snapshot(self) -> tuple[Offer, StateFiles]:
        """Take a snapshot that holds all entries that this node has applied, or more.

        The caller ends it with `remove_snapshot`. Until then its files take space on the disk.

        Raises:
            SnapshotFailed, StorageFailed, OSError: There is no snapshot.
        """
        status = self._replica.status()
        if status.state_is_wrong:
            raise SnapshotFailed("the state of this node is wrong and is being replaced")
        index = status.applied_index
        flush = self._machine.begin_flush()
        if flush is None:
            raise SnapshotFailed("the state cannot be flushed now")
        files = StateFiles(await self._on_thread(self._checkpoint, flush, self._store))
        sizes = await self._on_thread(files.sizes)
        # Read the term after the snapshot was taken. All entries in the snapshot were committed by then, so
        # every leader of this term or a newer one has them. That need not be true for an earlier term.
        term = self._replica.status().raft.term
        return Offer(self._node_id, secrets.randbits(63), term, index, sizes), files

    def remove_snapshot(self, files: StateFiles) -> None:
        """Remove the files of a snapshot, on the thread."""
        with contextlib.suppress(RuntimeError):  # The node has stopped. The next start removes them.
            self._thread.submit(_remove, files.path)

    async def close(self) -> None:
        """Cancel the transfers and wait for the thread. Call it after `stop`."""
        tasks = [*self._sending.values(), *self._arrivals]
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
        for store in self._opened.values():  # The next start removes their directories.
            self._thread.submit(store.close)
        with contextlib.suppress(RuntimeError):  # It was closed before.
            end_rests_until(self._thread.submit(lambda: None))
        await self._loop.run_in_executor(None, self._thread.shutdown)

    # -- States --------------------------------------------------------------------------------------

    def start(self, owner: StatesOwner) -> None:
        self._owner = owner

    def stop(self) -> None:
        self._stopped = True

    def flush(self, flush: Callable[[], None]) -> None:
        after, self._after_flush = self._after_flush, []
        self._thread.submit(self._flush, flush, after)

    def send(self, peer: NodeId) -> None:
        if peer not in self._sending:  # Otherwise the end of the transfer shows whether the peer needs more.
            task = self._loop.create_task(self._send(peer))
            self._sending[peer] = task
            task.add_done_callback(lambda _: self._sending.pop(peer, None))

    def installed(self, install: InstallSnapshot) -> None:
        before, path = self._store, self.path
        self.number, self._store = install.state_number, self._opened.pop(install.state_number)
        self._replaced(self._store)
        self._thread.submit(_close_and_remove, before, path)
        for number in sorted(self._opened):
            if number < install.state_number:  # A newer snapshot was installed instead.
                store = self._opened.pop(number)
                self._thread.submit(_close_and_remove, store, self._directories.path(number))

    # -- peer.SnapshotOwner --------------------------------------------------------------------------

    def snapshot_unwanted(self, peer: NodeId, offer: Offer) -> str | None:
        status = self._replica.status()
        raft = status.raft
        if self._stopped:
            return f"node {self._node_id} is stopping"
        if raft.role is Role.LEADER:
            return f"node {self._node_id} leads in term {raft.term}"
        if status.state_is_wrong:
            enough = offer.index >= status.applied_index
            return None if enough else f"node {self._node_id} needs all entries up to {status.applied_index}"
        if offer.index <= raft.commit_index:
            return f"node {self._node_id} already has all entries up to {raft.commit_index}"
        return None

    def snapshot_target(self, offer: Offer) -> SnapshotTarget:
        with self._interrupted_lock:
            left, self._interrupted = self._interrupted, None
        number = left.number if left else 0
        kept = worth_keeping(offer, reusable_files(self._directories.path(number))) if left else {}
        try:
            state = ArrivingState(self._directories, offer.files, number, kept)
        except OSError:
            if kept:
                _remove(self._directories.path(number))
            raise
        self._target = _Target(state, offer.index, kept, self.counters, self._leave)
        return self._target

    def snapshot_arrived(self, peer: NodeId, offer: Offer, target: SnapshotTarget) -> None:
        assert isinstance(target, _Target), "`snapshot_target` has created it"
        target.has_arrived = True
        self.counters.received += 1
        task = self._loop.create_task(self._install(peer, offer, target.state))
        self._arrivals.add(task)
        task.add_done_callback(self._arrivals.discard)

    def _leave(self, number: int, index: Index) -> None:
        with self._interrupted_lock:
            self._interrupted = Interrupted(number, index, time.monotonic())

    # -- On the loop ---------------------------------------------------------------------------------

    async def _send(self, peer: NodeId) -> None:
        """Send a snapshot to a peer, and wait until the peer has installed it."""
        owner, retention = self._owner, self._replica.snapshots.retention
        assert owner is not None, "`start` comes first"
        transfer = self._transfers.setdefault(peer, Transfer(peer))
        transfer.prepare(time.monotonic())
        if retention.is_receiving(peer):  # From an earlier leader, whose snapshot is as good.
            await asyncio.sleep(RETRY_S)
        else:
            snapshot = self._snapshot_to_send(peer)
            owner.snapshot_begun(peer, snapshot.index)
            try:
                await self._transfer(transfer, snapshot)
                await self._until_installed(peer, snapshot.index)
                self._check_log(peer)
            except Exception as error:
                if not isinstance(error, SnapshotFailed | StorageFailed | OSError):
                    _log.exception("a defect has ended the snapshot for node %d. Report this traceback", peer)
                retention.transfer_ended(peer)
                self.note_failure(peer, str(error))
                await self._pause(transfer)
        transfer.end(time.monotonic())
        self._sending.pop(peer, None)  # Before `snapshot_ended`, which may lead to the next `send`.
        if not self._stopped:
            owner.snapshot_ended(peer)

    async def _transfer(self, transfer: Transfer, snapshot: _Snapshot) -> None:
        peer, begin_s, counted = transfer.peer, time.monotonic(), 0

        def progress(position: int, sent_bytes: int) -> None:
            nonlocal counted
            self.counters.sent_bytes += sent_bytes - counted
            counted = sent_bytes
            transfer.advance(position, time.monotonic())
            self._check_log(peer)
            if transfer.obstacle:
                raise SnapshotFailed(transfer.obstacle)

        snapshot.users += 1
        deadline = asyncio.timeout(None)
        try:
            offer, files = await asyncio.shield(snapshot.taken)
            _log.info(
                "sending node %d a snapshot of %d bytes, because it needs log entries that this node has "
                "deleted, or because its data is wrong",
                peer,
                offer.size,
            )
            transfer.begin(offer.size, time.monotonic())
            async with deadline:
                self._streams[deadline] = files.path
                await self._network().send_snapshot(peer, offer, files.read, progress)
        except TimeoutError as error:
            raise SnapshotFailed(transfer.obstacle or str(error)) from error
        finally:
            self._streams.pop(deadline, None)
            self._release(snapshot)
        transfer.advance(offer.size, time.monotonic())
        self.counters.sent += 1
        _log.info("node %d has received the snapshot in %.1f s", peer, time.monotonic() - begin_s)

    def _check_log(self, peer: NodeId) -> None:
        if reason := self._replica.snapshots.obstacle(peer):
            raise SnapshotFailed(
                f"node {self._node_id} cannot keep what is written during the transfer, because {reason}, or "
                "raise peer.snapshot_bytes_per_second"
            )

    async def _pause(self, transfer: Transfer) -> None:
        network = self._network()
        course = network.links_to(transfer.peer), self._replica.status().raft.term
        for _ in range(min(1 << (transfer.failures - 1), int(RETRY_S_MAX / RETRY_S))):
            await asyncio.sleep(RETRY_S)
            if course != (network.links_to(transfer.peer), self._replica.status().raft.term):
                return

    def _snapshot_to_send(self, peer: NodeId) -> _Snapshot:
        """Return the snapshot that other peers are being sent if the log reaches back to it, or a new one."""
        status, snapshot = self._replica.status(), self._shared
        learners = set(self._replica.membership.learners())
        may_be_old = peer not in learners and not learners.isdisjoint(self._sending)
        if snapshot is None or snapshot.index + 1 < status.raft.first_index or may_be_old:
            index = status.applied_index
            snapshot = self._shared = _Snapshot(index, self._loop.create_task(self.take_snapshot()))
        return snapshot

    def _release(self, snapshot: _Snapshot) -> None:
        """End one use of a snapshot. The last one removes its files."""
        snapshot.users -= 1
        if snapshot.users:
            return
        if self._shared is snapshot:
            self._shared = None
        taken = snapshot.taken
        if taken.done() and not taken.cancelled() and taken.exception() is None:
            self.remove_snapshot(taken.result()[1])
        taken.cancel()

    async def _until_installed(self, peer: NodeId, index: Index) -> None:
        """Wait until the peer has installed the snapshot, or until it may never do so."""
        network = self._network()
        raft, links = self._replica.status().raft, network.links_to(peer)
        installing = InstallWait(peer, index, raft, links, time.monotonic())
        over = False
        while not over:
            await asyncio.sleep(INSTALL_LOOK_S)
            over = installing.is_over(self._replica.status().raft, network.links_to(peer), time.monotonic())

    async def _install(self, peer: NodeId, offer: Offer, arrived: ArrivingState) -> None:
        """Open a snapshot that has arrived, and pass it to the replica."""
        owner = self._owner
        assert owner is not None, "`start` comes first"
        try:
            store, install = await self._on_thread(self._open, arrived.number, offer.term)
        except (StorageFailed, StartRefused, UnsupportedLevel, OSError, ValueError) as error:
            self.counters.failed += 1
            _log.error("rejected the snapshot from node %d: %s", peer, error)
            self._thread.submit(_remove, arrived.path)
            return
        self._opened[arrived.number] = store
        if self._stopped or not owner.install_snapshot(install):
            _log.info(
                "the snapshot from node %d is not needed any more: it ends at entry %d",
                peer,
                install.point.index,
            )
            del self._opened[arrived.number]
            self._thread.submit(_close_and_remove, store, arrived.path)

    async def _on_thread(self, function: Callable[..., Any], *arguments: Any) -> Any:
        done = self._thread.submit(function, *arguments)
        end_rests_until(done)  # A flush may be ahead of it.
        return await asyncio.wrap_future(done)

    def _flushed(self, took_s: float, after: list[Callable[[], None]]) -> None:
        self._flush_s.append(took_s)
        self.flushed_s = int(time.time())
        if not self._stopped and self._owner is not None:
            self._owner.flushed()
        for done in after:
            done()

    # -- On the thread -------------------------------------------------------------------------------

    def _flush(self, flush: Callable[[], None], after: list[Callable[[], None]]) -> None:
        begin_s = time.monotonic()
        try:
            flush()
        except Exception:
            self._die()
            return
        with contextlib.suppress(RuntimeError):  # The event loop is closed.
            self._loop.call_soon_threadsafe(self._flushed, time.monotonic() - begin_s, after)

    def _checkpoint(self, flush: Callable[[], None], store: StateStore) -> Path:
        """Make a checkpoint. Raises OSError, and StorageFailed if `die` returns."""
        path = self._directories.new_checkpoint()
        try:
            flush()  # Before the checkpoint, which would flush while holding the GIL.
            store.checkpoint(path)
        except StorageFailed:
            self._die()
            raise
        return path

    def _open(self, number: int, term: Term) -> tuple[StateStore, InstallSnapshot]:
        """Open a snapshot that has arrived. Index and members come from the snapshot, not from the offer."""
        store = self._open_store(number)
        try:
            decode_level(store.get(META_PREFIX + META_LEVEL))
            point = SnapshotPoint(*decode_applied(store.get(META_PREFIX + META_APPLIED)))
            configuration = store.get(META_PREFIX + META_CONFIGURATION)
            if not point.index or configuration is None:
                raise ValueError("it was never part of a cluster")
        except BaseException:
            store.close()
            raise
        return store, InstallSnapshot(term, point, configuration, number, store)


class _Target(SnapshotTarget):
    """Passes the network's calls on to an `ArrivingState`."""

    def __init__(
        self,
        state: ArrivingState,
        index: Index,
        kept: Mapping[str, int],
        counters: StateCounters,
        leave: Callable[[int, Index], None],
    ) -> None:
        self.state = state
        self.index = index
        self.kept = kept
        self._counters = counters
        self._leave = leave
        self.written_s = time.monotonic()
        self.has_arrived = self.has_ended = False

    def read(self, name: str, offset: int, size: int) -> bytes:
        return StateFiles(self.state.path).read(name, offset, size)

    def write(self, name: str, offset: int, data: bytes, last: bool) -> None:
        self.state.write(name, offset, data, last)
        self._counters.received_bytes += len(data)
        self.written_s = time.monotonic()

    def seal(self) -> None:
        self.state.seal()

    def leave(self) -> None:
        self.has_ended = True
        self._leave(self.state.number, self.index)
        self.state.close()

    def discard(self) -> None:
        self.has_ended = True
        self.state.discard()


def _close_and_remove(store: StateStore, path: Path) -> None:
    """Close a state that is not needed any more, and remove its directory."""
    try:
        store.close()
    except StorageFailed as error:
        _log.warning("closing the replaced state in %s failed: %s", path, error)
    _remove(path)


def _remove(path: Path) -> None:
    try:
        remove_state(path)
    except OSError as error:
        _log.warning("removing %s failed, the next start of the node tries again: %s", path, error)
