"""The peer port has the protection of the client port: its TLS, and its password."""

import contextlib
import os
import re
import socket
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

import respraft
from respraft import testing
from respraft.config import ConfigError
from respraft.config.loader import parse
from respraft.config.printing import effective
from respraft.node.trust import PEERS_NOTE
from tests.integration.certificates import Files
from tests.integration.cluster import REPOSITORY, Cluster, ClusterFactory, NodeProcess
from tests.integration.commands import address, in_process
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.library.machines import Bank
from tests.integration.ports import LOOPBACK, free_ports
from tests.integration.releases import COMMITS, code_of

PASSWORD = {"client": {"requirepass": "pa55"}, "cluster": {"secret": ""}}

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a socket to another user")


class Wire:
    """Relays in front of the peer ports. They keep what they pass on."""

    def __init__(self) -> None:
        self.user = -1
        """The owner of the sockets of new connections."""
        self.listeners: list[socket.socket] = []
        self._streams: list[bytearray] = []

    def __call__(self, node: NodeProcess) -> int:
        (port,) = free_ports(1)
        self.listeners.append(listener := socket.create_server((LOOPBACK, port)))
        threading.Thread(target=self._relay, args=(listener, node.peer_port), daemon=True).start()
        return port

    def __contains__(self, text: str) -> bool:
        return any(text.encode() in each for each in list(self._streams))

    def _relay(self, listener: socket.socket, port: int) -> None:
        with contextlib.suppress(OSError):
            while near := listener.accept()[0]:
                threading.Thread(target=self._connect, args=(near, port), daemon=True).start()

    def _connect(self, near: socket.socket, port: int) -> None:
        with contextlib.suppress(OSError), near, socket.socket() as far:
            for each in (near, far):
                os.fchown(each.fileno(), self.user, -1)
            far.connect((LOOPBACK, port))
            threading.Thread(target=self._copy, args=(near, far), daemon=True).start()
            self._copy(far, near)

    def _copy(self, source: socket.socket, target: socket.socket) -> None:
        self._streams.append(stream := bytearray())
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                stream += data
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


@pytest.fixture
def wire() -> Iterator[Wire]:
    yield (wire := Wire())
    for listener in wire.listeners:
        with listener:
            listener.shutdown(socket.SHUT_RDWR)


@pytest.fixture
def files(tmp_path: Path) -> Files:
    return Files(tmp_path)


def client_tls(files: Files, **changes: str) -> dict:
    return {"client": {"tls": "required"}, "tls": {**files.settings("required")["tls"], **changes}}


def spoil(files: Files, flaw: str) -> dict:
    """Return settings with files that serve clients, and have a flaw for peers."""
    if flaw == "no clientAuth":
        files.issue_for_servers()
    return client_tls(files, **({"ca_file": ""} if flaw == "no CA" else {}))


def status(cluster: Cluster, files: Files) -> tuple[int, str]:
    done = in_process("status", address(cluster, 1), "--cacert", str(files.authorities))
    return done.returncode, " ".join(done.stdout.split())


def is_healthy(cluster: Cluster, files: Files) -> bool:
    """A busy host may have a slow disk."""
    code, text = status(cluster, files)
    return code == 0 or set(re.findall(r"\[(\w+)\]", text)) == {"disk_slow"}


def is_seen(wire: Wire, cluster: Cluster, files: Files) -> bool:
    """Tell whether a value that is written now crosses the wire in clear text."""
    value = os.urandom(16).hex()
    for node_id in cluster.living():
        with files.client(cluster, node_id) as client:
            assert client.set("key", value)
    return value in wire


def run_0_8_0(cluster: Cluster, directory: Path) -> Cluster:
    for node in cluster.nodes.values():
        node.code = code_of(COMMITS["0.8.0"], directory)
    return cluster.start()


def restart(nodes: Cluster, node_id: int, code: Path = REPOSITORY, /, **settings) -> None:
    assert nodes.stop(node_id) == 0
    nodes.nodes[node_id].code = code
    nodes.configure(node_id, **settings)
    nodes.start(node_id).wait_ready()


