"""Count, take locks and run jobs with redis-py, until the file STOP exists. `node/resharding.js` is alike."""

import itertools
import os
import sys
import time
from pathlib import Path
from urllib.parse import urlsplit

import redis

from tests.compat.applications.trial import note

KEYS = 40

_nodes = [redis.cluster.ClusterNode(url.hostname, url.port) for url in map(urlsplit, sys.argv[1:])]
_client = redis.RedisCluster(startup_nodes=_nodes, decode_responses=True, dynamic_startup_nodes=False)
_numbers = itertools.count(1)


def send(*words):
    while True:
        try:
            return _client.execute_command(*words)
        except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
            note(f"error {error!r}")
            time.sleep(0.05)


def once(*words):
    return send("RAFT.ONCE", "python", next(_numbers), *words)


def work(step):
    place = step % KEYS
    note(f"count {place} {once('INCR', f'work:count:{place}')}")
    if once("SET", f"work:lock:{place}", "python", "NX", "PX", 600_000):
        note(f"token {place} {send('RAFT.REVISION', f'work:lock:{place}')}")
        assert once("DEL", f"work:lock:{place}") == 1
    once("LPUSH", f"work:jobs:{place}", f"python-{step}")
    note(f"queued {place} python-{step}")
    if job := once("RPOP", f"work:jobs:{place * 7 % KEYS}"):
        note(f"done {place * 7 % KEYS} {job}")


if __name__ == "__main__":
    for each in itertools.takewhile(lambda _: not Path(os.environ["STOP"]).exists(), itertools.count()):
        work(each)
        time.sleep(0.005)
