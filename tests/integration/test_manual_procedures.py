"""The procedures of the manual print what it shows. The tests do what stands between its commands."""

import json
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack, contextmanager

import pytest
import redis

from tests.integration import forked
from tests.integration.commands import done, in_process
from tests.integration.eventually import eventually
from tests.integration.manual import PAGES, Console, blocks_of, commands_of, replaced
from tests.integration.ports import LOOPBACK, free_base

ELSEWHERE = {
    "bad-entries.md": "test_bad_entries.py",
    "upgrade.md": "test_way_back.py",
    "back-to-redis.md": "swapping/test_round_trip.py",
    "swap.md": "swapping/test_round_trip.py",
}


@pytest.mark.quick
def test_each_page_with_commands_has_a_test():
    here = {"tutorial.md", "point-in-time.md", "security.md", "lost-groups.md"}
    needs_kubernetes = {"kubernetes.md"}
    assert set(filter(commands_of, PAGES)) == here | set(ELSEWHERE) | needs_kubernetes


@contextmanager
def serving(*words):
    """Run a node. Its log is in the output of a test that fails."""
    patient = "--client-park-ms", 20_000, "--client-request-timeout-ms", 25_000
    process = forked.start(["server", *words, *patient], {}, sys.__stdout__, sys.__stderr__)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def prepare_hosts(directory, port):
    """Follow steps 1 to 3 of the tutorial on three loopback addresses. Return the names of host 1."""
    script, [settings] = blocks_of("tutorial.md", "sh", "Three hosts")[0], blocks_of("tutorial.md", "toml")
    names = {"10.0.0.": "127.0.0.", "7001": port, "7201": port + 200, "/mnt/backups": directory / "backups"}
    subprocess.run(["sh", "-ec", replaced(script, names)], cwd=directory, check=True)
    (directory / "backups").mkdir()
    for number in (3, 2, 1):
        (home := directory / f"host-{number}").mkdir()
        for name in ("client_password", "cluster_secret", "authority.pem"):
            shutil.copy(directory / name, home)
        for suffix in ("pem", "key"):
            shutil.copy(directory / f"node-{number}.{suffix}", home / f"node.{suffix}")
        names |= {"/etc/respraft": home, "/var/lib/respraft": home / "data"}
        own = {"id = 1": f"id = {number}", 'listen = "10.0.0.1': f'listen = "127.0.0.{number}'}
        (home / "respraft.toml").write_text(replaced(settings, names | own))
    return names


@pytest.mark.requires_tool("redis-cli", "openssl")
def test_the_tutorial_and_the_ways_back(tmp_path):
    port = free_base([100, 200])
    names = prepare_hosts(tmp_path, port)
    names |= {"6379": port, "48211 keys": "0 keys", " ann ": " default ", '"FLUSHALL"': '"flushall"'}
    with (
        Console("tutorial.md", tmp_path, names) as tutorial,
        Console("point-in-time.md", tmp_path, names, slice(-2)) as guide,
        Console("security.md", tmp_path, names) as security,
        ExitStack() as running,
    ):

        def start():
            files = sorted(tmp_path.glob("host-*/respraft.toml"))
            return [running.enter_context(serving("--config", file)) for file in files]

        with serving("--port", port, "--dir", tmp_path / "single"):
            tutorial.repeat("greeting")
        nodes = start()
        tutorial.run("export")
        eventually(lambda: len(list(tmp_path.glob("backups/*.backup"))) >= len(nodes))
        tutorial.run("set", "get")
        tutorial.repeat("status")
        nodes[2].terminate()
        assert nodes[2].wait() == 0
        tutorial.repeat("status", code=1)

        tutorial.run("flushall")
        before = eventually(lambda: re.search(r"Z +([\d.]+) +default", tutorial.peek("find").stdout))[1]
        names |= {" 9 ": f" {before} ", "911532.2": before}
        tutorial.run("find")
        guide.run("backups", "verify", "find")
        running.close()
        for console in (guide, tutorial):
            for data in tmp_path.glob("host-*/data"):
                shutil.rmtree(data)
            console.run("restore")
        start()
        tutorial.repeat("get")
        security.run("reset-user")


