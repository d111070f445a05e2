"""The dump and the AOF of a node are current, or somebody is told."""

import os
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
import redis

from respraft.migration.redis_directory import redis_in
from tests.integration import forked
from tests.integration.commands import in_process
from tests.integration.eventually import eventually
from tests.integration.ports import free_base
from tests.integration.releases import code_of
from tests.integration.swapping.instance import REDIS
from tests.integration.swapping.test_first_start import AOF, commands, put

pytestmark = pytest.mark.requires_tool(REDIS)


def test_save_points_renew_both_files_and_keep_those_of_redis_once(instance):
    node = instance("appendonly yes\nsave 1 50").left_by_redis()
    old = node.files()
    with node.start().client() as client:
        client.mset(dict.fromkeys(range(60), 1))
        eventually(lambda: len(node.saved_keys()) == 61)
        client.eval("for i = 100, 159 do redis.call('set', i, 1) end", 0)
        eventually(lambda: len(node.saved_keys()) == 121)
    assert "problem" not in node.findings().values()
    node.kill()
    kept = [data for path, data in node.files().items() if ".before-" in str(path)]
    assert sorted(kept) == sorted(old.values()) and len(node.files()) == len(kept) + 4
    assert node.start_redis().ask("DBSIZE") == 121


@pytest.mark.parametrize("has_aof", [False, True])
def test_whoever_relies_on_the_aof_is_told_that_it_lacks_the_last_writes(instance, has_aof):
    node, text = instance("appendonly yes" * has_aof).left_by_redis(), "lacks all writes since the last save"
    assert (text in node.run("server", "--check")[1]) == has_aof
    assert (text in node.start().log, "aof_lags" in node.findings()) == (has_aof, has_aof)
    node.ask("CONFIG SET appendonly yes")
    eventually(lambda: node.findings().get("aof_lags") == "note")


def test_a_point_without_room_for_three_copies_is_a_finding_until_a_save_succeeds(instance):
    node = instance('save ""').left_by_redis()
    os.truncate(node.dump, shutil.disk_usage(node.directory).free // 2)  # It takes no room.
    node.file.write_text(node.file.read_text() + "appendonly yes\n")
    put(node.directory, AOF)
    with node.start().client() as client:
        assert client.config_set("save", "1 1") and client.set("new", 1)
        eventually(lambda: node.findings().get("save_failing") == "problem")
        assert "three copies" in node.log and client.info()["rdb_last_bgsave_status"] == "err"
        assert client.save() and "save_failing" not in node.findings()


@pytest.mark.parametrize(
    ("lines", "command", "is_kept"),
    [
        ("", "SHUTDOWN NOSAVE", False),
        ('save ""', "", False),
        ('save ""\nshutdown-on-sigterm save', "", True),
        ("shutdown-on-sigterm nosave", "", False),
        ('save ""\nappendonly yes', "SHUTDOWN NOSAVE", True),
    ],
)
def test_a_stop_keeps_the_data_when_that_of_redis_does(instance, lines, command, is_kept):
    server = instance(lines).left_by_redis()
    for key, start in (("of-redis", server.start_redis), ("of-node", server.start)):
        start().ask(f"SET {key} 1")
        assert server.stop(command) == 0
        assert key == "of-redis" or "respraft export" in server.log
        assert (key.encode() in server.saved_keys()) == (is_kept and not command)
        assert server.start_redis().ask(f"EXISTS {key}") == is_kept
        server.kill()


@pytest.mark.parametrize("kill", [signal.SIGKILL, signal.SIGINT])
def test_the_last_save_holds_the_port_and_a_kill_in_it_loses_nothing(instance, kill):
    node = instance().left_by_redis().start()
    node.ask("SET new 1")
    children = Path(f"/proc/{node.process.pid}/task/{node.process.pid}/children").read_text().split()
    for pid in children:
        os.kill(int(pid), signal.SIGSTOP)
    try:
        node.process.terminate()
        eventually(lambda: list(node.directory.glob("checkpoint/*")) and "respraft export" in node.log)
        with socket.create_connection(("127.0.0.1", node.port)) as late:
            assert late.recv(100).startswith(b"-LOADING")
        os.kill(node.process.pid, kill)
        assert node.process.wait(60) != 0
    finally:
        for pid in children:
            with suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)
    assert node.saved_keys() == {b"old"}
    assert node.start().stop() == 0 and node.saved_keys() == {b"old", b"new"}


def test_shutdown_runs_nothing_behind_it_and_closes_when_the_dump_is_there(instance):
    node = instance().start()
    with socket.create_connection(("127.0.0.1", node.port)) as client, client.makefile("rb") as replies:
        client.sendall(b"SET a 1\r\nSHUTDOWN\r\nSET b 1\r\n")
        assert replies.read() == b"+OK\r\n"
    assert node.saved_keys() == {b"a"}
    with socket.socket() as trial:
        assert trial.connect_ex(("127.0.0.1", node.port))


def test_a_node_that_stops_without_a_dump_names_the_way_to_redis(instance):
    node = instance('save ""').start()
    assert node.stop() == 0 and "keeps no dump.rdb" in node.log and not node.files()


