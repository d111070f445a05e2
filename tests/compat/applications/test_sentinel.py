"""Task queues that ask Sentinel for the leader. Their workers and clients follow it to another node.

The leader dies while no task is on its way. docs/clients.md says what may happen otherwise.
"""

from collections.abc import Callable
from typing import Final, TypeAlias

import pytest
from celery import Celery
from dramatiq import Message
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results.backends.redis import RedisBackend
from huey.storage import RedisStorage

from tests.compat.applications.huey_tasks import double, huey
from tests.compat.applications.trial import MASTER, PYTHON, Trial, connect

TASKS: Final = 50

Send: TypeAlias = Callable[[int], Callable[[], int]]
"""Sends a task, and returns the function that waits for its result."""


def _celery(trial: Trial) -> Send:
    tasks = "tests.compat.applications.celery_tasks"
    trial.start(*PYTHON, "celery", "--app", tasks, "worker", environment=trial.follow_the_leader)
    app = Celery(broker=trial.sentinel_url, backend=trial.sentinel_url)
    app.conf.broker_transport_options = app.conf.result_backend_transport_options = {"master_name": MASTER}

    def send(number: int) -> Callable[[], int]:
        result = app.send_task(f"{tasks}.double", [number])
        return lambda: result.get(timeout=60)

    return send


def _dramatiq(trial: Trial) -> Send:
    trial.start(
        *PYTHON, "dramatiq", "tests.compat.applications.dramatiq_actors", environment=trial.follow_the_leader
    )
    client = connect(trial.sentinel_url)
    broker, backend = RedisBroker(client=client), RedisBackend(client=client)

    def send(number: int) -> Callable[[], int]:
        message = Message(queue_name="default", actor_name="double", args=(number,), kwargs={}, options={})
        sent = broker.enqueue(message)
        return lambda: backend.get_result(sent, block=True, timeout=60_000)

    return send


def _huey(trial: Trial) -> Send:
    consumer = ("huey.bin.huey_consumer", "tests.compat.applications.huey_tasks.huey")
    trial.start(*PYTHON, *consumer, environment=trial.follow_the_leader)
    huey.storage = RedisStorage(connection_pool=connect(trial.sentinel_url).connection_pool)

    def send(number: int) -> Callable[[], int]:
        result = double(number)
        return lambda: result.get(blocking=True, timeout=60)

    return send


@pytest.mark.parametrize("begin", [_celery, _dramatiq, _huey])
def test_workers_and_clients_follow_the_leader(trial: Trial, begin: Callable[[Trial], Send]) -> None:
    send = begin(trial)

    def work(first: int) -> None:
        numbers = range(first, first + TASKS)
        results = [send(number) for number in numbers]
        assert [result() for result in results] == [2 * number for number in numbers]

    work(0)
    trial.kill_leader()
    work(TASKS)
    assert sorted(trial.notes(), key=int) == [str(number) for number in range(2 * TASKS)]
