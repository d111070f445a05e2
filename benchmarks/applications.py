"""What applications send: single commands on collections, scripts, millions of keys, and jobs of BullMQ.

A scene is the data and the settings that some rows need. redis-benchmark ends at an error, but it ignores
other replies: a SET NX that is refused and a GET that misses are fast, and would count. So each run is
checked by what it has done to the server.
"""

import hashlib
import json
import random
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

import redis

from benchmarks.load import Volume, measure, write_commands, write_keys
from benchmarks.machine import QUIET_TIMEOUT_S
from benchmarks.peers import Peer
from benchmarks.watched import QUEUE
from benchmarks.workload import BULLMQ, IDLE, KEYS, VALUE_BYTES, WATCHED, Endpoint, Measurement, Workload
from respraft.cli.inspection.bench import LoadFailed
from tests.integration.cluster import Settings
from tests.integration.eventually import eventually

MANY_KEYS: Final = 2_000_000

EXPIRING: Final = 10_000
"""Locks that expire in a second. That is about the rate at which 50 clients take them."""
WITHOUT_EXPIRY: Final = "without expiry"
WITH_EXPIRY: Final = f"while {EXPIRING:,} locks a second expire"

DONE_SHARE: Final = 0.99
"""At least this part of a run's requests must have had their effect. Two locks can draw the same name."""

LIMITER: Final = """
local used = redis.call('INCR', KEYS[1])
redis.call('PEXPIRE', KEYS[1], ARGV[2], 'NX')
return {used <= tonumber(ARGV[1]) and 1 or 0, redis.call('PTTL', KEYS[1])}
"""
"""A rate limiter with a fixed window. It returns whether the request may pass, and when the window ends."""

JOB: Final = """
local counter, waiting, active, completed, events = unpack(KEYS)
local job = cjson.decode(ARGV[1])
job.id = redis.call('INCR', counter)
redis.call('HSET', 'job:' .. job.id, 'data', cjson.encode(job), 'state', 'waiting')
redis.call('LPUSH', waiting, job.id)
local id = redis.call('RPOPLPUSH', waiting, active)
local taken = cjson.decode(redis.call('HGET', 'job:' .. id, 'data'))
redis.call('HSET', 'job:' .. id, 'state', 'completed', 'result', cjson.encode({sent = taken.to}))
redis.call('LREM', active, 1, id)
redis.call('ZADD', completed, id, id)
redis.call('XADD', events, 'MAXLEN', '~', 1000, '*', 'event', 'completed', 'job', id)
return id
"""
"""The life of a job in a queue: it is added, taken and completed."""

_RANDOM: Final = "__rand_int__"
"""redis-benchmark replaces each with a number of its own below `Workload.keys`, in 12 digits."""
_VALUE: Final = _RANDOM + random.Random(7).randbytes(VALUE_BYTES).hex()[: VALUE_BYTES - len(_RANDOM)]
_TTL_MS: Final = "3600000"
"""No key expires during a row."""
_LOCK_WRITE_S: Final = 80e-6
"""Time allowed for writing one lock in a pipeline, and for flushing it."""
_LOCK_NAMES: Final = 2_000_000_000
_JOB_KEYS: Final = ("jobs:id", "jobs:waiting", "jobs:active", "jobs:completed", "jobs:events")
_JOB_DATA: Final = json.dumps({"name": "mail", "to": _RANDOM, "attempts": 3, "tags": ["welcome", "html"]})
_BATCH: Final = 500
_TIMEOUT_S: Final = 60.0

Count = Callable[[redis.Redis], int]


@dataclass(frozen=True, slots=True)
class Scene:
    """What some rows need, and how to see that they did what they say."""

    load: Callable[[redis.Redis, Workload], object] | None = None
    size: Count | None = None
    """Is `Workload.keys` after the load and after each run: requests add nothing to what was loaded."""
    done: Count | None = None
    """Grows by one with each request. For a GET, the hits of INFO count instead."""
    expires: bool = False
    """A run ends when all keys with a TTL are deleted."""
    settings: Settings = field(default_factory=dict)
    """Of respraft."""