def test_a_failed_last_save_refuses_shutdown_and_fails_a_signal(instance):
    node = instance().start()
    node.dump.mkdir()
    with pytest.raises(redis.ResponseError, match="Errors trying to SHUTDOWN"):
        node.ask("SHUTDOWN")
    assert node.ask("SET k 1") and "problem" not in node.findings().values()
    assert node.stop() == 1


def test_the_single_aof_of_redis_6_stays_and_is_reported(instance):
    node = instance("appendonly yes")
    (aof := node.directory / "appendonly.aof").write_bytes(old := commands("SET old 1"))
    assert node.start().ask("SET new 1") and node.stop() == 0 and node.files() == {aof: old}
    assert node.start().ask("SAVE")
    assert node.files().keys() == {aof, node.dump} and aof.read_bytes() == old
    assert node.findings()["aof_of_redis_6"] == "problem"
    aof.unlink()
    eventually(lambda: "aof_of_redis_6" not in node.findings())
    assert node.ask("BGREWRITEAOF")
    eventually(lambda: not node.ask("INFO")["aof_rewrite_in_progress"])
    node.kill()
    assert node.start_redis().ask("DBSIZE") == 2


def test_a_stop_keeps_the_version_of_an_export_and_adds_the_later_writes(instance):
    node = instance("appendonly yes").start()
    node.ask("HSETEX cart EX 100000 FIELDS 1 pen 2")
    assert in_process("export", node.address, node.directory, "--for", "redis-7.0").returncode == 0
    assert node.ask("SET late 1") and node.stop() == 0
    assert node.dump.read_bytes().startswith(b"REDIS0010") and node.saved_keys() == {b"cart", b"late"}


def test_a_node_leaves_the_files_of_a_running_redis_alone(instance):
    node = instance("appendonly yes").start()
    node.ask("SAVE")
    before = instance("appendonly yes").start_redis().files()
    with pytest.raises(redis.ResponseError, match=r"a Redis .* runs in"):
        node.ask("SAVE")
    assert node.stop() == 0 and node.files() == before


@pytest.mark.requires_tool("redis-server")
@pytest.mark.parametrize(("program", "is_server"), [("redis-server", True), ("cat", False)])
def test_a_running_redis_is_known_under_any_name(tmp_path, program, is_server):
    copy = shutil.copy(shutil.which(program), tmp_path / "keydb-server")
    flags = ["--port", "0", "--unixsocket", "socket"] if is_server else []
    with subprocess.Popen([copy, *flags], cwd=tmp_path, stdin=subprocess.PIPE) as process:
        found = redis_in(tmp_path), redis_in(tmp_path / "other")
        process.kill()
    assert found == (process.pid if is_server else None, None)


def test_members_save_at_points_but_neither_at_a_stop_nor_through_the_proxy(instance):
    first = instance().start()
    second = instance("save 1 1", "second").start("--join", first.address)
    first.ask("SET k 1")
    eventually(lambda: second.saved_keys() == {b"k"})
    port = free_base([200])
    proxy = forked.start(["proxy", "--port", port, first.address], {}, sys.__stdout__, sys.__stderr__)
    try:
        with redis.Redis("127.0.0.1", port) as client:
            eventually(lambda: in_process("status", f"127.0.0.1:{port}").returncode == 0)
            for command in ("SAVE", "BGSAVE", "BGREWRITEAOF", "SHUTDOWN SAVE"):
                with pytest.raises(redis.ResponseError, match="the node whose file you copy"):
                    client.execute_command(command)
    finally:
        proxy.kill()
        proxy.wait()
    assert first.stop() == 0 and first.saved_keys() is None


def test_a_directory_of_0_6_0_gets_a_note_and_saves_only_after_the_opt_in(instance, tmp_path):
    node, code = instance("appendonly yes\nsave 1 1").left_by_redis(), code_of("651b4ae9", tmp_path)
    node.start_program(sys.executable, "-m", "respraft", "server", cwd=code, env={"PYTHONPATH": str(code)})
    assert node.ask("SET new 1") and node.stop() == 0 and "respraft 0.6.0" in node.log
    before, neighbour = node.files(), instance("dbfilename b.rdb")
    assert "another instance" in neighbour.left_by_redis().run("server")[1]
    found = node.start().findings()
    assert found["files_not_renewed"] == "note" and "problem" not in found.values()
    assert node.ask("INCR new") == 2 and node.stop() == 0 and node.files() == before
    assert "files_not_renewed" not in node.start("--storage-renew-files", "yes").findings()
    eventually(lambda: node.saved_keys() == {b"old", b"new"})
    node.kill()
    assert node.start().ask("INCR new") == 3 and node.stop() == 0
    assert node.start_redis().ask("GET new") == b"3"


def test_turning_appendonly_on_writes_an_aof_and_keeps_it_current(instance):
    node = instance().start()
    assert node.ask("SET a 1") and node.ask("CONFIG SET appendonly yes")
    eventually((node.directory / "appendonlydir/appendonly.aof.manifest").exists)
    assert node.ask("SET b 1") and node.stop() == 0
    assert instance("appendonly yes").start_redis().ask("DBSIZE") == 2
