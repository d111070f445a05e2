"""The backup scripts of Redis get a current dump, or an error."""

import os
import shutil
from pathlib import Path

import pytest
import redis

from tests.integration.cluster import PATIENT, STEADY, Cluster
from tests.integration.commands import address, in_process
from tests.integration.eventually import eventually
from tests.integration.redis import redis_server
from tests.integration.swapping.dumps import checkpoints_of, exports_held, keys_in


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    smallest = {**PATIENT, "node": {"memory_bytes": 256 << 20}}
    with Cluster(tmp_path_factory.mktemp("saving"), nodes=1, settings=smallest) as cluster:
        yield cluster.start()
        assert "Traceback" not in cluster.log_text(1)


@pytest.fixture
def client(node):
    with node.start().client(1) as client:
        client.flushall()
        client.set("a", 1)
        yield client


@pytest.fixture
def dump(node):
    (path := node.nodes[1].data / "dump.rdb").write_bytes(b"of Redis")
    os.utime(path, (1000, 1000))
    yield path
    for each in path.parent.glob("dump.rdb*"):
        each.unlink()


def told(client, *names):
    fields = client.info("persistence")
    return [fields[f"rdb_{name}"] for name in names]


def test_without_a_dump_none_is_written(tmp_path):
    with Cluster(tmp_path, nodes=1) as node, node.start().client(1) as client:  # It has never seen a dump.
        assert client.set("a", 1) and client.save() and not list(node.nodes[1].data.glob("*.rdb"))
        assert "[save_without_dump]" in in_process("status", address(node, 1)).stdout


def test_the_usual_script_gets_current_data_also_twice_in_a_second(client, dump):
    for key in (b"b", b"c"):
        client.set(key, 1)
        before = client.lastsave()
        client.bgsave()
        eventually(lambda before=before: client.lastsave() > before)
        assert told(client, "bgsave_in_progress", "last_bgsave_status") == [0, "ok"]
        names = client.config_get("d*")
        assert key in keys_in(Path(names["dir"], names["dbfilename"]).read_bytes())


def test_each_foreign_dump_is_kept_and_no_own_one(node, client, dump):
    assert client.save() and client.save()
    dump.unlink()
    in_process("export", address(node, 1), dump)
    dump.chmod(0o640)
    exported = dump.read_bytes()
    assert client.save() and client.save()
    assert [each.read_bytes() for each in sorted(dump.parent.glob("dump.rdb.*"))] == [b"of Redis", exported]
    assert dump.stat().st_mode & 0o777 == 0o640


def test_only_a_dump_counts_as_a_save(client, dump):
    [saves] = told(client, "saves")
    client.execute_command("RAFT.SNAPSHOT", "NOW")
    assert told(client, "saves", "last_save_time") == [saves, 1000]
    assert told(client, "changes_since_last_save") > [0]
    client.save()
    assert told(client, "saves", "changes_since_last_save") == [saves + 1, 0]
    client.pipeline(transaction=False).set("b", 1).set("c", 1).execute()
    assert told(client, "changes_since_last_save") == [2]


def test_one_save_runs_at_a_time_beside_the_clients(node, client, dump):
    with exports_held(node):
        client.bgsave()
        for command in ("SAVE", "BGSAVE", "BGSAVE SCHEDULE"):
            with pytest.raises(redis.ResponseError, match="Background save already in progress"):
                client.execute_command(command)
        assert client.incr("a") == 2 and told(client, "bgsave_in_progress", "last_save_time") == [1, 1000]
    eventually(lambda: told(client, "bgsave_in_progress") == [0] and not checkpoints_of(node))


def test_a_killed_save_is_a_failed_one_and_leaves_nothing(node, client, dump):
    client.save()
    before = client.lastsave(), dump.read_bytes()
    with exports_held(node):
        client.set("b", 1), client.bgsave()
        eventually(lambda: checkpoints_of(node))
        node.kill(1)
    (dump.parent / "checkpoint/7.tmp").mkdir()  # As after a kill while RocksDB makes one.
    with node.start().client(1) as again:
        assert (again.lastsave(), dump.read_bytes()) == before and not checkpoints_of(node)
        assert told(again, "last_bgsave_status") == ["err"]
        assert again.save() and told(again, "last_bgsave_status") == ["ok"]
    assert len(list(dump.parent.glob("dump.rdb.*"))) == 1


def test_bgrewriteaof_does_not_confirm_an_old_aof(node, client):
    (aof := node.nodes[1].data / "appendonlydir").mkdir()
    with pytest.raises(redis.ResponseError, match="appendonlydir in its directory has old data"):
        client.bgrewriteaof()
    assert client.info("persistence")["aof_last_bgrewrite_status"] == "err"
    aof.rmdir()
    assert client.bgrewriteaof()


@pytest.mark.requires_tool("redis-server")
def test_values_that_are_written_in_parts_stay_whole(client, dump, tmp_path):
    elements = [os.urandom(300_000) for _ in range(16)]
    client.setrange("sparse", 9 << 20, "x"), client.setbit("sparse", 11 << 23, 0)
    client.set("text", b"".join(elements))
    client.rpush("list", *elements), client.hset("hash", mapping=dict(enumerate(elements)))
    client.save()
    shutil.copy(dump, tmp_path)
    with redis_server(tmp_path) as loaded:
        for read in ("GET sparse", "GET text", "LRANGE list 0 -1", "HGETALL hash"):
            is_equal = loaded.execute_command(*read.split()) == client.execute_command(*read.split())
            assert is_equal, read


def test_shutdown_save_writes_the_dump(node, client, dump):
    client.shutdown(save=True)
    assert (node.wait(1), keys_in(dump.read_bytes())) == (0, {b"a"})


def test_a_follower_saves_each_acknowledged_write_and_nothing_without_a_quorum(make_cluster):
    settings = {**STEADY, "storage": {"dbfilename": "shop.rdb"}, "client": {"park_ms": 300}}
    cluster = make_cluster(settings=settings).start()
    follower = cluster.followers()[0]
    with cluster.client(cluster.leader()) as writer, cluster.client(follower) as client:
        client.readonly(), writer.set("a", 1), client.save()
        assert keys_in((cluster.nodes[follower].data / "shop.rdb").read_bytes()) == {b"a"}
        cluster.kill(*cluster.others(follower))
        with pytest.raises(redis.ResponseError):
            client.bgsave()
        assert told(client, "last_bgsave_status", "saves") == ["err", 1]
        with pytest.raises(redis.ResponseError, match="Errors trying to SHUTDOWN"):
            client.shutdown(save=True)
        client.shutdown(save=True, force=True)
