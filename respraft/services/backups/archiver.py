"""Copies the applied log entries to `backup.directory` (`backup.archive`), for point-in-time restore.

Each node archives what it has applied, whether it leads or not, so a failover changes nothing here. The Raft
log is the only queue: compaction keeps the entries that are not archived yet, within a limit. Beyond it they
are lost to the archive. That is a *gap*, and `schedule.py` ends it with a backup.

Without new entries, a node writes proofs (`backup/log_archive.py`): one each interval until the archive is
*quiet*, then one each `IDLE_MS`, and one when it stops. It leaves the archive in a bucket alone
between them. In a directory, where that is free, it keeps looking whether its last entries are there.

While a key has a TTL, an idle leader logs the time (`replica/wall_offset.py`). These *clock entries* are no
writes, so a proof may pass them. They wait for the next write, or for a proof that is `QUIET_MS` later.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Any, Final

from respraft.backup.catalog import Saved, Span, segment_of, spans_of
from respraft.backup.log_archive import BEGINNING, IDLE_MS, QUIET_MS, NodeArchive, Segment
from respraft.backup.points import Point, Stamp
from respraft.config.buckets import is_in_bucket
from respraft.config.outside import OutsidePath
from respraft.node.node import ConsensusNode
from respraft.raft.message import Entry, Index
from respraft.replica.answer import Answer
from respraft.replica.bundle import Bundle
from respraft.replica.compaction import ENTRY_BYTES
from respraft.replica.payload import KIND_OFFSET, KIND_RULING, TIME_PAYLOAD, kind_of, newest_offset
from respraft.replica.wall_offset import STAMP_MS
from respraft.services.integrity.skipping import emptied, skipped_indexes
from respraft.status import metrics

WATCH_S: Final = 2.0
"""The pause after a failure. Also the longest one of a quiet archive, whatever the interval is: a restore
presumes that a quiet group has had no write."""

SEGMENT_BYTES: Final = 8 << 20
"""A segment ends when it has so much."""

TURN_ENTRIES: Final = 500
TURN_BYTES: Final = 2 << 20
"""How much of the log is read in one turn of the event loop."""

CLOCK_ENTRIES_MAX: Final = 32
"""So many may wait. That is twice as many as a quiet archive needs."""

BARRIER_S: Final = 0.5
"""How long a segment or a backup waits for its read barrier."""

WAITS_MAX: Final = 6
"""A comparison with the backups waits so many times as long."""

CHECK_S: Final = 1800.0
"""How often a node looks whether its segments since the newest backup are still there. Before each segment it
looks for the last one."""

STOP_S: Final = 2.0
"""How long a node that stops may take for its last segment."""

_log: Final = logging.getLogger("respraft.backup")


class Confirmed:
    """Up to which time this node has every acknowledged write. Implements `NodeClient`."""

    def __init__(self, node: ConsensusNode[Any]) -> None:
        self.time_ms = 0
        """When the last read barrier was asked for that has succeeded, in the log's time."""
        self.index: Index = 0
        """What was applied behind it."""
        self._node = node
        self._asked_ms = 0
        self._asked = self._passed = 0  # The numbers of barriers.
        self._is_idle = asyncio.Event()
        self._is_idle.set()

    def now_ms(self) -> int:
        """Return the log's time."""
        self._node.driver.catch_up()
        return self._node.replica.next_log_time_ms

    async def renew(self) -> None:
        """Ask for a barrier, and wait a moment for it."""
        if self._is_idle.is_set() and self._node.replica.leader:
            self._asked_ms, self._asked = self.now_ms(), self._asked + 1
            if self._node.submit(Bundle(self, 0, [], [], 0)) is None:
                self._is_idle.clear()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(BARRIER_S):
                await self._is_idle.wait()

    async def catch_up(self) -> bool:
        """Wait for a barrier that begins now or later. Tell whether it has passed."""
        number = self._asked + 1
        for _ in range(WAITS_MAX):
            if self._passed < number:
                await self.renew()
        return self._passed >= number

    def answer(self, answer: Answer) -> None:
        if answer.refusal is None:
            self._passed = self._asked
            self.time_ms, self.index = self._asked_ms, self._node.replica.applied_index
        self._is_idle.set()

    def abort(self) -> None:
        """Do nothing: `answer` cannot fail."""


