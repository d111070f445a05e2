"""A new cluster is Redis 7.4 from its first reply on: version, commands, ACL LOG and INFO."""

import socket
from collections.abc import Iterator

import pytest
import redis

from respraft.compat import FEATURE_LEVEL
from tests.integration import wire
from tests.integration.cluster import PATIENT, Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK


def test_commands_that_arrive_before_the_cluster_has_formed_see_its_level(make_cluster):
    cluster = make_cluster(nodes=2, settings={"client": {"park_ms": 120_000, "request_timeout_ms": 125_000}})
    cluster.launch(1)
    cluster.wait_listening(1)
    with socket.create_connection((LOOPBACK, cluster.nodes[1].client_port)) as stream:
        client = wire.Connection(stream)
        stream.settimeout(60)
        client.send("HELLO 2 | ZINCRBY z 0.1 m | ZRANK z m WITHSCORE")
        assert client.read()[3].startswith(b"7.4.")
        cluster.start(2)
        assert cluster.status(2)["feature_level"] == FEATURE_LEVEL
        assert [client.read(), client.read()] == [b"0.1", [0, b"0.1"]]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("node"), nodes=1, settings=PATIENT) as cluster:
        yield cluster.start()


def test_acl_log_has_each_denial_once_with_its_context(node: Cluster) -> None:
    script = "redis.pcall('get', 'other') return redis.pcall('get', 'other')"
    with node.client(1) as admin, socket.create_connection((LOOPBACK, node.nodes[1].client_port)) as stream:
        admin.execute_command("ACL SETUSER shop on nopass ~shop:* +@all -incr")
        client = wire.Connection(stream)
        client.send(
            "AUTH shop x | GET shop:1 | INCR shop:1 | MULTI | GET shop:1 | PUBLISH news x | EXEC | "
            f'EVAL "{script}" 0 | RAFT.IF shop:1 0 SET wrapped 1 | AUTH nobody x | ECHO end'
        )
        while client.read() != b"end":
            pass
        client.send("AUTH default x | ACL LOG")
        _, log = client.read(), client.read()
        stats = admin.info("stats")
    entries = [dict(zip(entry[::2], entry[1::2], strict=True)) for entry in reversed(log)]
    assert [(each[b"context"], each[b"object"], each[b"count"], each[b"entry-id"]) for each in entries] == [
        (b"toplevel", b"incr", 1, 0),
        (b"multi", b"news", 1, 1),
        (b"lua", b"other", 2, 2),
        (b"toplevel", b"wrapped", 1, 3),
        (b"toplevel", b"AUTH", 1, 4),
    ]
    assert b" cmd=incr " in entries[0][b"client-info"]
    assert all(each[b"timestamp-created"] == each[b"timestamp-last-updated"] > 0 for each in entries)
    denied = [stats[f"acl_access_denied_{reason}"] for reason in ("auth", "cmd", "key", "channel")]
    assert denied == [1, 1, 3, 1]


def test_info_counts_watching_subscribed_and_blocked_clients_and_expired_fields(node: Cluster) -> None:
    address = (LOOPBACK, node.nodes[1].client_port)
    with (
        node.client(1) as admin,
        socket.create_connection(address) as first,
        socket.create_connection(address) as second,
    ):
        admin.hset("h", mapping={"a": 1, "b": 2, "c": 3})
        admin.execute_command("HPEXPIRE h 1 FIELDS 2 a b")
        wire.Connection(first).send("WATCH a b | BLPOP x y z 1000")
        wire.Connection(second).send("WATCH b | SUBSCRIBE news")
        expected = {
            "watching_clients": 2,
            "total_watched_keys": 2,
            "pubsub_clients": 1,
            "total_blocking_keys": 3,
            "total_blocking_keys_on_nokey": 0,
            "clients_in_timeout_table": 1,
            "expired_subkeys": 2,
        }
        eventually(lambda: {name: admin.info()[name] for name in expected} == expected)
        assert admin.info()["eventloop_cycles"] > 0


def test_settings_choose_the_percentiles_of_info(node: Cluster) -> None:
    with node.client(1) as client:
        client.config_set("latency-tracking-info-percentiles", "0.0 99.50 100")
        assert client.config_get("latency-tracking-*") == {"latency-tracking-info-percentiles": "0 99.5 100"}
        shown = client.info("latencystats")["latency_percentiles_usec_config|set"]
        assert list(shown) == ["p0", "p99.5", "p100"]
        for wrong in ("101", "many", "nan"):
            with pytest.raises(redis.ResponseError, match="CONFIG SET failed"):
                client.config_set("latency-tracking-info-percentiles", wrong)
        client.config_set("latency-tracking", "no")
        assert client.info("latencystats") == {}
