"""Compacts the state where it has many dead rows, so that their space comes back and reads skip nothing.

RocksDB compacts only when enough new files have gathered. An idle node would keep its dead rows for ever.

    a change ──> `Survey`, `weigh_ranges` ──> `note` ──> the file `DEAD_ROWS_FILE`
                                                 └──> on the thread: `Regions.plan`, then the compactions

These compactions turn dead rows with large values into garbage in blob files (`state_blobs.py`). A further
compaction frees the garbage (`plan_for_blobs`). The same kind merges blob files that are small and many.
Table files of earlier releases are rewritten if their indexes do not fit into the cache (`state_cache.py`).

The file lets a node continue after a restart, and travels with a snapshot. It is not synced, because only
disk space depends on it. A state without it is compacted once if it has any deletion.

rocksdict releases the GIL during a compaction. But a compaction begins with a flush of the memtable if that
has a row of its range, and it must not flush a part of a step (`state.py`). So it begins between two steps,
and with such a row in the memtable. When the memtable is empty, the compaction is past its flush, and the
next step may be written.
"""

import contextlib
import logging
import math
import shutil
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import Final
from zlib import crc32

import msgspec
from rocksdict import Rdict, WriteOptions

from respraft.config.open_files import too_many_files
from respraft.storage.dead_rows import BULKY_BYTES, ROW_BYTES, Sample, Span, spans_of
from respraft.storage.dead_runs import DeadRuns
from respraft.storage.pacing import give_way, is_awaited
from respraft.storage.reclaim_plan import (
    DEAD_BYTES_MIN,
    IN_THE_WAY_BYTES_MAX,
    ReclaimPlan,
    Regions,
    TableFile,
    plan_for_blobs,
    plan_to_empty,
    plan_to_rewrite,
    weight,
)
from respraft.storage.rocksdb import compact
from respraft.storage.state_batches import PUTS_AT_ONCE
from respraft.storage.state_blobs import blob_bytes, blob_count, blob_files, garbage_bytes, moving_options
from respraft.storage.state_cache import BlockCache
from respraft.storage.state_interface import END
from respraft.storage.state_options import syncs_fast
from respraft.storage.state_walk import has_given_up, hasty, uncached

DEAD_ROWS_FILE: Final = "dead-rows"

COST_PER_BYTE: Final = 4
IDLE_COST_PER_BYTE: Final = 10
"""A compaction may rewrite so many bytes for each dead one, on a busy node and on an idle one."""

SPARE_COST_PER_BYTE: Final = 64
SPARE_COST_MAX: Final = 1 << 30
SPARE_EVERY_S: Final = 1200.0
SPARE_IN_A_ROW: Final = 3
"""Now and then, a small compaction may cost more: when the dead rows have not grown much for `SETTLED_S`. In
table files they must be that part of the whole state, and not arrive steadily, as those of a queue do."""

SETTLED_S: Final = 3.0

REST: Final = 19
REST_S_MIN: Final = 10.0
REST_S_MAX: Final = 30.0
"""After a compaction, a busy node rests for this multiple of its duration, within these limits."""

GARBAGE_SHARE: Final = 3
GARBAGE_BYTES_MIN: Final = 256 << 20
"""With this part of the blob files as garbage, and at least so many bytes, a node does not rest from it.
Nor does it wait for a slow disk (`state_options.py`). Nothing else limits the garbage."""

SPARE_BLOB_FILES: Final = 500
BYTES_PER_BLOB_FILE: Final = 32 << 20
"""A state may have the first number of blob files, and another one for each such part of its size. Each flush
with a large value adds a file, however small, and a snapshot has a limit for its files."""

LOOK_S: Final = 0.5
LOOK_S_MAX: Final = 5.0
LOOK_REST: Final = 500
"""How often the thread looks for work. With many files, it waits for this multiple of its processor time."""

FLUSHED_FILES_MAX: Final = 20
"""With so many files in level 0, RocksDB is behind with its own compactions, and delays flushes."""

FREE_BYTES_MIN: Final = 16 << 20
"""Disk space that a compaction leaves free. If it filled the disk, RocksDB would refuse writes."""

