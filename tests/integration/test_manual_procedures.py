"""The procedures of the manual print what it shows. The tests do what stands between its commands."""

import json
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest
import redis

from tests.integration import forked
from tests.integration.commands import done, in_process
from tests.integration.eventually import eventually
from tests.integration.manual import PAGES, Console, blocks_of, commands_of, replaced
from tests.integration.monitoring.verdicts import accept_data_disk
from tests.integration.object_store import ACCESS_KEY, BUCKET, SECRET_KEY, running_store
from tests.integration.ports import LOOPBACK, free_base, free_ports

HOSTS = 1, 2, 3
ELSEWHERE = {
    "upgrade.md": "test_way_back.py",
    "standby.md": "test_standby.py",
    "swap.md": "swapping/test_round_trip.py",
}


@pytest.mark.quick
def test_each_page_with_commands_has_a_test():
    here = {"tutorial.md", "backup.md", "recovery.md", "security.md", "sharding.md"}
    needs_kubernetes = {"kubernetes.md"}
    assert set(filter(commands_of, PAGES)) == here | set(ELSEWHERE) | needs_kubernetes


@contextmanager
def started(*words):
    """Run a command of respraft. Its log is in the output of a test that fails."""
    process = forked.start(list(words), {}, sys.__stdout__, sys.__stderr__)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def serving(*words):
    return started("server", *words, "--client-park-ms", 20_000, "--client-request-timeout-ms", 25_000)


def prepare_hosts(directory, port):
    """Follow steps 1 to 3 of the tutorial on three loopback addresses. Return the names of host 1."""
    script, [settings] = blocks_of("tutorial.md", "sh", "Three hosts")[0], blocks_of("tutorial.md", "toml")
    names = {"10.0.0.": "127.0.0.", "7001": port, "7201": port + 200}
    subprocess.run(["sh", "-ec", replaced(script, names)], cwd=directory, check=True)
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


def start_host(running, directory, number):
    return running.enter_context(serving("--config", directory / f"host-{number}/respraft.toml"))


def ask_host(directory, port, number, *command):
    """Return the reply of one of the tutorial's nodes, or None while it does not serve."""
    password = (directory / "client_password").read_text().strip()
    tls = {"ssl": True, "ssl_ca_certs": str(directory / "authority.pem")}
    try:
        with redis.Redis(
            f"127.0.0.{number}", port, password=password, retry=None, socket_timeout=60, **tls
        ) as client:
            return client.execute_command(*command)
    except redis.RedisError:
        return None


@pytest.mark.requires_tool("redis-cli", "openssl")
def test_celery_counts_on_when_the_tutorial_kills_the_leader(tmp_path):
    pytest.importorskip("celery")
    port, [proxy_port] = free_base([100, 200]), free_ports(1)
    names = prepare_hosts(tmp_path, port) | {"6379": proxy_port, "venv/bin/python": sys.executable}
    names |= {"authority.pem": tmp_path / "authority.pem", "sleep(1)": "sleep(0.1)"}
    [application] = blocks_of("tutorial.md", "python")
    (tmp_path / "shop.py").write_text(replaced(application, names))
    proxy, celery = (
        replaced(block, names).splitlines()[-1].split()[1:]
        for block in blocks_of("tutorial.md", "sh", "Connect an application")
    )
    ask = partial(ask_host, tmp_path, port)
    with (
        Console("tutorial.md", tmp_path, names) as tutorial,
        ThreadPoolExecutor() as pool,
        ExitStack() as running,
    ):
        nodes = {number: start_host(running, tmp_path, number) for number in HOSTS}
        tutorial.run("export")
        tutorial.repeat("status")
        running.enter_context(started(*proxy))
        tutorial.repeat("set")
        worker = running.enter_context(
            subprocess.Popen([sys.executable, "-m", "celery", *celery], cwd=tmp_path)
        )
        running.callback(worker.terminate)

        counting = pool.submit(tutorial.run, "shop.py")
        eventually(lambda: ask(1, "GET", "count"))
        [leader] = eventually(
            lambda: [each for each in HOSTS if ask(each, "INFO", "raft")["raft_role"] == "leader"]
        )
        nodes[leader].kill()
        assert not counting.done()
        counting.result(timeout=120)
        names |= {"Node 1": f"Node {leader}", "at 10.0.0.1": f"at 127.0.0.{leader}"}
        tutorial.repeat("status", code=1)
        start_host(running, tmp_path, leader)
        eventually(lambda: ask(leader, "GET", "count") == b"60")


@pytest.fixture(params=["directory", pytest.param("bucket", marks=pytest.mark.requires_tool("rclone"))])
def backups(request, tmp_path):
    if request.param == "directory":
        yield accept_data_disk(tmp_path / "backups")
    else:
        with running_store(tmp_path / "store"):
            yield f"{BUCKET}/orders"


