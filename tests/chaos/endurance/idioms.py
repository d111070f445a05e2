"""Runs the idioms of `tests/compat/idioms` in turn, beside the customers.

Through a failover, a proxy delivers each message once, but the number of subscribers can be off. So an idiom
that relies on that number is repeated if it fails during a fault, or while a proxy changes its node. It must
pass at any other time. The other idioms, and the jobs of `unsharded.py`, check messages through all faults.
"""

import math
import threading
import time
from contextlib import contextmanager
from itertools import cycle

from redis.backoff import NoBackoff
from redis.exceptions import ResponseError
from redis.retry import Retry

from respraft.keyspace.deletions import CHUNK_DELETIONS, CHUNKS_MAX
from tests.compat.idioms.catalog import IDIOMS
from tests.compat.idioms.crowd import TAG, neighbours, run
from tests.compat.idioms.messages import COUNTING
from tests.compat.idioms.servers import spread_over

REST_S = 2
WARMING_ROUNDS = 10
NOTICED_S = 2
"""After this time, a proxy has left a node that has failed, and a node that is back knows its clients."""


class Idioms:
    """No client retries, so any error is an anomaly."""

    def __init__(self, ports, events, *, db=0, proxies=()):
        self.lock = threading.Lock()
        """Each idiom holds it."""
        self._events, self._proxies = events, proxies
        self._calm_from_s = 0.0
        self._connect = spread_over(*ports, db=db, retry=Retry(NoBackoff(), 0))

    @contextmanager
    def fault(self):
        """Meanwhile, a node is down or hangs."""
        self._calm_from_s = math.inf
        yield
        self._calm_from_s = time.monotonic() + NOTICED_S

    def warm_up(self):
        """Fill the record of deleted keys and the caches of scripts. Until then, they look like leaks."""
        with self._connect(0) as client:
            for chunk in range(CHUNKS_MAX):
                keys = dict.fromkeys([f"{TAG}:{chunk}:{serial}" for serial in range(CHUNK_DELETIONS)], 1)
                client.pipeline(transaction=False).mset(keys).delete(*keys).execute()
        for idiom in IDIOMS * WARMING_ROUNDS:
            self._run(idiom)

    def work(self, over):
        for idiom in cycle(IDIOMS):
            if over.wait(REST_S):
                return
            self._run(idiom)
            self._events["idioms"] += 1

    def _run(self, idiom):
        with self.lock, neighbours(self._connect):
            while True:
                start_s, changes = time.monotonic(), self._changes()
                try:
                    return run(idiom, self._connect)
                except AssertionError, ResponseError:
                    time.sleep(NOTICED_S)
                    was_calm = self._calm_from_s <= start_s and self._changes() == changes
                    if was_calm or idiom not in COUNTING or not self._proxies:
                        raise
                self._events["idioms repeated for a count of subscribers"] += 1

    def _changes(self):
        return sum(proxy.log().count("using the node at") for proxy in self._proxies)
