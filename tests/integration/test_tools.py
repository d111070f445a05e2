"""What people use to look at a server: MONITOR, SLOWLOG and the like, with redis-py."""

import re
import socket
from functools import partial
from pathlib import Path

import pytest
import redis

from tests.integration import wire
from tests.integration.cluster import Cluster, ClusterFactory
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.redis import port_of, redis_server


def test_a_monitor_sees_the_commands_of_other_clients(shared_cluster: Cluster) -> None:
    with shared_cluster.client(1) as client, shared_cluster.client(1) as other, client.monitor() as monitor:
        other.set("key", "a b")
        seen = monitor.next_command()
        while not seen["command"].startswith("SET"):
            seen = monitor.next_command()
        assert seen["command"] == "SET key a b"
        assert (seen["db"], seen["client_type"]) == (0, "tcp")


def test_wait_counts_the_other_nodes_on_every_node(shared_cluster: Cluster) -> None:
    for number in shared_cluster.nodes:
        with shared_cluster.client(number) as client:
            client.set("key", number)
            assert client.wait(1, 0) == 1
            assert client.wait(2, 0) == 2
            assert client.wait(3, 10) == 2
            assert client.execute_command("WAITAOF", 1, 2, 0) == [1, 2]


def test_clients_are_unblocked_by_others(shared_cluster: Cluster) -> None:
    with (
        shared_cluster.client(1) as client,
        shared_cluster.client(1, single_connection_client=True) as waiting,
    ):
        connection = waiting.connection
        assert connection is not None
        number = waiting.client_id()
        for error in (False, True):
            connection.send_command("BLPOP", "queue", 0)
            eventually(partial(_is_blocked, client, number))
            assert client.client_unblock(number, error=error)
            if error:
                with pytest.raises(redis.ResponseError, match="UNBLOCKED"):
                    connection.read_response()
            else:
                assert connection.read_response() is None


def _is_blocked(client: redis.Redis, number: int) -> bool:
    return "b" in client.client_list(client_id=[str(number)])[0]["flags"]


def test_clients_of_other_nodes_are_listed_unblocked_and_closed(shared_cluster: Cluster) -> None:
    with (
        shared_cluster.client(1) as client,
        shared_cluster.client(2, single_connection_client=True, client_name="worker") as waiting,
    ):
        number = waiting.client_id()
        assert [each["id"] for each in client.client_list() if each["name"] == "worker"] == [str(number)]
        connection = waiting.connection
        assert connection is not None
        connection.send_command("BLPOP", "queue", 0)
        eventually(partial(_is_blocked, client, number))
        assert client.client_unblock(number)
        assert connection.read_response() is None
        assert client.client_kill_filter(_id=str(number)) == 1
        assert client.client_list(client_id=[str(number)]) == []


def test_a_transaction_counts_the_clients_that_it_closes_on_other_nodes(shared_cluster: Cluster) -> None:
    with shared_cluster.client(1) as client, shared_cluster.client(2) as other:
        transaction = client.pipeline()
        transaction.client_kill_filter(_id=str(other.client_id()))
        assert transaction.execute() == [1]


def test_the_slow_log_names_the_client_of_each_command(shared_cluster: Cluster) -> None:
    with shared_cluster.client(1, client_name="shop") as client:
        address = client.client_info()["addr"].encode()
        client.config_set("slowlog-log-slower-than", 0)
        client.slowlog_reset()
        client.set("key", 1)
        client.get("key")
        client.pipeline().incr("key").delete("key").execute()
        client.config_set("slowlog-log-slower-than", 10_000)
        entries = client.execute_command("SLOWLOG", "GET")
    assert [words[0] for *_, words, _, _ in entries] == [b"DEL", b"INCRBY", b"GET", b"SET", b"SLOWLOG"]
    assert {tuple(entry[4:]) for entry in entries} == {(address, b"shop")}


_COUNTED = """\
A FLUSHALL
A CONFIG RESETSTAT
A PING
A SET k text
A INCR k
A LLEN k
A GET
A SELECT x
A CLIENT ID
A CLIENT SETNAME
A NOTHING
A OBJECT ENCODING k
A CONFIG SET hash-max-listpack-value 64
A CONFIG GET hash-max-listpack-value
A BLPOP empty 0.01
A EVAL 'redis.call("GET","k") redis.call("GET","k") return redis.pcall("INCR","k")' 0
A MULTI
A INCR k
A GET k
A EXEC
A MULTI | DEL k | EXEC
A<
A<
A INFO commandstats"""


@pytest.mark.requires_tool("redis-server")
def test_commands_are_counted_as_in_redis(shared_cluster: Cluster, tmp_path: Path) -> None:
    def counts(port: int) -> list[bytes]:
        connect = partial(socket.create_connection, (LOOPBACK, port))
        *_, (_, statistics) = wire.replies(_COUNTED.splitlines(), connect)
        return sorted(re.sub(rb"usec\w*=[0-9.]+,", b"", statistics).splitlines())

    with redis_server(tmp_path) as theirs:
        assert counts(shared_cluster.nodes[1].client_port) == counts(port_of(theirs))


def test_a_transaction_cannot_turn_replies_off(shared_cluster: Cluster) -> None:
    with shared_cluster.client(1) as client:
        transaction = client.pipeline()
        transaction.execute_command("CLIENT", "REPLY", "SKIP")
        with pytest.raises(redis.ResponseError, match="before MULTI"):
            transaction.execute()


def test_a_client_that_has_closed_its_side_continues_behind_an_element(shared_cluster: Cluster) -> None:
    with socket.create_connection((LOOPBACK, shared_cluster.nodes[1].client_port)) as stream:
        connection = wire.Connection(stream)
        connection.send("RPUSH last 1 | BLPOP last 0 | PING")
        stream.shutdown(socket.SHUT_WR)
        assert [connection.read() for _ in range(3)] == [1, [b"last", b"1"], b"PONG"]


def test_shutdown_ends_a_wait_that_a_pause_has_held(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(nodes=1).start()
    with (
        cluster.client(1) as client,
        socket.create_connection((LOOPBACK, cluster.nodes[1].client_port)) as stream,
    ):
        client.client_pause(60_000, all=False)
        connection = wire.Connection(stream)
        connection.send("BLPOP queue 0")
        eventually(lambda: client.info("clients")["blocked_clients"] == 1)
        with socket.create_connection(stream.getpeername()) as other:
            other.sendall(b"SHUTDOWN\r\n")
            assert connection.read() == "the connection is closed"
