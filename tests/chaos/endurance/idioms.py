"""Runs the idioms of `tests/compat/idioms` in turn, beside the customers."""

import threading
from itertools import cycle

from redis.backoff import NoBackoff
from redis.retry import Retry

from respraft.keyspace.deletions import CHUNK_DELETIONS, CHUNKS_MAX
from tests.compat.idioms.catalog import IDIOMS
from tests.compat.idioms.crowd import TAG, neighbours, run
from tests.compat.idioms.servers import spread_over

REST_S = 2
WARMING_ROUNDS = 10


class Idioms:
    """No client retries, so any error is an anomaly."""

    def __init__(self, ports, db=0):
        self.lock = threading.Lock()
        """Each idiom holds it."""
        self._connect = spread_over(*ports, db=db, retry=Retry(NoBackoff(), 0))

    def warm_up(self):
        """Fill the record of deleted keys and the caches of scripts. Until then, they look like leaks."""
        with self._connect(0) as client:
            for chunk in range(CHUNKS_MAX):
                keys = dict.fromkeys([f"{TAG}:{chunk}:{serial}" for serial in range(CHUNK_DELETIONS)], 1)
                client.pipeline(transaction=False).mset(keys).delete(*keys).execute()
        for idiom in IDIOMS * WARMING_ROUNDS:
            self._run(idiom)

    def work(self, events, over):
        for idiom in cycle(IDIOMS):
            if over.wait(REST_S):
                return
            self._run(idiom)
            events["idioms"] += 1

    def _run(self, idiom):
        with self.lock, neighbours(self._connect):
            run(idiom, self._connect)
