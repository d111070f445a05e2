"""Celery: tasks with results, and chords, which run a last task when all others are done."""

from celery import Celery, chord
from celery.result import AsyncResult

from tests.compat.applications.trial import PYTHON, Trial

MODULE = "tests.compat.applications.celery_tasks"
TASKS = 100


def test_tasks_run_once_and_chords_end_with_one_total(trial: Trial) -> None:
    trial.start(*PYTHON, "celery", "--app", MODULE, "worker", "--concurrency", "2", "--loglevel", "INFO")
    app = Celery(broker=trial.url, backend=trial.url)

    def begin(first: int) -> AsyncResult:
        tasks = [app.signature(f"{MODULE}.double", [number]) for number in range(first, first + TASKS)]
        return chord(tasks, app=app)(app.signature(f"{MODULE}.total"))

    before = begin(0)
    trial.wait_for_notes(10)
    trial.kill_leader()
    after = begin(TASKS)
    doubles = [2 * number for number in range(2 * TASKS)]
    assert before.get(timeout=60) + after.get(timeout=60) == sum(doubles)
    assert before.parent.get(timeout=60) + after.parent.get(timeout=60) == doubles
    assert sorted(trial.notes()) == sorted([*map(str, range(2 * TASKS)), "total", "total"])