class Archiver:
    """Create it before the node starts, so that no entry is compacted meanwhile."""

    def __init__(self, node: ConsensusNode[Any], confirmed: Confirmed, outside: OutsidePath) -> None:
        self.span: Span | None = None
        """What this node has archived since its last gap. None: the next backup decides where to go on."""
        self.newest: Point | None = None
        """The newest backup. The schedule sets it."""
        self.failure = ""
        """Why the last call has failed."""
        self._node = node
        self._log = log = node.replica.applied_log
        self._confirmed = confirmed
        self._outside = outside
        self._files: NodeArchive | None = None
        self._permits: Callable[[], Awaitable[bool]]
        self._is_same_place: Callable[[], bool]
        self._checked_s: float | None = None
        self._begun: Point | None = None  # The last backup that has begun.
        self._other_disk: Sequence[Saved] | None = None  # Its backups, until a check has succeeded.
        self._has_warned = False
        self._one_step = asyncio.Lock()
        skipped = filter(None, map(log.entry, skipped_indexes(node.config.node.data_dir)))
        self._emptied = [
            entry
            for entry in skipped
            if kind_of(entry)
            and entry.payload in (emptied(entry.payload), emptied(entry.payload, is_marked=False))
        ]
        self._ruled: Index = 0  # The last ruling that was archived ahead of its segment.
        node.replica.snapshots.attach_archive(self._needed)

    @property
    def needs_backup(self) -> bool:
        """Whether no backup is known from which the archived entries go on."""
        span, newest = self.span, self.newest
        return self._checked_s is not None and (span is None or newest is None or newest.last < span.after)

    @property
    def is_checked(self) -> bool:
        """Whether `span` is that of the disk which is there now."""
        return self._checked_s is not None and self._other_disk is None

    def note_snapshot(self, point: Point) -> None:
        """After a gap, go on behind the backup that has just begun."""
        self._begun = point
        if self.span is None and self._checked_s is not None:
            [self.span] = spans_of([segment_of(point)])

    def note_other_disk(self, backups: Sequence[Saved]) -> None:
        """A mount has come or gone. The archive there may end at another entry."""
        self._other_disk = list(backups)

    def forget(self) -> None:
        """Prepare for a `run` in another history."""
        self.span = self.newest = self._files = self._checked_s = self._begun = self._other_disk = None
        self._ruled = 0

    async def run(
        self, files: NodeArchive, permits: Callable[[], Awaitable[bool]], is_same_place: Callable[[], bool]
    ) -> None:
        """Archive until the task is cancelled. The node has caught up. Each write needs a permit."""
        self._files, self._permits, self._is_same_place = files, permits, is_same_place
        clock, interval_s = (
            asyncio.get_running_loop().time,
            self._node.config.backup.archive_interval_ms / 1000,
        )
        while True:
            began_s = clock()
            await self._catch_up()
            step_s = min(interval_s, WATCH_S) if self.span is None or self.span.is_quiet else interval_s
            await asyncio.sleep(WATCH_S if self.failure else began_s + step_s - clock())

    async def finish(self) -> None:
        """Archive the last entries or a last proof, because the node stops."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(STOP_S):
                await self._catch_up(is_last=True)

    def _needed(self) -> list[Index]:
        """Return the entry behind which the log should stay. `replica/retention.py` has the limit."""
        return [max(self._log.base_index, self.span.last.entry if self.span else 0)]

    async def _catch_up(self, *, is_last: bool = False) -> None:
        if (files := self._files) is None:
            return
        async with self._one_step:
            try:
                if not await self._permits():
                    return
                if self.failure or not self.is_checked or await self._has_lost_quiet_end(files):
                    await self._check(files)
                await self._confirmed.renew()  # Also if no proof is due: at a stop, the quorum may be gone.
                if self._is_due(may_rest=not is_last and not self.failure):
                    await self._write(files)
                self._note("")
            except OSError as error:
                self._note(error.strerror or str(error))

    async def _has_lost_quiet_end(self, files: NodeArchive) -> bool:
        if self.span is None or not self.span.is_quiet or is_in_bucket(self._node.config.backup.directory):
            return False
        return await self._outside.call(files.has_lost_its_end)

    def _is_due(self, *, may_rest: bool) -> bool:
        """Tell whether there is a segment to write."""
        if (span := self.span) is None:
            return False
        if self._log.last_index - len(self._clock_entries(span)) > span.last.entry:
            return True
        is_fresh = self._confirmed.now_ms() - span.until_ms < IDLE_MS
        rests = may_rest and span.is_quiet and is_fresh and not self._emptied
        return not rests and self._proven_ms() > span.until_ms

    def _proven_ms(self) -> int:
        """Return a time before which the applied log has every acknowledged write."""
        return self._confirmed.time_ms if self._log.last_index >= self._confirmed.index else 0

    def _clock_entries(self, span: Span) -> list[Entry]:
        """Return those at the end of the applied log that may wait. The archive must reach each backup."""
        last, saved = self._log.last_index, self.newest.last.entry if self.newest else 0
        found: list[Entry] = []
        for index in range(last, max(span.last.entry, saved, last - CLOCK_ENTRIES_MAX), -1):
            if (entry := self._log.entry(index)) is None or entry.payload != TIME_PAYLOAD:
                break
            if entry.time_ms - (self._log.entry(index - 1) or span.last).time_ms < STAMP_MS:
                break  # Keys expire in it.
            found.append(entry)
        return found

    async def _write(self, files: NodeArchive) -> None:
        assert self._checked_s is not None, "a check comes first"
        is_unchecked = asyncio.get_running_loop().time() - self._checked_s > CHECK_S
        if is_unchecked or await self._outside.call(files.has_lost_its_end):
            await self._check(files)
        until_ms, waiting = self._proven_ms(), self._clock_entries(self.span) if self.span else []
        end = self._log.last_index - sum(until_ms - each.time_ms < QUIET_MS for each in waiting)
        while self.span is not None and await self._append(files, self.span, end, until_ms):
            self._note("")

    async def _check(self, files: NodeArchive) -> None:
        """Find out from the files where to go on."""

        def archived() -> Iterator[Segment]:
            files.resume()
            for segment, _ in files.segments(since):
                self._outside.note_progress()
                yield segment

        # On another disk, `newest` may still be of the one before, or already be a new backup.
        disk, known = self._other_disk, self.span
        earlier = [each.point for each in disk or () if each.point.last != BEGINNING][-1:]
        since = next((each.last for each in (*earlier, self.newest) if each), BEGINNING)
        found = await self._outside.call(lambda: spans_of(archived())[-1:])
        if self._other_disk is disk:  # Otherwise a mount has changed meanwhile, and needs another check.
            self._other_disk = None
        was_reported = self._checked_s is not None and (known is None or known.after == known.last)
        self._checked_s = asyncio.get_running_loop().time()
        if self.span is not known:
            return  # A backup has begun meanwhile.
        others = [spans_of([segment_of(each)])[0] for each in (*earlier, self.newest, self._begun) if each]
        # If disks were set back, the files have entries that the log lacks. No segment may pass them by.
        others = [span for span in others if not found or span.last >= found[0].last]
        self.span = next((span for span in found + others if self._log.continues(*span.last)), None)
        if found and self.span is not found[0] and not was_reported:
            self._report_gap(found[0])

    async def _append(self, files: NodeArchive, span: Span, end: Index, proven_ms: int) -> bool:
        """Write the next segment. Tell whether there are more entries up to `end`, which has the proof."""
        if span.last.entry < self._log.base_index:
            self.span = None
            self._report_gap(span)
            return False
        entries = await self._read(span.last.entry, end)
        last, before_ms = Stamp.of(entries[-1]) if entries else span.last, span.offset_ms
        until_ms = max(last.time_ms, proven_ms if last.entry >= end else 0)
        if not entries and until_ms <= span.until_ms:
            return False
        segment = Segment(span.last, last, until_ms, newest_offset(entries[-1:], before_ms))
        ahead = [each for each in self._node.replica.suspects.rulings.committed() if each.index > self._ruled]
        decisions = [*self._emptied, *ahead, *[each for each in entries if kind_of(each) == KIND_RULING]]

        def write() -> bool:
            if not self._is_same_place():
                return False
            files.add_decisions(decisions)
            files.append(segment, entries, before_ms)
            return True

        if not await self._permits() or not self.is_checked or not await self._outside.call(write):
            return False
        self._emptied, self._ruled = [], ahead[-1].index if ahead else self._ruled
        span.extend(segment)
        span.until_ms = until_ms  # It falls if all nodes have restarted with clocks that were set back.
        if files.refusal and not self._has_warned:
            self._has_warned = True
            _log.warning(
                "an outdated file of the archive in %s cannot be deleted. The archive goes on: %s",
                self._node.config.backup.directory,
                files.refusal,
            )
        return last.entry < end

    async def _read(self, after: Index, end: Index) -> list[Entry]:
        entries: list[Entry] = []
        size = 0
        while part := self._log.entries(after, min(end, after + TURN_ENTRIES), TURN_BYTES):
            for entry in part:
                entries.append(entry)
                size += ENTRY_BYTES + len(entry.payload)
                if size >= SEGMENT_BYTES or kind_of(entry) == KIND_OFFSET:
                    return entries
            after = part[-1].index
            await asyncio.sleep(0)
        return entries

    def _report_gap(self, span: Span) -> None:
        metrics.ARCHIVE_GAPS.inc()
        _log.warning(
            "the archive of this node has a gap after entry %d, because its log no longer has the next one. "
            "A backup ends the gap. `respraft backups` shows whether other nodes have these entries",
            span.last.entry,
        )

    def _note(self, failure: str) -> None:
        directory = self._node.config.backup.directory
        if failure and not self.failure:
            _log.error("log entries cannot be archived in %s. The node keeps trying: %s", directory, failure)
        elif self.failure and not failure:
            _log.info("log entries are archived in %s again", directory)
        self.failure = failure
