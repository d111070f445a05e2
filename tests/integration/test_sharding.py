"""Groups of real nodes form a sharded cluster, redirect clients, and share users, settings and messages."""

import json
import signal
import socket
import subprocess
import sys
from contextlib import closing

import pytest
import redis

from respraft.cli.main import main
from respraft.keyspace.slots import slot_of
from tests.integration import wire
from tests.integration.certificates import Files
from tests.integration.cluster import REPOSITORY, STEADY
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK, free_base
from tests.integration.test_status_page import page_text


@pytest.fixture(scope="module")
def sharded(tmp_path_factory):
    with Sharded(tmp_path_factory.mktemp("sharded"), nodes=2, settings=STEADY) as groups:
        yield groups.start().create()


def raw(groups, number, node_id=None):
    stream = socket.create_connection((LOOPBACK, groups.port(number, node_id)), 60)
    return closing(stream), wire.Connection(stream)


def code_of(reply):
    return str(reply).split()[1]


def test_each_node_serves_its_slots_and_names_the_leader_for_the_others(sharded):
    own, foreign = sharded.key_of(1), sharded.key_of(2)
    moved = f"{slot_of(foreign.encode())} {LOOPBACK}:{sharded.port(2, sharded[2].leader())}"
    lines = ["SET {} v", "GET {}", "BLPOP {} 0", "WATCH {}", "SSUBSCRIBE {}", "SPUBLISH {} m", "EVAL x 1 {}"]
    lines += ["XREAD BLOCK 0 STREAMS {} $", "RAFT.ONCE c 1 INCR {}", "RAFT.IF {} 0 PING", "SORT {}"]
    for node_id in sharded[1].nodes:
        with sharded[1].client(node_id) as client:
            assert client.set(own, node_id) and client.get(own) == b"%d" % node_id
            assert client.info("cluster")["cluster_enabled"] == 1
            assert client.execute_command("HELLO", 3)[b"mode"] == b"cluster"
            for line in lines:
                with pytest.raises(redis.exceptions.MovedError, match=f"^{moved}$"):
                    client.execute_command(*line.format(foreign).split())


def test_a_transaction_with_a_foreign_key_is_refused_when_it_is_queued(sharded):
    own, other, foreign = sharded.key_of(1), sharded.key_of(1, "other"), sharded.key_of(2)
    stream, client = raw(sharded, 1)
    with stream:
        client.send(f"MULTI | SET {foreign} v | EXEC | MULTI | SET {own} 1 | SET {other} 2 | EXEC")
        replies = [client.read() for _ in range(7)]
    assert [code_of(replies[at]) for at in (1, 2, 6)] == ["MOVED", "EXECABORT", "CROSSSLOT"]


def test_all_nodes_show_the_same_slots_and_nodes(sharded):
    def views():
        found = set()
        for group in sharded.groups.values():
            for node_id in group.nodes:
                with group.client(node_id) as client:
                    found.add(repr(client.execute_command("CLUSTER", "SLOTS")))
        return found

    eventually(lambda: len(views()) == 1)
    with sharded.client() as client:
        assert (len(client.get_primaries()), len(client.get_replicas())) == (2, 2)
        assert len(client.cluster_shards()) == 2
        assert client.execute_command("RAFT.ONCE", "driver", 5, "INCR", sharded.key_of(2, "once")) == 1


@pytest.mark.requires_tool("redis-cli")
@pytest.mark.requires_tool("redis-benchmark")
def test_the_tools_of_redis_work(sharded):
    def run(*words):
        return subprocess.run(words, capture_output=True, text=True, timeout=60, check=True).stdout

    port = str(sharded.port(1))
    assert run("redis-cli", "-c", "-p", port, "SET", sharded.key_of(2), "v") == "OK\n"
    assert "All 16384 slots covered" in run("redis-cli", "--cluster", "check", f"{LOOPBACK}:{port}")
    assert "SET" in run("redis-benchmark", "--cluster", "-p", port, "-t", "set", "-n", "200", "-c", "4", "-q")


