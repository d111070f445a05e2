"""Backup, restore, export and import take all groups of a sharded cluster."""

import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack

import pytest
import redis

from respraft.cli.shard.groups import describe, send
from respraft.keyspace.shard_map import Plan, SlotRange
from respraft.net.client import Server, packed
from tests.compat.redis_cluster import redis_cluster
from tests.integration.background import Background
from tests.integration.cluster import REPOSITORY
from tests.integration.commands import done, in_process, refused, respraft
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK, free_base
from tests.integration.redis import port_of, redis_server
from tests.unit.commands.redis_server import REFERENCE

LIBRARY = "#!lua name=lib\nredis.register_function('one', function() return 1 end)"
KEYS = {b"key:%d" % number: b"%d" % number for number in range(6000)}


def succeeds(*words):
    ended = in_process(*words)
    assert ended.returncode == 0, ended
    return ended.stdout


def refusal(*words):
    ended = in_process(*words)
    assert ended.returncode == 2, ended
    return ended.stderr


def started(stack, *words, **options):
    command = [sys.executable, "-m", "respraft", *map(str, words)]
    # A shell starts programs in the background with SIGINT ignored, and tests inherit this.
    options["preexec_fn"] = lambda: signal.signal(signal.SIGINT, signal.SIG_DFL)
    process = stack.enter_context(subprocess.Popen(command, cwd=REPOSITORY, text=True, **options))
    stack.callback(process.terminate)
    return process


def check_data(port):
    with redis.RedisCluster(LOOPBACK, port) as client:
        assert client.dbsize(target_nodes=client.PRIMARIES) == len(KEYS) + 1
        some = list(KEYS)[::50]
        assert eventually(lambda: client.mget_nonatomic(some)) == [KEYS[key] for key in some]
        assert 0 < client.ttl("lock") <= 600


@pytest.fixture(scope="module")
def saved(tmp_path_factory):
    """A directory with `backup` and `live.rdb`, which were made while slots moved. The cluster has ended."""
    home = tmp_path_factory.mktemp("saved")
    with Sharded(home, nodes=1) as groups:
        first, second = groups.start().create("0-16383", "none").addresses()
        source = Server(host=LOOPBACK, port=groups.port(1))
        with groups[1].client(1) as client:
            pipeline = client.pipeline(transaction=False)
            for key, value in KEYS.items():
                pipeline.set(key, value)
            pipeline.set("lock", 1, ex=600).function_load(LIBRARY).execute()
            client.acl_setuser("saver", True, passwords=["+x"], commands=["+raft.status", "+raft.backup"])
        ranges = tuple(SlotRange(at, at + 999, 2) for at in range(0, 16_000, 2000))
        send(source, "PLAN", Plan(ranges))
        eventually(lambda: describe(source).map.ranges_of(2))
        succeeds("backup", second, home / "backup")
        succeeds("export", first, home / "live.rdb")
        eventually(lambda: not describe(source).map.plan.ranges, 10, what="the moves go on")
        succeeds("backup", first, home / "later")
        assert "+raft.shard" in refusal("backup", "--user", "saver", "-a", "x", first, home / "denied")
    return home


def test_an_interrupted_backup_leaves_nothing_and_ends_its_pause(tmp_path):
    with Sharded(tmp_path / "nodes", nodes=1) as groups, ExitStack() as stack:
        first = groups.start().create().addresses()[0]
        source, out = Server(host=LOOPBACK, port=groups.port(1)), tmp_path / "out"
        with groups[2].client(1) as client:
            client.set(groups.key_of(2), os.urandom(20 << 20))
        out.mkdir()
        backup = started(stack, "backup", first, out / "backup", "--speed", 1)
        eventually(lambda: list(out.glob("*/group-2.*")))
        send(source, "PLAN", Plan((SlotRange(0, 0, 2),)))
        eventually(lambda: "paused" in describe(source).map.plan.obstacle)
        backup.send_signal(signal.SIGINT)
        assert (backup.wait(), list(out.iterdir())) == (1, [])
        eventually(lambda: not describe(source).map.plan.ranges, 10, what="the move")


