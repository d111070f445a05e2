"""`respraft status`, the status page and RAFT.EVENTS on real clusters."""

import contextlib
import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import redis

from respraft.cli.survey import survey, survey_any
from respraft.monitoring.diagnosis import judge, level_of
from respraft.status.node_view import UP, NodeView
from respraft.version import VERSION
from tests.chaos.proxy import Proxy, Rule
from tests.integration.clocks import clock_ahead
from tests.integration.cluster import PATIENT, STEADY, Cluster, ClusterFactory
from tests.integration.commands import address, respraft
from tests.integration.eventually import eventually
from tests.integration.injection import injected
from tests.integration.ports import free_ports
from tests.integration.releases import COMMITS, code_of
from tests.support.addresses import parse_server


def findings(cluster: Cluster, node_id: int) -> str:
    """Return what is wrong, in the view of one node."""
    return "\n".join(judge(survey(parse_server(address(cluster, node_id)))).findings)


def findings_of_page(cluster: Cluster, node_id: int) -> str:
    """Return what the status page of a node says."""
    return "\n".join(json.loads(cluster.http(node_id, "/status.json")[1])["findings"])


@pytest.mark.quick
def test_a_dead_node_is_shown_with_a_remedy(cluster: Cluster) -> None:
    healthy = respraft("status", address(cluster, 1))
    assert healthy.stdout.startswith("The cluster works"), healthy  # The disk of a busy machine may be slow.
    victim, other = cluster.followers()
    cluster.kill(victim)
    shown = respraft("status", address(cluster, other))
    assert shown.returncode == 1
    assert shown.stdout.startswith("The cluster works, but something is wrong.")
    assert f"Node {victim} does not run" in shown.stdout
    unreachable = respraft("status", address(cluster, victim))
    assert unreachable.returncode == 1
    assert "Name another node of the cluster" in unreachable.stderr
    servers = [parse_server(address(cluster, number)) for number in (victim, other)]
    assert len(survey_any(servers)) == 3


def test_a_node_can_stop_only_while_the_others_are_a_quorum(cluster: Cluster) -> None:
    victim, other = cluster.followers()

    def can_stop(node_id: int) -> tuple[int, str]:
        done = respraft("member", "can-stop", address(cluster, other), str(node_id))
        return done.returncode, done.stdout + done.stderr

    eventually(lambda: can_stop(victim)[0] == 0)
    cluster.stop(victim)
    code, said = can_stop(other)
    assert code == 1
    assert f"node {victim} gives no report (not running)" in said
    assert can_stop(9)[0] == 2


def test_a_user_who_may_not_ask_gets_an_error_and_no_verdict(cluster: Cluster, tmp_path: Path) -> None:
    password = tmp_path / "password"
    password.write_text("pa55")
    with cluster.client(1) as client:
        client.execute_command("ACL SETUSER guest on >pa55 +raft.status")
    refused = respraft("status", "--user", "guest", "--password-file", str(password), address(cluster, 1))
    assert (refused.returncode, refused.stdout) == (2, "")
    assert "refuses INFO: NOPERM" in refused.stderr


def test_a_node_remembers_what_it_has_logged(cluster: Cluster) -> None:
    victim, other = cluster.followers()
    cluster.kill(victim)

    expected = (f"cannot connect to node {victim}", f"node {cluster.leader()} leads in term")

    def told() -> bool:
        with cluster.client(other) as client:
            text: str = client.execute_command("RAFT.EVENTS").decode()
        return all(event in text for event in expected)

    eventually(told, 30, what=f"node {other} remembers both events")


@pytest.fixture
def proxy() -> Iterator[Proxy]:
    proxy = Proxy(1)
    yield proxy
    proxy.close()


@pytest.mark.requires_tool("strace", "faketime")
def test_a_wrong_clock_a_slow_disk_and_a_partition_are_named(tmp_path: Path, proxy: Proxy) -> None:
    clocks = {3: clock_ahead(90)}
    with Cluster(
        tmp_path, settings=PATIENT, environments=clocks, between=lambda node: proxy.open(node.peer_port)
    ) as cluster:
        cluster.start()
        clock = "The clock of node 3 is 90 s ahead of the others"
        assert clock in findings(cluster, 1)
        eventually(lambda: clock in findings_of_page(cluster, 1))
        with cluster.client(1) as client, injected(cluster.pid(2), "fdatasync:delay_enter=200000"):

            def is_slow() -> bool:
                client.set("key", "value")
                texts = findings(cluster, 1), findings_of_page(cluster, 1)
                return all("The disk of node 2 is slow" in text for text in texts)

            eventually(is_slow)
        proxy.set([(2, 1), (2, 3), (1, 2), (3, 2)], Rule(held=True))
        eventually(lambda: "Node 2 runs, but it is cut off from the leader" in findings(cluster, 2))
        eventually(lambda: "Node 2 does not answer" in findings_of_page(cluster, 1))
        eventually(lambda: "the network between them is broken" in findings_of_page(cluster, 2))


