"""Reads under a lease, and reads that may be a little old, on real processes."""

import itertools
import re
from typing import Final

import pytest
import redis

from tests.integration.cluster import STEADY, Cluster, ClusterFactory
from tests.integration.eventually import eventually

READS: Final = (
    ["GET k"],
    ["GET k"] * 40,
    ["MULTI", "GET k", "GET k", "EXEC"],
    ["WATCH k", "MULTI", "GET k", "EXEC"],
    ["EVAL_RO return(redis.call('GET','k')) 0"],
    *[["EVAL return(redis.call('GET','k')) 0"]] * 12,  # It becomes a read.
    ["XREAD STREAMS s 0"],
    ["XREAD BLOCK 1 STREAMS s 0"],
)
"""Pipelines for each route that a read can take."""


def test_under_a_lease_a_write_is_seen_through_every_node_at_once(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(settings={"raft": {"read_mode": "lease"}}).start()
    for round_ in range(2):
        clients = [cluster.client(each, single_connection_client=True) for each in cluster.living()]
        for number in range(300):
            writer, reader = clients[number % len(clients)], clients[(number + 1) % len(clients)]
            writer.set("k", f"{round_}.{number}")
            assert reader.get("k") == f"{round_}.{number}".encode()
        for client in clients:
            client.close()
        if not round_:
            cluster.kill(cluster.leader())
            cluster.leader()


def test_a_node_that_is_left_alone_serves_clients_that_accept_stale_reads(
    make_cluster: ClusterFactory,
) -> None:
    patience = {"park_ms": 2000, "request_timeout_ms": 2000, "max_stale_ms": 3_600_000}
    cluster = make_cluster(settings={"client": patience, **STEADY}).start()
    alone = cluster.followers()[0]
    others = cluster.others(alone)
    with (
        cluster.client(alone, single_connection_client=True) as old,
        cluster.client(alone, single_connection_client=True) as new,
    ):
        old.set("k", "v")
        assert new.get("k") == b"v"  # A barrier, so that the node knows how old its state is.
        assert old.execute_command("READONLY")  # redis-py makes True of OK.
        for each in others:
            cluster.pause(each)
        for _ in range(100):
            assert old.get("k") == b"v"
        with pytest.raises(redis.RedisError, match="No raft leader|no quorum"):
            new.get("k")
        for each in others:
            cluster.resume(each)


def test_readonly_on_a_healthy_follower_nearly_always_finds_the_last_write(steady_cluster):
    cluster = steady_cluster
    writer = cluster.client(cluster.leader())
    readers = [cluster.client(each, single_connection_client=True) for each in cluster.followers()]
    for each in readers:
        each.execute_command("READONLY")
    numbers = itertools.count()

    def finds_its_write():
        writer.set("k", number := next(numbers))
        return all(each.get("k") == b"%d" % number for each in readers)

    # A disk that stalls makes a follower lag, so a busy host may need several rounds.
    eventually(lambda: all(finds_its_write() for _ in range(200)), what="200 fresh reads in a row")
    for each in (writer, *readers):
        each.close()


def stale_reads(cluster: Cluster, node_id: int, client: redis.Redis) -> int:
    """Read by all routes on the one connection of a client. Return how many reads had no barrier."""

    def total() -> int:
        last = cluster.http(node_id, "/metrics")  # A node repeats its metrics if it is asked often.
        _, page = eventually(lambda: (page := cluster.http(node_id, "/metrics")) != last and page)
        found = re.search(r"^respraft_stale_reads_total (\d+)", page, re.MULTILINE)
        assert found is not None
        return int(found[1])

    before, connection = total(), client.connection
    for lines in READS:
        connection.send_packed_command(connection.pack_commands([line.split() for line in lines]))
        for _ in lines:
            connection.read_response()
    return total() - before


def test_readonly_can_be_turned_off(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(settings={"client": {"max_stale_ms": 0}, **STEADY}).start()
    follower = cluster.followers()[0]
    with cluster.client(follower, single_connection_client=True) as client:
        assert client.execute_command("READONLY")
        assert stale_reads(cluster, follower, client) == 0


def test_readonly_has_no_effect_on_a_connection_whose_node_has_led(steady_cluster: Cluster) -> None:
    cluster = steady_cluster
    first, (second, third) = cluster.leader(), cluster.followers()

    def connect(node_id: int, *commands: str) -> redis.Redis:
        client = cluster.client(node_id, single_connection_client=True)
        for command in commands:
            assert client.execute_command(command)
        return client

    def hand_over(to: int) -> None:
        with cluster.client(to) as client:
            client.execute_command("RAFT.TRANSFER_LEADER", to)
        eventually(lambda: all(cluster.status(each)["leader_id"] == to for each in cluster.nodes))

    with (
        connect(first, "READONLY") as early,
        connect(first) as late,
        connect(second, "READONLY") as between,
        connect(third, "READONLY") as never,
    ):
        assert stale_reads(cluster, first, early) == 0
        assert stale_reads(cluster, second, between) > 40
        hand_over(second)
        hand_over(first)
        assert stale_reads(cluster, second, between) == 0, "its node has led between two commands"
        assert stale_reads(cluster, third, never) > 40
        hand_over(third)
        late.execute_command("RESET")
        assert late.execute_command("READONLY")
        assert [stale_reads(cluster, first, each) for each in (early, late)] == [0, 0]
        assert stale_reads(cluster, third, never) == 0
        with connect(first, "READONLY") as new:
            assert stale_reads(cluster, first, new) > 40
