"""An import copies everything, or says what it has left out."""

import contextlib
import signal
from collections.abc import Iterator
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import Any, Final

import pytest
import redis

from respraft.migration.follow import Feed, Follower
from respraft.migration.importer import Importer
from respraft.migration.psync import Replica
from respraft.migration.reprieve import Reprieve
from respraft.migration.source import Source
from respraft.migration.target import Target
from respraft.net.client import Connection, ServerFailed, packed
from tests.compat.moving.move import move
from tests.integration.background import Background
from tests.integration.certificates import Files
from tests.integration.cluster import Cluster
from tests.integration.commands import address, done, refused, respraft
from tests.integration.eventually import eventually
from tests.integration.ports import free_ports
from tests.integration.redis import port_of, redis_server
from tests.support.addresses import parse_server

pytestmark = pytest.mark.requires_tool("redis-server")

LATER: Final = 4_000_000_000_000
REDIS_8: Final = "redis-server-8.8"
AT_ONCE: Final = ("--repl-diskless-sync-delay", "0")


@pytest.fixture
def place(shared_cluster: Cluster) -> str:
    """The address of an empty cluster."""
    with shared_cluster.wait_for_features().client(1) as client:
        client.flushall()
        client.function_flush()
    return address(shared_cluster, 1)


def raw(port: int, database: int = 0) -> Any:
    """Return a client that gives replies as they are."""
    client = redis.Redis(port=port, db=database, protocol=2)
    client.response_callbacks.clear()
    return client


def contents(port: int, database: int = 0) -> dict[bytes, Any]:
    """Return each key with its expire time and all of its value."""
    with raw(port, database) as client:
        ask = client.execute_command
        return {key: (ask("PEXPIRETIME", key), *value_of(ask, key)) for key in ask("KEYS", "*")}