@pytest.mark.requires_tool("redis-cli", "openssl")
def test_a_flushall_is_undone_on_three_hosts(tmp_path, backups):
    port = free_base([100, 200])
    names = prepare_hosts(tmp_path, port) | {"6379": port, "48211 keys": "2 keys"}
    names |= {"s3://backups/orders": backups, "/etc/default/respraft": tmp_path / "variables"}
    [variables], [settings] = blocks_of("backup.md", "ini"), blocks_of("backup.md", "toml")
    keys = {"your-key-id": ACCESS_KEY, "your-secret-key": SECRET_KEY}
    (tmp_path / "variables").write_text(replaced(variables, keys))
    ask = partial(ask_host, tmp_path, port)
    with (
        Console("backup.md", tmp_path, names) as guide,
        Console("security.md", tmp_path, names) as security,
        ExitStack() as running,
    ):
        nodes = {number: start_host(running, tmp_path, number) for number in HOSTS}
        eventually(lambda: ask(1, "MSET", "order:1", "open", "order:2", "open"))
        guide.run("cd")
        for number in HOSTS:
            with (tmp_path / f"host-{number}/respraft.toml").open("a") as file:
                file.write(replaced(settings, names))
            nodes[number].terminate()
            assert nodes[number].wait() == 0
            start_host(running, tmp_path, number)
            eventually(lambda: re.search(r"(?s)\[restorable].*voters: 3 of 3", guide.peek("status").stdout))
        eventually(lambda: len(list(tmp_path.rglob("*.backup"))) >= len(HOSTS))
        assert ask(1, "SET", "order:1", "paid")
        guide.repeat("status")
        guide.run("set -a", "backups")
        guide.repeat("verify")

        assert ask(1, "FLUSHALL")
        guide.run("set -a")
        names["911532.2"] = eventually(lambda: re.search(r"Z +([\d.]+) +default", guide.peek("find").stdout))[
            1
        ]
        guide.run("find")
        running.close()
        [script] = blocks_of("backup.md", "sh", "Undo an accident")
        for data in list(tmp_path.glob("host-*/data")):
            own = {"systemctl": "true", "/var/lib/respraft": data}
            subprocess.run(["sh", "-ec", replaced(script, own)], check=True)
            assert not any(data.iterdir())
        guide.run("restore")
        for number in HOSTS:
            start_host(running, tmp_path, number)
        guide.repeat("status")
        guide.repeat("get")
        security.run("reset-user")


@pytest.mark.requires_tool("openssl")
@pytest.mark.parametrize(
    ("is_grown", "lost"), [(False, 3), (True, 3), (True, 1)], ids=["members", "joined", "first"]
)
def test_a_disk_is_replaced_however_the_cluster_was_formed(tmp_path, is_grown, lost):
    port, home = free_base([100, 200]), tmp_path / f"host-{lost}"
    names = prepare_hosts(tmp_path, port) | {"/etc/respraft": home}
    ask = partial(ask_host, tmp_path, port)
    for number in HOSTS if is_grown else ():
        file = tmp_path / f"host-{number}/respraft.toml"
        join = f'join = ["127.0.0.1:{port}"]' if number > 1 else ""
        file.write_text(re.sub(r"(?m)^id = .*", "", re.sub(r"members = .*", join, file.read_text())))
    with ExitStack() as running:
        nodes = {number: start_host(running, tmp_path, number) for number in HOSTS}
        if is_grown:
            eventually(lambda: ask(1, "RAFT.CLUSTER", "INIT"))
        Console("recovery.md", tmp_path, names, slice(1, 2)).repeat("status")
        assert ask(1, "SET", "order:1", "paid")
        for _ in range(2):  # The second time, the node no longer has its first id.
            nodes[lost].kill()
            nodes[lost].wait()
            shutil.rmtree(home / "data")
            (home / "data/lost+found").mkdir(parents=True)
            with Console("recovery.md", tmp_path, names, slice(2)) as guide:  # The rest: test_bad_entries.py
                guide.run("repair")
                nodes[lost] = start_host(running, tmp_path, lost)
                guide.repeat("status")
            assert ask(lost, "GET", "order:1") == b"paid"


def is_up(port):
    try:
        with redis.Redis(LOOPBACK, port, retry=None) as client:
            status = client.info("raft")
    except redis.ConnectionError:
        return False
    return (status["raft_state"], status["raft_role"]) == ("up", "leader")


def test_the_procedures_for_lost_groups(tmp_path):
    port, copy = (free_base([10, 100, 110, 200, 210]) for _ in range(2))
    names = {"10.0.0.1": LOOPBACK, "7001": port, "7011": port + 10}
    names |= {"7500": copy, "7510": copy + 10}
    (tmp_path / "respraft.toml").write_text(f'node.data_dir = "data"\nclient.listen = "{LOOPBACK}:{port}"\n')
    with Console("sharding.md", tmp_path, names, slice(-3)) as console, ExitStack() as running:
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

        def serves(*keys):
            shown = in_process("shard", "status", f"{LOOPBACK}:{port}").stdout
            return "All slots are served." in shown and tuple(re.findall(r"1 of 1 +(\d+)", shown)) == keys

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
        assert "100 keys in 2 groups" in in_process("verify", tmp_path / "saved").stdout
        done("restore", tmp_path / "saved", "--dir", tmp_path / "data", "--port", port)
        start(1, 2)
        done("shard", "repair", f"{LOOPBACK}:{port}", f"{LOOPBACK}:{port + 10}")
        eventually(lambda: serves("49", "51"))

        done("restore", tmp_path / "saved", "--dir", tmp_path / "copy", "--port", copy)
        start(1, 2, base=copy, directory="copy")
        Console("sharding.md", tmp_path, names, slice(-1, None)).run("--separate")

        lose(2)
        start(2)
        console.run("repair")
        eventually(lambda: serves("49", "0"))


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
    with Console("sharding.md", tmp_path, names, slice(-3, -1)) as guide:
        guide.run("backups", "restore")
    with cluster("repair") as client:
        assert client.mget_nonatomic("a", "b") == [b"1", b"2"]
