"""JSON and search on real nodes: every node finds each acknowledged write, also after failures."""

import struct

import pytest
import redis

from respraft.cli.main import main
from tests.integration.cluster import PATIENT, Cluster, merged
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK

CREATE = "FT.CREATE i ON JSON PREFIX 1 doc: SCHEMA $.t AS t TAG"


def ask(client, line, *more):
    return client.execute_command(*line.split(), *more)


def raw(cluster, node_id, **options):
    return cluster.client(node_id, protocol=2, **options)


def test_each_node_finds_each_acknowledged_write_also_after_a_failover_and_a_restart(tmp_path):
    with Cluster(tmp_path, settings=PATIENT) as cluster:
        cluster.start().wait_for_features()
        leader, (one, other) = cluster.leader(), cluster.followers()
        with raw(cluster, one) as writer, raw(cluster, other) as reader:
            writer.eval(
                "for n = 1, 2000 do redis.call('JSON.SET', 'doc:' .. n, '$', '{\"t\":\"old\"}') end", 0
            )
            for client in (writer, reader):
                assert client.ping()
            ask(writer, CREATE)
            cluster.kill(leader)
            cluster.leader()
            assert ask(reader, "FT.SEARCH i @t:{old} LIMIT 0 0") == [2000], (
                "it waits until the index is built"
            )
            for number in range(20):
                ask(writer, "JSON.SET doc:7 $.t", f'"t{number}"')
                assert ask(reader, f"FT.SEARCH i @t:{{t{number}}} NOCONTENT") == [1, b"doc:7"]
        cluster.start(leader)
        with raw(cluster, leader) as client:
            assert ask(client, "FT.SEARCH i -@t:{old} NOCONTENT") == [1, b"doc:7"]


@pytest.mark.quick
def test_a_small_node_caches_vectors_over_several_turns_and_follows_writes(tmp_path):
    with Cluster(tmp_path, nodes=1, settings={"node": {"memory_bytes": 256 << 20}}) as cluster:
        cluster.start().wait_for_features()
        with raw(cluster, 1) as client:
            ask(client, "FT.CREATE v SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2")
            writes = client.pipeline(transaction=False)
            for number in range(1500):
                writes.hset(number, "v", struct.pack("<f", number))
            writes.execute()
            query = [
                "FT.SEARCH",
                "v",
                "*=>[KNN 2 @v $q]",
                "NOCONTENT",
                "PARAMS",
                2,
                "q",
                struct.pack("<f", 1000.25),
            ]
            assert client.execute_command(*query) == [2, b"1000", b"1001"]
            client.delete(1000)
            assert client.execute_command(*query) == [2, b"1001", b"999"]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    settings = merged(PATIENT, {"client": {"park_ms": 0}})
    with Cluster(tmp_path_factory.mktemp("search"), nodes=1, settings=settings) as cluster:
        yield cluster.start().wait_for_features()


@pytest.fixture
def client(node):
    with raw(node, 1) as client:
        client.flushall()
        yield client


def test_a_search_that_cannot_wait_says_that_the_index_is_not_complete(client):
    client.eval("for n = 1, 2000 do redis.call('JSON.SET', 'doc:' .. n, '$', '{}') end", 0)
    pipeline = client.pipeline(transaction=False)
    ask(ask(pipeline, CREATE), "FT.SEARCH i *")
    assert "is being built" in str(pipeline.execute(raise_on_error=False)[1])


def test_a_user_searches_only_indexes_whose_keys_it_may_read(node, client):
    ask(client, CREATE)
    ask(client, "FT.CREATE all SCHEMA t TAG")
    ask(client, "ACL SETUSER u reset on >p %R~doc:* +@json +@search +@transaction +@scripting")
    with raw(node, 1, username="u", password="p") as user:
        assert (ask(user, "FT.SEARCH i *"), ask(user, "FT._LIST")) == ([0], [b"i"])
        assert ask(user, "JSON.GET doc:1") is None
        for line in (
            "FT.SEARCH all *",
            "FT.INFO all",
            "FT.DROPINDEX i",
            "FT.CREATE j SCHEMA t TAG",
            "JSON.GET k",
        ):
            with pytest.raises(redis.exceptions.NoPermissionError):
                ask(user, line)
        with pytest.raises(redis.ResponseError, match="No permissions"):
            user.eval("return redis.call('FT.SEARCH', 'all', '*')", 0)
        with pytest.raises(redis.ResponseError, match="No permissions"):
            ask(user.pipeline(), "FT.SEARCH all *").execute()


def test_a_worker_searches_many_vectors_and_encodes_a_large_reply(client):
    ask(client, "FT.CREATE v SCHEMA v VECTOR HNSW 6 TYPE FLOAT32 DIM 768 DISTANCE_METRIC L2")
    pipeline = client.pipeline(transaction=False)
    for number in range(5000):
        pipeline.hset(f"v{number}", "v", struct.pack("<f", number) * 768)
    pipeline.execute()
    reply = ask(
        client,
        "FT.SEARCH v",
        "*=>[KNN 4000 @v $q AS d]",
        *["RETURN", "1", "d", "LIMIT", "0", "4000", "PARAMS", "2", "q"],
        bytes(3072),
    )
    assert (len(reply), reply[:5]) == (8001, [4000, b"v0", [b"d", b"0"], b"v1", [b"d", b"768"]])


def test_a_backup_has_the_index_and_an_export_the_documents(node, client, tmp_path, capsys):
    ask(client, CREATE)
    text = b'{"t":"a","pad":"%b"}' % (b"x" * 5000)
    ask(client, "JSON.SET doc:1 $", text)
    address = f"{LOOPBACK}:{node.nodes[1].client_port}"
    backup, file = str(tmp_path / "backup"), str(tmp_path / "dump.rdb")
    for args in (["backup", address, backup], ["verify", backup], ["export", backup, file]):
        assert main(args) == 0
    said = capsys.readouterr().out
    assert "need FT.CREATE again: 1" in said
    assert "load it if they have the module RedisJSON" in said
    client.delete("doc:1")
    assert main(["import", "--yes", file, address]) == 0
    assert ask(client, "FT.SEARCH i @t:{a}") == [1, b"doc:1", [b"$", text]]


def test_a_sharded_cluster_has_no_search_and_moves_json(tmp_path, capsys):
    with Sharded(tmp_path, nodes=1) as sharded, raw(sharded.start()[1], 1) as client:
        first, second = sharded.addresses()
        ask(client, CREATE)
        assert main(["shard", "enable", first]) != 0
        assert "has a search index" in capsys.readouterr().err
        ask(client, "FT.DROPINDEX i")
        documents = {"small": {"a": [1]}, "large": {"a": "x" * 5000}}
        for key, document in documents.items():
            client.json().set(key, "$", document)
        for args in (["enable", first], ["add", first, second], ["drain", first, "1"]):
            assert main(["shard", *args]) == 0
        with pytest.raises(redis.ResponseError, match="sharded cluster has no search"):
            ask(client, CREATE)
        with raw(sharded[2], 1) as owner:
            assert {key: owner.json().get(key) for key in documents} == documents
