"""The client-side cache of redis-py is used, and never stays stale: whatever happens to the nodes."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import redis
from redis.cache import CacheConfig

from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually

FAILED = "failed"


@contextmanager
def caching(cluster: Cluster, node_id: int) -> Iterator[redis.Redis]:
    with cluster.client(node_id, protocol=3, cache_config=CacheConfig()) as client:
        yield client


def value(client: redis.Redis) -> object:
    try:
        return client.get("price")
    except redis.RedisError:
        return FAILED


def write(cluster: Cluster, node_id: int, price: bytes) -> None:
    with cluster.client(node_id) as writer:
        writer.set("price", price)


def is_cached(cluster: Cluster, node_id: int, client: redis.Redis) -> bool:
    """Tell whether a read does not reach the node."""
    with cluster.client(node_id) as observer:
        value(client)
        before = observer.info("stats")["keyspace_hits"]
        return value(client) != FAILED and observer.info("stats")["keyspace_hits"] == before


@pytest.mark.slow
def test_the_cache_follows_writes_over_a_failover_a_restart_and_a_lost_quorum(cluster: Cluster) -> None:
    leader = cluster.leader()
    home, other = cluster.others(leader)
    write(cluster, leader, b"1")
    with caching(cluster, home) as client:
        assert value(client) == b"1"
        eventually(lambda: is_cached(cluster, home, client))

        cluster.kill(leader)
        write(cluster, other, b"2")
        eventually(lambda: value(client) == b"2")
        eventually(lambda: is_cached(cluster, home, client))

        cluster.start(leader)
        cluster.kill(home)
        write(cluster, other, b"3")
        cluster.configure(home, client={"park_ms": 200, "request_timeout_ms": 1000})
        cluster.start(home)
        eventually(lambda: value(client) == b"3")
        eventually(lambda: is_cached(cluster, home, client))

        # For the node, this is the same as a partition behind which the others go on writing.
        for node_id in (leader, other):
            cluster.pause(node_id)
        eventually(lambda: value(client) == FAILED)
        for node_id in (leader, other):
            cluster.resume(node_id)
        write(cluster, other, b"4")
        eventually(lambda: value(client) == b"4")
