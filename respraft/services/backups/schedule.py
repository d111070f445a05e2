"""Makes the backups of this node (`[backup]` in the configuration), and knows how much can be restored.

A backup is due an interval after the last one in the directory, by the log's time. So neither a restart nor a
wrong clock changes that. A longer interval begins with the next backup, because `verify` expects that one by
the interval that the last one records. An *extra* one is due when the group has other slots than its newest
backup, and after a gap in the archive (`archiver.py`). `backup/retention.py` decides which ones stay, and
`ownership_check.py` whether the node may write and delete at all.

A backup that fails is logged and counted in the metrics, and tried again soon. The directory is often a
network mount, so only a thread touches it (`config/outside.py`).
"""

import asyncio
import logging
import math
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import Any, Final

from msgspec.structs import replace

from respraft import version
from respraft.backup.archive import FORMAT, BadBackup, Manifest, opened, pack
from respraft.backup.catalog import Saved
from respraft.backup.log_archive import BEGINNING, IDLE_MS, NodeArchive
from respraft.backup.losses import DATA_DISK
from respraft.backup.paths import BackupPath
from respraft.backup.points import Point, Share, history_of
from respraft.backup.promises import promise_after
from respraft.backup.retention import OwnBackups
from respraft.backup.throttle import Throttle
from respraft.bootstrap.empty_start import EmptyStart, ends_sharded, readable_manifests
from respraft.bootstrap.facts import began_empty
from respraft.engine.state_machine import KeyspaceMachine
from respraft.node.node import ConsensusNode
from respraft.peer.snapshot_network import SnapshotFailed
from respraft.runtime.jobs import Jobs, Work, repeat, retry, until
from respraft.runtime.services import Service
from respraft.services.backups.archiver import Archiver, Confirmed
from respraft.services.backups.environment import BackupEnvironment
from respraft.services.backups.ownership_check import OwnershipCheck
from respraft.services.backups.unsaved_slots import unsaved_slots
from respraft.status import metrics
from respraft.status.durations import Duration
from respraft.status.node_status import DETAIL_CHARACTERS_MAX
from respraft.status.node_view import BackupStatus, NodeView
from respraft.status.pins import Pin
from respraft.storage.interface import StartRefused, StorageFailed
from respraft.storage.state_files import StateFiles

TICK_S: Final = 0.5
"""How often a node checks whether a backup is due."""

FOUNDING_S: Final = 0.01
"""How often an empty node beside the backups of a group looks whether it has a cluster."""

LOOK_S: Final = 60.0
"""How often it looks whether its backups are still there."""

NOTE_S: Final = 3.0
"""How often it looks while it reports an empty start or the disk of the data. A file or a mount ends that."""

RETRY_S: Final = 5.0
RETRY_S_MAX: Final = 60.0
"""Pause after a failed backup. It doubles each time."""

SETTLED_S: Final = 3.0
UNSETTLED_S_MAX: Final = 900.0
"""A rebalance makes thousands of moves. So a backup waits until they rest, but not for ever."""

LATE_S: Final = 60
"""The newest point may be so much older than `IDLE_MS` with an archive, or two intervals without one."""

STOP_S: Final = 1.0
"""How long a node that stops waits for an unfinished backup to remove its file."""

_log: Final = logging.getLogger("respraft.backup")


class _Stopped(Exception):
    """The node stops, or has given this backup up."""


