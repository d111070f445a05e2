"""With `client.standalone`, and through a proxy, a node describes itself as one plain Redis."""

import socket
from contextlib import closing

import pytest

from tests.integration.cluster import PATIENT, STEADY, Cluster, merged
from tests.integration.commands import address, respraft
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports
from tests.integration.proxy.harness import ProxyProcess
from tests.integration.wire import Connection
from tests.unit.commands.redis_server import REFERENCE, reference

QUESTIONS = """CLUSTER INFO, cluster slots, CLUSTER NODES, CLUSTER SHARDS, CLUSTER MYID, CLUSTER HELP,
CLUSTER KEYSLOT k, CLUSTER COUNTKEYSINSLOT 1, CLUSTER RESET, CLUSTER, CLUSTER nonsense, CLUSTER INFO x,
ASKING, SENTINEL MASTERS, SENTINEL, SENTINEL FAILOVER x, CONFIG GET cluster-enabled, CONFIG GET replicaof,
INFO cluster, INFO sentinel, MULTI, CLUSTER INFO, CLUSTER KEYSLOT k, EXEC,
ACL SETUSER app on nopass +@all -@admin, AUTH app x, CLUSTER INFO, SENTINEL MASTERS, RESET, CLUSTER INFO"""

PLAIN, STANDALONE = 1, 2


@pytest.fixture(scope="module")
def sentinel_port():
    return free_ports(1)[0]


@pytest.fixture(scope="module")
def pair(tmp_path_factory, sentinel_port):
    own = {
        "RESPRAFT_CLIENT_STANDALONE": "true",
        "RESPRAFT_CLIENT_SENTINEL_LISTEN": f"{LOOPBACK}:{sentinel_port}",
    }
    home, settings = tmp_path_factory.mktemp("pair"), merged(PATIENT, STEADY)
    with Cluster(home, nodes=2, settings=settings, environments={STANDALONE: own}) as cluster:
        yield cluster.start().wait_for_features()


def answers(stream, questions):
    with closing(Connection(stream)) as connection:
        connection.send(" | ".join(questions))
        return [connection.read() for _ in questions]


def at(port):
    return socket.create_connection((LOOPBACK, port))


def description(stream):
    *exact, role, hello, info = answers(stream, [*QUESTIONS.split(","), "ROLE", "HELLO", "INFO"])
    lines = [
        line for line in info.split() if line.startswith((b"redis_mode", b"role", b"connected_sl", b"slave0"))
    ]
    return [*exact, role[::2], hello[hello.index(b"mode") :][:4], lines]


@pytest.mark.requires_tool(REFERENCE)
def test_the_setting_gives_the_replies_of_redis(pair):
    with reference(REFERENCE) as redis:
        assert description(at(pair.nodes[STANDALONE].client_port)) == description(redis.connect())


@pytest.mark.requires_tool(REFERENCE)
def test_a_proxy_gets_them_without_the_setting(shared_cluster):
    with reference(REFERENCE) as redis, ProxyProcess([address(shared_cluster, 1)]) as proxy:
        assert description(at(proxy.port)) == description(redis.connect())


def test_the_sentinel_port_still_names_the_leader(pair, sentinel_port):
    role, master = answers(at(sentinel_port), ["ROLE", "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster"])
    assert (role[0], int(master[1])) == (b"sentinel", pair.nodes[pair.leader()].client_port)


def test_the_tools_still_find_all_nodes(pair):
    for words in (["status"], ["member", "list"]):
        assert address(pair, PLAIN) in respraft(*words, address(pair, STANDALONE)).stdout


@pytest.mark.parametrize("node", [PLAIN, STANDALONE])
def test_an_import_names_the_setting_only_where_it_lacks(pair, tmp_path, node):
    (tmp_path / "dump.rdb").write_bytes(b"REDIS0009\xff" + bytes(8))
    ended = respraft("import", tmp_path / "dump.rdb", address(pair, node))
    assert (ended.returncode, "client.standalone" in ended.stdout) == (0, node == PLAIN)


@pytest.mark.parametrize("action", ["enable", "create"])
def test_sharding_is_refused_if_any_node_has_the_setting(pair, action):
    with pair.client(PLAIN) as client:
        eventually(lambda: client.execute_command("RAFT.SHARD", "STATUS").count(b'"ready":true') == 2)
    ended = respraft("shard", action, address(pair, PLAIN))
    assert ended.returncode == 2
    assert f"client.standalone is set at {address(pair, STANDALONE)}," in ended.stderr


@pytest.mark.parametrize("flag", ["--node-sharded=yes", "--node-group=2", "--client-follower-role=replica"])
def test_a_contradicting_setting_is_refused(flag):
    ended = respraft("server", "--check", "--client-standalone=yes", flag)
    assert ended.returncode == 2 and "client.standalone = false" in ended.stderr
