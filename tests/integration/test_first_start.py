"""What nodes and a proxy log when they start one by one, as containers do. Each has a name while it runs."""

import re
from pathlib import Path

import pytest

from tests.integration.certificates import Files
from tests.integration.cluster import Cluster, ClusterFactory
from tests.integration.commands import respraft
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.proxy.harness import ProxyProcess
from tests.integration.test_host_limits import beginning_with

ENGINE = """
import os, pathlib, socket
system = socket.getaddrinfo
def getaddrinfo(host, *args, **kwargs):
    if host.endswith(".test"):
        if not pathlib.Path(os.environ["PLANTED_SOURCE"]).with_name(host).exists():
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        host = "127.0.0.1"
    return system(host, *args, **kwargs)
socket.getaddrinfo = getaddrinfo
"""


class Containers:
    """Three nodes with `cluster.members` and `cluster.join`, by name. None runs yet."""

    def __init__(self, make_cluster: ClusterFactory, directory: Path) -> None:
        self._directory = directory
        self._environment = beginning_with(directory, ENGINE)
        self.cluster: Cluster = make_cluster(
            settings={"client": {"requirepass": "pa55"}, "raft": {"election_timeout_ms": 1000}},
            environments=dict.fromkeys((1, 2, 3), self._environment),
        )
        self._addresses = [f"node-{n}.test:{node.client_port}" for n, node in self.cluster.nodes.items()]
        for node in self.cluster.nodes.values():
            file = node.directory / "respraft.toml"
            member = rf'id = (\d), peer = "{LOOPBACK}(:\d+)", client = "{LOOPBACK}'
            text = re.sub(
                member, r'id = \1, peer = "node-\1.test\2", client = "node-\1.test', file.read_text()
            )
            file.write_text(text.replace("[cluster]", f"[cluster]\njoin = {self._addresses}"))
            file.chmod(0o600)

    def name(self, node_id: int) -> Path:
        """The name of a node resolves while this file exists."""
        return self._directory / f"node-{node_id}.test"

    def launch(self, *node_ids: int) -> None:
        for node_id in node_ids:
            self.name(node_id).touch()
            self.cluster.launch(node_id)

    def proxy(self) -> ProxyProcess:
        return ProxyProcess(self._addresses, environment=self._environment)


@pytest.fixture
def containers(make_cluster: ClusterFactory, tmp_path: Path) -> Containers:
    return Containers(make_cluster, tmp_path)


def warnings_in(log: str) -> list[str]:
    """Leave out those about the host of the tests."""
    found = re.findall(r"(?:WARNING|ERROR|CRITICAL) .*", log)
    return [each for each in found if "disk" not in each]


def wait_for_log(cluster: Cluster, node_id: int, text: str) -> None:
    eventually(lambda: text in cluster.log_text(node_id), what=text)


def test_a_healthy_start_logs_no_warning(containers: Containers) -> None:
    cluster = containers.cluster
    with containers.proxy() as proxy:
        eventually(lambda: "INFO respraft.proxy waiting for the cluster" in proxy.log())
        containers.launch(2)
        wait_for_log(cluster, 2, "INFO respraft.raft the cluster has not formed yet")
        containers.launch(1)
        wait_for_log(cluster, 1, "INFO respraft.server cannot join the cluster yet")
        containers.launch(3)
        cluster.wait_ready()
        proxy.wait_usable(3)
        assert warnings_in(proxy.log()) == []
    assert [warnings_in(cluster.log_text(each)) for each in cluster.nodes] == [[], [], []]

    cluster.kill(1, 2, 3)
    before = len(cluster.log_text(1))
    containers.launch(1)
    wait_for_log(cluster, 1, "INFO respraft.raft no leader for")
    cluster.start()
    assert warnings_in(cluster.log_text(1)[before:]) == []


