"""Writes dump.rdb at the `save` points of Redis, for scripts that copy it. The node itself needs none."""

import asyncio
import errno
import shutil
import time
from collections.abc import Callable, Sequence
from typing import Final

from respraft.config import MIB
from respraft.config.schema import save_points
from respraft.engine.state_machine import KeyspaceMachine
from respraft.node.node import ConsensusNode
from respraft.runtime.jobs import Jobs
from respraft.runtime.services import Service
from respraft.services.saving.dumps import FAILURES, Dumps, error_of, reason_of

LOOK_S: Final = 1.0

REST: Final = 9
"""After a save, the next point waits so many times its duration. So saving takes a tenth of the time."""

RETRY_S: Final = 5.0

COPIES: Final = 3
"""The new dump, the new AOF, and the checkpoint, whose files compactions may replace meanwhile."""

LATE_S: Final = 5.0
SLOW_S: Final = 600.0
"""A save is reported when it has waited, or run, for so long."""


class Schedule:
    """Decides when to save. Times are monotonic."""

    def __init__(self, now_s: float, changes: int) -> None:
        self.changes = changes
        """Since the beginning of the last save. The caller adds to it."""
        self._saved_s = self._rested_s = now_s
        self._due_s: float | None = None
        self._running: tuple[float, int] | None = None  # Its beginning, and the changes that it has.

    def is_due(self, points: Sequence[tuple[int, int]], now_s: float) -> bool:
        """Tell whether a point is reached, and the rest is over."""
        if not any(now_s - self._saved_s >= seconds and self.changes >= least for seconds, least in points):
            self._due_s = None
        elif self._due_s is None:
            self._due_s = now_s
        return self._due_s is not None and self._running is None and now_s >= self._rested_s

    def late_s(self, now_s: float) -> float:
        """Return for how long a save has been due, if that is worth a report."""
        if self._due_s is None:
            return 0.0
        began_s = self._running[0] if self._running else now_s
        return now_s - self._due_s if began_s - self._due_s > LATE_S or now_s - began_s > SLOW_S else 0.0

    def begin(self, now_s: float) -> None:
        """Saves that follow each other without a gap count as one."""
        self._running = self._running or (now_s, self.changes)

    def end(self, now_s: float, *, has_saved: bool) -> None:
        assert self._running is not None, "a save has begun"
        (began_s, changes), self._running = self._running, None
        self._rested_s = now_s + max(REST * (now_s - began_s), 0 if has_saved else RETRY_S)
        if has_saved:
            self.changes, self._saved_s, self._due_s = self.changes - changes, now_s, None


class SavePoints(Service):
    name = "save points"

    def __init__(
        self,
        node: ConsensusNode[KeyspaceMachine],
        dumps: Dumps,
        is_current: Callable[[], bool],
    ) -> None:
        """`is_current`: the node serves, so its data is not old or partial."""
        self.failure = ""
        """Why the last point has not saved."""
        self._node = node
        self._dumps = dumps
        self._is_current = is_current
        is_saved = dumps.file.was_just_loaded and dumps.file.sight.has_dump
        self._schedule = Schedule(time.monotonic(), changes=0 if is_saved else 1)
        self._commands = self._rows = 0
        dumps.on_begin, dumps.on_end = self._begun, self._ended

    @property
    def points(self) -> list[tuple[int, int]]:
        return save_points(self._dumps.file.storage.save)

    @property
    def late_s(self) -> float:
        return self._schedule.late_s(time.monotonic())

    def start(self, jobs: Jobs) -> None:
        jobs.repeat(LOOK_S, self._look)

    async def _look(self) -> None:
        await asyncio.to_thread(self._dumps.file.look)
        self._count()
        if not self.points:
            self.failure = ""
        is_due = self._schedule.is_due(self.points, time.monotonic())
        if is_due and self._is_current() and not self._dumps.file.sight.holds_saves:
            await self._save()

    async def _save(self) -> None:
        try:
            self._check_room()
            await asyncio.wait([task := self._dumps.begin(is_asked=False, check=self._check_room)])
            if not task.cancelled():
                task.result()
        except FAILURES as error:
            if not self.failure:
                self._dumps.fail(error_of(error))
            self.failure = reason_of(error)

    def _count(self) -> None:
        """Redis counts each changed key or element, so one MSET or script can reach a point."""
        commands, rows = self._dumps.changes(), self._node.machine.changed_rows
        if commands != self._commands:
            self._schedule.changes += max(commands - self._commands, rows - self._rows)
        self._commands, self._rows = commands, rows

    def _begun(self) -> None:
        self._count()
        self._schedule.begin(time.monotonic())

    def _ended(self, has_saved: bool) -> None:
        self._schedule.end(time.monotonic(), has_saved=has_saved)
        if has_saved:
            self.failure = ""

    def _check_room(self) -> None:
        config = self._node.config
        size = max(self._node.state_size().file_bytes, self._dumps.file.sight.dump_bytes)
        least = config.storage.free_bytes_min + COPIES * size
        if shutil.disk_usage(config.node.data_dir).free < least:
            raise OSError(
                errno.ENOSPC,
                f"the disk is short of space: a save point needs {least // MIB + 1} MiB, for three copies of "
                "the data above storage.free_bytes_min. Make room, or send BGSAVE, which needs less",
            )