def test_users_and_settings_hold_everywhere_when_the_reply_comes(sharded):
    with sharded[2].client(sharded[2].followers()[0]) as client:
        assert client.execute_command("ACL", "SETUSER", "ann", "on", ">pw", "+ping")
        assert client.config_set("hash-max-listpack-entries", 7)
        for group in sharded.groups.values():
            for node_id in group.nodes:
                with group.client(node_id) as other:
                    assert other.acl_users() == ["ann", "default"]
                    assert other.config_get("hash-max-listpack-entries") == {"hash-max-listpack-entries": "7"}
        assert client.acl_deluser("ann", "nobody") == 1
    with sharded[1].client(1) as client:
        assert client.acl_users() == ["default"]


def test_messages_reach_the_other_group_once_and_in_order(sharded):
    with sharded[2].client(2) as listener, sharded[1].client(1) as client, listener.pubsub() as messages:
        messages.subscribe("news")
        assert messages.get_message(timeout=60)["type"] == "subscribe"
        client.eval("for i = 1, 3 do redis.call('PUBLISH', 'news', i) end", 0)
        pipeline = client.pipeline(transaction=False)
        for number in range(4, 2001):
            pipeline.publish("news", number)
        pipeline.execute()
        assert [int(messages.get_message(timeout=60)["data"]) for _ in range(2000)] == [*range(1, 2001)]
        listener.publish("news", "last")
        assert messages.get_message(timeout=60)["data"] == b"last"


def test_status_and_metrics_show_all_groups(sharded, capsys):
    assert main(["shard", "status", sharded.addresses()[1], "--json"]) in (0, 1)  # Two voters are a finding.
    groups = json.loads(capsys.readouterr().out)["groups"]
    assert [(each["slots"], each["works"], each["ready_nodes"]) for each in groups] == [
        ("0-8191", True, 2),
        ("8192-16383", True, 2),
    ]
    eventually(lambda: 'respraft_shard_ready_nodes{of_group="1"} 2.0' in sharded[2].http(2, "/metrics")[1])
    assert main(["bench", sharded.addresses()[0]]) == 2
    assert "sharded" in capsys.readouterr().err


@pytest.mark.requires_tool("chromium")
def test_the_status_page_shows_all_groups(sharded, tmp_path):
    text = page_text(f"http://{LOOPBACK}:{sharded[2].nodes[1].http_port}/", tmp_path)
    assert "0-8191" in text and "8192-16383" in text and "Nodes of group 2" in text


def test_without_group_1_the_others_serve_and_learn_of_each_others_leaders(tmp_path):
    with Sharded(tmp_path, 3) as groups:
        groups.start().create()
        groups[1].kill(1, 2, 3)
        groups[2].kill(groups[2].leader())
        groups.wait_until_known(2, by=3)
        with groups[3].client(1) as client:
            assert client.set(groups.key_of(3), "v")
            with pytest.raises(redis.ResponseError, match=r"group 1 keeps the users.*Nothing was changed"):
                client.acl_setuser("ann")
            eventually(
                lambda: 'respraft_shard_ready_nodes{of_group="1"} 0.0' in groups[3].http(1, "/metrics")[1]
            )
            assert client.execute_command("CLUSTER", "INFO")


