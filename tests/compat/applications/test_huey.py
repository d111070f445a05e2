"""Huey: tasks with results, some of them after a delay."""

from huey.storage import RedisStorage

from tests.compat.applications.huey_tasks import double, huey
from tests.compat.applications.trial import PYTHON, Trial

TASKS = 200


def test_each_task_runs_once_and_has_its_result(trial: Trial) -> None:
    trial.start(
        *PYTHON, "huey.bin.huey_consumer", "tests.compat.applications.huey_tasks.huey", "--workers", "4"
    )
    huey.storage = RedisStorage(url=trial.url)
    results = [double(number) for number in range(TASKS // 2)]
    trial.wait_for_notes(10)
    trial.kill_leader()
    results += [double.schedule((number,), delay=1) for number in range(TASKS // 2, TASKS)]
    doubles = [result.get(blocking=True, timeout=60) for result in results]
    assert doubles == [2 * number for number in range(TASKS)]
    assert sorted(trial.notes(), key=int) == [str(number) for number in range(TASKS)]
