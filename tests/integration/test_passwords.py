"""Passwords, as real Redis clients use them, and as nodes use them among themselves."""

import os
import signal
import socket
import subprocess
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import pytest
import redis

from tests.integration import wire
from tests.integration.cluster import Cluster, ClusterFactory
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK

PASSWORD = "correct horse"


def redis_cli(cluster: Cluster, *arguments: str) -> str:
    """Return what redis-cli prints."""
    port = str(cluster.nodes[1].client_port)
    command = ["redis-cli", "-h", LOOPBACK, "-p", port, "--no-auth-warning", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    return (done.stdout + done.stderr).strip()


@pytest.mark.quick
@pytest.mark.requires_tool("redis-cli")
def test_clients_need_the_password_and_nodes_join_with_it(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    path = tmp_path / "password"
    path.write_text(f"{PASSWORD}\n")
    path.chmod(0o600)
    cluster = make_cluster(nodes=1, settings={"client": {"requirepass_file": str(path)}})
    cluster.start()

    assert redis_cli(cluster, "GET", "a") == "NOAUTH Authentication required."
    assert "WRONGPASS" in redis_cli(cluster, "-a", "wrong", "GET", "a")
    assert redis_cli(cluster, "-a", PASSWORD, "SET", "a", "1") == "OK"
    assert redis_cli(cluster, "--user", "default", "--pass", PASSWORD, "-3", "GET", "a") == "1"
    for protocol in (2, 3):
        with cluster.client(1, password=PASSWORD, protocol=protocol) as client:
            assert client.get("a") == b"1"
            assert client.config_get("requirepass") == {"requirepass": "(hidden)"}
        with cluster.client(1, protocol=protocol) as anonymous, pytest.raises(redis.AuthenticationError):
            anonymous.get("a")

    member = f"{LOOPBACK}:{cluster.nodes[1].client_port}"
    cluster.newcomer(2)
    with cluster.client(2, password=PASSWORD) as newcomer:
        assert newcomer.execute_command("RAFT.CLUSTER", "JOIN", member) == b"OK"
        assert newcomer.get("a") == b"1"
    cluster.newcomer(3, client={"requirepass_file": "", "requirepass": "another"})
    with (
        cluster.client(3, password="another") as newcomer,
        pytest.raises(
            redis.ResponseError, match=f"client.requirepass differs from that of the node at {member}"
        ),
    ):
        newcomer.execute_command("RAFT.CLUSTER", "JOIN", member)
    for node_id in cluster.nodes:
        assert PASSWORD not in cluster.log_text(node_id)


def logins(cluster: Cluster, node_id: int, *passwords: str) -> list[str]:
    """Return the passwords that a node accepts."""
    accepted = []
    for password in passwords:
        with suppress(redis.AuthenticationError), cluster.client(node_id, password=password) as client:
            client.ping()
            accepted.append(password)
    return accepted


def test_only_a_password_that_has_changed_in_the_file_replaces_the_stored_one(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    path, tried = tmp_path / "password", ("first", "leaked", "new", "newer", "newest")
    path.write_text("first")
    cluster = make_cluster(settings={"client": {"requirepass_file": str(path)}}).start()
    with cluster.client(1, password="first", single_connection_client=True) as client:
        client.execute_command("ACL SETUSER default -flushall")
        client.config_set("requirepass", "leaked")
    cluster.stop(2)
    assert logins(cluster.start(2), 2, *tried) == ["leaked"]

    path.write_text("new")
    cluster.kill(1, 2, 3)
    cluster.launch(2)
    cluster.wait_listening(2)
    assert logins(cluster, 2, *tried) == ["new"]  # It has no quorum to store that.
    path.write_text("first")
    cluster.start(1, 3)
    eventually(lambda: [logins(cluster, each, *tried) for each in (1, 2, 3)] == [["new"]] * 3)

    path.write_text("newer")
    os.kill(cluster.pid(1), signal.SIGHUP)
    eventually(lambda: logins(cluster, 3, *tried) == ["newer"])
    with cluster.client(1, password="newer", single_connection_client=True) as client:
        with pytest.raises(redis.exceptions.NoPermissionError):
            client.flushall()
        client.config_set("requirepass", "newest")
    cluster.stop(1)
    assert logins(cluster.start(1), 1, *tried) == ["newest"]


@pytest.mark.slow
def test_a_changed_password_reaches_the_other_groups(tmp_path: Path) -> None:
    with Sharded(tmp_path, nodes=1) as groups:
        groups.start().create()
        with groups[1].client(1, single_connection_client=True) as client:
            client.config_set("requirepass", "leaked")
        groups[2].stop(1)
        groups[2].configure(1, client={"requirepass": "new"})
        groups[2].start()
        assert [logins(groups[each], 1, "leaked", "new") for each in (1, 2)] == [["new"]] * 2


def test_new_rules_hold_on_every_node_at_once(shared_cluster: Cluster) -> None:
    with shared_cluster.client(1) as admin, ExitStack() as stack:
        admin.acl_setuser("alice", enabled=True, passwords=["+pa55"], keys=["*"], commands=["+@all"])
        nodes = list(shared_cluster.nodes)
        login = {"username": "alice", "password": "pa55"}
        clients = [stack.enter_context(shared_cluster.client(node, **login)) for node in nodes]
        for number, client in enumerate(clients):
            assert client.set(f"a:{number}", "x")
            assert client.get("a:0") == b"x"
        admin.acl_setuser("alice", commands=["-set", "-get"])
        for client in clients:
            for command in (("SET", "b", "x"), ("GET", "a:0")):
                with pytest.raises(redis.exceptions.NoPermissionError):
                    client.execute_command(*command)
        assert admin.get("b") is None
        admin.acl_deluser("alice")
        for client in clients:
            with pytest.raises((redis.ConnectionError, redis.exceptions.NoPermissionError)):
                client.get("a:0")


def test_the_secret_is_replaced_while_the_cluster_runs(make_cluster: ClusterFactory, tmp_path: Path) -> None:
    old, new = "the old secret of the cluster", "the new secret of the cluster"
    path = tmp_path / "secret"
    path.write_text(f"{old}\n")
    cluster = make_cluster(settings={"cluster": {"secret": "", "secret_file": str(path)}}).start()
    for number, text in enumerate((f"{old}\n{new}\n", f"{new}\n"), 1):
        path.write_text(text)
        for node_id in cluster.nodes:
            eventually(partial(_has_changed, cluster, node_id, number))
        cluster.stop(3)
        cluster.start(3)
        with cluster.client(3) as client:
            assert client.incr("n") == number


def _has_changed(cluster: Cluster, node_id: int, times: int) -> bool:
    return cluster.log_text(node_id).count("new connections use its secret") == times


def _send(cluster: Cluster, node_id: int, *lines: str) -> wire.Connection:
    """Return a new connection that has got OK for each line but the last, whose reply is not read yet."""
    connection = wire.Connection(socket.create_connection((LOOPBACK, cluster.nodes[node_id].client_port)))
    for line in lines[:-1]:
        connection.send(line)
        assert connection.read() == b"OK"
    connection.send(lines[-1])
    return connection


def test_a_login_with_outdated_rules_ends_when_the_node_has_caught_up(cluster: Cluster) -> None:
    admin = cluster.client(1, username="admin", password="right")
    with cluster.client(1) as first:
        for name in ("admin", "changed", "deleted", "disabled"):
            first.execute_command(f"ACL SETUSER {name} on >right >old ~* &* +@all")
        first.rpush("jobs", "job")
    assert cluster.stop(3) == 0
    for line in ("SETUSER changed <old", "DELUSER deleted", "SETUSER disabled off", "SETUSER default >new"):
        admin.execute_command(f"ACL {line}")
    cluster.kill(1, 2)
    cluster.launch(3)
    cluster.wait_listening(3)
    right = _send(cluster, 3, "AUTH changed right", "LLEN jobs")
    outdated = [
        _send(cluster, 3, *login, line)
        for login in ([], ["AUTH changed old"], ["AUTH deleted right"], ["AUTH disabled right"])
        for line in ("SET key value", "LRANGE jobs 0 -1", "BLPOP jobs 0")
    ]
    assert cluster.status(3)["role"] != "leader"

    cluster.start(1, 2)
    assert [each.read() for each in outdated] == ["the connection is closed"] * len(outdated)
    assert right.read() == 1
    right.send("ACL SETUSER changed resetpass >newer | GET key | LLEN jobs")
    assert [right.read() for _ in range(3)] == [b"OK", None, 1]
    for each in (admin, right, *outdated):
        each.close()


def test_a_restarted_node_without_a_leader_knows_the_last_password(cluster: Cluster) -> None:
    with cluster.client(1, single_connection_client=True) as client:
        client.config_set("requirepass", PASSWORD)
        eventually(lambda: client.info("persistence")["rdb_saves"])
    cluster.kill(1, 2, 3)
    cluster.launch(1)
    cluster.wait_listening(1)
    with cluster.client(1) as anonymous, pytest.raises(redis.AuthenticationError):
        anonymous.info()
    with cluster.client(1, password=PASSWORD) as operator:
        assert operator.execute_command("RAFT.STATUS")