def test_a_group_that_was_down_gets_the_users_and_keeps_its_index(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups:
        key = groups.start().create().key_of(2)
        with groups[2].client(1) as client:
            client.set(key, "v")
        groups[2].kill(1)
        with groups[1].client(1) as client:
            assert client.acl_setuser("ann")
        with groups[2].start().client(1) as client:
            eventually(lambda: client.acl_users() == ["ann", "default"])
            assert client.execute_command("CLUSTER", "COUNTKEYSINSLOT", slot_of(key.encode())) == 1


def test_bad_input_is_named_and_changes_nothing(tmp_path, make_cluster, capsys):
    stranger = make_cluster(nodes=1, settings={"cluster": {"secret": "the secret of others"}})
    stranger.launch(1)
    with Sharded(tmp_path, 3, nodes=1) as groups:
        first, second, third = groups.start().addresses()
        stranger.wait_ready()
        with groups[3].client(1) as client:
            client.set("k", "v")
        for words, text in (
            ([first, second, "--slots", "0-9000", "--slots", "9000-16383"], "slot 9000 is in two ranges"),
            ([first, second, "--slots", "0-9", "--slots", "11-16383"], "slot 10 is in no group"),
            ([first, second, "--slots", "0-9", "--slots", "10-16384"], "no range of the slots"),
            ([first, second, "--slots", "0-9", "--slots", "x"], "Write ranges"),
            ([first, second, "--slots", "0-16383"], "give --slots as often"),
            ([first, first.replace(LOOPBACK, "localhost")], "in one group"),
            ([first, second, third], "has 1 key"),
            ([first, second, f"{LOOPBACK}:{stranger.nodes[1].client_port}"], "secrets differ"),
        ):
            assert main(["shard", "create", *words]) != 0
            assert text in capsys.readouterr().err
        for group in groups.groups.values():
            with group.client(1) as client:
                assert client.info("cluster")["cluster_enabled"] == 0
        assert main(["shard", "create", first, second, "--slots", "none", "--slots", "0-16383"]) == 0
        assert main(["shard", "create", first, second, "--slots", "none", "--slots", "0-16383"]) == 0
        with groups[3].client(1) as client:
            client.flushall()
        assert main(["shard", "create", third, second]) == 2
        assert "belongs to another sharded cluster. Nothing was changed" in capsys.readouterr().err


def test_groups_use_the_tls_of_peers(tmp_path):
    settings = Files(tmp_path).settings("required")
    settings = {"tls": settings["tls"], "peer": settings["peer"]}
    with (
        Sharded(tmp_path, nodes=1, settings=settings) as groups,
        groups.start().create()[2].client(1) as client,
    ):
        assert client.acl_setuser("ann")
        with groups[1].client(1) as first:
            assert first.acl_users() == ["ann", "default"]


def test_a_restored_group_has_no_contact_until_it_is_repaired(tmp_path, capsys):
    with Sharded(tmp_path, nodes=1) as groups:
        key, (first, second) = groups.start().create().key_of(1), groups.addresses()
        with groups[1].client(1) as client:
            client.set(key, "v")
            assert main(["backup", "--one-group", first, str(tmp_path / "backup")]) == 0
            client.acl_setuser("later")
        assert "only group 1" in capsys.readouterr().err
        (tmp_path / "secret").write_text("the secret of the tests")
        port = free_base([100, 200])
        flags = ["--dir", tmp_path / "new", "--port", port, "--cluster-secret-file", tmp_path / "secret"]
        assert main(["restore", str(tmp_path / "backup"), *map(str, flags)]) == 0
        command = [sys.executable, "-m", "respraft", "server", *map(str, flags)]
        with subprocess.Popen(command, cwd=REPOSITORY, stderr=subprocess.DEVNULL) as restored:
            try:
                new = f"{LOOPBACK}:{port}"
                eventually(lambda: main(["status", new]) == 0)
                assert main(["shard", "repair", new, second]) == 2
                assert "still runs" in capsys.readouterr().err
                groups.wait_until_known(1, by=2)
                groups[1].kill(1)
                assert main(["shard", "repair", new, second, "--yes"]) == 0
                with (
                    redis.RedisCluster(LOOPBACK, groups.port(2)) as client,
                    redis.Redis(LOOPBACK, port) as own,
                ):
                    assert client.get(key) == b"v"
                    eventually(lambda: own.acl_users() == ["default", "later"])
            finally:
                restored.kill()


def test_the_launcher_forms_a_sharded_cluster_and_finds_it_again(tmp_path):
    port = free_base([10, 100, 110, 200, 210])
    command = [sys.executable, "-m", "respraft", "cluster", "--port", str(port), "--dir", str(tmp_path)]

    def takes_a_key():
        try:
            with redis.Redis(LOOPBACK, port, retry=None) as client:
                return client.set("{b}early", 1)
        except redis.RedisError:
            return False

    for expected in (1, 2):
        words = [*command, "--groups", "2", "--nodes", "1"]
        with subprocess.Popen(words, cwd=REPOSITORY, stdout=subprocess.PIPE, text=True) as launcher:
            try:
                eventually(takes_a_key)  # An impatient client does not spoil the empty group.
                assert "Ready. Try:\n" in launcher.stdout
                with redis.RedisCluster(LOOPBACK, port) as client:
                    assert [client.incr("a"), client.incr("b")] == [expected] * 2
                    assert len(client.get_primaries()) == 2
            finally:
                launcher.send_signal(signal.SIGINT)
                launcher.communicate(timeout=60)
    other = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, timeout=60, check=False)
    assert other.returncode == 2 and "--groups 2" in other.stderr