WEIGHED_ROWS_MAX: Final = 20_000
WEIGHED_BYTES_MAX: Final = 8 << 20
"""So much of the ranges that a change deletes is read. Larger ranges share all files that they touch."""

WEIGHED_TIMES: Final = 10
"""So much more is read of a range that touches a few large files. They may have mostly other rows, which
would be rewritten each time that a stream is trimmed."""

_VERSION: Final = "rocksdb.current-super-version-number"
"""Changes with each flush, ingestion and compaction."""

_MEMTABLE_ROWS: Final = "rocksdb.num-entries-active-mem-table"

_log: Final = logging.getLogger("respraft.storage")


class Reclaimer:
    """Any thread may call its methods."""

    def __init__(
        self, database: Rdict, path: Path, write_options: WriteOptions, blocks: BlockCache, open_files: int
    ) -> None:
        """Load what is known about the database in `path`. Nothing is compacted before `start`."""
        self.flushing: Final = threading.RLock()
        """Held during each flush, and from the first piece of a step to its flush."""
        self.writing: Final = threading.Lock()
        """Held during each write that is not a part of a step."""
        self._database = database
        self._path = path
        self._write_options = write_options
        self._blocks = blocks
        self._open_files = self._warn_above = open_files
        self._listed: tuple[int | None, list[TableFile]] = -1, []
        self._lock = threading.Lock()  # For the two lists.
        self._saving = threading.Lock()
        self._waiting = self._load()
        self._compacting: list[Span] = []
        self._garbage = garbage_bytes(database)
        self._grown_s = time.monotonic()
        self._growth = self._growth_max = 0.0  # By the last change, and by the largest one that waits.
        self._runs = DeadRuns(database, write_options)
        self._rested_s = self._slow_until_s = -math.inf
        self._spare_s = self._grown_s - SPARE_EVERY_S * SPARE_IN_A_ROW  # Each spare compaction adds its time.
        self._is_idle = False
        self._stopped = threading.Event()
        self._threads = ThreadPoolExecutor(1, thread_name_prefix="respraft-state-compaction")
        self._looker: threading.Thread | None = None

    def start(self, report_defect: Callable[[Exception], None]) -> None:
        """Compact in the background from now on. `report_defect` gets each unexpected exception."""
        self._looker = threading.Thread(
            target=self._run, args=(report_defect,), name="respraft-reclaim", daemon=True
        )
        self._looker.start()

    def note_idle(self) -> None:
        """Note that the node is idle, until the next change."""
        self._is_idle = True

    def stop(self) -> None:
        """Begin no further compaction."""
        self._stopped.set()

    def close(self) -> None:
        """Cancel a running compaction. Afterwards the database can only be closed."""
        self.stop()
        self._database.cancel_all_background(False)  # To wait here would hold the GIL.
        if self._looker is not None and self._looker.is_alive():
            self._looker.join()
        self._threads.shutdown()

    @property
    def dead_bytes(self) -> int:
        """About how large the dead rows are, before compression, and the garbage in blob files."""
        return int(sum(span.size for span in self._spans())) + self._garbage

    def weigh_ranges(self, ranges: Iterable[tuple[bytes, bytes]], *, has_time: bool = False) -> list[Span]:
        """Return the rows of ranges that are about to be deleted. `has_time`: it runs in the background."""
        spans: list[Span] = []
        unread: list[Span] = []
        rows = size = 0
        for low, high in ranges:
            options = uncached(hasty(WEIGHED_ROWS_MAX))
            options.set_iterate_upper_bound(high)
            place, before, touched = self._database.iter(options), size, 0
            place.seek(low)
            for times in (1, WEIGHED_TIMES):
                while place.valid() and rows < times * WEIGHED_ROWS_MAX and size < times * WEIGHED_BYTES_MAX:
                    rows, size = rows + 1, size + len(place.key()) + len(place.value()) + ROW_BYTES
                    place.next()
                    if rows % (4 * PUTS_AT_ONCE) == 0:
                        give_way()
                touched = self._size_with_blobs([(low, high)]) if place.valid() or has_given_up(place) else 0
                if not (has_time and WEIGHED_BYTES_MAX < touched <= SPARE_COST_MAX) or is_awaited():
                    break
            if touched > size - before:
                unread.append(Span(low, high, touched))
            elif size > before:
                spans.append(Span(low, high, size - before))
        together = self._size_with_blobs([(span.low, span.high) for span in unread]) if unread else 0
        total = sum(span.size for span in unread)
        return spans + [span._replace(size=span.size * together / total) for span in unread]

    def note(self, samples: Sequence[Sample], ranges: list[Span]) -> None:
        """Note the dead rows of a change that was written. With `samples`, the caller holds `flushing`."""
        self._is_idle = False
        in_runs: list[bytes] = []

        def begins_run(sample: Sample) -> bool | None:
            if is_run := self._begins_run(sample):
                in_runs.extend((sample.low, sample.key, sample.high))
            return is_run

        spans, files = spans_of(samples, begins_run) + ranges, self._files()
        if in_runs and sum(file.size for file in files) > COST_PER_BYTE * IN_THE_WAY_BYTES_MAX:
            with self.writing:
                spans = self._runs.cover(in_runs, spans)
        self._growth = weight(spans)
        self._growth_max = max(self._growth, self._growth_max)
        if not spans:
            return
        regions = Regions(files)
        with self._lock:
            if self._growth > weight(self._waiting) / 10:
                self._grown_s = time.monotonic()
            self._waiting = list(regions.gather(self._waiting + spans).values())
        if any(sample.bulky_bytes for sample in samples):
            self._rested_s = -math.inf
        self._save()

    @contextlib.contextmanager
    def copied_to(self, checkpoint: Path) -> Iterator[None]:
        """Give a checkpoint that is made meanwhile its `DEAD_ROWS_FILE`."""
        spans = self._spans()  # Before, because a compaction may end after the checkpoint.
        yield
        _save(checkpoint, spans)

    def reclaim(self, now_s: float) -> bool:
        """Make the compactions that are due at a monotonic time. Return whether there were any."""
        begin_s = time.monotonic()
        self._check_open_files()
        is_rested = now_s >= self._rested_s or self._is_idle
        has_compacted = is_rested and self._drop_dead_rows(now_s)
        has_moved = not self._stopped.is_set() and self._free_garbage(now_s, is_rested=is_rested)
        if is_rested and not has_moved and not self._stopped.is_set():
            has_moved = self._merge_blob_files() or self._partition_files()
        if is_rested and (has_compacted or has_moved):
            took_s = time.monotonic() - begin_s
            self._rested_s = now_s + took_s + min(max(REST_S_MIN, REST * took_s), REST_S_MAX)
        return has_compacted or has_moved

    def _check_open_files(self) -> None:
        count = len(self._files()) + blob_count(self._database)
        if count > self._warn_above:
            self._warn_above = 2 * count
            _log.warning("%s", too_many_files(count, self._open_files))

    def _drop_dead_rows(self, now_s: float) -> bool:
        plan = self._take_plan(now_s)
        if plan is None:
            return False
        try:
            for span in plan.ranges:
                self._compact(span)
                if self._stopped.is_set():
                    return True
                with self._lock:
                    self._compacting = self._compacting[1:]
        finally:
            with self._lock:
                self._waiting, self._compacting = self._waiting + self._compacting, []
        self._save()
        return True

    def _free_garbage(self, now_s: float, *, is_rested: bool) -> bool:
        database = self._database
        self._garbage = garbage = garbage_bytes(database)
        if garbage < DEAD_BYTES_MIN:
            return False
        is_urgent = garbage >= max(GARBAGE_BYTES_MIN, blob_bytes(database) // GARBAGE_SHARE)
        if not (is_rested or is_urgent):
            return False
        blobs, files = blob_files(database), self._files()
        if _is_behind(files):
            return False
        room = self._room()
        plan = self._choose(now_s, lambda cost_per_byte: plan_for_blobs(blobs, files, cost_per_byte, room))
        return (is_urgent or plan is None or self._may_move_values(now_s)) and self._empty_blob_files(plan)

    def _may_move_values(self, now_s: float) -> bool:
        """Tell whether the disk is fast enough for `_move_values`. A slow one is seldom probed."""
        if now_s >= self._slow_until_s and not syncs_fast(self._path):
            self._slow_until_s = now_s + REST_S_MAX
        return now_s >= self._slow_until_s

    def _merge_blob_files(self) -> bool:
        database = self._database
        count = blob_count(database)
        if count <= SPARE_BLOB_FILES:
            return False
        size = blob_bytes(database) + (database.property_int_value("rocksdb.live-sst-files-size") or 0)
        if count <= SPARE_BLOB_FILES + size // BYTES_PER_BLOB_FILE:
            return False
        blobs, files = blob_files(database), self._files()
        if not (blobs and files) or _is_behind(files):
            return False
        return self._empty_blob_files(plan_to_empty(blobs, len(blobs), files, self._room()))

    def _partition_files(self) -> bool:
        files = self._files()
        if not self._blocks.to_partition or _is_behind(files):
            return False
        span = plan_to_rewrite(files, self._blocks.to_partition, self._room())
        if span is not None:
            self._compact(span)
        return span is not None

    def _room(self) -> int:
        return shutil.disk_usage(self._path).free - FREE_BYTES_MIN

    def _empty_blob_files(self, plan: ReclaimPlan | None) -> bool:
        if plan is None:
            return False
        try:
            self._move_values(plan.blob_share)
            self._compact(plan.ranges[0])
        finally:
            self._move_values(0)
        self._garbage = garbage_bytes(self._database)
        return True

    def _move_values(self, blob_share: float) -> None:
        """Set `moving_options` between two steps: the call holds the GIL, and could wait behind a flush."""
        with self.flushing:
            if not self._stopped.is_set():
                self._database.set_options(moving_options(blob_share))

    def _spans(self) -> list[Span]:
        with self._lock:
            return self._waiting + self._compacting

    def _save(self) -> None:
        with self._saving:
            _save(self._path, self._spans())

    def _run(self, report_defect: Callable[[Exception], None]) -> None:
        wait_s = LOOK_S
        while not self._stopped.wait(wait_s):
            try:
                before_s = time.thread_time()
                has_compacted = self.reclaim(time.monotonic())
                rest_s = 0 if has_compacted else LOOK_REST * (time.thread_time() - before_s)
                wait_s = min(max(LOOK_S, rest_s), LOOK_S_MAX)
            except Exception as error:  # If the disk has failed, the next write fails as well.
                _log.warning("cannot free the disk space of deleted rows in %s: %s", self._path, error)
                wait_s = REST_S_MAX
                if type(error) is not Exception and not isinstance(
                    error, OSError
                ):  # rocksdict raises a bare one.
                    report_defect(error)

    def _take_plan(self, now_s: float) -> ReclaimPlan | None:
        if not self._waiting:
            return None
        files, free = self._files(), shutil.disk_usage(self._path).free
        if _is_behind(files):
            return None
        regions, in_blobs = Regions(files), blob_bytes(self._database)

        def plan_for(cost_per_byte: int) -> ReclaimPlan | None:
            if cost_per_byte == SPARE_COST_PER_BYTE and not self._deserves_spare(files):
                return None
            plan = regions.plan(self._waiting, cost_per_byte)
            return None if plan is None or free < FREE_BYTES_MIN + _space_needed(plan, in_blobs) else plan

        with self._lock:
            plan = self._choose(now_s, plan_for)
            if plan is not None:
                self._waiting, self._compacting = plan.rest, plan.ranges
                self._growth_max = self._growth
        return plan

    def _deserves_spare(self, files: list[TableFile]) -> bool:
        has_ended = self._is_idle or self._growth <= self._growth_max / 10
        return has_ended and SPARE_COST_PER_BYTE * weight(self._waiting) >= sum(file.size for file in files)

    def _choose(self, now_s: float, plan_for: Callable[[int], ReclaimPlan | None]) -> ReclaimPlan | None:
        """Return the plan for the cost per byte that is allowed now. The caller carries it out."""
        plan = plan_for(IDLE_COST_PER_BYTE if self._is_idle else COST_PER_BYTE)
        if plan is not None or now_s < max(self._grown_s + SETTLED_S, self._spare_s + SPARE_EVERY_S):
            return plan
        plan = plan_for(SPARE_COST_PER_BYTE)
        if plan is None or plan.cost > SPARE_COST_MAX:
            return None
        self._spare_s = max(self._spare_s, now_s - SPARE_EVERY_S * SPARE_IN_A_ROW) + SPARE_EVERY_S
        return plan

    def _compact(self, span: Span) -> None:
        """Compact a range, unless `stop` was called. Writes wait until it is past its flush."""
        database, low, high = self._database, span.low, span.high
        with self.flushing, self.writing:
            if self._stopped.is_set():
                return
            absent = low + b"\0"
            while database.get(absent) is not None:
                absent += b"\0"
            database.delete(absent, self._write_options)
            compaction = self._threads.submit(compact, database, low, max(high, absent))
            while not compaction.done() and database.property_int_value(_MEMTABLE_ROWS):
                wait([compaction], 0.001)
        compaction.result()

    def _begins_run(self, sample: Sample) -> bool | None:
        options, high = uncached(hasty()), sample.high + b"\0"
        options.set_iterate_upper_bound(high)
        place = self._database.iter(options)
        place.seek(sample.key)
        return None if place.valid() and len(place.value()) >= BULKY_BYTES else has_given_up(place)

    def _files(self) -> list[TableFile]:
        """Return the table files. If they have changed, list them anew and fit the cache to them."""
        version, listed = self._database.property_int_value(_VERSION), self._listed
        if version == listed[0]:
            return listed[1]
        files = [
            TableFile(
                file["level"],
                file["start_key"] or b"",
                file["end_key"] or b"",
                file["size"],
                int(file["name"].lstrip("/").removesuffix(".sst")),
            )
            for file in self._database.live_files()
        ]
        self._blocks.fit([file.number for file in files])
        self._listed = version, files
        return files

    def _size_with_blobs(self, ranges: list[tuple[bytes, bytes]]) -> int:
        """Return the size of the table files that ranges touch, with an equal share of the blob files."""
        files = self._files()
        found = {file for low, high in ranges for file in files if file.low < high and low <= file.high}
        touched = sum(file.size for file in found)
        return touched + touched * blob_bytes(self._database) // max(1, sum(file.size for file in files))

    def _load(self) -> list[Span]:
        with contextlib.suppress(OSError, msgspec.DecodeError):
            content = (self._path / DEAD_ROWS_FILE).read_bytes()
            if content == _sealed(content[4:]):
                return msgspec.msgpack.decode(content[4:], type=list[Span])
        has_deletions = any(file["num_deletions"] for file in self._database.live_files())
        return [Span(b"", END, self._size_with_blobs([(b"", END)]))] if has_deletions else []


def _sealed(content: bytes) -> bytes:
    return crc32(content).to_bytes(4, "big") + content


def _save(directory: Path, spans: list[Span]) -> None:
    new = directory / f"{DEAD_ROWS_FILE}.new"
    with contextlib.suppress(OSError):
        new.write_bytes(_sealed(msgspec.msgpack.encode(spans)))
        new.replace(directory / DEAD_ROWS_FILE)


def _is_behind(files: list[TableFile]) -> bool:
    return sum(file.level == 0 for file in files) >= FLUSHED_FILES_MAX


def _space_needed(plan: ReclaimPlan, in_blobs: int) -> float:
    """Return about how much a compaction writes before it deletes its input: the live rows of one job.

    Up to `in_blobs` bytes of the dead rows may be in blob files, and do not make a table file smaller.
    """
    dead = max(0, sum(span.size for span in plan.ranges) - in_blobs)
    return min(max(0, plan.cost - dead), SPARE_COST_MAX)
