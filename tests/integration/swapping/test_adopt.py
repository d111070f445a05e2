"""A Redis and a node take turns in one directory, and neither serves the wrong data."""

import os
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
import redis

from respraft.net.client import Connection, Server
from respraft.storage.rejoin import set_aside
from tests.compat.moving.contents import contents
from tests.compat.moving.load import DAY_MS, Load
from tests.integration.cluster import REPOSITORY
from tests.integration.commands import in_process
from tests.integration.eventually import eventually
from tests.integration.swapping import killed_loads
from tests.integration.swapping.instance import REDIS
from tests.integration.swapping.test_first_start import AOF, LATER_S, RDB, put, rdb, started

NEWEST = "redis-server-8.8"
"""On a node, the load uses commands whose data needs it."""

pytestmark = pytest.mark.requires_tool(REDIS, NEWEST)


def connected(server):
    return Connection(Server(host="127.0.0.1", port=server.port))


def push_until_closed(server, key):
    """Return how many numbers were acknowledged."""
    count = 0
    with server.client() as client, suppress(redis.ConnectionError):
        while True:
            count = client.rpush(key, count)
    return count


def stop_under_writes(server, command):
    keys = "w1", "w2", "w3"
    with ThreadPoolExecutor() as threads:
        writers = {key: threads.submit(push_until_closed, server, key) for key in keys}
        eventually(lambda: all(server.ask(f"LLEN {key}") > 10 for key in keys))
        assert server.stop(command) == 0
    return {key: writer.result() for key, writer in writers.items()}


@pytest.mark.parametrize("lines", ["", 'appendonly yes\nsave ""'], ids=["rdb", "aof"])
def test_every_key_is_equal_on_three_trips_to_a_node_and_back(instance, lines):
    server = instance(lines).start_program(NEWEST)
    for turn, command in enumerate(["", "", "SHUTDOWN", "SHUTDOWN", "", "SHUTDOWN SAVE"]):
        with connected(server) as connection:
            load = Load(connection, DAY_MS, seed=turn)
            if not turn:
                load.fill(100)
            load.step(100)
            expected = contents(connection)
        acknowledged = stop_under_writes(server, command)
        if turn % 2:
            server.start_program(NEWEST)
        else:
            if turn:
                code, said = server.run("server")
                assert code == 2 and "respraft adopt" in said
            assert server.run("adopt", "--yes")[0] == 0
            server.start()
        for key, count in acknowledged.items():
            assert list(map(int, server.ask(f"LRANGE {key} 0 -1"))) in ([*range(count)], [*range(count + 1)])
            server.ask(f"DEL {key}")
        with connected(server) as connection:
            assert contents(connection) == expected
    assert len(list(server.directory.glob("set-aside-*/raft"))) == 2


@pytest.mark.parametrize(("lines", "is_own"), [("save 1 1", False), ("appendonly yes", True)])
def test_a_dump_that_was_put_back_is_reported_and_spared_until_it_is_adopted(
    instance, tmp_path, lines, is_own
):
    node = instance(lines).left_by_redis().start()
    if is_own:
        node.ask("SAVE")
    shutil.copy2(node.dump, tmp_path / "backup")
    assert node.ask("RENAME old wrong") and node.stop() == 0
    shutil.copy2(tmp_path / "backup", node.dump)
    ended = in_process("status", node.start().address)
    assert ended.returncode == 1 and "[dump_not_loaded]" in ended.stdout
    assert node.run("adopt", "--yes")[0] == 2
    assert node.ask("INCR wrong") == 2 and node.stop() == 0
    code, said = node.run("adopt")
    assert (code, "add --yes" in said, list(node.directory.glob("set-aside-*"))) == (1, True, [])
    assert node.run("adopt", "--yes")[0] == 0
    assert node.start().ask("KEYS *") == [b"old"] and "problem" not in node.findings().values()


def test_a_copy_of_the_directory_neither_invents_nor_hides_a_foreign_file(instance):
    node, copy = instance("appendonly yes").left_by_redis(), instance("appendonly yes", "copy")
    assert node.start().stop() == 0
    shutil.copytree(node.directory, copy.directory, copy_function=shutil.copy, dirs_exist_ok=True)
    assert "problem" not in copy.start().findings().values()
    assert node.start_redis().stop() == 0
    os.utime(node.directory / "log.mark", (LATER_S, LATER_S))
    assert "respraft adopt" in node.run("server", "--check")[1]


