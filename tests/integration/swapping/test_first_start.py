"""A first start in the directory of a Redis serves all of its data, or is refused."""

import io
import os
import shutil
import subprocess
import sys
import time
from contextlib import closing

import pytest

from respraft.backup.restore import open_state
from respraft.config import ConfigError
from respraft.migration.export import export
from respraft.migration.first_start import load_if_due
from respraft.migration.import_files import check
from respraft.migration.redis_directory import RedisDirectory
from respraft.migration.redis_files import decide
from respraft.migration.replay import build_state
from respraft.net.client import Connection, Server, packed
from respraft.rdb.file_reader import RdbReader
from respraft.storage.files import NODE_DATA
from respraft.storage.interface import StartRefused
from respraft.storage.log import open_log
from respraft.storage.rejoin import REJOIN_NOTE, Rejoin, set_aside
from tests.compat.moving.contents import differences
from tests.compat.moving.load import Load
from tests.integration.cluster import REPOSITORY, Cluster
from tests.integration.commands import address, done
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.redis import port_of, redis_server
from tests.integration.swapping import killed_loads
from tests.integration.swapping.killed_loads import config_for


def rdb(value=b"rdb", database=0, **fields):
    words = [word.encode() for pair in fields.items() for word in (pair[0].replace("_", "-"), str(pair[1]))]
    head = b"".join(b"\xfa" * (at % 2 == 0) + bytes([len(word)]) + word for at, word in enumerate(words))
    return b"REDIS0009%b\xfe%c\x00\x01k%c%b\xff%b" % (head, database, len(value), value, bytes(8))


def commands(*lines):
    return b"".join(packed(line.split()) for line in lines)


def aof(*parts, directory="appendonlydir", name="appendonly.aof"):
    manifest = "".join(f"file {name}.{at} seq {at + 1} type i\n" for at in range(len(parts)))
    files = {f"{directory}/{name}.{at}": part for at, part in enumerate(parts)}
    return {**files, f"{directory}/{name}.manifest": manifest.encode()}


def put(directory, files):
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content)


def files_in(directory):
    paths = [path for path in directory.rglob("*") if path.is_file() and path.name != "lock"]
    return {str(path.relative_to(directory)): path.read_bytes() for path in paths}


def started(directory, settings=""):
    """Return the strings that a node would serve."""
    load_if_due(config_for(directory, settings))
    with closing(open_log(directory, 0, "")) as log:
        state = directory / f"state/{log.state_number()}"
    with closing(open_state(state)) as store:
        export(store, file := io.BytesIO())
    return {each.key: each.value.value for each in RdbReader(io.BytesIO(file.getvalue())).items()}


SET = commands("SET k aof")
RDB, AOF = {"dump.rdb": rdb()}, aof(SET)
YES, NO = '[storage]\nappendonly = "yes"\n', '[storage]\nappendonly = "no"\n'
LATER_S = 4_000_000_000


@pytest.mark.parametrize(
    ("files", "settings", "value"),
    [
        (RDB, "", b"rdb"),
        (AOF, "", b"aof"),
        (RDB | AOF, YES, b"aof"),
        (RDB | AOF, NO, b"rdb"),
        (RDB | {"appendonly.aof": rdb() + commands("APPEND k !")}, YES, b"rdb!"),
        (AOF | {"appendonly.aof": commands("SET k old")}, YES, b"aof"),
        ({"appendonly.aof": SET, "appendonlydir/appendonly.aof.manifest": b""}, YES, b"aof"),
        (RDB | {"own": rdb(b"own")}, '[storage]\ndbfilename = "own"', b"own"),
        (aof(SET, directory="d", name="f"), '[storage]\nappenddirname = "d"\nappendfilename = "f"', b"aof"),
        (aof(commands("SET k v PXAT 1", "SET gone v PXAT 1"), commands("PERSIST k")), "", b"v"),
        (aof(SET + commands("SET k cut")[:-3]), "", b"aof"),
        (aof(SET + commands("MULTI", "SET k cut")), "", b"aof"),
        (aof(SET + commands("MULTI", "SET k cut", "EXEC")[:-1]), "", b"aof"),
        (aof(SET + b"#TS:17"), "", b"aof"),
        (aof(commands(*["INCR k"] * 5000)), "", b"5000"),
    ],
)
def test_a_first_start_loads_what_redis_would_and_leaves_its_files(tmp_path, files, settings, value):
    put(tmp_path, files)
    assert started(tmp_path, settings) == {b"k": value}
    assert files.items() <= files_in(tmp_path).items()


