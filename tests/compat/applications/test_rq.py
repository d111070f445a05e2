"""RQ: jobs with results, which one of several workers runs."""

from redis import Redis
from rq import Queue
from rq.job import Job

from tests.compat.applications.trial import PYTHON, Trial
from tests.integration.eventually import eventually

JOBS = 60


def test_each_job_runs_once_and_has_its_result(trial: Trial) -> None:
    for _ in range(2):
        trial.start(*PYTHON, "rq.cli", "worker", "--url", trial.url)
    with Redis.from_url(trial.url) as client:
        queue = Queue(connection=client)

        def enqueue(first: int) -> list[Job]:
            numbers = range(first, first + JOBS // 2)
            return [queue.enqueue("tests.compat.applications.rq_jobs.double", number) for number in numbers]

        jobs = enqueue(0)
        trial.wait_for_notes(5)
        trial.kill_leader()
        jobs += enqueue(JOBS // 2)
        eventually(lambda: len(queue.finished_job_registry) == JOBS, what="all jobs finished")
        assert [job.return_value() for job in jobs] == [2 * number for number in range(JOBS)]
    assert sorted(trial.notes(), key=int) == [str(number) for number in range(JOBS)]
