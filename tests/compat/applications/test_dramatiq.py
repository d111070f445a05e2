"""Dramatiq: messages with results. Its queues are Lua scripts."""

from collections.abc import Iterator

import pytest
import redis
from dramatiq import Message
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results.backends.redis import RedisBackend

from tests.compat.applications.trial import PYTHON, Trial

MODULE = "tests.compat.applications.dramatiq_actors"
MESSAGES = 200
DELAYED = 9000


@pytest.fixture
def client(trial: Trial) -> Iterator[redis.Redis]:
    with redis.Redis.from_url(trial.url) as connected:
        yield connected


def test_each_message_is_processed_once_and_has_its_result(trial: Trial, client: redis.Redis) -> None:
    trial.start(*PYTHON, "dramatiq", MODULE, "--processes", "2", "--threads", "4")
    broker, backend = RedisBroker(client=client), RedisBackend(client=client)

    def send(number: int) -> Message[int]:
        message = Message(queue_name="default", actor_name="double", args=(number,), kwargs={}, options={})
        return broker.enqueue(message)

    messages = [send(number) for number in range(MESSAGES // 2)]
    trial.wait_for_notes(10)
    trial.kill_leader()
    messages += [send(number) for number in range(MESSAGES // 2, MESSAGES)]
    results = [backend.get_result(message, block=True, timeout=60_000) for message in messages]
    assert results == [2 * number for number in range(MESSAGES)]
    assert sorted(trial.notes(), key=int) == [str(number) for number in range(MESSAGES)]


def test_a_delayed_message_runs_although_thousands_wait(trial: Trial, client: redis.Redis) -> None:
    """A worker fetches as many of them as one script can return."""
    broker = RedisBroker(client=client)
    for number in range(DELAYED):
        message = Message(queue_name="default", actor_name="double", args=(number,), kwargs={}, options={})
        broker.enqueue(message, delay=1 if number == 0 else 3_600_000)
    trial.start(*PYTHON, "dramatiq", MODULE, "--processes", "1")
    trial.wait_for_notes(1)
    assert trial.notes() == ["0"]
