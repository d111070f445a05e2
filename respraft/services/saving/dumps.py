"""RDB files of this node's state, for SAVE and SYNC. A worker makes them from a checkpoint, one at a time.

The caller has passed a read barrier, so the file has every write that was acknowledged before its command.
"""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from respraft.backup.restore import SCAN_CACHE_BYTES
from respraft.bootstrap.own import is_newcomer
from respraft.logs import repeatable
from respraft.migration.dump_file import DumpFile, Plan, check_room, write_rdb
from respraft.migration.exported import Exported
from respraft.migration.redis_files import save_points_of
from respraft.node.node import ConsensusNode
from respraft.peer.snapshot_network import SnapshotFailed
from respraft.peer.snapshot_transfer import Offer
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK
from respraft.runtime.deferred import Deferred
from respraft.status.pins import Pin
from respraft.storage.interface import StorageFailed
from respraft.storage.state_files import StateFiles
from respraft.worker.job import Failed, Request
from respraft.worker.processes import Call

FAILURES: Final = (OSError, SnapshotFailed, StorageFailed)

STOPPING: Final = ReplyError("ERR", "this node is stopping")

_log: Final = logging.getLogger("respraft.server")


class Dumps:
    """Create it on the event loop."""

    def __init__(self, node: ConsensusNode[Any], new_call: Callable[[], Call]) -> None:
        config = node.config
        self.file: Final = DumpFile(config)
        if not node.log_store.last_index():
            self.file.disown(joins=is_newcomer(node))
        self.file.storage = replace(config.storage, save=save_points_of(config, self.file.known))
        self.pins: Final[list[Pin]] = []
        self.on_begin: Callable[[], None] = lambda: None
        self.on_end: Callable[[bool], None] = lambda _has_saved: None
        """Called when no save is left."""
        self._config = config
        self._snapshots = node.states
        self._new_call = new_call
        self._counters = node.replica.counters
        self._saved_changes = -1  # Those before the start are unknown, and count as one.
        self._exporting = asyncio.Lock()
        self._saves: set[asyncio.Task[Exported]] = set()
        self._asked: set[asyncio.Task[Exported]] = set()
        self._logged: set[str] = set()
        self._has_failed = bool(self.file.known.unfinished)
        self._is_closed = False
        self._count = 0
        self._began_s = 0.0
        self._took_s = -1
        self._before_s = 0  # LASTSAVE changes together with the status, and not at the rename.

    def changes(self) -> int:
        return self._counters.commands_applied + self._counters.snapshots_installed

    @property
    def is_saving(self) -> bool:
        return bool(self._saves)

    @property
    def has_failed(self) -> bool:
        return self._has_failed

    @property
    def asked_saves(self) -> int:
        """The saves of clients that run, or wait for another one, such as that of a save point."""
        return len(self._asked)

    @property
    def last_save_s(self) -> int:
        return self._before_s if self._saves else self.file.modified_s()

    def info_fields(self) -> dict[str, str | int]:
        changes = self.changes() - (self._saved_changes if self.file.is_own() else -1)
        return {
            "rdb_changes_since_last_save": changes,
            "rdb_bgsave_in_progress": int(self.is_saving),
            "rdb_last_bgsave_status": "err" if self._has_failed else "ok",
            "rdb_last_bgsave_time_sec": self._took_s,
            "rdb_current_bgsave_time_sec": int(time.monotonic() - self._began_s) if self._saves else -1,
            "rdb_saves": self._count,
        }

    def save(self, *, is_polled: bool = False) -> Deferred:
        """Save for a client. `is_polled`: it may wait for LASTSAVE to change, which counts seconds."""
        self.file.known.unfinished.set()
        reply, task = Deferred(), self.begin(is_asked=True, is_polled=is_polled)
        self._asked.add(task)
        task.add_done_callback(partial(self._answer, reply))
        return reply

    def begin(
        self,
        *,
        is_asked: bool,
        with_dump: bool = True,
        is_polled: bool = False,
        check: Callable[[], object] = int,
    ) -> asyncio.Task[Exported]:
        """Renew the files (`DumpFile.plan`). The task raises one of `FAILURES`.

        `check` is called when the state is flushed, and may raise one too.
        """

        async def run() -> Exported:
            if is_polled and 0 <= (past_s := time.time() - self._before_s) < 1:
                await asyncio.sleep(1.02 - past_s)  # The times of files lag by a tick of the kernel.
            changes = self.changes()
            with _defects_as_failures():
                plan = await asyncio.to_thread(self.file.plan, is_asked=is_asked, with_dump=with_dump)
                async with self._checkpoint() as path:
                    check()
                    exported = await self._export(path, plan, only_libraries=False)
                    kept = await asyncio.to_thread(self.file.replace, path, plan, is_asked=is_asked)
                self._tell(plan, kept)
                self._warn_of_losses(exported, always=is_asked)
            self._has_failed, self._count, self._saved_changes = False, self._count + 1, changes
            return exported

        self._before_s, self._began_s = self.last_save_s, time.monotonic()
        self.on_begin()
        self._saves.add(task := asyncio.create_task(run()))
        task.add_done_callback(self._ended)
        return task

    def fail(self, error: ReplyError) -> ReplyError:
        """Note that a save has failed, and return the error."""
        self._has_failed = True
        self.file.known.unfinished.set()
        _log.error("%s was not saved: %s", self.file.path, error.text)
        return error

    def cancel(self) -> None:
        for task in self._saves:
            task.cancel()

    async def close(self) -> None:
        """End the saves, and wait until the last export has given up its files."""
        self._is_closed = True
        self.cancel()
        async with self._exporting:
            pass

    def check_room(self) -> None:
        """Raise OSError if the disk has no room for RDB files."""
        check_room(self._config.node.data_dir, self._config.storage.free_bytes_min)

    @asynccontextmanager
    async def exported(self, *, only_libraries: bool = False) -> AsyncIterator[Path]:
        """Yield a new RDB file, which is removed afterwards. Raises one of `FAILURES`."""
        with _defects_as_failures():
            async with self._checkpoint() as path:
                exported = await self._export(path, Plan(), only_libraries=only_libraries)
                self._warn_of_losses(exported, always=True)
                yield path

    @asynccontextmanager
    async def _checkpoint(self) -> AsyncIterator[Path]:
        """Yield the name for an RDB file in a new checkpoint."""
        async with self._exporting:
            if self._is_closed:
                raise SnapshotFailed(STOPPING.text)
            self.check_room()
            taking = asyncio.create_task(self._snapshots.take_snapshot())
            try:
                _, files = await asyncio.shield(taking)
                yield files.path.absolute() / "export.rdb"
            finally:
                taking.add_done_callback(self._remove)

    async def _export(self, path: Path, plan: Plan, *, only_libraries: bool) -> Exported:
        job = partial(write_rdb, path, self._config.storage.free_bytes_min, only_libraries, plan)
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
        exported: Exported = outcome.result
        return exported

    def _warn_of_losses(self, exported: Exported, *, always: bool) -> None:
        group, reduced = exported.only_group, exported.hashes_without_ttls + exported.reduced_streams
        logged, self._logged = self._logged, set()  # A line may name a key, so only the last ones are kept.
        for applies, line in (
            (group, f"this RDB file has only the keys of group {group}. `respraft export` saves all groups"),
            (exported.indexes, "an RDB file has no search indexes. `respraft backup` saves them too"),
            (exported.warning, exported.warning),
            (reduced, "until the next start, saves leave out what `respraft export --for` has left out"),
        ):
            if applies:
                self._logged.add(line)
                if always or line not in logged:
                    _log.warning("%s", line)

    def _tell(self, plan: Plan, kept: list[Path]) -> None:
        for path in kept:
            _log.warning("kept data that this node has not written as %s", path)
        names = [str(self.file.path)] * plan.dump + ["the AOF"] * plan.aof
        _log.info("saved %s", " and ".join(names), extra=repeatable("SAVE"))

    def _remove(self, taking: asyncio.Task[tuple[Offer, StateFiles]]) -> None:
        if not taking.cancelled() and taking.exception() is None:
            self._snapshots.remove_snapshot(taking.result()[1])

    def _ended(self, task: asyncio.Task[Exported]) -> None:
        self._saves.remove(task)
        self._took_s = int(time.monotonic() - self._began_s)
        has_saved = not task.cancelled() and task.exception() is None
        if not self._saves:
            self.on_end(has_saved)

    def _answer(self, reply: Deferred, task: asyncio.Task[Exported]) -> None:
        self._asked.remove(task)
        try:
            task.result()
        except asyncio.CancelledError:
            reply.resolve(self.fail(STOPPING))
        except FAILURES as error:
            reply.resolve(self.fail(error_of(error)))
        else:
            reply.resolve(OK)


@contextmanager
def _defects_as_failures() -> Iterator[None]:
    """Otherwise a client would wait for ever, and INFO would call the save successful."""
    try:
        yield
    except FAILURES:
        raise
    except Exception as defect:
        _log.exception("a defect has ended a save. Report this traceback")
        raise SnapshotFailed(f"a defect of respraft: {defect!r}") from defect


def reason_of(failure: Exception) -> str:
    reason = failure.strerror if isinstance(failure, OSError) and not failure.filename else None
    return " ".join(str(reason or failure).split())


def error_of(failure: Exception) -> ReplyError:
    return ReplyError("ERR", f"the export has failed: {reason_of(failure)}")
