"""RDB files of this node's state, for SAVE and SYNC. A worker makes them from a checkpoint, one at a time.

The caller has passed a read barrier, so the file has every write that was acknowledged before its command.
"""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Final

from respraft.backup.restore import SCAN_CACHE_BYTES
from respraft.config import Config
from respraft.logs import repeatable
from respraft.migration.dump_file import DumpFile, check_room, write_rdb
from respraft.peer.snapshot_network import SnapshotFailed
from respraft.peer.snapshot_transfer import Offer
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, Reply
from respraft.server.cluster.backup_source import Snapshots
from respraft.server.runtime.deferred import Deferred
from respraft.server.stats.pins import Pin
from respraft.storage.interface import StorageFailed
from respraft.storage.state_files import StateFiles
from respraft.worker.job import Failed, Request
from respraft.worker.processes import Call

FAILURES: Final = (OSError, SnapshotFailed, StorageFailed)

STOPPING: Final = ReplyError("ERR", "this node is stopping")

_log: Final = logging.getLogger("respraft.server")


class Dumps:
    """Create it on the event loop."""

    def __init__(
        self, config: Config, snapshots: Snapshots, new_call: Callable[[], Call], changes: Callable[[], int]
    ) -> None:
        self.file: Final = DumpFile(config)
        self.pins: Final[list[Pin]] = []
        self._config = config
        self._snapshots = snapshots
        self._new_call = new_call
        self._changes = changes
        self._saved_changes = -1  # Those before the start are unknown, and count as one.
        self._exporting = asyncio.Lock()
        self._saves: set[asyncio.Task[Reply]] = set()
        self._has_failed = self.file.is_unfinished()
        self._is_closed = False
        self._count = 0
        self._began_s = 0.0
        self._took_s = -1
        self._before_s = 0  # LASTSAVE changes together with the status, and not at the rename.

    @property
    def is_saving(self) -> bool:
        return bool(self._saves)

    @property
    def last_save_s(self) -> int:
        return self._before_s if self._saves else self.file.modified_s()

    def info_fields(self) -> dict[str, str | int]:
        changes = self._changes() - (self._saved_changes if self.file.is_own() else -1)
        return {
            "rdb_changes_since_last_save": changes,
            "rdb_bgsave_in_progress": int(self.is_saving),
            "rdb_last_bgsave_status": "err" if self._has_failed else "ok",
            "rdb_last_bgsave_time_sec": self._took_s,
            "rdb_current_bgsave_time_sec": int(time.monotonic() - self._began_s) if self._saves else -1,
            "rdb_saves": self._count,
        }

    def save(self, *, is_polled: bool = False) -> Deferred:
        """Write the dump. `is_polled`: a client may wait for LASTSAVE to change, which counts seconds."""
        self._before_s, self._began_s = self.last_save_s, time.monotonic()
        self.file.begin()
        reply, task = Deferred(), asyncio.create_task(self._save(is_polled))
        self._saves.add(task)
        task.add_done_callback(partial(self._ended, reply))
        return reply

    def fail(self, error: ReplyError) -> ReplyError:
        """Note that a save has failed, and return the error."""
        self._has_failed = True
        self.file.begin()
        _log.error("%s was not saved: %s", self.file.path, error.text)
        return error

    async def close(self) -> None:
        """End the saves, and wait until the last export has given up its files."""
        self._is_closed = True
        for task in self._saves:
            task.cancel()
        async with self._exporting:
            pass

    def check_room(self) -> None:
        """Raise OSError if the disk has no room for RDB files."""
        check_room(self._config.node.data_dir, self._config.storage.free_bytes_min)

    @asynccontextmanager
    async def exported(self, *, only_libraries: bool = False) -> AsyncIterator[Path]:
        """Yield a new RDB file, which is removed afterwards. Raises one of `FAILURES`."""
        async with self._exporting:
            if self._is_closed:
                raise SnapshotFailed(STOPPING.text)
            self.check_room()
            taking = asyncio.create_task(self._snapshots.take_snapshot())
            try:
                _, files = await asyncio.shield(taking)
                path = files.path.absolute() / "export.rdb"
                await self._export(path, only_libraries)
                yield path
            finally:
                taking.add_done_callback(self._remove)

    async def _export(self, path: Path, only_libraries: bool) -> None:
        job = partial(write_rdb, path, self._config.storage.free_bytes_min, only_libraries)
        request, call = Request(job, path.parent, SCAN_CACHE_BYTES, None), self._new_call()
        running = asyncio.get_running_loop().run_in_executor(None, call.run, request)
        self.pins.append(Pin(path.parent, lambda reason: call.kill(f"was ended, because {reason}")))
        try:
            outcome = await asyncio.shield(running)
        finally:
            self.pins.clear()
            call.kill()
            await asyncio.wait([running])  # Until then, the worker may create files.
        if isinstance(outcome, Failed):
            raise SnapshotFailed(f"the worker {outcome.reason}")
        if isinstance(outcome.result, OSError):
            raise outcome.result
        if group := outcome.result.only_group:
            _log.warning(
                "this RDB file has only the keys of group %d. `respraft export` saves all groups", group
            )
        if outcome.result.indexes:
            _log.warning("an RDB file has no search indexes. `respraft backup` saves them too")

    def _remove(self, taking: asyncio.Task[tuple[Offer, StateFiles]]) -> None:
        if not taking.cancelled() and taking.exception() is None:
            self._snapshots.remove_snapshot(taking.result()[1])

    async def _save(self, is_polled: bool) -> Reply:
        if is_polled and 0 <= (past_s := time.time() - self._before_s) < 1:
            await asyncio.sleep(1.02 - past_s)  # The times of files lag by a tick of the kernel.
        changes = self._changes()
        try:
            async with self.exported() as path:
                aside = await asyncio.to_thread(self.file.replace, path)
        except FAILURES as error:
            return self.fail(error_of(error))
        if aside is not None:
            _log.warning("kept a dump that this node has not written as %s", aside)
        _log.info("saved %s", self.file.path, extra=repeatable("SAVE"))
        self._has_failed, self._count = False, self._count + 1
        self._saved_changes = changes
        return OK

    def _ended(self, reply: Deferred, task: asyncio.Task[Reply]) -> None:
        self._saves.remove(task)
        self._took_s = int(time.monotonic() - self._began_s)
        reply.resolve(self.fail(STOPPING) if task.cancelled() else task.result())


def error_of(failure: Exception) -> ReplyError:
    reason = failure.strerror if isinstance(failure, OSError) and not failure.filename else None
    return ReplyError("ERR", " ".join(f"the export has failed: {reason or failure}".split()))
