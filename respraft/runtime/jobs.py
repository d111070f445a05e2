"""Runs the background work of a node, and starts it again when it raises an exception.

A *job* lasts: it is periodic, or waits for something. If it raises, that is a defect. It is logged, `status`
reports it, and the job starts again after a backoff. The node goes on, because the same job may raise on
every node. Only a storage error stops it: after one, the disk may not have what the node believes.

Work that ends with one request or connection is no job. It runs in `Tasks`.
"""

import asyncio
import inspect
import logging
import math
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, TypeAlias

from respraft.storage.interface import StorageFailed

TICK_S: Final = 1.0
"""The period of most jobs."""

PAUSE_S: Final = 1.0
PAUSE_S_MAX: Final = 60.0
"""The pause after an exception doubles, until the job has worked for the longer time."""

REPORTED_S: Final = 600.0
"""How long `status` reports an exception."""

Work: TypeAlias = Callable[[], Awaitable[object]]


_log: Final = logging.getLogger("respraft.server")


@dataclass(eq=False, slots=True)
class Job:
    name: str
    """That of its service."""
    pause_s: float = 0.0
    resumes_s: float = -math.inf


class Runner:
    """Has the timer and the failures of all jobs of one node."""

    def __init__(self, stop_node: Callable[[], None]) -> None:
        """`stop_node` is called while a storage error is handled."""
        self._loop = asyncio.get_running_loop()
        self._stop_node = stop_node
        self._periodic: dict[float, dict[Job, Callable[[], object]]] = {}
        self._due_s: dict[float, float] = {}  # Both are by period.
        self._timer: asyncio.TimerHandle | None = None
        self._failed_s: dict[str, float] = {}

    def failed(self) -> list[str]:
        """Return the names of the jobs that have raised an exception within `REPORTED_S`."""
        return [name for name, at_s in self._failed_s.items() if self._loop.time() - at_s < REPORTED_S]

    def attempt[T](self, job: Job, work: Callable[[], T]) -> T | None:
        """Return the result of `work`. None: it has raised an exception, or the job pauses after one."""
        if self._loop.time() >= job.resumes_s:
            try:
                return work()
            except (Exception, asyncio.CancelledError) as error:  # As in `complete`.
                self._note(job, error)
        return None

    async def complete(self, job: Job, work: Work) -> None:
        """Await `work` until it returns without an exception."""
        while True:
            try:
                await work()
                return
            except (Exception, asyncio.CancelledError) as error:  # It may have awaited a cancelled task.
                if (task := asyncio.current_task()) is not None and task.cancelling():
                    raise
                self._note(job, error)
            await asyncio.sleep(job.pause_s)

    def schedule(self, job: Job, period_s: float, work: Callable[[], object]) -> Callable[[], object]:
        """Attempt `work` in each period. Return what ends that."""
        if period_s not in self._periodic:
            self._periodic[period_s], self._due_s[period_s] = {}, self._loop.time() + period_s
            if period_s == min(self._periodic):
                self._set_timer(period_s)
        self._periodic[period_s][job] = work
        return partial(self._periodic[period_s].pop, job)

    def _set_timer(self, delay_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(delay_s, self._tick)

    def _tick(self) -> None:
        """Only the shortest period has a timer. The jobs of the others run at its nearest tick."""
        self._periodic = {period_s: jobs for period_s, jobs in self._periodic.items() if jobs}
        if not self._periodic:
            return
        now_s, shortest_s = self._loop.time(), min(self._periodic)
        self._set_timer(shortest_s)
        for period_s, jobs in list(self._periodic.items()):
            if now_s >= self._due_s[period_s] - shortest_s / 2:
                self._due_s[period_s] = now_s + period_s
                for job in list(jobs):
                    if job in jobs:  # An earlier one may have stopped the node.
                        self.attempt(job, jobs[job])

    def _note(self, job: Job, error: BaseException) -> None:
        now_s = self._failed_s[job.name] = self._loop.time()
        has_worked = now_s - job.resumes_s >= PAUSE_S_MAX
        job.pause_s = PAUSE_S if has_worked else min(2 * job.pause_s, PAUSE_S_MAX)
        job.resumes_s = now_s + job.pause_s
        if isinstance(error, StorageFailed):
            self._stop_node()
        else:
            _log.exception(
                'the background job "%s" has failed, and starts again in %g s. Report this traceback',
                job.name,
                job.pause_s,
                extra={"about": job.name},
            )


class Jobs:
    """The jobs of one service."""

    def __init__(self, runner: Runner, name: str) -> None:
        self._runner = runner
        self._name = name
        self._ends: list[Callable[[], object]] = []

    def every(self, period_s: float, work: Callable[[], object], *, at_once: bool = False) -> None:
        """Call a function in each period. Only the shortest period of all jobs wakes the node."""
        assert not inspect.iscoroutinefunction(work), "`repeat` takes those"
        self._ends.append(self._runner.schedule(job := Job(self._name), period_s, work))
        if at_once:
            self._runner.attempt(job, work)

    def repeat(self, pause_s: float, work: Work) -> None:
        """Await `work` now, and again after each pause."""
        self.run(partial(repeat, pause_s, work))

    def run(self, work: Work) -> None:
        """Await `work` once. After an exception, it must be safe to call it again."""
        self._ends.append(asyncio.create_task(self._runner.complete(Job(self._name), work)).cancel)

    async def during(self, main: Work, *others: Work) -> None:
        """Run jobs side by side, until the first one is done. Each is restarted on its own."""
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self._runner.complete(Job(self._name), each)) for each in others]
            await self._runner.complete(Job(self._name), main)
            for task in tasks:
                task.cancel()

    def cancel(self) -> None:
        while self._ends:
            self._ends.pop()()


class Tasks:
    """Work that ends with a request or a connection. An exception goes to the event loop's handler."""

    def __init__(self) -> None:
        self.running: Final[set[asyncio.Task[Any]]] = set()

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        self.running.add(task := asyncio.create_task(work))
        task.add_done_callback(self._ended)
        return task

    def cancel(self) -> None:
        for task in self.running:
            task.cancel()

    def _ended(self, task: asyncio.Task[Any]) -> None:
        self.running.discard(task)
        if not task.cancelled():
            task.result()


async def repeat(pause_s: float, work: Work) -> None:
    """Await `work` and then pause, until the task is cancelled."""
    while True:
        await work()
        await asyncio.sleep(pause_s)


async def until(holds: Callable[[], object], look_s: float) -> None:
    """Wait for a condition that has no event."""
    while not holds():  # noqa: ASYNC110
        await asyncio.sleep(look_s)


async def retry[E: Exception](
    work: Work,
    expected: tuple[type[E], ...],
    report: Callable[[E, float], None],
    pause_s: float,
    pause_s_max: float = 0.0,
) -> None:
    """Await `work` until it succeeds. `report` gets each expected error, and the pause that follows.

    The pause doubles up to `pause_s_max`.
    """
    while True:
        try:
            await work()
            return
        except expected as error:
            report(error, pause_s)
        await asyncio.sleep(pause_s)
        pause_s = max(pause_s, min(2 * pause_s, pause_s_max))
