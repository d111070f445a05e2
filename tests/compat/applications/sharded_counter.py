"""Count exactly once in each group of a sharded cluster, for ever, with the driver that CLIENT names."""

import asyncio
import inspect
import itertools
import os
import sys
from urllib.parse import urlsplit

import glide_sync as glide
import redis
import redis.asyncio

from tests.compat.applications.trial import note

NODES = [(url.hostname, url.port) for url in map(urlsplit, sys.argv[1:])]
ERRORS = (redis.RedisError, redis.exceptions.RedisClusterException, glide.GlideError)


def _redis_py(package):
    client = package.RedisCluster(startup_nodes=[package.cluster.ClusterNode(*node) for node in NODES])
    return client, lambda _key, words: client.execute_command(*words)


def _glide():
    addresses = [glide.NodeAddress(*node) for node in NODES]
    settings = glide.GlideClusterClientConfiguration(addresses, request_timeout=5000)
    client = glide.GlideClusterClient.create(settings)
    return client, lambda key, words: client.custom_command(
        words, glide.SlotKeyRoute(glide.SlotType.PRIMARY, key)
    )


CLIENTS = {
    "redis-py": lambda: _redis_py(redis),
    "redis-py, asyncio": lambda: _redis_py(redis.asyncio),
    "Valkey GLIDE": _glide,
}


async def _retried(call, *arguments):
    while True:
        try:
            reply = call(*arguments)
            return int(await reply if inspect.isawaitable(reply) else reply)
        except ERRORS as error:
            sys.stderr.write(f"retry: {error!r}\n")
            await asyncio.sleep(0.05)


async def _count():
    client, send = CLIENTS[os.environ["CLIENT"]]()
    for number in itertools.count(1):
        for key in "ab":
            count = await _retried(send, key, ["RAFT.ONCE", "counter", str(number), "INCR", key])
            note(f"{number} {count} {await _retried(client.get, key)}")


if __name__ == "__main__":
    asyncio.run(_count())
