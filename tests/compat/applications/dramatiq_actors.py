"""The actor of Dramatiq. Its workers import this module."""

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends.redis import RedisBackend

from tests.compat.applications.trial import connect, note, url_of_process

client = connect(url_of_process())
broker = RedisBroker(client=client)
broker.add_middleware(Results(backend=RedisBackend(client=client)))
dramatiq.set_broker(broker)


@dramatiq.actor(store_results=True)
def double(number: int) -> int:
    note(number)
    return 2 * number
