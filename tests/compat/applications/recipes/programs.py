"""The producers and workers in Python. The argument names a function, and `recipe` is on the path."""

import itertools
import logging
import os
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import recipe

from tests.compat.applications.trial import note

FORMAT: Final = "PROBLEM %(asctime)s %(message)s"


def produce(interval_s: float, *producers: Callable[[str], object]) -> None:
    """Call each function with new jobs, on a thread of its own."""

    def run(producer: int, add: Callable[[str], object]) -> None:
        for number in itertools.count():
            if Path(os.environ["APPLICATION_STOP"]).exists():
                break
            job = f"{producer}-{number}"
            while not succeeds(add, job):
                time.sleep(0.5)
            note(f"added {job}")
            time.sleep(interval_s)
        note(f"stopped {producer}")

    for each in enumerate(producers):
        threading.Thread(target=run, args=each).start()
    threading.Event().wait()


def succeeds(function: Callable[..., object], *args: object) -> bool:
    try:
        function(*args)
    except Exception as error:
        logging.getLogger("producer").error("%r", error)
        return False
    return True


def celery_worker() -> None:
    recipe.app.task(name="note")(note)
    recipe.app.conf.worker_log_format = FORMAT
    recipe.app.worker_main(["--quiet", "worker", "--concurrency", "2"])


def celery_producers() -> None:
    """The second one waits for each result, which it gets as a subscriber."""
    produce(
        0.2,
        lambda job: recipe.app.send_task("note", [f"ran {job}"], ignore_result=True),
        lambda job: succeeds(recipe.app.send_task("note", [f"ran {job}"]).get, 60),
    )


def rq_worker() -> None:
    from rq import Worker

    Worker([recipe.queue], connection=recipe.connection).work(logging_level="WARNING")


def rq_producers() -> None:
    produce(0.6, *[lambda job: recipe.queue.enqueue(note, f"ran {job}")] * 2)


def counters() -> None:
    produce(0.02, *[lambda _job: note(f"ran {recipe.connection.incr('counter')}")] * 2)


if __name__ == "__main__":
    logging.basicConfig(format=FORMAT)
    logging.getLogger("py.warnings").disabled = True  # Celery logs deprecations.
    globals()[sys.argv[1]]()
