"""The recipes of docs/security.md work as they stand there."""

import contextlib
import shlex
import socket
import ssl
import subprocess
import threading
import tomllib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from itertools import product
from pathlib import Path
from typing import Any, Final

import pytest
import redis

import respraft
from examples.counter import Counter
from respraft.config import TlsConfig
from respraft.net.certificates import Certificates
from tests.integration.clients import THINK_S
from tests.integration.cluster import Cluster, ClusterFactory
from tests.integration.eventually import eventually
from tests.integration.manual import blocks_of
from tests.integration.ports import LOOPBACK
from tests.integration.test_library import Nodes

pytestmark = pytest.mark.requires_tool("openssl")

WITHOUT_KEY_USAGE: Final = """
ec="-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -noenc"
openssl req -x509 $ec -subj "/CN=respraft nodes" -keyout authority.key -out authority.pem
openssl req -x509 $ec -subj "/CN=node-1" -CA authority.pem -CAkey authority.key \
    -addext "subjectAltName=IP:10.0.0.1" -addext "basicConstraints=critical,CA:FALSE" \
    -keyout node.key -out node.pem
"""


def blocks(heading: str, language: str) -> str:
    """Return the code blocks of one language below a heading."""
    code = "".join(blocks_of("security.md", language, heading))
    assert code, f"no block below {heading}"
    return code


def run(script: str, directory: Path) -> None:
    done = subprocess.run(["sh", "-ec", script], cwd=directory, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def follow(heading: str, directory: Path) -> dict[str, Any]:
    """Run the shell blocks of a section, and return its settings."""
    run(blocks(heading, "sh"), directory)
    return tomllib.loads(blocks(heading, "toml").replace("/etc/respraft", str(directory)))


def shake_hands(config: TlsConfig, *, strict: bool) -> None:
    """Let two nodes check each other's certificates; `strict`: as clients do from Python 3.13."""
    certificates = Certificates(config)
    dialing, accepting = certificates.outgoing(), certificates.for_peers()
    if strict:
        dialing.verify_flags |= ssl.VERIFY_X509_STRICT
        accepting.verify_flags |= ssl.VERIFY_X509_STRICT
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = dialing.wrap_bio(back, there), accepting.wrap_bio(there, back, server_side=True)
    for side in sides * 2:
        with contextlib.suppress(ssl.SSLWantReadError):
            side.do_handshake()
    assert all(side.getpeercert() for side in sides)


def test_tls_and_users(make_cluster: ClusterFactory, tmp_path: Path) -> None:
    settings = follow("Encrypt connections with TLS", tmp_path)
    shake_hands(TlsConfig(**settings["tls"]), strict=True)
    cluster = make_cluster(nodes=2, settings=settings).start()
    context = ssl.create_default_context(cafile=settings["tls"]["ca_file"])
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    with socket.create_connection((LOOPBACK, cluster.nodes[1].client_port)) as plain:
        context.wrap_socket(plain, server_hostname="node-1.example.com").close()

    tls: dict[str, Any] = {
        "ssl": True,
        "ssl_ca_certs": settings["tls"]["ca_file"],
        "ssl_check_hostname": False,
    }
    commands = blocks("Give an application its own user", "") + blocks("The default user", "")
    with cluster.client(1, single_connection_client=True, **tls) as client:
        for line in commands.splitlines():
            assert client.execute_command(*shlex.split(line)) in (b"OK", True)
    with cluster.client(1, username="shop", password="a-long-password", **tls) as client:
        assert client.set("shop:1", 1)
        scripting = "EVAL return 0", "FCALL f 0", "SCRIPT FLUSH", "FUNCTION FLUSH"
        for forbidden in ("GET other:1", "KEYS *", "FLUSHALL", "CONFIG GET port", *scripting):
            with pytest.raises(redis.exceptions.NoPermissionError):
                client.execute_command(*forbidden.split())
    with cluster.client(1, **tls) as client, pytest.raises(redis.AuthenticationError):
        client.get("shop:1")


@pytest.mark.quick
def test_a_ca_without_key_usage_serves_nodes_and_can_be_signed_again(tmp_path: Path) -> None:
    run(WITHOUT_KEY_USAGE + blocks("A CA without `keyUsage`", "sh"), tmp_path)
    old, new = (
        TlsConfig(
            certificate_file=f"{tmp_path}/node.pem",
            key_file=f"{tmp_path}/node.key",
            ca_file=f"{tmp_path}/{name}",
        )
        for name in ("authority.pem", "authority-new.pem")
    )
    shake_hands(old, strict=False)
    with pytest.raises(ssl.SSLCertVerificationError, match="key usage"):
        shake_hands(old, strict=True)
    shake_hands(new, strict=True)


@contextlib.contextmanager
def counting(cluster: Cluster, node_id: int, counts: list[int]) -> Iterator[None]:
    """Increment a key through a node, and note each reply. An error fails the test."""
    done = threading.Event()

    def write() -> None:
        with cluster.client(node_id) as client:
            while not done.wait(THINK_S):
                counts.append(int(client.execute_command("INCR", "n")))

    with ThreadPoolExecutor(1) as threads:
        writer = threads.submit(write)
        try:
            yield
        finally:
            done.set()
        writer.result()


def restart_each(cluster: Cluster, counts: list[int], keys: dict[str, Any]) -> None:
    """Give one node after the other these keys. While one is down, the other two must serve writes."""
    for node_id in cluster.nodes:
        with counting(cluster, cluster.others(node_id)[0], counts):
            assert cluster.stop(node_id) == 0
            wanted = len(counts) + 2
            eventually(lambda wanted=wanted: len(counts) >= wanted)  # type: ignore[misc]
        cluster.configure(node_id, cluster=keys)
        cluster.start(node_id)


def test_a_secret_is_added_under_writes(make_cluster: ClusterFactory, tmp_path: Path) -> None:
    optional = follow("Add or remove the cluster secret", tmp_path)["cluster"]
    cluster = make_cluster(settings={"cluster": {"secret": ""}}).start()
    counts: list[int] = []
    restart_each(cluster, counts, optional)
    assert "cluster.secret_optional is true, so this node accepts peers" in cluster.log_text(1)
    assert "accepted node 3 at 127.0.0.1 without the cluster secret" in cluster.log_text(1)
    restart_each(cluster, counts, {"secret_file": optional["secret_file"]})

    cluster.stop(1)
    cluster.configure(1)
    cluster.launch(1)
    eventually(lambda: "node 1 has no cluster secret, unlike node 2" in cluster.log_text(2))
    assert counts == list(range(1, len(counts) + 1))


def test_a_secret_is_removed_under_writes(tmp_path: Path) -> None:
    """Nodes of the library have the same settings, and restart faster."""
    nodes = Nodes(tmp_path)
    steps: list[dict[str, Any]] = [{"secret_optional": True}, {"secret": ""}]
    nodes.start()
    try:
        assert [node.read(b"value") for node in nodes.all] == [0] * 3  # The first start needs all members.
        for count, (keys, place) in enumerate(product(steps, range(3))):
            nodes.all[place].stop()
            assert nodes.all[place - 1].write(b"1") == count + 1
            nodes.all[place] = respraft.Node(Counter(), replace(nodes.configuration(place + 1), **keys))
            nodes.all[place].start()
            assert nodes.all[place].read(b"value") == count + 1
    finally:
        nodes.stop()
