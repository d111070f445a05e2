"""TLS on all ports, with real certificates and clients."""

import contextlib
import signal
import ssl
import subprocess
import urllib.request
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import redis
import trustme

from tests.integration.certificates import Files
from tests.integration.cluster import Cluster, ClusterFactory
from tests.integration.commands import address, done, in_process, refused, respraft
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK


@pytest.fixture
def files(tmp_path: Path) -> Files:
    return Files(tmp_path)


def serial_number(cluster: Cluster, files: Files) -> int:
    """Return the number of the certificate that a new connection to node 1 gets."""
    address = (LOOPBACK, cluster.nodes[1].client_port)
    return hash(ssl.get_server_certificate(address, ca_certs=str(files.authorities)))


@pytest.mark.quick
@pytest.mark.requires_tool("redis-cli")
def test_clients_and_nodes_use_tls(make_cluster: ClusterFactory, files: Files) -> None:
    cluster = make_cluster(settings=files.settings("required")).start()
    for node_id in cluster.nodes:
        with files.client(cluster, node_id) as client:
            assert client.set(f"key:{node_id}", "x" * 100_000)
            assert client.get("key:1") == b"x" * 100_000
    with pytest.raises(redis.ResponseError, match="this port needs TLS"), cluster.client(1) as client:
        client.ping()
    command = ["redis-cli", "-p", str(cluster.nodes[2].client_port), "--tls"]
    command += ["--cacert", str(files.authorities), "GET", "missing"]
    assert subprocess.run(command, capture_output=True, check=False, timeout=60).stdout == b"\n"


def test_a_certificate_of_another_ca_opens_no_link(
    make_cluster: ClusterFactory, files: Files, tmp_path: Path
) -> None:
    cluster = make_cluster(settings=files.settings("required")).start()
    cluster.stop(3)
    (tmp_path / "foreign").mkdir()
    foreign = Files(tmp_path / "foreign")
    files.authority.cert_pem.write_to_path(foreign.authorities)
    cluster.configure(3, **foreign.settings("required"))
    cluster.launch(3)
    eventually(lambda: "a TLS handshake has failed" in cluster.log_text(1))
    with files.client(cluster, 1) as client:
        assert client.set("a", 1)
    assert cluster.log_text(3).count("is up") == 2, "the links of its first life"


def test_certificates_are_replaced_while_the_cluster_runs(make_cluster: ClusterFactory, files: Files) -> None:
    cluster = make_cluster(nodes=1, settings=files.settings("required")).start()
    with files.client(cluster, 1) as client:
        assert client.set("a", 1)
        before = serial_number(cluster, files)
        files.issue()
        eventually(lambda: serial_number(cluster, files) != before)
        files.certificate.write_text("nonsense")
        eventually(lambda: "the old ones stay in use" in cluster.log_text(1))
        assert serial_number(cluster, files) != before
        assert client.get("a") == b"1"


def test_status_names_a_new_certificate_that_peers_will_refuse(make_cluster, files) -> None:
    cluster = make_cluster(nodes=1, settings=files.settings("optional")).start()

    def is_named():
        return "refuse the certificate of node 1" in in_process("status", address(cluster, 1)).stdout

    files.issue(trustme.CA())
    eventually(is_named)
    files.issue()
    eventually(lambda: not is_named())


def test_a_running_cluster_changes_to_tls(make_cluster: ClusterFactory, files: Files) -> None:
    cluster = make_cluster(settings={}).start()
    with cluster.client(1) as client:
        client.set("n", 0)
    for number, mode in enumerate(["optional", "required"]):
        for node_id in cluster.nodes:
            cluster.stop(node_id)
            cluster.configure(node_id, **files.settings(mode))
            cluster.start(node_id)
            for each in cluster.nodes:
                is_plain = not number and each > node_id
                with cluster.client(each) if is_plain else files.client(cluster, each) as client:
                    client.incr("n")
    with files.client(cluster, 1) as client:
        assert client.get("n") == b"18"


