"""Nodes on a host with few file descriptors, little memory, or a name server that fails."""

import contextlib
import os
import resource
import socket
import ssl
import subprocess
from pathlib import Path

import pytest
import redis

from respraft.config import MIB
from respraft.config.open_files import raise_limit
from tests.integration.certificates import Files
from tests.integration.cluster import ClusterFactory
from tests.integration.eventually import eventually
from tests.integration.forked import PLANTED
from tests.integration.ports import LOOPBACK
from tests.integration.prometheus import prometheus

LIMIT = 300

NAME_SERVER = """
import os, pathlib, socket
system = socket.getaddrinfo
def getaddrinfo(host, *args, **kwargs):
    if host.endswith(".test"):
        if pathlib.Path(os.environ["PLANTED_SOURCE"]).with_name("down").exists():
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        host = "127.0.0.1"
    return system(host, *args, **kwargs)
socket.getaddrinfo = getaddrinfo
"""

SMALL_HOST = """
import os
system = os.sysconf
os.sysconf = lambda name: (128 << 20) // system("SC_PAGE_SIZE") if name == "SC_PHYS_PAGES" else system(name)
"""


def beginning_with(directory: Path, code: str) -> dict[str, str]:
    """Return an environment in which respraft runs some code first."""
    (file := directory / "sitecustomize.py").write_text(code)
    return {PLANTED: str(file)}


def half_open(kind: str, port: int, context: ssl.SSLContext) -> socket.socket:
    """Return a connection that goes no further, and is never closed by its client."""
    connection = socket.create_connection((LOOPBACK, port), 60)
    if kind == "begun":
        connection.sendall(b"\x16\x03\x01")
    elif kind == "with TLS":
        return context.wrap_socket(connection, server_hostname=LOOPBACK)
    return connection