def test_verify_counts_the_keys_of_all_groups(saved):
    report = json.loads(succeeds("verify", saved / "backup", "--json"))
    assert report["keys"] == len(KEYS) + 1
    assert [group["group"] for group in report["groups"] if group["keys"]] == [1, 2]


@pytest.mark.parametrize(
    "fault",
    [
        "is missing",
        "another backup",
        "has group 2",
        "without groups.json",
        "no group",
        "other slots",
        "group-2.backup: ",
    ],
)
def test_a_wrong_directory_restores_no_group(saved, tmp_path, fault):
    copy = shutil.copytree(saved / "backup", tmp_path / "copy")
    first, second, manifest = copy / "group-1.backup", copy / "group-2.backup", copy / "groups.json"
    content = json.loads(manifest.read_text())
    one, two = content["parts"]
    match fault:
        case "is missing":
            second.unlink()
        case "another backup":
            shutil.copy(saved / "later" / second.name, second)
        case "has group 2":
            shutil.copy(second, first)
        case "no group":
            content["parts"] = [one]
        case "other slots":
            one["slots"], two["slots"] = two["slots"], one["slots"]
        case "group-2.backup: ":
            second.write_bytes(second.read_bytes()[:-100])
    manifest.write_text(json.dumps(content))
    if fault == "without groups.json":
        manifest.unlink(), first.unlink()
    assert fault in refusal("verify", copy)
    assert fault in refusal("restore", copy, "--dir", tmp_path / "new")
    assert not list(tmp_path.glob("new/*"))


def test_the_archive_of_one_group_is_not_restored_as_another(saved, tmp_path):
    words = "restore", saved / "backup" / "group-1.backup", "--dir", tmp_path, "--group"
    assert "it has group 1" in refusal(*words, 2)
    assert "shard repair" in succeeds(*words, 1)


def test_restored_groups_serve_after_the_command_that_restore_names(saved, tmp_path):
    port = free_base([10, 100, 110, 200, 210])
    flags = ["--dir", tmp_path, "--port", port]
    repair = succeeds("restore", saved / "backup", *flags).rpartition("run: respraft ")[2].split()
    with ExitStack() as stack:
        for group in (1, 2):
            stack.callback(stack.enter_context(Background("server", *flags, "--group", group)).kill)
        eventually(lambda: all(in_process("status", each).returncode == 0 for each in repair[2:]))
        succeeds(*repair)
        check_data(port)


def test_the_launcher_repairs_restored_groups(saved, tmp_path):
    port = free_base([10, 100, 110, 200, 210])
    said = succeeds("restore", saved / "backup", "--dir", tmp_path, "--port", port, "--nodes", 1)
    with ExitStack() as stack:
        launcher = started(stack, *shlex.split(said.split("`")[1])[1:], stdout=subprocess.PIPE)
        outcome = next(line for line in launcher.stdout if "eady" in line[:10] or "groups run" in line)
        assert outcome.startswith("Ready")
        check_data(port)


@pytest.mark.parametrize("source", ["live.rdb", "backup"])
def test_redis_loads_the_export_of_all_groups(saved, tmp_path, source):
    if source == "backup":
        succeeds("export", saved / source, tmp_path / "dump.rdb")
    else:
        shutil.copy(saved / source, tmp_path / "dump.rdb")
    with redis_server(tmp_path) as client:
        assert (client.dbsize(), client.mget(list(KEYS))) == (len(KEYS) + 1, list(KEYS.values()))
        assert client.fcall("one", 0) == 1
        assert 0 < client.ttl("lock") <= 600


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    with Sharded(tmp_path_factory.mktemp("pair"), nodes=1) as groups:
        groups.start().create()
        yield groups


@pytest.fixture
def empty(pair):
    for number in pair.groups:
        with pair[number].client(1) as client:
            client.flushall()
            client.function_flush()
    return pair


def following(stack, *words):
    """Return an import that has caught up."""
    process = stack.enter_context(Background("import", "--yes", *words))
    stack.callback(process.terminate)
    assert any(line.startswith("Up to date") for line in process.stdout)
    return process