def workloads(many_keys: int = MANY_KEYS) -> list[Workload]:
    """Return the rows, in the order of the table."""

    def row(command: str, scene: str, words: Sequence[str], detail: str, cost: int = 1) -> Workload:
        return Workload(command, 50, 1, words=tuple(words), detail=detail, cost=cost, scene=scene)

    def locks(scene: str, ttl_ms: str, detail: str) -> Workload:
        words = ("SET", f"lock:{_RANDOM}", _VALUE, "NX", "PX", ttl_ms)
        return replace(row("SET NX PX", scene, words, detail), keys=_LOCK_NAMES)

    hset = ("HSET", f"key:{_RANDOM}", "field0", _VALUE)
    limiter = ("EVALSHA", _sha(LIMITER), "1", f"key:{_RANDOM}", "100", _TTL_MS)
    job = ("EVALSHA", _sha(JOB), str(len(_JOB_KEYS)), *_JOB_KEYS, _JOB_DATA)
    many = Workload("GET", 50, 1, keys=many_keys, detail=f"among {many_keys:,} keys", scene="many keys")
    return [
        Workload("GET", 50, 1, scene="strings"),
        Workload("SET", 50, 1, scene="strings"),
        Workload("GET", 50, 16, scene="strings"),
        Workload("SET", 50, 16, seconds=8, scene="strings"),
        Workload("GET", 1, 1, scene="strings"),
        Workload("SET", 1, 1, cost=2, once=True, scene="strings"),
        Workload("GET", 1, 1, detail="with the lease", once=True, scene="lease"),
        locks("short locks", "2000", "with a TTL of 2 s"),
        replace(locks("locks", _TTL_MS, ""), extra=True),
        row("HSET", "hashes", hset, f"among {KEYS:,} hashes"),
        replace(row("HSET", "expiry", hset, WITHOUT_EXPIRY), seconds=3),
        replace(row("HSET", "expiry", hset, WITH_EXPIRY), seconds=3, expiring=EXPIRING),
        row("ZADD", "zset", ("ZADD", "zset", _RANDOM, f"member:{_RANDOM}"), f"among {KEYS:,} members"),
        replace(row("LPUSH", "list", ("LPUSH", "list", _VALUE), "to one growing list"), extra=True),
        replace(row("Lua rate limiter", "limiter", limiter, "(3 calls)", cost=2), once=True),
        replace(row("Lua job", "job", job, "(9 calls and cjson)", cost=4), extra=True),
        Workload(WATCHED, 20, 1, detail="(3 round trips)", cost=4, once=True, scene="watched"),
        many,
        replace(many, command="SET", extra=True),
        replace(many, command="SET", pipeline=16),
        Workload(
            "SET", 10, 1, value_bytes=100_000, keys=500, cost=10, seconds=4, once=True, scene="large values"
        ),
        Workload(BULLMQ, 50, 1, cost=10, once=True, extra=True, scene="bullmq"),
        Workload(IDLE, 0, 0, cost=20_000, seconds=3, once=True, scene="idle"),
    ]


def settings(workload: Workload) -> Settings:
    """Return the settings of respraft for a workload."""
    return _SCENES[workload.scene].settings


def load(endpoint: Endpoint, workload: Workload) -> None:
    """Give a new server the data of a workload's scene. Raises LoadFailed or RedisError."""
    scene = _SCENES[workload.scene]
    with _client(endpoint) as client:
        if scene.load:
            scene.load(client, workload)
        _check_size(client, workload)


def measure_checked(
    peer: Peer, others: Sequence[Peer], workload: Workload, run: int, volume: Volume
) -> Measurement:
    """Measure one run on a settled peer, and check its effect if it has a scene.

    Raises LoadFailed or RedisError.
    """
    peer.settle()
    if not workload.scene or peer.protocol != "redis":
        return measure(peer, others, workload, run, volume)
    scene = _SCENES[workload.scene]
    done = _hits if workload.command == "GET" else scene.done
    endpoint = peer.endpoint()
    with _client(endpoint) as client:
        if workload.expiring:
            _let_locks_expire(
                peer, client, workload.expiring, volume.seconds(workload, peer) or workload.run_s
            )
        before = done(client) if done else 0
        finish = partial(_wait_for_expiry, client) if scene.expires else lambda: None
        measurement = measure(peer, others, workload, run, volume, finish=finish)
        if done and (count := done(client) - before) < DONE_SHARE * measurement.requests:
            raise LoadFailed(f"only {count:,} of {measurement.requests:,} requests had their effect")
        _check_size(client, workload)
    if peer.endpoint() != endpoint:
        print(f"{workload.title} on {peer.name}: the leader changed during the run", file=sys.stderr)
    return measurement