@pytest.mark.parametrize(
    ("content", "text"),
    [
        (None, "cannot be read: No such file or directory"),
        ("nonsense", "cannot be used"),
        ("another", "the key does not belong to the certificate"),
    ],
)
def test_wrong_files_are_named(tmp_path: Path, files: Files, content: str | None, text: str) -> None:
    if content is None:
        files.certificate.unlink()
    elif content == "another":
        files.authority.issue_cert(LOOPBACK).private_key_pem.write_to_path(files.key)
    else:
        files.certificate.write_text(content)
    cluster = Cluster(tmp_path / "cluster", nodes=1, settings=files.settings("required"))
    config = tmp_path / "cluster" / "node-1" / "respraft.toml"
    ended = respraft("server", "--config", config)
    assert ended.returncode == 2
    assert text in ended.stderr + ended.stdout
    assert not cluster.nodes[1].data.exists()


def test_the_command_line_uses_tls_with_a_user_for_backups(
    make_cluster: ClusterFactory, files: Files, tmp_path: Path
) -> None:
    cluster = make_cluster(nodes=1, settings=files.settings("required")).start()
    with files.client(cluster, 1) as client:
        client.acl_setuser(
            "saver", enabled=True, passwords=["+secret"], commands=["+raft.status", "+raft.backup"]
        )
    place, backup = address(cluster, 1), tmp_path / "backup"
    for password in ("", "secret"):
        said = refused("backup", place, backup, REDISCLI_AUTH=password)
        assert f"Write rediss://{place}" in said
    assert "Name the file of its certificate authority" in refused("backup", f"rediss://{place}", backup)
    trusts = {"SSL_CERT_FILE": str(files.authorities), "REDISCLI_AUTH": "secret"}
    done("backup", "--user", "saver", f"rediss://{place}", backup, **trusts)
    assert backup.exists()
    assert "has no permissions" in refused("bigkeys", "--user", "saver", f"rediss://{place}", **trusts)
    with files.client(cluster, 1) as client:
        client.acl_setuser("saver", enabled=True, commands=["+@all"], keys=["*"])
    done("bigkeys", "--user", "saver", f"rediss://{place}", **trusts)
    done("bench", "--user", "saver", f"rediss://{place}", "--seconds", 0.01, "--clients", 2, **trusts)


def test_status_metrics_and_check_tell_of_a_certificate_that_expires(
    make_cluster: ClusterFactory, files: Files
) -> None:
    files.issue(not_after=datetime.now(UTC) + timedelta(days=4.5))
    cluster = make_cluster(nodes=1, settings=files.settings("optional")).start()
    node, text = cluster.nodes[1], "expires within 5 days"
    for words in (["status", address(cluster, 1)], ["server", node.directory / "respraft.toml", "--check"]):
        said = respraft(*words)
        assert text in " ".join((said.stdout + said.stderr).split())
    eventually(lambda: text in cluster.log_text(1))
    with urllib.request.urlopen(f"http://{LOOPBACK}:{node.http_port}/metrics") as page:
        assert b'respraft_certificate_expiry_timestamp_seconds{file="certificate_file"}' in page.read()


def test_sighup_reads_the_password_again_and_keeps_the_connections(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    path = tmp_path / "password"
    path.write_text("the first password")
    cluster = make_cluster(nodes=1, settings={"client": {"requirepass_file": str(path)}})
    cluster.launch(1)
    port = cluster.nodes[1].client_port

    def logs_in(password: str) -> bool:
        with (
            contextlib.suppress(redis.RedisError),
            redis.Redis(port=port, password=password, retry=None) as new,
        ):
            return new.set("a", 1)
        return False

    eventually(lambda: logs_in("the first password"))
    with redis.Redis(port=port, password="the first password") as earlier:
        number = earlier.client_id()
        path.write_text("the second password")
        cluster.nodes[1].process.send_signal(signal.SIGHUP)
        eventually(lambda: logs_in("the second password"))
        assert not logs_in("the first password")
        assert earlier.client_id() == number