def test_adopt_gives_up_no_data_for_the_own_dump_or_a_damaged_one(instance):
    node = instance().start()
    assert node.ask("SET saved 1") and node.stop() == 0
    code, said = node.run("adopt", "--yes")
    assert code == 0 and "Nothing was changed" in said
    node.start().ask("SET unsaved 1")
    node.kill()
    code, said = node.run("adopt", "--yes")
    assert code == 2 and "--even-if-older" in said
    whole = node.dump.rename(node.directory / "whole")
    node.dump.write_bytes(whole.read_bytes()[:-12])
    assert node.run("adopt", "--yes")[0] == 2 and not list(node.directory.glob("set-aside-*"))
    whole.rename(node.dump)
    assert "last writes may be only there" in node.run("adopt", "--yes", "--even-if-older")[1]
    assert node.start().ask("KEYS *") == [b"saved"]
    [former] = node.directory.glob("set-aside-*")
    assert instance("", former).start().ask("EXISTS saved unsaved") == 2


def test_a_kill_at_any_step_of_adopt_leaves_the_old_data_or_the_new_and_deletes_nothing(tmp_path):
    put(tmp_path, {"node/dump.rdb": rdb(b"old"), "new.rdb": rdb(b"newer")})
    started(tmp_path / "node")
    words = [sys.executable, "-m", killed_loads.__name__, tmp_path / "new.rdb", tmp_path, tmp_path / "node"]
    subprocess.run(words, cwd=REPOSITORY, check=True)
    outcomes = {
        (started(each)[b"k"], *sorted(path.name for path in each.glob("set-aside-*/raft/../*")))
        for each in tmp_path.glob("[0-9]*")
    }
    assert outcomes == {(b"old",), (b"newer", "log.mark", "raft", "state")}


def test_a_member_adopts_nothing_while_its_cluster_runs(instance):
    first = instance().left_by_redis().start()
    others = [instance("", name).start("--join", first.address) for name in "bc"]
    eventually(lambda: "3 of 3" in in_process("status", first.address).stdout)
    assert first.stop() == 0
    first.dump.touch()
    assert first.run("adopt", "--yes")[0] == 2
    for each in others:
        each.kill()
    join = "--join", others[0].address
    assert (
        "empty directories" in first.run("adopt", "--yes", *join)[1]
        and first.start(*join).ask("INCR old") == 2
    )


def test_a_neighbour_is_refused_but_a_node_may_change_its_port_or_its_names(instance):
    node = instance("dbfilename a.rdb").left_by_redis()
    assert node.start().stop() == 0
    neighbour = instance("dbfilename b.rdb")
    for command in ("server", "adopt"):
        code, said = neighbour.run(command)
        assert code == 2 and "another instance, the one with a.rdb" in said
    assert node.start("--dbfilename", "c.rdb").stop() == 0
    assert instance("dbfilename c.rdb").start().ask("KEYS *") == [b"old"]


def test_a_node_that_has_lost_its_data_does_not_overwrite_its_last_save(instance):
    node = instance("appendonly yes").left_by_redis().start()
    assert node.ask("SET new 1") and node.stop() == 0
    before = node.files()
    set_aside(node.directory)
    assert node.run("recover", "--yes")[0] == 2 and node.run("server")[0] == 2
    (node.directory / "raft").mkdir()
    assert node.start().findings()["dump_not_loaded"] == "problem"
    assert node.stop() == 0 and node.files() == before
    assert node.run("adopt", "--yes")[0] == 0 and node.start().ask("DBSIZE") == 2


def test_adopt_takes_no_aof_that_redis_would_ignore(instance):
    node = instance()
    put(node.directory, RDB | AOF)
    assert node.run("adopt", "--yes")[0] == 0
    os.utime(node.directory / "appendonlydir/appendonly.aof.0", (1, 1))
    code, said = node.run("adopt", "--yes")
    assert code == 2 and "add --appendonly yes" in said