def test_all_views_agree_on_a_node_that_is_heard_but_hears_nothing(tmp_path: Path, proxy: Proxy) -> None:
    settings = {"client": {"cluster_replies": True, "park_ms": 2000, "request_timeout_ms": 2000}}
    with Cluster(tmp_path, settings=settings, between=lambda node: proxy.open(node.peer_port)) as cluster:
        deaf, other = cluster.start().followers()
        usable = {cluster.nodes[each].client_port for each in cluster.others(deaf)}
        proxy.set([(each, deaf) for each in cluster.others(deaf)], Rule(held=True))
        eventually(lambda: cluster.http(deaf, "/readyz")[0] == 503)
        with cluster.client(deaf) as client:
            assert client.execute_command("CLUSTER INFO")["cluster_state"] == "fail"

        def is_left_out() -> bool:
            with cluster.client(other) as client, contextlib.suppress(redis.ResponseError):
                [[first, last, *nodes]] = client.execute_command("CLUSTER", "SLOTS")
                replicas = client.execute_command("SENTINEL", "REPLICAS", "mymaster")
                return (first, last, {node[1] for node in nodes}, len(replicas)) == (0, 16383, usable, 1)
            return False

        eventually(is_left_out)
        assert judge(survey(parse_server(address(cluster, other)))).survives in (0, None)


def announce(cluster: Cluster, addresses: dict[int, str]) -> None:
    """Let nodes that have never run announce other client addresses than those at which they listen."""
    for node in cluster.nodes.values():
        path = node.directory / "respraft.toml"
        text = path.read_text()
        for node_id, announced in addresses.items():
            text = text.replace(f'client = "{address(cluster, node_id)}"', f'client = "{announced}"')
        path.write_text(text)


def test_through_a_tunnel_the_reports_of_the_nodes_count(make_cluster: ClusterFactory) -> None:
    stranger = make_cluster(nodes=1).start()  # It has the same cluster id, and a node 1.
    cluster = make_cluster(settings=STEADY)
    nowhere = [f"127.0.0.1:{port}" for port in free_ports(2)]
    announce(cluster, {1: address(stranger, 1), 2: nowhere[0], 3: nowhere[1]})
    cluster.start()

    def healthy(node_id: int) -> list[NodeView] | None:
        nodes = survey(parse_server(address(cluster, node_id)))
        return nodes if judge(nodes).works and all(node.state == UP for node in nodes) else None

    for node_id in cluster.nodes:
        nodes = eventually(partial(healthy, node_id))
        assert len({(node.origin, node.leader, node.version) for node in nodes}) == 1
        assert all(node.unreached and not node.suspect for node in nodes)
        assert "another node or cluster answers" in nodes[0].unreached
    leader, followers = cluster.leader(), cluster.followers()
    cluster.kill(followers[0])
    shown = respraft("status", address(cluster, followers[1]))
    said = " ".join(shown.stdout.split())
    assert shown.returncode == 1
    assert f"Node {followers[0]} does not " in said
    assert "This tool cannot reach these nodes" in said
    assert "recover" not in said
    cluster.kill(followers[1])
    eventually(lambda: "`respraft recover`. It is dangerous" in findings(cluster, leader))


def test_an_unfinished_upgrade_is_shown_by_nodes_of_both_releases(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    cluster = make_cluster(settings=STEADY)
    cluster.nodes[3].code = code_of(COMMITS["0.8.0"], tmp_path)
    announce(cluster, {2: f"127.0.0.1:{free_ports(1)[0]}"})
    cluster.start()
    note = f"An upgrade is unfinished: 0.8.0 on node 3; {VERSION} on nodes 1 and 2."

    def is_noted(node_id: int) -> bool:
        nodes = survey(parse_server(address(cluster, node_id)))
        verdict = judge(nodes)
        return verdict.works and level_of(nodes) == 8 and note in " ".join(verdict.notes)

    for node_id in (1, 3):
        eventually(partial(is_noted, node_id))
    eventually(lambda: note in " ".join(json.loads(cluster.http(1, "/status.json")[1])["notes"]))
