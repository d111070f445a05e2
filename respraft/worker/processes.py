"""Runs long commands in child processes, so that the node keeps answering.

Each task has one, and a thread of the node that talks to it.

    event loop        the store's thread    the task's thread                   worker
    start ----------> checkpoint ---------> start the worker, send the job ---> run it (`job.py`)
    state is DONE <------------------------ receive the result <--------------- save the changes
    install --------> ingest the changes
    close                                   kill the worker, delete the files

Tasks that begin between the same two changes of the store share one checkpoint. So waiting reads have no
thread, no process and no files of their own, and they cannot keep the store's thread busy. But each one keeps
its buffered changes in memory, so their number is limited.
"""

import contextlib
import itertools
import logging
import os
import shutil
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from pathlib import Path
from typing import Any, Final

from respraft.config.memory import resident_bytes
from respraft.storage.files import File
from respraft.storage.interface import StorageFailed
from respraft.storage.pacing import hurry_until
from respraft.storage.state_batches import Step
from respraft.storage.state_interface import StateStore
from respraft.storage.state_thread import ThreadedStateStore
from respraft.watchdog.process import SAMPLE_S, Sample, busy_s, sample_of_process
from respraft.worker.channel import Channel
from respraft.worker.fork_server import EXPORT, READ, WRITE, Settings
from respraft.worker.interface import Refused, Task, TaskState, Workers
from respraft.worker.job import Failed, Finished, Request, send_request
from respraft.worker.launcher import Launcher, Worker

READS_MAX: Final = 2
"""Long reads that run at the same time. Each one takes a processor, and memory."""

WAITING_MAX: Final = 1024
WAITING_SHARE: Final = 4
"""A further read ends as OUT_OF_MEMORY if so many reads wait, or if the node has grown by this part of its
memory while they did."""

BLOCK_CACHE_SHARE: Final = 16
BLOCK_CACHE_BYTES_MAX: Final = 256 << 20
"""A worker's block cache may grow to this part of the node's memory, and to this size."""

_log: Final = logging.getLogger("respraft.worker")


class _Checkpoint:
    """A copy of a store's files, with the number of tasks that need it."""

    def __init__(self, store: ThreadedStateStore, directory: Path) -> None:
        self.store: Final = store
        self.changes: Final = store.changes
        self.directory: Final = directory
        self.path: Final = directory / File.STATES
        self.table_file: Final = directory / "changes.sst"
        self.users = 0
        self.made: Future[None]
        try:
            directory.parent.mkdir(mode=0o700, exist_ok=True)
            directory.mkdir(mode=0o700)
        except OSError as error:
            self.made = Future()
            self.made.set_exception(error)
        else:
            self.made = store.begin_checkpoint(self.path)

    def is_copy_of(self, store: StateStore) -> bool:
        has_failed = self.made.done() and self.made.exception() is not None
        return store is self.store and self.store.changes == self.changes and not has_failed

    def remove(self) -> None:
        wait([self.made])
        shutil.rmtree(self.directory, ignore_errors=True)  # The next start removes what is left.


