"""Clients that keep writing while the members change."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

import redis

from tests.integration.ports import LOOPBACK
from tests.integration.proxy.harness import ProxyProcess, addresses_of


@contextmanager
def counting(client, key):
    """Increment a key before, during and after the block. No increment may fail, or count twice."""
    replies, ends = [client.incr(key)], Event()

    def count():
        while not ends.is_set():
            replies.append(client.incr(key))

    with client, ThreadPoolExecutor(1) as pool:
        running = pool.submit(count)
        try:
            yield
        finally:
            ends.set()
        running.result()
        assert [*replies, client.incr(key)] == list(range(1, len(replies) + 2))


@contextmanager
def counting_everywhere(cluster, leader):
    """Count in Sentinel mode, in Cluster mode and through a proxy. Yields the proxy."""
    seeds = [(LOOPBACK, cluster.nodes[each].client_port) for each in (leader, *cluster.others(leader))]
    with ProxyProcess(addresses_of(cluster, leader)) as proxy:
        proxy.wait_usable(3)
        with (
            counting(redis.Sentinel(seeds).master_for("mymaster"), "by sentinel"),
            counting(redis.RedisCluster(*seeds[0]), "by cluster"),
            counting(proxy.client(), "by proxy"),
        ):
            yield proxy