def is_up(port):
    try:
        with redis.Redis(LOOPBACK, port, retry=None) as client:
            status = client.info("raft")
    except redis.ConnectionError:
        return False
    return (status["raft_state"], status["raft_role"]) == ("up", "leader")


def test_the_procedures_for_lost_groups(tmp_path):
    port, copy = (free_base([10, 100, 110, 200, 210]) for _ in range(2))
    names = {"6379": port, "6389": port + 10, "7500": copy, "7510": copy + 10, "them: yes": "them:"}
    (tmp_path / "respraft.toml").write_text(f'node.data_dir = "data"\nclient.listen = "{LOOPBACK}:{port}"\n')
    with Console("lost-groups.md", tmp_path, names) as console, ExitStack() as running:
        nodes = {}

        def start(*groups, base=port, directory="data"):
            for group in groups:
                node = serving("--dir", tmp_path / directory, "--port", base, "--group", group)
                nodes[base, group] = running.enter_context(node)
            eventually(lambda: all(is_up(base + 10 * (group - 1)) for group in groups))

        def lose(*groups):
            for group in groups:
                nodes[port, group].kill()
                nodes[port, group].wait()
                shutil.rmtree(tmp_path / "data" / f"group-{group}")

        start(1, 2)
        done("shard", "create", f"{LOOPBACK}:{port}", f"{LOOPBACK}:{port + 10}")
        with redis.RedisCluster(LOOPBACK, port, socket_timeout=60) as client:
            for tag, keys in (("{b}", 49), ("{a}", 51)):
                client.mset({f"{tag}{number}": number for number in range(keys)})
        done("backup", f"{LOOPBACK}:{port}", tmp_path / "saved")

        lose(2)
        console.repeat("status", code=1)
        console.run("restore")
        start(2)
        console.run("--dry-run", "repair")
        console.repeat("status")

        lose(1, 2)
        console.run("verify", "restore")
        start(1, 2)
        console.run("repair")

        done("restore", tmp_path / "saved", "--dir", tmp_path / "copy", "--port", copy)
        start(1, 2, base=copy, directory="copy")
        console.run("--separate")

        lose(2)
        start(2)
        console.run("repair")
        console.repeat("status")


def test_the_restore_of_a_sharded_cluster_to_a_time(tmp_path):
    port, settings, saved = (
        free_base([10, 100, 110, 200, 210]),
        tmp_path / "respraft.toml",
        tmp_path / "saved",
    )
    names = {"10.0.0.1": LOOPBACK, "7001": port, "7011": port + 10, "/mnt/backups": saved}
    settings.write_text(f'node.data_dir = "data"\nclient.listen = "{LOOPBACK}:{port}"\n')
    addresses = f"{LOOPBACK}:{port}", f"{LOOPBACK}:{port + 10}"
    archive = "--backup-directory", saved, "--backup-archive", "--backup-archive-interval-ms", 100

    @contextmanager
    def cluster(action):
        words = "--config", settings, "--dir", tmp_path / "data", *archive
        with serving(*words, "--group", 1), serving(*words, "--group", 2):
            eventually(lambda: is_up(port) and is_up(port + 10))
            done("shard", action, *addresses)
            with redis.RedisCluster(LOOPBACK, port, socket_timeout=60) as client:
                yield client

    def listed(command, field, *options):
        return json.loads(in_process(command, saved, "--json", *options).stdout).get(field, [])

    with cluster("create") as client:
        client.set("a", 1), client.set("b", 2)
        eventually(lambda: listed("backups", "all_groups") and len(listed("backups", "histories")) == 2)
        eventually(lambda: all(each["spans"] for each in listed("backups", "histories")))
        client.flushall()
        [first] = eventually(lambda: listed("find", "commands", "--command=FLUSHALL", "--newest-first")[1:])
    names["2026-05-01T14:30:05.271Z"] = first["time"]
    shutil.rmtree(tmp_path / "data")
    with Console("point-in-time.md", tmp_path, names, slice(-2, None)) as guide:
        guide.run("backups", "restore")
    with cluster("repair") as client:
        assert client.mget_nonatomic("a", "b") == [b"1", b"2"]
