"""Random pipelines of users with limited permissions have the same replies and effects as with redis-server.

The server checks many commands at once if they are alike. So no allowed command may let others through.
"""

import socket
from collections.abc import Callable
from random import Random
from typing import Any, Final

import pytest

from tests.integration import wire
from tests.integration.cluster import Cluster
from tests.integration.ports import LOOPBACK
from tests.unit.commands.redis_server import REFERENCE, reference

PIPELINES: Final = 100

USERS: Final = (
    "ACL SETUSER one reset on nopass ~a* &a* +@all -incr -flushdb | "
    "ACL SETUSER two reset on nopass %R~a* ~b* &* +@read +set +@transaction +@connection +eval (+incr ~a1)"
)
DATA_COMMANDS: Final = [
    "GET a1",
    "GET b1",
    "SET a1 1",
    "SET b1 2",
    "INCR a1",
    "INCR b1",
    "MGET a1 b1",
    "DEL a1",
    "DEL b1",
    "RPUSH al 1 2",
    "LRANGE al 0 -1",
    "RPUSH bl x",
    "LPOP bl",
    "COPY a1 b1 REPLACE",
    "COPY b1 a1 REPLACE",
    "HSET ah f 1",
    "HGETALL bh",
    "FLUSHDB",
    "PUBLISH b x",
    "EVAL \"return redis.pcall('get', 'b1')\" 0",
    "EVAL \"return redis.pcall('incr', KEYS[1])\" 1 a1",
]
OTHERS: Final = [
    "MULTI",
    "EXEC",
    "DISCARD",
    "AUTH one x",
    "AUTH two x",
    "RESET",
    "WATCH b1",
    "BLPOP al 0.01",
    "BLPOP bl 0.01",
    "CLIENT REPLY SKIP",
    "SELECT 0",
    "ACL WHOAMI",
    "GET",
]
STATE: Final = "MGET a1 b1 | LRANGE al 0 -1 | LRANGE bl 0 -1 | HGETALL ah"


def random_pipeline(rng: Random) -> str:
    lines = [rng.choice(("AUTH one x", "AUTH two x"))]
    for _ in range(rng.randint(1, 8)):
        alike = [rng.choice(DATA_COMMANDS)] * rng.choice((1, 2, 4, 9))
        lines += rng.choice((alike, alike, ["MULTI", *alike, "EXEC"], [rng.choice(OTHERS)]))
    return " | ".join([*lines, "DISCARD", "ECHO end"])


def outcome(pipeline: str, connect: Callable[[], socket.socket]) -> list[Any]:
    """Return the replies to a pipeline, and what it has left."""
    with connect() as first, connect() as second:
        admin, client = wire.Connection(first), wire.Connection(second)
        admin.send("FLUSHALL")
        replies = [admin.read()]
        client.send(pipeline)
        while replies[-1] != b"end":
            replies.append(client.read())
        admin.send(STATE)
        return replies + [admin.read() for _ in STATE.split("|")]


@pytest.mark.requires_tool(REFERENCE)
def test_random_pipelines_of_limited_users_get_the_replies_of_redis(shared_cluster: Cluster) -> None:
    def connect() -> socket.socket:
        return socket.create_connection((LOOPBACK, shared_cluster.nodes[1].client_port))

    with reference(REFERENCE) as redis:
        for one in (redis.connect, connect):
            assert outcome(f"{USERS} | ECHO end", one)[1:3] == [b"OK", b"OK"]
        for seed in range(PIPELINES):
            pipeline = random_pipeline(Random(seed))
            assert outcome(pipeline, connect) == outcome(pipeline, redis.connect), pipeline
    assert outcome("ACL DELUSER one two | ECHO end", connect)[1] == 2
