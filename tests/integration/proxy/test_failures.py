"""Real nodes fail under a proxy."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
import redis

from tests.integration.defects import plant
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.proxy.harness import ProxyProcess, addresses_of
from tests.integration.test_recover import recover
from tests.integration.wire import Connection


def test_no_client_notices_a_kill_a_hang_a_stop_or_the_death_of_all(make_cluster):
    cluster = make_cluster(settings={"client": {"follower_role": "replica"}}, automatic_timers=True).start()
    counts, stop = [0, 0, 0], threading.Event()

    def work(client, number):
        with client:
            while not stop.is_set():
                count, name = counts[number], f"n{number}"
                pipeline = client.pipeline(transaction=number == 0).get(name).incr(name).rpush(number, count)
                assert pipeline.execute() == [b"%d" % count if count else None, count + 1, 1]
                assert int(client.blpop([number])[1]) == count
                counts[number] += 1

    def go_on():
        enough = [count + 5 for count in counts]
        eventually(
            lambda: (
                any(each.done() and each.result() for each in workers)
                or all(map(int.__gt__, counts, enough, strict=False))
            )
        )

    with ProxyProcess(addresses_of(cluster, 1), "--timeout", 90) as proxy, ThreadPoolExecutor() as threads:
        proxy.wait_usable(3)
        workers = [threads.submit(work, proxy.client(protocol=2 + number % 2), number) for number in range(3)]
        try:
            with proxy.client() as client, client.pubsub() as subscriber:
                subscriber.subscribe("faults")
                assert subscriber.get_message(timeout=60)["type"] == "subscribe"
                for fail, heal in (
                    (cluster.kill, cluster.start),
                    (cluster.pause, cluster.resume),
                    (cluster.stop, cluster.start),
                ):
                    node_id = proxy.node_in_use(cluster)
                    fail(node_id)
                    client.publish("faults", fail.__name__)
                    assert subscriber.get_message(timeout=60)["data"] == fail.__name__.encode()
                    assert client.info("replication")["role"] == client.role()[0].decode() == "master"
                    go_on()
                    heal(node_id)
            cluster.kill(*cluster.nodes)
            cluster.start()
            go_on()
        finally:
            stop.set()
        assert [each.result() for each in workers] == [None] * 3


def test_a_fatal_read_ends_only_two_nodes_and_another_history_closes_all(make_cluster, tmp_path, monkeypatch):
    plant(tmp_path, monkeypatch)
    cluster = make_cluster(nodes=5).start()
    with ProxyProcess(addresses_of(cluster), "--timeout", 5) as proxy, proxy.client() as client:
        proxy.wait_usable(5)
        with proxy.client(single_connection_client=True) as idle:
            assert idle.incr("n") == 1
            with pytest.raises(redis.ConnectionError):
                client.strlen("kill")
            assert len(cluster.living()) == 3
            assert idle.get("n") == b"1"
            survivor = cluster.living()[0]
            cluster.kill(*cluster.living())
            assert recover(cluster, survivor, "test\n").returncode == 0
            cluster.start(survivor)
            eventually(lambda: "other_history" in proxy.log())
            with pytest.raises(redis.ConnectionError):
                idle.incr("n")
        assert client.incr("n") == 2


def test_a_full_node_refuses_only_the_new_client(make_cluster):
    cluster = make_cluster(nodes=1, settings={"client": {"requirepass": "secret", "max_clients": 6}}).start()
    with ProxyProcess(addresses_of(cluster)) as proxy, ExitStack() as stack:
        clients = [stack.enter_context(proxy.client(password="secret")) for _ in range(6)]
        ids = [client.client_id() for client in clients[:5]]
        with pytest.raises(redis.ConnectionError):  # A reset can overtake the error of the node.
            clients[5].ping()
        eventually(lambda: "closed a connection (refused)" in proxy.log())
        assert [client.client_id() for client in clients[:5]] == ids


def test_an_open_transaction_and_a_blocked_client_outlive_two_nodes(make_cluster):
    cluster = make_cluster(nodes=5, automatic_timers=True).start()
    with ProxyProcess(addresses_of(cluster)) as proxy, ExitStack() as stack:
        address = LOOPBACK, proxy.wait_usable(5).port
        client, blocked = [
            Connection(stack.enter_context(socket.create_connection(address))) for _ in range(2)
        ]
        client.send("MULTI | RPUSH q job")
        blocked.send("BLPOP q 0")
        assert [client.read(), client.read()] == [b"OK", b"QUEUED"]
        with proxy.client() as observer:
            for _ in range(2):
                eventually(lambda: {"x", "b"} <= {each["flags"] for each in observer.client_list()})
                cluster.kill(proxy.node_in_use(cluster))
        client.send("EXEC")
        assert [client.read(), blocked.read()] == [[1], [b"q", b"job"]]


def test_a_search_that_waits_for_its_index_outlives_a_stopping_node(make_cluster, tmp_path, monkeypatch):
    plant(tmp_path, monkeypatch)
    cluster = make_cluster(settings={"client": {"park_ms": 20_000}}).start()
    with (
        ProxyProcess(addresses_of(cluster)) as proxy,
        proxy.client() as other,
        socket.create_connection((LOOPBACK, proxy.wait_usable(3).port)) as stream,
    ):
        client = Connection(stream)
        client.send("HSET doc t a | SET unbuilt 1 | FT.CREATE i SCHEMA t TAG")
        assert [client.read() for _ in range(3)] == [1, b"OK", b"OK"]
        client.send("FT.SEARCH i * NOCONTENT")
        eventually(lambda: "ft.search" in [each["cmd"] for each in other.client_list()])
        cluster.stop(proxy.node_in_use(cluster))
        other.delete("unbuilt")
        assert client.read() == [1, b"doc"]