@pytest.mark.parametrize(
    ("files", "settings", "error"),
    [
        (RDB | AOF, "", "--appendonly yes for the AOF"),
        (RDB, YES, "once with --appendonly no"),
        (AOF, NO, "once with --appendonly yes"),
        (AOF | {"dump.rdb": rdb(respraft_ver=1, ctime=LATER_S)}, YES, "To load the newer data"),
        (aof(SET, name="other"), YES, "has no appendonly.aof.manifest"),
        (dict(list(aof(SET, SET).items())[1:]), YES, "aof.0 cannot be read"),
        ({"dump.rdb": b""}, "", "not an RDB file"),
        ({"dump.rdb": rdb()[:-10]}, "", "ends too early"),
        ({"dump.rdb": rdb()[:-1] + b"!"}, "", "checksum is wrong"),
        ({"appendonly.aof": rdb()[:-10]}, "", "ends too early"),
        (aof(SET[:-1]), YES + "aof_load_truncated = false", "redis-check-aof --fix"),
        (aof(SET[:-1], b""), YES, "ends too early"),
        (aof(SET + bytes(9) + SET), YES, "no command"),
        ({"dump.rdb": rdb(database=16)}, "", "would be left out"),
        (aof(SET + commands("BF.ADD filter a")), "", "would be left out"),
        (RDB | {"nodes.conf": b"%040d h:1 master\n" % 7 * 2}, "", "one shard"),
        (RDB, 'id = 1\n[cluster]\nmembers = "1=127.0.0.1:1,2=127.0.0.1:2"', "alone.*--join.*respraft import"),
        (AOF, '[cluster]\njoin = ["127.0.0.1:1"]', "alone.*--join.*respraft import"),
        (RDB, "sharded = true", "sharded cluster"),
        (RDB, "[cluster]\ninit = false", "cluster.init"),
        (RDB, "[cluster]\nfeature_level_max = 5", "feature_level_max"),
    ],
)
def test_a_start_that_would_leave_data_out_is_refused_and_changes_nothing(tmp_path, files, settings, error):
    put(tmp_path, files)
    with pytest.raises((ConfigError, StartRefused), match=error):
        started(tmp_path, settings)
    assert files_in(tmp_path) == files


@pytest.mark.parametrize("name", ["dump.rdb", "appendonlydir"])
def test_a_link_to_a_missing_disk_is_no_empty_directory(tmp_path, name):
    (tmp_path / name).symlink_to("missing")
    with pytest.raises((ConfigError, StartRefused), match="cannot be read"):
        started(tmp_path)


def test_a_kill_at_any_step_leaves_a_directory_that_loads_whole(tmp_path):
    put(tmp_path, RDB)
    words = [sys.executable, "-m", killed_loads.__name__, tmp_path / "dump.rdb", tmp_path]
    subprocess.run(words, cwd=REPOSITORY, check=True)
    assert list(tmp_path.glob("*/respraft-loading")) and list(tmp_path.glob("*/respraft-loaded"))
    for directory in tmp_path.glob("[0-9]*"):
        assert started(directory) == {b"k": b"rdb"}
        assert (directory / "dump.rdb").read_bytes() == rdb()
        assert not list(directory.glob("respraft-*"))


def test_a_load_keeps_none_of_its_commands_in_memory(tmp_path):
    put(tmp_path, {"a.aof": packed(["ZADD", "z", *range(10_000, 12_000)]) * 40})
    blocks = []
    files = [check(tmp_path / "a.aof", int)]
    build_state(files * 2, tmp_path / "state", lambda _size: blocks.append(sys.getallocatedblocks()))
    assert blocks[-1] - blocks[1] < 20_000


@pytest.mark.requires_tool("redis-server")
def test_the_files_of_a_running_redis_are_not_loaded(tmp_path):
    put(tmp_path, RDB)
    with redis_server(tmp_path), pytest.raises(StartRefused, match="Stop it first"):
        started(tmp_path)


def test_a_node_that_began_empty_notices_a_redis_after_an_export(tmp_path):
    started(tmp_path)
    with RedisDirectory(tmp_path, config_for(tmp_path).storage).replacing() as file:
        file.write(rdb(respraft_ver=1, ctime=LATER_S))
    assert started(tmp_path) == {}
    put(tmp_path, {"appendonlydir/appendonly.aof.1.incr.aof": SET})
    with pytest.raises(ConfigError, match="after this node's last write"):
        started(tmp_path)


def test_a_start_beside_the_default_directory_of_a_node_names_it(tmp_path):
    (inner := tmp_path / "respraft-data").mkdir()
    assert decide(config_for(tmp_path)).warnings == []
    started(inner)
    assert f"`--dir {inner}`" in decide(config_for(tmp_path)).warnings[0]


