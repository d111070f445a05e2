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

from respraft.cli.shard_groups import describe, send
from respraft.keyspace.shard_map import Plan, SlotRange
from respraft.net.client import Server
from tests.integration.cluster import REPOSITORY
from tests.integration.commands import in_process
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK, free_base
from tests.integration.redis import redis_server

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
        manifest.unlink()
    assert fault in refusal("verify", copy)
    assert fault in refusal("restore", copy, "--dir", tmp_path / "new")
    assert not list(tmp_path.glob("new/*"))


def test_restored_groups_serve_after_the_command_that_restore_names(saved, tmp_path):
    port = free_base([10, 100, 110, 200, 210])
    flags = ["--dir", tmp_path, "--port", port]
    repair = succeeds("restore", saved / "backup", *flags).rpartition("run: respraft ")[2].split()
    with ExitStack() as stack:
        for group in (1, 2):
            started(stack, "server", *flags, "--group", group, stderr=subprocess.DEVNULL)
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
