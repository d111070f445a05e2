"""The Celery load of `queues.py`: `python -m benchmarks.celery_jobs PORT WORKER_PORT SECONDS`.

It prints jobs a second. Its caller then ends its process group.
"""

import itertools
import multiprocessing
import sys
import time
import warnings
from typing import Final

from celery import Celery
from celery.exceptions import SecurityWarning

from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK

WORKERS: Final = 4
"""Each has the default pool with one process. There are as many producers."""
UNFINISHED_MAX: Final = 500
START_S_MAX: Final = 60


def jobs_a_second(port: int, worker_port: int, seconds: float) -> float:
    """Start producers and workers, and count when each worker is at work."""
    context = multiprocessing.get_context("fork")
    room, completed = context.Semaphore(UNFINISHED_MAX), context.RawArray("q", WORKERS)
    warnings.simplefilter("ignore", SecurityWarning)  # Each worker of root would print one.
    app = Celery("jobs")
    app.conf.broker_write_url = f"redis://{LOOPBACK}:{port}"
    app.conf.broker_read_url = f"redis://{LOOPBACK}:{worker_port}"

    def produce(_number: int) -> None:
        for job in itertools.count():
            room.acquire()
            app.send_task("mail", (f"customer-{job}@example.com", "welcome"))

    def work(number: int) -> None:
        def mail(_to: str, _template: str) -> None:
            completed[number] += 1
            room.release()

        app.task(name="mail")(mail)
        app.Worker(hostname=f"{number}@localhost", concurrency=1, quiet=True, without_mingle=True).start()

    processes = [context.Process(target=each, args=(n,)) for each in (produce, work) for n in range(WORKERS)]
    for process in processes:
        process.start()
    eventually(lambda: all(completed), START_S_MAX, what="a job of each worker")
    before, start_s = sum(completed), time.perf_counter()
    time.sleep(seconds)
    assert all(process.is_alive() for process in processes), "a producer or a worker has failed"
    return float(sum(completed) - before) / (time.perf_counter() - start_s)


if __name__ == "__main__":
    print(jobs_a_second(int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3])), flush=True)