def allows_clear(cluster: Cluster) -> bool:
    return any(PEERS_NOTE.read(node.data).allows_clear for node in cluster.nodes.values())


# -- TLS ---------------------------------------------------------------------------------------------


def test_links_follow_the_tls_of_clients_unless_it_is_turned_off(
    make_cluster: ClusterFactory, files: Files, wire: Wire
) -> None:
    cluster = make_cluster(nodes=2, settings=client_tls(files), between=wire).start()
    assert not is_seen(wire, cluster, files)

    cluster.kill(1, 2)
    cluster.configure(2, peer={"tls": "off"})
    cluster.launch(1), cluster.launch(2)
    eventually(lambda: "clients must use TLS, but this link has none" in cluster.log_text(1))

    restart(cluster, 1, peer={"tls": "off"})
    assert is_seen(wire, cluster, files)
    eventually(lambda: "[peers_without_tls]" in status(cluster, files)[1])


def test_implied_tls_opens_no_port_replaces_no_secret_and_is_not_written_down() -> None:
    text = (
        '[tls]\ncertificate_file = "c"\nca_file = "a"\n[client]\ntls = "required"\nlisten = "0.0.0.0:7001"\n'
    )
    assert parse(text).peer.listen == "127.0.0.1:7101"
    assert parse(effective(parse(text))).implies_peer_tls
    with pytest.raises(ConfigError, match=r"cluster\.secret is missing"):
        parse(text + '[peer]\nlisten = "0.0.0.0:7101"\n')


@pytest.mark.parametrize("flaw", ["no clientAuth", "no CA"])
def test_a_new_node_whose_files_cannot_serve_peers_must_stay_alone(
    make_cluster: ClusterFactory, files: Files, flaw: str
) -> None:
    cluster = make_cluster(nodes=2, settings=spoil(files, flaw))
    cluster.launch(1)
    assert cluster.wait(1) == 2
    assert "valid for serverAuth and clientAuth" in cluster.log_text(1)
    assert not cluster.nodes[1].data.exists()

    alone = make_cluster(nodes=1, settings=spoil(files, flaw)).start()
    assert is_healthy(alone, files)
    with files.client(alone, 1) as client, pytest.raises(redis.ResponseError, match="can have no peers"):
        client.execute_command("RAFT.NODE", "ADD", 0, address(cluster, 2))


def test_a_new_node_of_the_library_needs_such_files_too(files: Files) -> None:
    tls = respraft.TlsConfig(certificate_file=str(files.certificate), key_file=str(files.key))
    with pytest.raises(ConfigError, match=r"tls\.ca_file is not set"), testing.Cluster(Bank, client_tls=tls):
        pass


def test_an_upgrade_goes_back_while_it_is_held_and_ends_with_tls(
    make_cluster: ClusterFactory, files: Files, wire: Wire, tmp_path: Path
) -> None:
    cluster = run_0_8_0(make_cluster(nodes=2, settings=client_tls(files), between=wire), tmp_path)
    earlier = cluster.nodes[1].code
    restart(cluster, 1, cluster={"feature_level_max": 8})
    assert is_seen(wire, cluster, files)
    assert is_healthy(cluster, files)
    restart(cluster, 2)
    eventually(lambda: not is_seen(wire, cluster, files))
    restart(cluster, 2, earlier)
    assert is_seen(wire, cluster, files)
    restart(cluster, 2)
    restart(cluster, 1)
    eventually(lambda: not allows_clear(cluster))
    assert not is_seen(wire, cluster, files)


