"""Proxies and nodes of the release before work with those of this one. Older ones are refused."""

import random
import socket
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest

from respraft.compat import FEATURE_LEVEL, LIVE_LEVEL_MIN
from tests.chaos.endurance.unsharded import pass_jobs
from tests.integration.cluster import REPOSITORY
from tests.integration.commands import address, done
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.proxy.harness import ProxyProcess, addresses_of
from tests.integration.releases import COMMITS, code_of, contents
from tests.integration.wire import Connection

pytestmark = pytest.mark.slow


@contextmanager
def writing(proxy, name):
    """Write all the time, with pipelines and transactions. Each write must run once."""
    counts, stop = [0, 0], threading.Event()

    def work(number):
        key = f"{name}:{number}"
        with proxy.client(protocol=2 + number) as client:
            while not stop.is_set():
                count = counts[number]
                replies = client.pipeline(transaction=number == 0).strlen(key).append(key, "x").execute()
                assert replies == [count, count + 1]
                counts[number] += 1

    def go_on():
        enough = [count + 5 for count in counts]
        eventually(
            lambda: any(each.done() for each in workers) or all(map(int.__gt__, counts, enough, strict=False))
        )

    with ThreadPoolExecutor() as threads:
        workers = [threads.submit(work, number) for number in range(2)]
        try:
            go_on()
            yield
            go_on()
        finally:
            stop.set()
        assert [each.result() for each in workers] == [None, None]


def ask(connection, command):
    connection.send(command)
    return connection.read()


@pytest.mark.parametrize("is_proxy_old", [True, False])
def test_departures_and_a_failover_between_releases(make_cluster, tmp_path, is_proxy_old):
    old = code_of(COMMITS["0.8.0"], tmp_path)
    cluster = make_cluster(automatic_timers=True)
    for node in () if is_proxy_old else cluster.nodes.values():
        node.code = old
    addresses = addresses_of(cluster.start())
    with ProxyProcess(addresses, code=old if is_proxy_old else REPOSITORY) as proxy, proxy.client() as client:

        def send_and_close(data):
            with socket.create_connection((LOOPBACK, proxy.port)) as stream:
                assert ask(Connection(stream), "PING") == b"PONG"
                stream.sendall(data)

        proxy.wait_usable(3)
        for number in range(20):
            send_and_close(b"RPUSH all %d\r\n" % number)
        eventually(lambda: client.llen("all") == 20)
        assert client.lrange("all", 0, -1) == [b"%d" % number for number in range(20)]
        with writing(proxy, "kill"):
            cluster.kill(proxy.node_in_use(cluster))
    assert not [each for each in cluster.nodes if "Traceback" in cluster.log_text(each)]


def test_a_held_upgrade_and_its_way_back_lose_and_double_nothing_through_both_proxies(make_cluster, tmp_path):
    def roll(code, *node_ids):
        for node_id in node_ids:
            assert cluster.stop(node_id) == 0
            cluster.nodes[node_id].code = code
            start(node_id)

    def start(node_id):
        cluster.start(node_id)
        enough = [each["jobs"] + 3 for each in counts]
        for proxy in proxies:
            proxy.wait_usable(3)
        eventually(
            lambda: any(each.done() for each in jobs) or all(map(int.__gt__, passed(), enough, strict=False))
        )

    def passed():
        return [each["jobs"] for each in counts]

    def kill_nodes_in_use():
        for proxy in proxies:
            node_id = proxy.node_in_use(cluster)
            cluster.kill(node_id)
            start(node_id)

    old = code_of(COMMITS["0.8.0"], tmp_path)
    cluster = make_cluster(automatic_timers=True, settings={"cluster": {"feature_level_max": LIVE_LEVEL_MIN}})
    for node in cluster.nodes.values():
        node.code = old
    addresses, over, counts = addresses_of(cluster.start()), threading.Event(), [Counter(), Counter()]
    with ExitStack() as stack:
        proxies = [stack.enter_context(ProxyProcess(addresses, code=code)) for code in (old, REPOSITORY)]
        threads, jobs = stack.enter_context(ThreadPoolExecutor()), []
        stack.callback(over.set)
        for number, proxy in enumerate(proxies):
            stack.enter_context(writing(proxy.wait_usable(3), f"proxy{number}"))
            connect = partial(proxy.client, protocol=2, single_connection_client=True)
            work = pass_jobs, connect, random.Random(number), 20, counts[number], over
            jobs.append(threads.submit(*work, queue=f"jobs{number}"))
        roll(REPOSITORY, 1, 2)
        kill_nodes_in_use()
        roll(REPOSITORY, 3)
        assert [cluster.status(each)["feature_level"] for each in cluster.nodes] == [LIVE_LEVEL_MIN] * 3
        roll(old, 1, 2, 3)
        roll(REPOSITORY, 1, 2, 3)
        assert f"level is {FEATURE_LEVEL}" in done("member", "confirm-upgrade", address(cluster, 1))
        kill_nodes_in_use()
    assert [each.result() for each in jobs] == [None, None]
    assert contents(cluster, 1) == contents(cluster, 2) == contents(cluster, 3)
    assert not [each for each in cluster.nodes if "Traceback" in cluster.log_text(each)]
