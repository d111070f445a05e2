"""The runner of background work, in simulated time."""

import asyncio
import selectors
from functools import wraps

import pytest

from respraft.runtime.jobs import REPORTED_S, Jobs, Runner, Tasks, retry
from respraft.storage.interface import StorageFailed


class InstantLoop(asyncio.SelectorEventLoop):
    """Its clock jumps to the next timer."""

    def __init__(self):
        self.now_s, self.wakes = 0.0, 0
        selector = selectors.DefaultSelector()
        selector.select = self._sleep
        super().__init__(selector)

    def _sleep(self, seconds):
        self.now_s += seconds
        self.wakes += seconds > 0
        return []

    def time(self):
        return self.now_s


def instantly(test):
    @wraps(test)
    def run(**fixtures):
        with asyncio.Runner(loop_factory=InstantLoop) as runner:
            runner.run(test(**fixtures))

    return run


class Work:
    def __init__(self, error=None):
        self.error, self.times = error, []

    def call(self):
        self.times.append(asyncio.get_running_loop().time())
        if self.error:
            raise self.error

    async def wait(self):
        self.call()

    @property
    def gaps(self):
        return [later - self.times[place] for place, later in enumerate(self.times[1:])]


KINDS = {
    "every": lambda jobs, work: jobs.every(0.5, work.call),
    "repeat": lambda jobs, work: jobs.repeat(0.5, work.wait),
    "run": lambda jobs, work: jobs.run(work.wait),
    "during": lambda jobs, work: jobs.run(lambda: jobs.during(asyncio.Event().wait, work.wait)),
}


@pytest.mark.parametrize("kind", KINDS)
@instantly
async def test_a_job_that_raises_is_logged_and_restarted_with_a_backoff(kind, caplog):
    runner, work, other = Runner(pytest.fail), Work(KeyError("lost")), Work()
    KINDS[kind](Jobs(runner, "sweeper"), work)
    Jobs(runner, "bystander").every(0.5, other.call)
    await asyncio.sleep(200)
    assert work.gaps == [1, 2, 4, 8, 16, 32, 60, 60]
    assert set(other.gaps) == {0.5}
    assert runner.failed() == ["sweeper"]
    assert len(caplog.records) == len(work.times)
    assert 'job "sweeper" has failed, and starts again in 1 s' in caplog.text
    assert "KeyError: 'lost'" in caplog.text
    work.error = None
    await asyncio.sleep(REPORTED_S)
    assert runner.failed() == []


@pytest.mark.parametrize("kind", KINDS)
@instantly
async def test_a_job_that_takes_the_result_of_a_cancelled_task_has_failed(kind):
    runner, work, other = Runner(pytest.fail), Work(asyncio.CancelledError()), Work()
    KINDS[kind](Jobs(runner, "sweeper"), work)
    Jobs(runner, "bystander").every(0.5, other.call)
    await asyncio.sleep(10)
    assert (work.gaps, set(other.gaps), runner.failed()) == ([1, 2, 4], {0.5}, ["sweeper"])


@pytest.mark.parametrize("kind", ["every", "repeat"])
@instantly
async def test_the_backoff_begins_anew_when_the_job_has_worked(kind):
    work = Work(KeyError())
    KINDS[kind](Jobs(Runner(pytest.fail), "sweeper"), work)
    await asyncio.sleep(200)
    work.error = None
    await asyncio.sleep(200)
    work.error, work.times = KeyError(), []
    await asyncio.sleep(5)
    assert work.gaps == [1, 2]


@pytest.mark.parametrize("kind", KINDS)
@instantly
async def test_a_storage_error_stops_the_node(kind):
    work = Work(StorageFailed("the disk is gone"))
    jobs = Jobs(Runner(lambda: jobs.cancel()), "sweeper")  # noqa: PLW0108
    KINDS[kind](jobs, work)
    await asyncio.sleep(100)
    assert len(work.times) == 1


@instantly
async def test_a_job_survives_a_cancellation_that_was_not_meant_for_it():
    runner, work = Runner(pytest.fail), Work(asyncio.CancelledError())
    Jobs(runner, "sweeper").run(work.wait)
    await asyncio.sleep(5)
    assert (work.gaps, runner.failed()) == ([1, 2], ["sweeper"])


@instantly
async def test_jobs_of_one_period_share_their_wakes_and_cancelled_ones_cause_none():
    runner, loop, work = Runner(pytest.fail), asyncio.get_running_loop(), Work()
    jobs = Jobs(runner, "sweeper")
    for _ in range(4):
        jobs.every(1, work.call)
        await asyncio.sleep(0.125)
    loop.wakes = 0
    await asyncio.sleep(10)
    assert (len(work.times), loop.wakes) == (40, 10 + 1)
    jobs.repeat(1, work.wait)
    jobs.cancel()
    await asyncio.sleep(1)
    loop.wakes = 0
    await asyncio.sleep(10)
    assert (len(work.times), loop.wakes, runner.failed()) == (40, 1, [])


@instantly
async def test_only_the_shortest_period_wakes_the_node_and_the_others_go_on_without_it():
    runner, loop, slow, fast = Runner(pytest.fail), asyncio.get_running_loop(), Work(), Work()
    Jobs(runner, "slow").every(1, slow.call)
    await asyncio.sleep(0.0625)
    (jobs := Jobs(runner, "fast")).every(0.25, fast.call)
    loop.wakes = 0
    await asyncio.sleep(10.125)
    assert (len(fast.times), slow.gaps, loop.wakes) == (40, [1] * 9, 40 + 1)
    jobs.cancel()
    await asyncio.sleep(2)
    loop.wakes, slow.times = 0, []
    await asyncio.sleep(10)
    assert (slow.gaps, loop.wakes) == ([1] * 9, 10 + 1)


@instantly
async def test_a_retry_backs_off_and_lets_unexpected_errors_through():
    work, pauses = Work(OSError()), []
    asyncio.get_running_loop().call_later(10, setattr, work, "error", KeyError())
    with pytest.raises(KeyError):
        await retry(work.wait, (OSError,), lambda _error, pause_s: pauses.append(pause_s), 1, 5)
    assert pauses == work.gaps == [1, 2, 4, 5]


@instantly
async def test_the_exception_of_a_request_is_logged_at_once(caplog):
    tasks = Tasks()
    kept = tasks.spawn(Work(KeyError("lost")).wait())
    await asyncio.sleep(1)
    assert kept not in tasks.running
    assert "KeyError: 'lost'" in caplog.text