@pytest.mark.parametrize("flaw", ["no clientAuth", "no CA", "two CAs"])
def test_an_upgraded_cluster_goes_on_with_files_that_cannot_serve_peers(
    make_cluster: ClusterFactory, files: Files, wire: Wire, tmp_path: Path, flaw: str
) -> None:
    cluster = run_0_8_0(make_cluster(nodes=2, settings=spoil(files, flaw), between=wire), tmp_path)
    second = {}
    (tmp_path / "other").mkdir()
    other = Files(tmp_path / "other")
    if flaw == "two CAs":  # Node 2 trusts only itself.
        second = client_tls(other)["tls"]
        files.authorities.write_bytes(files.authorities.read_bytes() + other.authorities.read_bytes())
    restart(cluster, 1)
    restart(cluster, 2, tls=second)
    eventually(lambda: "The feature level is 9" in status(cluster, files)[1])
    restart(cluster, 1)
    assert is_seen(wire, cluster, files) or flaw != "no clientAuth"
    eventually(lambda: "[peer_tls_unusable]" in status(cluster, files)[1])
    assert status(cluster, files)[0] == 1

    if flaw != "no CA":
        files.issue()
        other.authorities.write_bytes(files.authorities.read_bytes())
        eventually(lambda: not allows_clear(cluster))
        assert not is_seen(wire, cluster, files)
        eventually(lambda: is_healthy(cluster, files))


def test_an_upgraded_group_keeps_its_link_to_a_group_of_0_8_0(files: Files, tmp_path: Path) -> None:
    def change_users(name: str) -> None:
        with files.client(groups[2], 1) as client:  # Group 1 decides.
            assert client.acl_setuser(name)

    with Sharded(tmp_path, nodes=1, settings=client_tls(files)) as groups:
        addresses = [address(run_0_8_0(group, tmp_path), 1) for group in groups.groups.values()]
        assert in_process("shard", "create", *addresses, "--cacert", str(files.authorities)).returncode == 0
        restart(groups[1], 1)
        eventually(lambda: "feature level is 9" in status(groups[1], files)[1])
        change_users("ann")
        assert allows_clear(groups[1])
        restart(groups[2], 1)
        eventually(lambda: not any(map(allows_clear, groups.groups.values())))
        change_users("bob")


# -- The password ------------------------------------------------------------------------------------


def test_a_member_without_the_password_asks_for_that_of_the_others(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(nodes=2, settings={"cluster": {"secret": ""}}).start()
    with cluster.client(2) as early:
        assert early.set("key", "value")
        restart(cluster, 1, client={"requirepass": "pa55"})
        with pytest.raises(redis.ConnectionError):
            early.get("key")
    with cluster.client(2, password="pa55") as client:
        assert client.get("key") == b"value"

    cluster.kill(1, 2)
    cluster.launch(2)
    cluster.wait_listening(2)
    with cluster.client(2) as client, pytest.raises(redis.AuthenticationError):
        client.ping()

    cluster.configure(1)
    cluster.start(1).wait_ready(2)
    with cluster.client(2) as client:
        assert client.get("key") == b"value"


@as_root
def test_passwords_may_differ_but_another_user_gets_no_link(make_cluster: ClusterFactory, wire: Wire) -> None:
    cluster = make_cluster(nodes=2, settings=PASSWORD, between=wire).start()
    restart(cluster, 2, client={"requirepass": "new"})
    cluster.stop(2)
    wire.user, before = 4711, cluster.log_text(1).count("is up")
    cluster.launch(2)
    for start in ("refused a node at", "this node refuses node 2 at"):
        eventually(
            lambda start=start: any(
                start in line and "belongs to user 4711" in line for line in cluster.log_text(1).splitlines()
            )
        )
    assert cluster.log_text(1).count("is up") == before


@as_root
def test_members_of_0_8_0_may_go_on_as_other_users(
    make_cluster: ClusterFactory, wire: Wire, tmp_path: Path
) -> None:
    wire.user = 4711
    cluster = run_0_8_0(make_cluster(nodes=2, settings=PASSWORD, between=wire), tmp_path)
    restart(cluster, 1)
    restart(cluster, 2)
    restart(cluster, 1, client={"requirepass": "new"})
    cluster.stop(2)
    wire.user = 4712
    cluster.launch(2)
    eventually(lambda: "belongs to user 4712" in cluster.log_text(1))
