"""Runs the idioms of `tests/compat/idioms` in turn, beside the customers."""

from itertools import cycle

from redis.backoff import NoBackoff
from redis.retry import Retry

from respraft.keyspace.deletions import CHUNK_DELETIONS, CHUNKS_MAX
from tests.compat.idioms.catalog import IDIOMS
from tests.compat.idioms.crowd import TAG, neighbours, run
from tests.compat.idioms.servers import spread_over

REST_S = 2


def fill_deletions(client):
    """Delete as many keys as a node remembers. Otherwise that record grows during the whole run."""
    for chunk in range(CHUNKS_MAX):
        keys = dict.fromkeys([f"{TAG}:{chunk}:{serial}" for serial in range(CHUNK_DELETIONS)], 1)
        client.pipeline(transaction=False).mset(keys).delete(*keys).execute()


def run_idioms(ports, db, lock, events, over):
    """Each idiom holds `lock`. No client retries, so any error is an anomaly."""
    connect = spread_over(*ports, db=db, retry=Retry(NoBackoff(), 0))
    for idiom in cycle(IDIOMS):
        if over.wait(REST_S):
            return
        with lock, neighbours(connect):
            run(idiom, connect)
        events["idioms"] += 1
