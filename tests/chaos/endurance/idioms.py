"""Runs the idioms of `tests/compat/idioms` in turn, beside the customers."""

from itertools import cycle

from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.compat.idioms.catalog import IDIOMS
from tests.compat.idioms.crowd import neighbours, run
from tests.compat.idioms.servers import spread_over

REST_S = 2


def run_idioms(ports, db, lock, events, over):
    """Each idiom holds `lock`. No client retries, so any error is an anomaly."""
    connect = spread_over(*ports, db=db, retry=Retry(NoBackoff(), 0))
    for idiom in cycle(IDIOMS):
        if over.wait(REST_S):
            return
        with lock, neighbours(connect):
            run(idiom, connect)
        events["idioms"] += 1