def value_of(ask: Any, key: bytes) -> Iterator[Any]:
    match ask("TYPE", key):
        case b"string":
            yield ask("GET", key)
        case b"list":
            yield ask("LRANGE", key, 0, -1)
        case b"set":
            yield sorted(ask("SMEMBERS", key))
        case b"zset":
            yield ask("ZRANGE", key, 0, -1, "WITHSCORES")
        case b"hash":
            fields = sorted(ask("HKEYS", key))
            yield fields, ask("HMGET", key, *fields), ask("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)
        case _:
            info = ask("XINFO", "STREAM", key)
            facts = dict(zip(info[::2], info[1::2], strict=True))
            yield [facts[name] for name in (b"last-generated-id", b"max-deleted-entry-id", b"entries-added")]
            yield ask("XRANGE", key, "-", "+")
            for group in ask("XINFO", "GROUPS", key):
                pending = ask("XPENDING", key, group[1], "-", "+", 100_000)
                yield group[:8], [(entry_id, owner, count) for entry_id, owner, _, count in pending]


def fill(client: Any) -> None:
    """Write what Redis 7.0 lacks, and values whose shape is hard to import."""
    pipe = client.pipeline(transaction=False)
    ask = pipe.execute_command
    pipe.set("text", "value", pxat=LATER)
    pipe.sadd("set", "a", "b")
    pipe.rpush("numbers", *[number % 100 for number in range(20_000)])
    for key, size in (("small hash", 3), ("large hash", 600)):
        pipe.hset(key, mapping={number: number for number in range(size)})
        ask("HPEXPIREAT", key, LATER + size, "FIELDS", 1, 0)
        ask("HPEXPIREAT", key, LATER, "FIELDS", 1, size - 1)
    for key, size in (("stream", 1), ("stream of large entries", 100_000)):
        for number in range(1, 9):
            pipe.xadd(key, {"field": str(number) * size}, f"{number}-0")
        pipe.xgroup_create(key, "group", "0")
        pipe.xreadgroup("group", "reader", {key: ">"}, count=6)
        pipe.xtrim(key, maxlen=7, approximate=False)
        pipe.xdel(key, "3-0", "8-0")
    pipe.execute()


def importing(*words: object) -> Background:
    return Background("import", "--yes", *words)


def url(server: Any) -> str:
    return f"redis://127.0.0.1:{port_of(server)}"


def port(place: str) -> int:
    return int(place.rpartition(":")[2])


@pytest.mark.parametrize(
    ("program", "loader"),
    [
        pytest.param(program, loader, marks=pytest.mark.requires_tool(program))
        for program, loader in (
            (REDIS_8, "redis"),
            ("valkey-server", "valkey"),
        )
    ],
)
def test_a_newer_server_is_copied_and_loads_the_export(
    place: str, tmp_path: Path, program: str, loader: str
) -> None:
    with redis_server(tmp_path / "source", *AT_ONCE, program=program) as source:
        fill(source)
        expected = contents(port_of(source))
        assert done("import", "--until-equal", url(source), place).endswith("The copy is up to date.\n")
    assert contents(port(place)) == expected
    done("export", "--for", loader, place, tmp_path / "dump.rdb")
    with redis_server(tmp_path, program=program) as loaded:
        assert contents(port_of(loaded)) == expected


@pytest.mark.requires_tool(REDIS_8)
def test_idempotent_ids_and_released_entries_are_copied(place: str, tmp_path: Path) -> None:
    add = ["XADD", "k", "IDMP", "producer", "one", "*", "f", "x" * 300_000]
    with redis_server(tmp_path / "source", program=REDIS_8) as source, raw(port_of(source)) as client:
        client.execute_command("XGROUP", "CREATE", "k", "group", 0, "MKSTREAM")
        client.execute_command("XCFGSET", "k", "IDMP-DURATION", 5000)
        first = client.execute_command(*add)
        client.execute_command("XNACK", "k", "group", "FATAL", "IDS", 1, first, "FORCE")
        client.execute_command("SAVE")
        expected = contents(port_of(source))
    done("import", tmp_path / "source/dump.rdb", place)
    assert "Redis 8.8 and later" in done("export", place, tmp_path / "dump.rdb")
    with redis_server(tmp_path, program=REDIS_8) as loaded, raw(port_of(loaded)) as client:
        assert (contents(port_of(loaded)), client.execute_command(*add)) == (expected, first)
    (tmp_path / "old").mkdir()
    assert "XNACK has stored: 1." in done("export", "--for", "redis-7.0", place, tmp_path / "old/dump.rdb")
    with redis_server(tmp_path / "old") as loaded:
        assert loaded.xpending("k", "group")["consumers"] == [{"name": b"", "pending": 1}]


def test_a_long_list_of_pending_entries_is_copied(place: str, tmp_path: Path) -> None:
    with redis_server(tmp_path) as source:
        source.eval("for n = 1, 2600 do redis.call('XADD', 'k', n .. '-0', 'f', n) end", 0)
        for group in ("one", "two"):
            source.xgroup_create("k", group, "0")
            source.xreadgroup(group, "reader", {"k": ">"})
        source.xdel("k", "7-0")
        source.save()
        done("import", tmp_path / "dump.rdb", place)
        assert contents(port(place)) == contents(port_of(source))


@pytest.mark.requires_tool(REDIS_8)
def test_what_is_left_out_is_listed_and_changes_the_exit_code(place: str, tmp_path: Path) -> None:
    with redis_server(tmp_path, *AT_ONCE, "--databases", "20", program=REDIS_8) as source:
        for line in (
            "ARSET array 0 a 1 2.5 longer-than-a-word",
            "ARINSERT array b",
            "VADD vectors VALUES 1 1 e",
        ):
            source.execute_command(*line.split())
        source.mset({"kept": 1, "far": 2})
        source.move("far", 17)
        with importing(url(source), place) as process:
            assert process.stdout is not None
            assert "Up to date" not in next(line for line in process.stdout if "following it" in line)
            source.pipeline().incr("kept").execute_command("ARSET", "new", 0, "a").incr("kept").execute()
            process.send_signal(signal.SIGINT)
            text = process.stdout.read()
        source.save()
    assert process.returncode == 3 and "up to date" not in text
    for part in (
        "Left out 1: array\n  'array' in database 0\n",
        "Left out 1: vector set\n  'vectors' in database 0\n",
        "Left out 1: key in a database above 15\n  'far' in database 17\n",
        "Left out 1: ARSET, which the cluster has refused\n  'new' in database 0: ERR unknown command",
    ):
        assert part in text
    assert contents(port(place)) == {b"kept": (-1, b"3")}
    assert "Left out 2: array" in done("import", "--yes", "--allow-incomplete", tmp_path / "dump.rdb", place)


def test_a_replica_is_followed_in_the_database_of_its_stream(place: str, tmp_path: Path) -> None:
    with redis_server(tmp_path / "master", *AT_ONCE) as master, raw(port_of(master), 5) as writer:
        follows = ("--replicaof", "127.0.0.1", str(port_of(master)))
        with redis_server(tmp_path / "replica", *AT_ONCE, *follows) as replica:
            eventually(lambda: replica.info()["master_link_status"] == "up")
            writer.set("before", 1)
            eventually(lambda: contents(port_of(replica), 5))
            with importing(url(replica), place) as process:
                assert process.stdout is not None
                next(line for line in process.stdout if "Up to date" in line)
                writer.rpush("after", *range(3000))
                writer.restore("restored", LATER, writer.dump("after"), absttl=True)
                eventually(lambda: b"restored" in contents(port_of(replica), 5))
                process.send_signal(signal.SIGINT)
                process.communicate()
        assert process.returncode == 0
        assert (contents(port(place), 5), contents(port(place))) == (contents(port_of(master), 5), {})


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_source_that_has_lost_its_history_is_not_caught_up_with(
    place: str, tmp_path: Path, has_snapshot: bool
) -> None:
    """The second server is the first one after a crash, before the replica's thread has noticed that."""
    with contextlib.ExitStack() as stack:
        before = stack.enter_context(redis_server(tmp_path, *AT_ONCE))
        replica = Replica(Source(parse_server(url(before))).shards[0], tmp_path)
        replica.wait()
        stack.callback(list, iter(lambda: replica.stream.read(1000), b""))  # Its end closes its file.
        stack.callback(replica.close)
        importer = Importer(Target(stack.enter_context(Connection(parse_server(place)))))
        if has_snapshot:  # It has the replication id.
            eventually(lambda: before.info()["slave0"]["state"] == "online")
            before.save()
            before.set("lost", "x" * 1000)
        after = stack.enter_context(redis_server(tmp_path if has_snapshot else tmp_path / "empty"))
        feed = Feed(replica, importer)
        feed.follow_to(before.info()["master_repl_offset"])
        replica.close()
        source = stack.enter_context(contextlib.closing(replica.shard.source))
        replica.shard.server = parse_server(url(after))
        if has_snapshot:
            assert Follower(source, [feed]).follow(lambda _behind, _behind_s: True) > 0
        else:
            with pytest.raises(ServerFailed, match="no longer has the data that was copied"):
                Follower(source, [feed]).follow(lambda _behind, _behind_s: True)


def test_an_import_that_is_terminated_cleans_up_and_the_next_one_warns_of_its_keys(
    place: str, tmp_path: Path
) -> None:
    with redis_server(tmp_path, *AT_ONCE) as source:
        source.set("deleted", 1)
        with importing("--scratch", tmp_path, url(source), place) as process:
            assert process.stdout is not None
            assert "already has" not in "".join(takewhile(lambda line: "Up to" not in line, process.stdout))
            process.terminate()
            text = process.stdout.read()
        assert process.returncode == 1 and "at least 1 key and" in text and "FLUSHALL" in text
        assert not list(tmp_path.glob("respraft-import-*"))
        source.delete("deleted")
        assert "add --yes" in respraft("import", "--until-equal", url(source), place).stderr
        assert "already has 1 key." in respraft("import", "--yes", "--until-equal", url(source), place).stderr


def test_the_import_says_that_its_source_is_a_replica_without_a_master(place: str, tmp_path: Path) -> None:
    with redis_server(tmp_path / "master", *AT_ONCE) as master:
        follows = ("--replicaof", "127.0.0.1", str(port_of(master)))
        with redis_server(tmp_path / "replica", *AT_ONCE, *follows) as replica:
            eventually(lambda: replica.info()["master_link_status"] == "up")
            with importing(url(replica), place) as process:
                assert process.stdout is not None
                next(line for line in process.stdout if "Up to date" in line)
                master.config_set("requirepass", "secret")
                replica.client_kill_filter(_type="master")
                process.send_signal(signal.SIGINT)
                assert "has no link to its master" in process.stdout.read()


@pytest.mark.requires_tool(REDIS_8)
def test_an_aof_is_imported_whole_and_again(place: str, tmp_path: Path) -> None:
    with redis_server(tmp_path, "--appendonly", "yes", program=REDIS_8) as source:
        fill(source)
        source.bgrewriteaof()
        eventually(lambda: (info := source.info())["aof_rewrites"] and not info["aof_rewrite_in_progress"])
        source.set("session", 1, pxat=LATER + 1)
        source.hset("small hash", "late", 1)
        source.execute_command("HPEXPIREAT", "small hash", LATER + 1, "FIELDS", 1, "late")
        source.incr("session")
        source.rename("session", "renewed")
        source.pexpireat("renewed", LATER + 2)
        source.execute_command("HPEXPIREAT", "small hash", LATER + 2, "FIELDS", 1, "late")
        source.incr("count")
        source.execute_command("XADD", "stream", "IDMP", "producer", "one", "*", "field", 1)
        expected = contents(port_of(source))
        source.set("gone", 1, pxat=LATER + 1)
        source.incr("gone")
        source.shutdown()
    directory = tmp_path / "appendonlydir"
    [base], [later] = directory.glob("*.base.rdb"), directory.glob("*.incr.aof")
    later.write_bytes(later.read_bytes().replace(b"%d" % (LATER + 1), b"1000000000000"))  # Long ago.
    (tmp_path / "one.aof").write_bytes(base.read_bytes() + later.read_bytes())
    for path in (directory, tmp_path / "one.aof"):
        done("import", "--yes", path, place)
        assert contents(port(place)) == expected
    assert done("import", "--verify", directory, place).endswith(": no difference.\n")
    assert "only a part of an AOF" in refused("import", base, place)
    later.write_bytes(later.read_bytes()[:-3])
    assert f"{later}: at offset " in refused("import", directory, place)


@pytest.mark.requires_tool(REDIS_8)
def test_a_busy_server_moves_in_and_out_without_a_difference(
    place: str, shared_cluster: Cluster, tmp_path: Path
) -> None:
    assert move(REDIS_8, shared_cluster, tmp_path, keys=100, steps=5, ttl_ms=200).differences == []


def test_the_status_shows_a_reprieve_and_the_importer_notices_its_end(
    place: str, shared_cluster: Cluster
) -> None:
    server = parse_server(place)
    with Connection(server) as connection, shared_cluster.client(1) as client:
        target = Target(connection)
        with contextlib.closing(Reprieve(server, target)) as reprieve:
            assert client.info("raft")["raft_imports"] >= 1
            eventually(
                lambda: "Only the source expires" in " ".join(respraft("status", place).stdout.split())
            )
            client.execute_command("RAFT.IMPORT", "END", target.wrapper[-1])
            for step in (reprieve.confirm, reprieve.end):
                with pytest.raises(ServerFailed, match="NOIMPORT"):
                    step()


def test_a_user_who_cannot_reprieve_keys_is_told_which_keys_may_be_lost(
    place: str, shared_cluster: Cluster, tmp_path: Path
) -> None:
    with shared_cluster.client(1) as client:
        client.execute_command("ACL", "SETUSER", "writer", "on", ">secret", "~*", "+@all", "-@admin")
    lines = ("SET lost 1 PXAT 1000", "PERSIST lost", "SET gone 1 PXAT 1000", "DEL gone", "SET kept 1")
    (tmp_path / "a.aof").write_bytes(b"".join([packed(line.split()) for line in lines]))
    ended = respraft("import", "--user", "writer", tmp_path / "a.aof", place, REDISCLI_AUTH="secret")
    assert ended.returncode == 3 and "+raft.import" in ended.stderr
    assert ended.stdout.endswith("before the source's last write\n  'lost' in database 0\n")


@pytest.mark.parametrize("rules", ["+@all", "+@all -info", "+@all -exists -info -dbsize"])
def test_an_import_asks_before_it_replaces_a_key(
    place: str, shared_cluster: Cluster, tmp_path: Path, rules: str
) -> None:
    with redis_server(tmp_path) as source:
        source.pipeline(transaction=False).set("order", "old").move("order", 3).save().execute()
    (tmp_path / "a.aof").write_bytes(packed(["FLUSHALL"]))
    with shared_cluster.client(1, db=3) as client:
        client.execute_command("ACL", "SETUSER", "asker", "reset", "on", ">secret", "~*", *rules.split())
        run = partial(respraft, "import", "--user", "asker", REDISCLI_AUTH="secret")
        client.set("order", "new")
        for name in ("dump.rdb", "a.aof"):
            ended = run(tmp_path / name, place)
            assert (ended.returncode, "add --yes" in ended.stderr, client.get("order")) == (1, True, b"new")
        client.rename("order", "other")
        assert run(tmp_path / "dump.rdb", place).returncode == ("-exists" in rules)
        assert run(tmp_path / "dump.rdb", place, "--yes").returncode == 0
        assert client.mget("order", "other") == [b"old", b"new"]


def test_verify_lists_differences_and_changes_nothing(place: str, tmp_path: Path) -> None:
    with redis_server(tmp_path, *AT_ONCE) as source, raw(port(place)) as copy:
        source.mset({"same": 1, "changed": 1, "deleted": 1})
        text = done("import", "--verify", "--until-equal", url(source), place)
        assert text.endswith("The copy is up to date.\nCompared 3 keys of the source: no difference.\n")
        copy.pipeline().incr("changed").rename("deleted", "added").execute()
        before = contents(port(place))
        ended = respraft("import", "--verify", url(source), place)
    assert ended.returncode == 3 and contents(port(place)) == before
    assert ended.stdout == (
        "Found 1: key that only the cluster has\n  'added' in database 0\n"
        "Found 1: key with another value\n  'changed' in database 0\n"
        "Found 1: key that only the source has\n  'deleted' in database 0\n"
        "Compared 3 keys of the source: 3 differences.\n"
    )


def test_passwords_stay_where_they_belong(place: str, shared_cluster: Cluster, tmp_path: Path) -> None:
    files, (tls_port,) = Files(tmp_path), free_ports(1)
    tls = ["--tls-port", tls_port, "--tls-cert-file", files.certificate, "--tls-key-file", files.key]
    (tmp_path / "password").write_text("secret/1")
    with shared_cluster.client(1) as client:
        client.execute_command("ACL", "SETUSER", "mover", "on", ">of-the-cluster", "~*", "+@all")
    with redis_server(
        tmp_path, *AT_ONCE, *map(str, tls), "--tls-ca-cert-file", str(files.authorities)
    ) as source:
        source.set("key", 1)
        source.config_set("requirepass", "secret/1")
        words = ["import", "--until-equal", "--user", "mover", "--source-ca", files.authorities]
        words += [f"rediss://127.0.0.1:{tls_port}", place]
        certificate = ["--source-cert", files.certificate, "--source-key", files.key]
        assert "--source-password-file" in refused(*words, *certificate, REDISCLI_AUTH="of-the-cluster")
        assert "cmdstat_auth" not in source.info("commandstats")
        words += ["--source-password-file", tmp_path / "password"]
        assert respraft(*words, REDISCLI_AUTH="of-the-cluster").returncode == 1
        assert "Imported 1 key." in done(*words, *certificate, REDISCLI_AUTH="of-the-cluster")


def test_ctrl_c_says_what_was_copied(place: str, shared_cluster: Cluster, tmp_path: Path) -> None:
    with redis_server(tmp_path) as source:
        source.execute_command("DEBUG", "POPULATE", 200_000)
        source.save()
    with shared_cluster.client(1) as client, importing(tmp_path / "dump.rdb", place) as process:
        eventually(lambda: client.dbsize() > 1000)
        process.send_signal(signal.SIGINT)
        text, _ = process.communicate()
        copied = int(text.partition("The copy is incomplete: at least ")[2].split()[0])
        assert process.returncode == 1 and 0 < copied <= client.dbsize()
