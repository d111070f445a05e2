"""`respraft export` into the directory of a Redis."""

import os
import shutil

import pytest

from tests.integration.cluster import PATIENT, Cluster
from tests.integration.commands import address, in_process
from tests.integration.redis import redis_server

pytestmark = pytest.mark.requires_tool("redis-server")

AOF = "--appendonly", "yes"
NAMES = "--dbfilename", "shop.db", "--appenddirname", "log", "--appendfilename", 'the "café".aof'


@pytest.fixture(scope="module")
def backup(tmp_path_factory):
    home = tmp_path_factory.mktemp("exported")
    with Cluster(home, nodes=1, settings=PATIENT) as cluster, cluster.start().client(1) as client:
        client.set("invoice", 250)
        client.execute_command("HSETEX", "cart", "EX", 100_000, "FIELDS", 1, "pen", 2)
        assert in_process("backup", address(cluster, 1), home / "backup").returncode == 0
    return home / "backup"


def leave_old_data(directory, *options, program="redis-server"):
    with redis_server(directory, *options, program=program) as old:
        old.mset({"invoice": 100, "deleted": 1})
        old.save()
    (directory / "redis.log").unlink()
    return files_in(directory)


def files_in(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@pytest.mark.parametrize(
    ("program", "loader", "names"),
    [
        pytest.param(*each, marks=pytest.mark.requires_tool(each[0]))
        for each in (
            ("redis-server", "redis-7.0", NAMES),
            ("redis-server-7.4", "redis-7.4", ()),
            ("redis-server-8.8", "redis", NAMES),
            ("valkey-server", "valkey", ()),
        )
    ],
)
def test_a_server_loads_and_keeps_the_export_with_and_without_aof(backup, tmp_path, program, loader, names):
    old = leave_old_data(tmp_path, *AOF, *names, program=program)
    ended = in_process("export", backup, tmp_path, "--for", loader, *names)
    assert (ended.returncode, "warning" in ended.stderr) == (0, False)
    kept = [data for path, data in files_in(tmp_path).items() if ".before-" in str(path)]
    assert sorted(kept) == sorted(old.values())
    for options, number in ((AOF, 251), (AOF, 252), ((), 251)):
        with redis_server(tmp_path, *options, *names, program=program) as new:
            assert (new.incr("invoice"), sorted(new.keys())) == (number, [b"cart", b"invoice"])


def test_the_aof_of_redis_6_is_set_aside(backup, tmp_path):
    (tmp_path / "appendonly.aof").write_bytes(old := b"*2\r\n$4\r\nINCR\r\n$7\r\ninvoice\r\n")
    assert "start EMPTY" in in_process("export", backup, tmp_path, "--for", "redis-7.0").stderr
    assert [each.read_bytes() for each in tmp_path.glob("appendonly.aof.before-*")] == [old]
    with redis_server(tmp_path, *AOF) as new:
        assert new.get("invoice") == b"250"


def test_an_export_that_fails_at_the_manifest_leaves_the_old_data_and_can_be_repeated(backup, tmp_path):
    old = leave_old_data(tmp_path, *AOF)
    (obstacle := tmp_path / "appendonlydir/appendonly.aof.manifest.partial").mkdir()
    assert in_process("export", backup, tmp_path).returncode != 0
    assert files_in(tmp_path) == old
    obstacle.rmdir()
    in_process("export", backup, tmp_path, "--for", "redis-7.0")
    with redis_server(tmp_path, *AOF) as new:
        assert new.mget("invoice", "deleted") == [b"250", None]


@pytest.mark.parametrize(
    ("options", "below", "remedy"),
    [
        ((*AOF, *NAMES), "", "Give --appenddirname"),
        (("--dbfilename", "6379.rdb"), "", "Give --dbfilename"),
        (AOF, "appendonlydir", "Name its parent"),
    ],
)
def test_an_export_that_redis_would_ignore_is_refused(backup, tmp_path, options, below, remedy):
    old = leave_old_data(tmp_path, *options)
    ended = in_process("export", backup, tmp_path / below)
    assert (ended.returncode, remedy in ended.stderr, files_in(tmp_path)) == (2, True, old)


def test_the_directory_of_a_running_redis_is_refused(backup, tmp_path):
    with redis_server(tmp_path) as running:
        ended = in_process("export", backup, tmp_path)
        assert f"(process {running.info()['process_id']})" in ended.stderr
    assert [each.name for each in tmp_path.iterdir()] == ["redis.log"]


def test_the_export_of_one_file_warns_of_appendonly(backup, tmp_path):
    ended = in_process("export", backup, tmp_path / "first.rdb")
    assert "`appendonly yes`" in ended.stdout and "warning" not in ended.stderr
    leave_old_data(tmp_path, *AOF, *NAMES)
    ended = in_process("export", backup, tmp_path / "dump.rdb")
    assert ended.returncode == 0 and f"OLD data of {tmp_path / 'log'}" in ended.stderr


def test_the_new_files_have_the_owner_and_the_mode_of_the_old_ones(backup, tmp_path):
    (dump := tmp_path / "dump.rdb").touch()
    dump.chmod(0o640)
    shutil.chown(dump, owner := os.getuid() or 4711)
    in_process("export", backup, tmp_path)
    found = {(each.stat().st_uid, each.stat().st_mode) for each in tmp_path.rglob("*")}
    assert found == {(owner, 0o100640), (owner, 0o40750)}