@pytest.mark.fresh  # The watchdog needs descriptors, too.
@pytest.mark.parametrize("mode", ["off", "optional"])
def test_idle_connections_leave_descriptors_for_storage(make_cluster: ClusterFactory, tmp_path, mode):
    raise_limit()
    files = Files(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(files.authorities)
    context.load_cert_chain(files.certificate, files.key)
    code = f"import resource; resource.setrlimit(resource.RLIMIT_NOFILE, (128, {LIMIT}))"
    settings = files.settings(mode) if mode != "off" else {}
    cluster = make_cluster(
        nodes=1, settings=settings, environments={1: beginning_with(tmp_path, code)}
    ).start()
    node = cluster.nodes[1]
    with cluster.client(1) as client, contextlib.ExitStack() as held:
        assert resource.prlimit(cluster.pid(1), resource.RLIMIT_NOFILE) == (LIMIT, LIMIT)
        most = int(client.config_get("maxclients")["maxclients"])
        assert f"is lowered from 10000 to {most}" in cluster.log_text(1)
        with pytest.raises(redis.ResponseError, match=f"number of clients, try with {most}$"):
            client.config_set("maxclients", most + 1)
        for kind in ("with TLS", "begun", "silent") if settings else ("silent",):
            for port in (node.client_port, node.peer_port, node.http_port):
                handshakes = 160 if port == node.client_port else 24  # Each takes processor time.
                for _ in range(handshakes if kind == "with TLS" else LIMIT):
                    held.enter_context(half_open(kind, port, context))
        assert cluster.http(1, "/readyz")[0] == 200
        assert len(os.listdir(f"/proc/{cluster.pid(1)}/fd")) < LIMIT - 100  # noqa: PTH208
        assert client.set("key", "value")
        assert client.execute_command("RAFT.SNAPSHOT", "NOW")
    assert "Too many open files" not in cluster.log_text(1)


def test_nodes_find_each_other_again_while_dns_is_down(make_cluster: ClusterFactory, tmp_path):
    environment = beginning_with(tmp_path, NAME_SERVER)
    cluster = make_cluster(nodes=2, environments={1: environment})
    file = cluster.nodes[1].directory / "respraft.toml"
    file.write_text(file.read_text().replace(f'listen = "{LOOPBACK}', 'listen = "one.test'))
    for node in cluster.nodes.values():
        file = node.directory / "respraft.toml"
        port = cluster.nodes[2].peer_port
        file.write_text(file.read_text().replace(f'peer = "{LOOPBACK}:{port}"', f'peer = "two.test:{port}"'))
    cluster.start()
    (tmp_path / "down").touch()
    cluster.kill(2)
    eventually(lambda: "the DNS lookup of two.test has failed" in cluster.log_text(1))
    eventually(lambda: cluster.status(1)["host_problems"])
    assert 'respraft_host_problem{cause="dns"} 1.0' in cluster.http(1, "/metrics")[1]
    cluster.start(2)
    with cluster.client(1) as client:
        assert client.set("key", "value")


@pytest.mark.requires_tool("prometheus")
def test_a_node_with_too_little_memory_says_so_and_refuses_what_would_end_it(make_cluster, tmp_path):
    environment = beginning_with(tmp_path, SMALL_HOST)
    cluster = make_cluster(nodes=1, environments={1: environment}).start()
    assert "the memory limit of the container or host is 128 MiB" in cluster.log_text(1)
    with cluster.client(1) as client:
        assert client.set("key", bytes(5 * MIB))
        transaction = client.pipeline()
        for key in "abc":
            transaction.set(key, bytes(4 * MIB))
        with pytest.raises(redis.ResponseError, match="transaction is too large: at most 10485760 bytes"):
            transaction.execute()
        with pytest.raises((redis.ResponseError, redis.ConnectionError)):
            client.set("key", bytes(5 * MIB + 1))
    assert "longer than client.bulk_bytes_max" in cluster.log_text(1)
    with prometheus(cluster, tmp_path / "prometheus") as monitor:
        eventually(lambda: monitor.firing("RespraftHostProblem"))


@pytest.mark.fresh
def test_a_high_maxclients_is_accepted_and_leaves_the_state_its_descriptors(make_cluster, tmp_path):
    code = "import resource; resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))"
    environments = {1: beginning_with(tmp_path, code)}
    cluster = make_cluster(
        nodes=1, settings={"client": {"max_clients": 10}}, environments=environments
    ).start()
    with cluster.client(1) as client, contextlib.ExitStack() as opened:
        assert client.config_set("maxclients", 550)
        for _ in range(400):
            opened.enter_context(socket.create_connection((LOOPBACK, cluster.nodes[1].client_port), 60))
        eventually(lambda: "the files of the state leave descriptors" in cluster.log_text(1))
        assert 300 < client.info("clients")["connected_clients"] < 400


@pytest.mark.requires_tool("unshare")
def test_a_mounted_file_that_cannot_be_replaced_gets_its_remedy(make_cluster, tmp_path):
    if subprocess.run(["unshare", "-rm", "true"], check=False).returncode:
        pytest.skip("this host allows no mount namespace")
    users = tmp_path / "shut" / "users.acl"
    users.parent.mkdir()
    settings = {"client": {"acl_file": str(users)}, "storage": {"dbfilename": "dump.rdb"}}
    cluster = make_cluster(nodes=1, settings=settings).start()
    node = cluster.nodes[1]
    with cluster.client(1) as client:
        assert client.save()
    assert cluster.stop(1) == 0
    (tmp_path / "users").touch()
    mounts = [
        f"mount --bind {each} {each}" for each in (node.directory / "respraft.toml", node.data / "dump.rdb")
    ]
    mounts += [
        f"mount -t tmpfs none {users.parent}",
        f"touch {users}",
        f"mount --bind {tmp_path}/users {users}",
    ]
    mounts += [f"mount -o remount,bind,ro {users.parent}"]
    node.wrapper = ("unshare", "-rm", "sh", "-c", " && ".join([*mounts, 'exec "$@"']), "sh")
    remedy = "is a mount point, so it cannot be replaced. Mount the directory, not the file"
    with cluster.start().client(1) as client:
        client.config_set("maxclients", 99)
        for command, name in ((client.config_rewrite, "respraft.toml"), (client.save, "dump.rdb")):
            with pytest.raises(redis.ResponseError, match=f"{name} {remedy}"):
                command()
        with pytest.raises(redis.ResponseError, match="check the server logs"):
            client.acl_save()
    eventually(lambda: f"users.acl {remedy}\n" in cluster.log_text(1))