def _wait_for_expiry(client: redis.Redis) -> None:
    """Wait until the server has deleted all keys with a TTL."""
    eventually(
        lambda: not client.info("keyspace").get("db0", {}).get("expires"), QUIET_TIMEOUT_S, what="expiry"
    )


def _let_locks_expire(peer: Peer, client: redis.Redis, per_second: int, seconds: float) -> None:
    """Write and flush locks that expire evenly over so many seconds. Return when the first one does."""
    names = random.sample(range(_LOCK_NAMES), round(per_second * seconds))
    for patience in (1, 2, 4):
        first_s = time.time() + patience * (1 + len(names) * _LOCK_WRITE_S)
        locks = (
            ("SET", f"lock:{name:012}", _VALUE, "PXAT", round(1000 * (first_s + number / per_second)))
            for number, name in enumerate(names)
        )
        write_commands(peer.endpoint().port, locks)
        peer.settle()
        if (early_s := first_s - time.time()) > 0:
            time.sleep(early_s)
            return
        _wait_for_expiry(client)
    raise LoadFailed("the locks began to expire before the run. Repeat the row on a quieter host")


def _check_size(client: redis.Redis, workload: Workload) -> None:
    size = _SCENES[workload.scene].size
    if size and (found := size(client)) != workload.keys:
        raise LoadFailed(f"the server has {found:,} keys or members, and should have {workload.keys:,}")


def _client(endpoint: Endpoint) -> redis.Redis:
    return redis.Redis(endpoint.host, endpoint.port, socket_timeout=_TIMEOUT_S)


def _sha(script: str) -> str:
    return hashlib.sha1(script.encode(), usedforsecurity=False).hexdigest()


def _write_strings(client: redis.Redis, workload: Workload) -> None:
    write_keys(client.get_connection_kwargs()["port"], workload.keys, workload.value_bytes)


def _write_hashes(client: redis.Redis, workload: Workload) -> None:
    write_keys(client.get_connection_kwargs()["port"], workload.keys, workload.value_bytes, fields=1)


def _write_members(client: redis.Redis, workload: Workload) -> None:
    draw = random.Random(7)
    for first in range(0, workload.keys, _BATCH):
        numbers = range(first, min(first + _BATCH, workload.keys))
        client.zadd("zset", {b"member:%012d" % number: draw.randrange(workload.keys) for number in numbers})


def _hits(client: redis.Redis) -> int:
    return int(client.info("stats")["keyspace_hits"])


def _granted_locks(client: redis.Redis) -> int:
    info = client.info()
    return int(info.get("db0", {}).get("keys", 0) + info["expired_keys"])


def _limited_requests(client: redis.Redis) -> int:
    """Return the sum of the rate limiter's counters."""
    batches = ([b"key:%012d" % (first + each) for each in range(_BATCH)] for first in range(0, KEYS, _BATCH))
    return sum(int(used or 0) for batch in batches for used in client.mget(batch))


_STRINGS: Final = Scene(_write_strings, size=redis.Redis.dbsize)

_SCENES: Final = {
    "": Scene(),
    "locks": Scene(done=_granted_locks),
    "short locks": Scene(done=_granted_locks, expires=True),
    "expiry": Scene(_write_hashes, size=redis.Redis.dbsize, expires=True),
    "hashes": Scene(_write_hashes, size=redis.Redis.dbsize),
    "list": Scene(done=lambda client: client.llen("list")),
    "zset": Scene(_write_members, size=lambda client: client.zcard("zset")),
    "strings": _STRINGS,
    "many keys": _STRINGS,
    "large values": _STRINGS,
    "lease": Scene(_write_strings, size=redis.Redis.dbsize, settings={"raft": {"read_mode": "lease"}}),
    "limiter": Scene(lambda client, _: client.script_load(LIMITER), done=_limited_requests),
    "job": Scene(
        lambda client, _: client.script_load(JOB), done=lambda client: client.zcard("jobs:completed")
    ),
    "watched": Scene(done=lambda client: client.zcard(QUEUE)),
    "bullmq": Scene(done=lambda client: client.zcard("bull:jobs:completed")),
    "idle": Scene(),
}