class BackupSchedule(Service):
    name = "backups"

    def __init__(self, node: ConsensusNode[KeyspaceMachine], environment: BackupEnvironment) -> None:
        """Prepare for `run`, before the node starts. Its configuration has a directory."""
        self._node = node
        self._config = config = node.config.backup
        self._environment = environment
        self._clock = asyncio.get_running_loop().time
        self._directory = environment.path(config.directory)
        self._outside = environment.outside(f"backup.directory ({config.directory})")
        self._confirmed = Confirmed(node)
        self._ownership = OwnershipCheck(node, environment, self._directory, self._confirmed)
        self._looked_at = 0, False  # The ownership check's changes and permit, at the last look.
        self._owes_pruning = False
        of_archive = environment.outside(f"the archive in {config.directory}")
        self._archiver = Archiver(node, self._confirmed, of_archive) if config.archive else None
        if self._archiver is not None:
            self._ownership.on_other_disk = self._archiver.note_other_disk
        self._backups: list[Saved] = []
        self._unread: list[Saved] = []  # The last regular and extra one, if they are there but unreadable.
        self._why_unread = ""
        self._has_looked = asyncio.Event()
        self._had_no_log = not node.log_store.last_index()
        self._empty_start: EmptyStart | None = None
        self._failure = ""
        self._on_data_disk = False
        self._archived_ms = 0  # The end of the last span that had a backup.
        self._share: Share | None = None
        self._looked_s = self._moved_s = self._rested_s = -math.inf
        self._matched_s = self._clock()  # When the newest backup last had the slots of the group.
        self._pins: list[Pin] = []  # The backup that is being written.
        self._unsaved = Duration(self._clock)

    def start(self, jobs: Jobs) -> None:
        jobs.run(partial(self.run, jobs))
        settings = self._node.config.node
        if self._had_no_log and not (settings.sharded or settings.group):
            jobs.run(self._claim_if_emptied)

    async def _claim_if_emptied(self) -> None:
        """Keep a cluster from serving that is founded in the place of a group. Look while it waits for dials.

        A node that joins concludes nothing, because old files on its host must not stop a working cluster.
        """
        node, outside = self._node, self._outside
        with suppress(OSError):  # The first backup reports that.
            found = await outside.call(partial(readable_manifests, self._directory, outside.note_progress))
            if any(each.point and each.point.share for each in found):
                await until(lambda: bool(node.origin()), FOUNDING_S)
                if self._has_founded() and ends_sharded(filter(self._is_own, found)):
                    node.when_claimed()

    def _has_founded(self) -> bool:
        """Tell whether this process has founded the cluster."""
        return self._had_no_log and self._node.origin() == self._node.log_store.identity().incarnation

    async def run(self, jobs: Jobs) -> None:
        """Make backups and archive, until the task is cancelled."""
        if self._empty_start is None:
            await self._begin()
        while True:
            own = self._ownership.own
            await jobs.during(
                partial(self._ownership.watch, own),
                partial(repeat, TICK_S, partial(self._until_done, partial(self._step, own))),
                partial(self._archive, own),
            )
            self._forget()

    async def _begin(self) -> None:
        node, ownership = self._node, self._ownership
        await self._until_done(ownership.load)
        while not self._confirmed.time_ms:  # Behind a barrier, the state is of the present history.
            await asyncio.sleep(TICK_S)
            if node.replica.readiness.is_ready:
                await self._confirmed.renew()
        ownership.begin()
        state = node.replica.status()
        self._empty_start = EmptyStart(
            self._directory,
            history_of(node.origin(), node.cluster_id),
            self._is_own,
            prefix=f"{node.cluster_id}-node-{node.node_id}-",
            may_note=began_empty(state.raft.configuration, state.applied_index),
            has_founded=self._has_founded(),
        )

    async def stop(self) -> None:
        """Archive the last entries, because the node stops."""
        if self._archiver is not None:
            await self._archiver.finish()
        with suppress(OSError):
            async with asyncio.timeout(STOP_S):
                await self._ownership.stop()

    async def accept(self) -> None:
        """Take the operator's answer to each conflict in `status`, and each lost backup. Raises OSError."""
        was_held = bool(self.status().moved)
        await self._ownership.accept()
        self._owes_pruning |= was_held
        outside = self._environment.outside(f"backup.directory ({self._directory})")
        if self._empty_start is not None and self._note_of_empty_start():
            await outside.call(self._empty_start.accept)
        await outside.call(partial(self._ownership.own.accept_losses, outside.note_progress))
        await outside.call(self._accept_disk)

    def _accept_disk(self) -> None:
        if self._is_on_data_disk():
            (self._directory / DATA_DISK).write_bytes(b"")
        self._on_data_disk = False

    def _is_on_data_disk(self) -> bool:
        """Tell whether the backups would be lost with the data, and nobody has accepted that. This blocks."""
        directory = self._directory
        return self._environment.is_on_data_disk(directory) and not (directory / DATA_DISK).is_file()

    def pins(self) -> list[Pin]:
        return self._pins

    def in_view(self, view: NodeView) -> NodeView:
        status = self.status()
        unsaved_ms = self._unsaved.look(holds=status.age_ms is None and not view.unready)
        return view.amended(backups=status, unsaved_ms=unsaved_ms)

    def status(self) -> BackupStatus:
        archiver, now_ms = self._archiver, self._confirmed.now_ms()
        has_gap = archiver is not None and archiver.needs_backup and archiver.newest is not None
        if archiver is not None and archiver.span is not None and not archiver.needs_backup:
            self._archived_ms = archiver.span.until_ms
        newest_ms = self._newest_ms(now_ms, with_extra=True)
        status = BackupStatus(
            age_ms=None if newest_ms is None else max(0, now_ms - max(newest_ms, self._archived_ms)),
            age_ms_max=1000 * LATE_S + (IDLE_MS if archiver else 2000 * self._config.interval_s),
            archives=archiver is not None,
            has_gap=has_gap,
            unsaved_slots=unsaved_slots(Share.of(self._node.machine.slots), self._newest_point()),
            failure=(self._failure or (archiver.failure if archiver else ""))[:DETAIL_CHARACTERS_MAX],
            empty_start=self._note_of_empty_start(),
            on_data_disk=self._on_data_disk,
        )
        return self._ownership.described(status)

    def _forget(self) -> None:
        """Prepare for another history."""
        self._backups, self._unread, self._archived_ms = [], [], 0
        self._looked_s = self._rested_s = -math.inf
        self._has_looked.clear()
        if self._archiver is not None:
            self._archiver.forget()

    async def _archive(self, own: OwnBackups) -> None:
        if self._archiver is not None:
            await self._has_looked.wait()
            files = NodeArchive(self._directory, own.history, self._node.node_id)
            await self._archiver.run(
                files, partial(self._ownership.permits, own), self._ownership.is_same_place
            )

    def _note_of_empty_start(self) -> str:
        return self._empty_start.finding(self._node.machine.slots) if self._empty_start else ""

    def _is_own(self, manifest: Manifest) -> bool:
        """Without `cluster.id`, each empty start draws another name. Then the node's address counts."""
        node = self._node
        if manifest.point is not None and manifest.point.trunk == history_of(node.origin(), node.cluster_id):
            return False  # A branch is no older history.
        has_address = not node.config.cluster.id and manifest.peer == node.config.announced[0]
        return has_address or manifest.cluster_id == node.cluster_id

    async def _until_done(self, work: Work) -> None:
        expected = SnapshotFailed, StartRefused, StorageFailed, OSError
        await retry(work, expected, self._report, RETRY_S, RETRY_S_MAX)
        self._failure = ""

    def _report(self, error: Exception, pause_s: float) -> None:
        metrics.BACKUPS_FAILED.inc()
        self._failure = getattr(error, "strerror", None) or str(error)
        _log.error(
            "the backup to backup.directory = %s failed, and is tried again in %.0f s: %s",
            self._directory,
            pause_s,
            error,
        )

    async def _step(self, own: OwnBackups) -> None:
        await until(lambda: self._node.replica.readiness.is_ready, TICK_S)
        if self._failure:  # A lower `keep` makes room in a place that is full.
            with suppress(OSError):
                await self._prune(own)
        began_s, may_write = self._clock(), await self._ownership.permits(own)
        awaits_answer = self._note_of_empty_start() or self._on_data_disk
        is_old = began_s - self._looked_s >= (NOTE_S if awaits_answer else LOOK_S)
        if self._failure or is_old or self._looked_at != (self._ownership.changes, may_write):
            await self._look(own, may_write=may_write)
        if not may_write:
            return
        now_ms = self._confirmed.now_ms()
        last_ms = self._newest_ms(now_ms, with_extra=False)
        is_due = last_ms is None or now_ms - last_ms >= self._interval_ms()
        if is_due or self._needs_extra(began_s):
            await self._save(own, began_s, is_extra=not is_due)
        elif self._unread:  # Another upload would not help.
            raise SnapshotFailed(self._why_unread)
        elif self._owes_pruning and not self._keeps_all():
            await self._prune(own)

    def _interval_ms(self) -> int:
        newest, configured_ms = self._newest_point(), 1000 * self._config.interval_s
        return min(configured_ms, newest.promise.interval_ms) if newest and newest.promise else configured_ms

    async def _save(self, own: OwnBackups, began_s: float, *, is_extra: bool) -> None:
        if (made := await self._make(own, is_extra=is_extra)) is None:
            return
        self._unread = [*[each for each in self._unread if each.point.is_extra != is_extra], made]
        await self._look(own, may_write=False)
        if made.file not in [each.file for each in self._backups]:
            raise SnapshotFailed(self._why_unread or f"{made.file} was written, but is gone or damaged")
        self._unread = []
        metrics.BACKUPS_COMPLETED.inc()
        _log.info("saved all data in %s", made.file)
        self._matched_s = ended_s = self._clock()
        self._rested_s = ended_s + max(SETTLED_S, ended_s - began_s)
        await self._prune(own)

    def _keeps_all(self) -> bool:
        """A backup from before 0.5.0 names no history, so after an empty start it may be of the lost one."""
        may_be_older = any(each.point.last == BEGINNING for each in self._backups[:1])
        return self._ownership.is_in_conflict or (may_be_older and bool(self._note_of_empty_start()))

    async def _prune(self, own: OwnBackups) -> None:
        def prune() -> list[str] | None:
            if not self._ownership.is_same_place():
                return None
            if keeps_all or self._ownership.is_in_conflict:  # The thread may begin late.
                own.write_note(self._backups)
                return None
            keep, since = self._config.keep, self._ownership.prunes_since
            return own.prune(self._backups, keep, self._outside.note_progress, since) if self._backups else []

        self._owes_pruning = True
        if not await self._ownership.has_right(own):
            return
        await self._look(own, may_write=True)
        keeps_all = self._keeps_all()
        warnings = await self._outside.call(prune)
        for warning in warnings or ():
            _log.warning("%s", warning)
        self._owes_pruning = warnings is None

    async def _look(self, own: OwnBackups, *, may_write: bool) -> None:
        def look() -> tuple[list[Saved], list[tuple[Saved, str]]]:
            backups = own.look(self._outside.note_progress, tidies=may_write)
            self._on_data_disk = self._is_on_data_disk()
            assert self._empty_start is not None, "`run` has made it"
            if self._backups and not backups and not self._backups[-1].file.is_file():
                self._empty_start.look_anew()
            with suppress(OSError):  # The next look tries again. No backup may fail for a foreign file.
                self._empty_start.look(self._outside.note_progress)
            missed = [each for each in self._unread if all(each.file != other.file for other in backups)]
            return backups, [(each, why) for each in missed if (why := _why_unread(each.file))]

        self._looked_at = self._ownership.changes, may_write
        self._backups, unread = await self._outside.call(look)
        self._unread, self._why_unread = [each for each, _ in unread], unread[-1][1] if unread else ""
        self._looked_s = self._clock()
        if self._archiver is not None:
            self._archiver.newest = self._newest_point()
        if may_write:
            self._has_looked.set()

    def _points(self) -> Iterator[Point]:
        """Yield those of all backups, the newest one first."""
        return (each.point for each in chain(reversed(self._unread), reversed(self._backups)))

    def _newest_point(self) -> Point | None:
        point = next(self._points(), None)
        return point if point and point.last != BEGINNING else None

    def _newest_ms(self, now_ms: int, *, with_extra: bool) -> int | None:
        """Return the time of the newest backup. One that claims to be of the future does not count."""
        offset_ms = self._node.machine.wall_offset_ms or 0
        for point in self._points():
            time_ms = point.until_ms - (offset_ms if point.last == BEGINNING else 0)
            if (with_extra or not point.is_extra) and time_ms <= now_ms + 1000 * LATE_S:
                return time_ms
        return None

    def _needs_extra(self, now_s: float) -> bool:
        share, newest = Share.of(self._node.machine.slots), self._newest_point()
        if share != self._share:
            self._share, self._moved_s = share, now_s
        saved = newest.share if newest else None
        has_moved = share != saved
        if not has_moved:
            self._matched_s = now_s
        is_settled = now_s - self._moved_s >= SETTLED_S or now_s - self._matched_s >= UNSETTLED_S_MAX
        has_gap = self._archiver is not None and self._archiver.is_checked and self._archiver.needs_backup
        # A restore chooses its histories by the groups that the backups know.
        is_regrouped = self._config.archive and (share and share.histories()) != (saved and saved.histories())
        return now_s >= self._rested_s and (has_gap or is_regrouped or (has_moved and is_settled))

    async def _make(self, own: OwnBackups, *, is_extra: bool) -> Saved | None:
        """Return None if the node may not write any more."""
        node, stopped = self._node, threading.Event()
        await self._confirmed.renew()
        confirmed_ms = self._confirmed.time_ms
        offer, files = await node.states.take_snapshot()
        try:
            point = await self._environment.point_of(files.path, own.history, confirmed_ms)
            if not await self._ownership.permits_backup(own, point.last):
                return None
            if self._archiver is not None:
                self._archiver.note_snapshot(point)
            point, taken = replace(point, is_extra=is_extra, trunk=own.trunk), self._environment.now()
            point = replace(point, promise=promise_after(own.latest, point, self._config))
            manifest = Manifest(
                format=FORMAT,
                version=version.VERSION,
                cluster_id=node.cluster_id,
                node_id=node.node_id,
                taken=taken.isoformat(timespec="seconds"),
                files=offer.files,
                point=point,
                peer=node.config.announced[0],
            )

            missing = self.status().missing  # A new file with that name would look like its return.

            def write() -> BackupPath | None:
                if not self._ownership.is_same_place():
                    return None
                with (place := own.new_file(taken, missing)).create(manifest.size) as file:
                    pack(file, manifest, self._reader(files, stopped))
                self._environment.release_memory()
                return place

            written = await self._unless_aborted(files, write)
            return None if written is None else Saved(written, point)
        except asyncio.CancelledError:
            stopped.set()
            self._outside.join(STOP_S)
            raise
        finally:
            stopped.set()
            node.states.remove_snapshot(files)

    async def _unless_aborted(
        self, files: StateFiles, write: Callable[[], BackupPath | None]
    ) -> BackupPath | None:
        """Write a backup. An abort does not wait for the thread, whose mount may hang."""
        aborted: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        writing = asyncio.create_task(self._outside.call(write))
        self._pins = [Pin(files.path, aborted.set_result)]
        try:
            await asyncio.wait([writing, aborted], return_when=asyncio.FIRST_COMPLETED)
            if writing.done():
                return writing.result()
            raise SnapshotFailed(aborted.result())
        finally:
            self._pins = []
            writing.cancel()

    def _reader(self, files: StateFiles, stopped: threading.Event) -> Callable[[str, int, int], bytes]:
        """Return what reads a snapshot on the thread, at the speed of one for another node."""

        def rest(seconds: float) -> None:
            self._outside.note_progress(seconds)
            stopped.wait(seconds)

        speed = Throttle(self._node.config.peer.snapshot_bytes_per_second, rest)

        def read(name: str, offset: int, size: int) -> bytes:
            self._outside.note_progress()
            speed.wait(size)
            if stopped.is_set():
                raise _Stopped
            return files.read(name, offset, size)

        return read


def _why_unread(file: BackupPath) -> str:
    """Return why a look has missed a new backup. Empty: it is gone or damaged, so another one is needed."""
    try:
        with file.open() as stream, opened(stream):
            return f"{file} was written, but is not listed yet"
    except BadBackup, FileNotFoundError:
        return ""
    except OSError as error:
        return f"{file} was written, but cannot be read: {error.strerror or error}"