def test_a_node_that_has_run_only_warns(tmp_path):
    assert started(tmp_path) == {}
    put(tmp_path, {"dump.rdb": rdb(ctime=LATER_S)})
    assert started(tmp_path) == {}
    assert "respraft import" in decide(config_for(tmp_path)).warnings[0]


@pytest.mark.parametrize(("settings", "old"), [(NO + 'save = ""', 2), (NO + 'save = "9 9"', 1), (YES, 0)])
def test_a_restart_warns_of_files_that_stay_old_and_advises_no_import(tmp_path, settings, old):
    put(tmp_path, RDB | AOF)
    started(tmp_path, settings)
    warnings = decide(config_for(tmp_path, settings)).warnings
    assert len(warnings) == old
    assert all("before the swap" in each and "respraft import" not in each for each in warnings)


def test_a_node_that_has_lost_its_data_does_not_load_the_old_files_again(tmp_path):
    put(tmp_path, RDB)
    started(tmp_path)
    put(tmp_path, {"dump.rdb": rdb(respraft_ver=1, ctime=LATER_S)})
    assert "respraft import" in decide(config_for(tmp_path, '[storage]\nsave = ""')).warnings[0]
    set_aside(tmp_path)
    with pytest.raises(ConfigError, match="that node's data is gone"):
        started(tmp_path)
    assert decide(config_for(tmp_path, '[cluster]\njoin = ["127.0.0.1:1"]')).source is None
    REJOIN_NOTE.write(tmp_path, Rejoin(1, "", "", [], ""))
    assert started(tmp_path) == {}


@pytest.mark.parametrize(
    ("files", "newer"),
    [(RDB, {"dump.rdb": rdb(b"new", ctime=LATER_S)}), (AOF, aof(SET + commands("SET k new")))],
)
def test_a_second_swap_does_not_serve_the_data_of_the_first(tmp_path, files, newer):
    put(tmp_path, files)
    loaded = started(tmp_path)
    os.utime(tmp_path / "log.mark", (1, 1))  # A copy of the directory may have any times.
    assert started(tmp_path) == loaded
    put(tmp_path, newer)
    with pytest.raises(ConfigError, match="after this node's last write"):
        started(tmp_path)
    for name in NODE_DATA:
        (tmp_path / name).rename(tmp_path / f"old-{name}")
    assert started(tmp_path) == {b"k": b"new"}


@pytest.mark.parametrize(
    ("program", "appendonly", "preamble"),
    [
        pytest.param(program, *rest, marks=pytest.mark.requires_tool(program))
        for program, *rest in [
            ("redis-server-7.4", "yes", "no"),
            ("redis-server-8.8", "yes", "yes"),
            ("valkey-server", "no", "yes"),
        ]
    ],
)
def test_a_node_has_every_key_of_a_real_server(tmp_path, program, appendonly, preamble):
    flags = "--appendonly", appendonly, "--appendfsync", "always", "--aof-use-rdb-preamble", preamble
    with (
        redis_server(tmp_path / "redis", *flags, program=program) as client,
        Connection(Server(host=LOOPBACK, port=port_of(client))) as source,
        Cluster(tmp_path, nodes=1, settings={"storage": {"appendonly": appendonly}}) as cluster,
    ):
        load = Load(source, 3_600_000, seed=0)
        load.fill(500)
        load.step(300)
        client.bgrewriteaof()
        eventually(lambda: not client.info("persistence")["aof_rewrite_in_progress"])
        load.step(500)
        client.save()
        shutil.copytree(tmp_path / "redis", cluster.nodes[1].data)
        with Connection(Server(host=LOOPBACK, port=cluster.start().nodes[1].client_port)) as node:
            assert list(differences(source, node)) == []


def test_loaded_keys_expire_and_outlast_a_kill_and_a_restore(tmp_path):
    with Cluster(tmp_path, nodes=1) as cluster:
        data, soon_ms = cluster.nodes[1].data, time.time_ns() // 1_000_000 + 500
        (config,) = cluster.nodes[1].directory.glob("*.toml")
        files = aof(commands("SET k 1", "SET old v PXAT 1", f"SET soon v PXAT {soon_ms}"))
        put(data, files)

        def counted():
            with cluster.start().client(1) as client:
                eventually(lambda: client.dbsize() == 1)
                before, count = client.execute_command("RAFT.REVISION", "k"), client.incr("k")
                assert client.execute_command("RAFT.REVISION", "k") > before > 0
                return count

        assert counted() == 2
        cluster.kill(1)
        assert counted() == 3
        done("backup", address(cluster, 1), tmp_path / "backup")
        cluster.kill(1)
        shutil.rmtree(data)
        done("restore", tmp_path / "backup", "--config", config)
        put(data, files)
        assert counted() == 4
