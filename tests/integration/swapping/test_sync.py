"""`redis-cli --rdb` gets a current file, and no Redis becomes a replica."""

import os
import shutil
import socket
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from respraft.services.saving.sync import CLIENTS_MAX
from tests.integration.certificates import Files
from tests.integration.cluster import PATIENT, Cluster, merged
from tests.integration.commands import address
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.proxy.harness import ProxyProcess
from tests.integration.redis import redis_server
from tests.integration.swapping.dumps import checkpoints_of, exports_held, keys_in
from tests.support.processes import open_files_of

pytestmark = pytest.mark.requires_tool("redis-cli")

KEYS = {b"%d" % number for number in range(60)}
SERVERS = [
    pytest.param(each, marks=pytest.mark.requires_tool(each))
    for each in ("redis-server", "redis-server-7.4", "redis-server-8.8", "valkey-server")
]


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    return Files(tmp_path_factory.mktemp("tls"))


@pytest.fixture(scope="module")
def node(tmp_path_factory, files):
    """Its data exceeds the buffers of a socket, and its limit for replies."""
    own = {"client": {"output_buffer_bytes_max": 1 << 20}, "storage": {"dbfilename": "dump.rdb"}}
    settings = merged(PATIENT, files.settings("optional"), own)
    with Cluster(tmp_path_factory.mktemp("sync"), nodes=1, settings=settings) as cluster:
        with cluster.start().client(1) as client:
            for key in KEYS:
                client.set(key, os.urandom(100_000))
            client.function_load("#!lua name=shelf\nredis.register_function('one', function() return 1 end)")
        yield cluster
        assert "Traceback" not in cluster.log_text(1)


def cli(port, *words, beside="redis-cli"):
    program = Path(shutil.which(beside)).resolve().with_name(f"{beside.partition('-')[0]}-cli")
    return subprocess.run([program, "-p", str(port), *words], capture_output=True, timeout=60, check=False)


@pytest.fixture
def port(node):
    return node.nodes[1].client_port


@contextmanager
def sent(port, request=b"SYNC\r\n"):
    with socket.create_connection((LOOPBACK, port), 60) as connection, connection.makefile("rb") as replies:
        connection.sendall(request)
        yield replies


def line_of(replies):
    return next(line for line in replies if line != b"\n")


@pytest.mark.parametrize("server", SERVERS)
def test_each_client_gets_the_data_and_the_functions(port, tmp_path, server):
    assert cli(port, "--rdb", tmp_path / "all.rdb", beside=server).returncode == 0
    assert keys_in((tmp_path / "all.rdb").read_bytes()) == KEYS
    ended = cli(port, "--functions-rdb", "-", beside=server)
    assert (ended.returncode, keys_in(ended.stdout), b"shelf" in ended.stdout) == (0, set(), True)
    ended = cli(port, "--replica", beside=server)
    assert ended.returncode == 1 and b"is refused" in ended.stderr


def test_the_file_passes_through_tls(port, files):
    assert keys_in(cli(port, "--tls", "--cacert", files.authorities, "--rdb", "-").stdout) == KEYS


def test_the_proxy_names_the_remedy(node):
    with ProxyProcess([address(node, 1)]) as proxy:
        assert b"Connect to any node" in cli(proxy.port, "--rdb", "-").stderr


def test_sync_needs_the_permission_for_backups(port):
    words = "--user", "ann", "--pass", "secret", "--rdb", "-"
    cli(port, "ACL", "SETUSER", "ann", "on", ">secret", "+sync", "+replconf")
    assert b"no permissions to run the 'raft.backup'" in cli(port, *words).stderr
    cli(port, "ACL", "SETUSER", "ann", "+raft.backup")
    assert keys_in(cli(port, *words).stdout) == KEYS


@pytest.mark.parametrize("first", [b"psync ? -1", b"REPLCONF listening-port 6380"])
def test_sync_is_refused_after_a_sign_of_a_replica(port, first):
    with sent(port, first + b"\r\nRESET\r\nSYNC\r\n") as replies:
        assert [b"is refused" in replies.readline() for _ in range(3)] == [True, False, True]


@pytest.mark.parametrize("server", SERVERS)
def test_a_redis_keeps_its_data_and_its_link_stays_down(port, tmp_path, server):
    with redis_server(tmp_path, program=server) as replica:
        replica.set("own", 1)
        replica.replicaof(LOOPBACK, port)
        eventually(lambda: "ERR SYNC is refused" in (tmp_path / "redis.log").read_text())
        assert (replica.keys(), replica.info()["master_link_status"]) == ([b"own"], "down")
        assert replica.info()["master_link_down_since_seconds"] == -1


def test_slow_readers_are_limited_and_delay_no_save(node, port):
    def has_an_open_dump():
        return any("export.rdb" in each for each in open_files_of(node.pid(1)))

    with ExitStack() as stack, node.client(1) as client:
        readers = [stack.enter_context(sent(port)) for _ in range(CLIENTS_MAX)]
        sizes = [int(line_of(each)[1:]) for each in readers]
        assert b"BUSY" in cli(port, "--rdb", "-").stderr and client.save()
        assert len(rdb := readers[0].read()) == sizes[0] and keys_in(rdb) == KEYS
        assert has_an_open_dump()
    eventually(lambda: not has_an_open_dump())


def test_a_waiting_client_gets_newlines_and_may_vanish(node, port):
    with exports_held(node), sent(port) as replies:
        assert replies.readline() == b"\n"
    eventually(lambda: not checkpoints_of(node))