def test_a_member_that_stays_away_is_warned_of(containers: Containers) -> None:
    cluster = containers.cluster
    containers.launch(1)
    with containers.proxy() as proxy:
        for line in (
            "respraft.peer cannot connect to node 3",
            "respraft.server cannot join the cluster yet",
            "respraft.raft the cluster has not formed yet",
        ):
            wait_for_log(cluster, 1, f"INFO {line}")
            wait_for_log(cluster, 1, f"WARNING {line}")
        wait_for_log(cluster, 1, "WARNING respraft.findings Node 1 belongs to no cluster yet")
        eventually(lambda: "WARNING respraft.proxy waiting for the cluster" in proxy.log())
        assert "respraft.dns" not in cluster.log_text(1) + proxy.log()


@pytest.mark.parametrize("fault", ["secret", "id", "tls"])
def test_what_is_certainly_wrong_is_warned_of_at_once(
    make_cluster: ClusterFactory, tmp_path: Path, fault: str
) -> None:
    cluster = make_cluster(nodes=2, settings=Files(tmp_path).settings("required") if fault == "tls" else {})
    file = cluster.nodes[1].directory / "respraft.toml"
    text = file.read_text()
    text = (
        text.replace('"required"', '"off"')
        if fault == "tls"
        else text.replace(f'{fault} = "', f'{fault} = "x')
    )
    file.write_text(
        text.replace("[cluster]", f'[cluster]\njoin = ["{LOOPBACK}:{cluster.nodes[2].client_port}"]')
    )
    cluster.launch(2)
    wait_for_log(cluster, 2, "serves clients on")
    cluster.launch(1)
    about_peer = r"(\w+) respraft.peer (?:cannot connect to|this node refuses|)\s?node 2 at"
    assert eventually(lambda: re.search(about_peer, cluster.log_text(1)))[1] == "WARNING"
    if fault == "tls":
        about_join = r"(\w+) respraft.server cannot join"
        assert eventually(lambda: re.search(about_join, cluster.log_text(1)))[1] == "WARNING"
        with ProxyProcess([f"{LOOPBACK}:{cluster.nodes[2].client_port}"]) as proxy:
            assert (
                eventually(lambda: re.search(r"(\w+) \S+ waiting .* needs TLS", proxy.log()))[1] == "WARNING"
            )


def test_stopped_containers_are_not_blamed_on_dns_but_an_outage_is(containers: Containers) -> None:
    cluster = containers.cluster

    def problems() -> list[bytes]:
        with cluster.client(1, password="pa55", protocol=3) as client:
            return list(client.execute_command("RAFT.STATUS")[b"host_problems"])

    def findings() -> str:
        return respraft("status", f"redis://:pa55@{LOOPBACK}:{cluster.nodes[1].client_port}").stdout

    containers.launch(1, 2, 3)
    cluster.wait_ready()
    with containers.proxy() as proxy:
        proxy.wait_usable(3)
        for stopped, node_id in enumerate((3, 2), 1):
            containers.name(node_id).unlink()
            cluster.kill(node_id)
            eventually(
                lambda count=stopped: " ".join(findings().split()).count("name does not resolve") == count
            )
            assert problems() == []
        eventually(lambda: "the DNS lookup of node-2.test has failed" in proxy.log())
        assert "name servers" not in findings() + cluster.log_text(1) + proxy.log()

        containers.name(1).unlink()
        eventually(lambda: problems() == [b"dns"])
        assert "[dns_failing]" in findings()
        eventually(lambda: "name servers" in cluster.log_text(1) and "name servers" in proxy.log())


def test_a_node_that_gets_the_ip_address_of_a_stopped_container_has_no_wrong_id(
    containers: Containers,
) -> None:
    cluster = containers.cluster
    containers.launch(1, 2, 3)
    cluster.wait_ready()
    wait_for_log(cluster, 1, "the link to node 3")
    containers.name(3).unlink()
    cluster.kill(2, 3)
    file, ports = cluster.nodes[2].directory / "respraft.toml", [cluster.nodes[n].peer_port for n in (2, 3)]
    file.write_text(file.read_text().replace(*(f'listen = "{LOOPBACK}:{port}"' for port in ports)))
    containers.launch(2)
    eventually(lambda: re.search(r"node 3 at \S+ refuses this node", cluster.log_text(1)))
    said = respraft("status", f"redis://:pa55@{LOOPBACK}:{cluster.nodes[1].client_port}").stdout
    assert "wrong id" not in (said := " ".join(said.split())) and "name does not resolve" in said