def ended(process):
    process.send_signal(signal.SIGINT)
    return process.stdout.read(), process.wait()


def test_a_file_is_routed_by_slot_and_its_library_goes_to_all_groups(saved, empty):
    assert "no difference" in done("import", saved / "live.rdb", empty.addresses()[1], "--verify-after")
    check_data(empty.port(1))
    for group in empty.groups.values():
        with group.client(1) as client:
            assert client.fcall("one", 0) == 1


def test_keys_of_other_databases_are_refused_before_any_write(empty, tmp_path):
    commands = (["SET", "a", 1], ["SELECT", 3], ["SET", "b", 1])
    (tmp_path / "some.aof").write_bytes(b"".join(map(packed, commands)))
    with redis_server(tmp_path) as source, empty.client() as client:
        source.pipeline(transaction=False).set("a", 1).set("b", 1).move("b", 3).save().execute()
        for name in (tmp_path / "some.aof", tmp_path / "dump.rdb", f"{LOOPBACK}:{port_of(source)}"):
            assert "keys in database 3" in refused("import", name, empty.addresses()[0])
        assert client.dbsize(target_nodes=client.PRIMARIES) == 0


def test_the_commands_of_one_server_are_divided_by_slot(empty, tmp_path):
    with redis_server(tmp_path, "--repl-diskless-sync-delay", "0") as source, ExitStack() as stack:
        both = f"{LOOPBACK}:{port_of(source)}", empty.addresses()[0]
        source.mset({"old": 1, "a": 1, "b": 1})
        process = following(stack, *both, "--verify-after")
        writes = source.pipeline().set("c", 1).flushall().mset(KEYS).delete(*list(KEYS)[::7])
        for number in range(3000):
            writes.rpush(f"list:{number % 40}", number)
        writes.mset({"a": 1, "b": 2}).function_load(LIBRARY).expire("a", 600).rename("b", "{b}2").execute()
        output, code = ended(process)
        assert (code, "no difference" in output) == (0, True), output
        process = following(stack, *both)
        source.rename("a", "b")
        output, code = ended(process)
        assert (code, "'a' in database 0: its keys are in different slots" in output) == (3, True), output
        assert "2 differences" in respraft("import", "--verify", *both).stdout


@pytest.mark.requires_tool(REFERENCE)
def test_a_redis_cluster_with_other_ranges_is_followed(empty, tmp_path):
    ranges = [SlotRange(0, 2999, 1), SlotRange(3000, 16383, 2)]
    with redis_cluster(tmp_path, ranges) as ports, ExitStack() as stack:
        source = stack.enter_context(redis.RedisCluster(LOOPBACK, ports[0]))
        source.config_set("repl-diskless-sync-delay", 0, target_nodes=source.PRIMARIES)
        source.mset_nonatomic(dict(list(KEYS.items())[:500]))
        process = following(stack, f"{LOOPBACK}:{ports[0]}", empty.addresses()[0], "--verify-after")
        source.flushall(target_nodes=source.get_node(LOOPBACK, ports[1]))
        for number in range(200):
            source.incr(f"key:{number % 50}")
        source.function_load(LIBRARY)
        output, code = ended(process)
        assert (code, "no difference" in output) == (0, True), output


def test_saving_and_importing_the_rdb_file_of_one_group_both_warn(saved, tmp_path):
    assert (
        "only the keys of group 1"
        in in_process("export", saved / "later/group-1.backup", tmp_path / "1").stderr
    )
    with Sharded(tmp_path / "nodes", nodes=1, settings={"storage": {"dbfilename": "dump.rdb"}}) as groups:
        first = groups.start().create().addresses()[0]
        with groups[2].client(1) as client:
            client.save()
        eventually(lambda: "only the keys of group 2" in groups[2].log_text(1))
        assert "one shard" in in_process("import", groups[2].nodes[1].data / "dump.rdb", first).stderr
        assert "one shard" not in in_process("import", saved / "live.rdb", first).stderr