class ProcessWorkers(Workers):
    """One thread uses it and its tasks. The stores are `ThreadedStateStore`s of RocksDB."""

    def __init__(self, data_dir: Path, memory_bytes: int, prepare: Callable[[], None]) -> None:
        """Fork the fork server. Call this before the process has a second thread, or an open database.

        Args:
            data_dir: Is not touched before the first task.
            memory_bytes: The limit for this process and its workers together.
            prepare: Loads what all jobs need. It runs once, in the fork server, and can be pickled.

        Raises:
            OSError: No process can be started.
        """
        self._directory = data_dir.absolute() / File.WORKERS
        self._block_cache_bytes = min(memory_bytes // BLOCK_CACHE_SHARE, BLOCK_CACHE_BYTES_MAX)
        self._launcher = Launcher(Settings(os.getpid(), memory_bytes, prepare))
        self._writes = ThreadPoolExecutor(1, thread_name_prefix="respraft-long-write")
        self._reads = ThreadPoolExecutor(READS_MAX, thread_name_prefix="respraft-long-read")
        self._remover = ThreadPoolExecutor(1, thread_name_prefix="respraft-remove")
        self._numbers = itertools.count(1)
        self._shared: _Checkpoint | None = None  # The newest checkpoint for reads, while it has users.
        self._tasks: set[_ProcessTask[Any]] = set()
        self._memory_bytes = memory_bytes
        self._read_count = 0  # Among the tasks.
        self._unqueued_bytes = 0  # The size of this process when no read had to wait.

    def start_write[Result](self, store: StateStore, job: Callable[[StateStore], Result]) -> Task[Result]:
        checkpoint = self._new_checkpoint(store)
        hurry_until(checkpoint.made)
        request = Request(job, checkpoint.path, self._block_cache_bytes, checkpoint.table_file)
        return self._start(self._writes, checkpoint, request, None)

    def start_read[Result](
        self, store: StateStore, job: Callable[[StateStore], Result], buffered: Callable[[], Step]
    ) -> Task[Result]:
        waiting, resident = self._read_count - READS_MAX, resident_bytes()
        if waiting <= 0:
            self._unqueued_bytes = resident
        if waiting >= WAITING_MAX or resident - self._unqueued_bytes > self._memory_bytes // WAITING_SHARE:
            return Refused()
        self._read_count += 1
        if self._shared is None or not self._shared.is_copy_of(store):
            self._shared = self._new_checkpoint(store)
        request = Request(job, self._shared.path, self._block_cache_bytes, None)
        return self._start(self._reads, self._shared, request, buffered)

    def new_call(self) -> Call:
        """Return a worker for an export. The caller brings the thread and the checkpoint."""
        return Call(self._launcher, EXPORT)

    def cpu_s(self) -> tuple[float, float]:
        return self._launcher.cpu_s()

    def close(self) -> None:
        """Close all tasks, and wait until no process and no file is left. It may be called again."""
        for task in list(self._tasks):
            task.close()
        for threads in (self._writes, self._reads, self._remover):
            threads.shutdown()
        self._launcher.close()

    def _new_checkpoint(self, store: StateStore) -> _Checkpoint:
        assert isinstance(store, ThreadedStateStore), "a checkpoint must wait behind earlier writes"
        return _Checkpoint(store, self._directory / str(next(self._numbers)))

    def _start(
        self,
        threads: ThreadPoolExecutor,
        checkpoint: _Checkpoint,
        request: Request,
        buffered: Callable[[], Step] | None,
    ) -> Task[Any]:
        task: _ProcessTask[Any] = _ProcessTask(self._launcher, checkpoint, request, buffered, self._closed)
        task.running = threads.submit(task.run)
        checkpoint.users += 1
        self._tasks.add(task)
        return task

    def _closed(self, task: _ProcessTask[Any]) -> None:
        self._tasks.remove(task)
        self._read_count -= not task.is_write
        checkpoint = task.checkpoint
        checkpoint.users -= 1
        if not task.running.cancel():  # A worker may use the files until it has ended.
            self._remover.submit(wait, [task.running])
        if not checkpoint.users:
            self._remover.submit(checkpoint.remove)
            if self._shared is checkpoint:
                self._shared = None


class Call:
    """One request to a worker of its own."""

    def __init__(self, launcher: Launcher, kind: bytes) -> None:
        self.pid = 0
        """Of the worker, once it has told it."""
        self._launcher = launcher
        self._kind = kind
        self._lock = threading.Lock()  # For the next two.
        self._killed = ""
        self._worker: Worker | None = None

    def run(
        self,
        request: Request,
        buffered: Step | None = None,
        started: Callable[[], None] = lambda: None,
        finished: Callable[[Finished], None] = lambda _outcome: None,
    ) -> Finished | Failed:
        """Block until the worker has ended, which takes a while after `finished`. Raises OSError."""
        worker = self._launcher.start(self._kind)
        outcome: Finished | Failed | None = None
        try:
            with self._lock:
                self._worker = worker
                if self._killed:
                    worker.kill()
            started()
            channel = Channel(worker.connection, shares_gil=True)
            with contextlib.suppress(ConnectionError, EOFError):
                self.pid = channel.receive()
                send_request(channel, request, buffered)
                outcome = channel.receive()
            if isinstance(outcome, Finished):
                finished(outcome)
                return outcome
        finally:
            worker.kill()
            ending = worker.wait()
            with self._lock:
                self._worker = None
                worker.close()
        if outcome is not None:
            return Failed(f"has failed: {outcome.reason.rstrip()}", outcome.out_of_memory)
        if ending is None:
            return Failed("was ended, because the node would exceed node.memory_bytes", out_of_memory=True)
        return Failed(self._killed or ending, out_of_memory=False)

    def kill(self, reason: str = "was ended") -> None:
        """Let `run` fail soon. Any thread may call it."""
        with self._lock:
            self._killed = reason
            if self._worker is not None:
                self._worker.kill()


class _ProcessTask[Result]:
    running: Future[None]
    """Done when `run` has returned."""

    def __init__(
        self,
        launcher: Launcher,
        checkpoint: _Checkpoint,
        request: Request,
        buffered: Callable[[], Step] | None,
        closed: Callable[[_ProcessTask[Any]], None],
    ) -> None:
        self.state = TaskState.PREPARING
        self.is_write: Final = request.table_file is not None
        self.checkpoint: Final = checkpoint
        self._call = Call(launcher, WRITE if self.is_write else READ)
        self._input: tuple[Request, Callable[[], Step] | None] | None = request, buffered
        self._closed = closed
        self._is_closed = False
        self._finished: Finished | None = None
        self._sample, self._sampled_s, self._busy_s = Sample(None), time.monotonic(), 0.0

    @property
    def busy_ms(self) -> float:
        if self._call.pid and time.monotonic() - self._sampled_s >= SAMPLE_S:
            with contextlib.suppress(OSError):  # The worker has ended.
                last, self._sample = self._sample, sample_of_process(self._call.pid)
                self._busy_s += busy_s(last, self._sample)
            self._sampled_s = time.monotonic()
        return 1000 * self._busy_s

    def result(self) -> Result:
        assert self._finished is not None, "the state is DONE"
        result: Result = self._finished.result
        return result

    def install(self) -> None:
        assert self._finished is not None, "the state is DONE"
        store = self.checkpoint.store
        if self._finished.has_table_file:
            store.ingest(self.checkpoint.table_file, self._finished.cleared, self._finished.samples)

    def close(self) -> None:
        if self._is_closed:
            return
        self._is_closed = True
        self._input = None
        self._call.kill()
        self._closed(self)

    # -- On the task's thread ------------------------------------------------------------------------

    def run(self) -> None:
        try:
            self._run()
        except (OSError, StorageFailed) as error:
            self._fail(TaskState.DIED, f"could not be started: {error}")
        except Exception:
            _log.exception("the node could not talk to the worker of a long command")
            self.state = TaskState.DIED

    def _run(self) -> None:
        self.checkpoint.made.result()
        taken, self._input = self._input, None
        if taken is None:
            return
        request, buffered = taken
        step = None if buffered is None else buffered()
        outcome = self._call.run(request, step, self._start, self._finish)
        if isinstance(outcome, Failed):
            self._fail(TaskState.OUT_OF_MEMORY if outcome.out_of_memory else TaskState.DIED, outcome.reason)

    def _start(self) -> None:
        self.state = TaskState.RUNNING

    def _finish(self, outcome: Finished) -> None:
        self._finished, self.state = outcome, TaskState.DONE

    def _fail(self, state: TaskState, what: str) -> None:
        if not self._is_closed:
            _log.warning("the worker of a long command %s", what)
        self.state = state
