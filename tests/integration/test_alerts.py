"""The alerts of `conf/alerts.yml` fire in a real Prometheus when a real cluster has a fault."""

import re
from functools import partial
from pathlib import Path
from typing import Final

import pytest

from tests.integration.cluster import Cluster, ClusterFactory
from tests.integration.eventually import eventually
from tests.integration.injection import hanging
from tests.integration.ports import LOOPBACK
from tests.integration.prometheus import Prometheus, prometheus
from tests.project.test_grafana import chosen, expressions_of_the_alerts, panels, queries

pytestmark = pytest.mark.requires_tool("prometheus")

CONDITION: Final = re.compile(r" (==|<=|>=|<|>) ([\d.]+|\(max .*|min by .*)$")
"""The end of an expression that has no series while all is well."""


def address(cluster: Cluster, node_id: int) -> str:
    """Return how Prometheus names a node."""
    return f"{LOOPBACK}:{cluster.nodes[node_id].http_port}"


def test_an_alert_names_a_node_that_does_not_answer(cluster: Cluster, tmp_path: Path) -> None:
    with prometheus(cluster, tmp_path / "prometheus") as monitor:
        eventually(lambda: not monitor.query("ALERTS"), what="no alert for a healthy cluster")
        hung = cluster.followers()[0]
        cluster.pause(hung)
        eventually(lambda: monitor.firing("RespraftNodeDown") == {address(cluster, hung)})
        cluster.pause(cluster.leader())
        eventually(lambda: monitor.firing("RespraftQuorumLost") == {""})


def test_an_alert_names_a_node_that_stalls_again_and_again(cluster: Cluster, tmp_path: Path) -> None:
    with prometheus(cluster, tmp_path / "prometheus") as monitor:
        freezing = cluster.leader()
        for _ in range(3):
            cluster.pause(freezing)
            other = cluster.leader(among=cluster.others(freezing))  # This takes an election timeout.
            cluster.resume(freezing)
            cluster.wait_ready(freezing)
            with cluster.client(other) as client:
                client.execute_command("RAFT.TRANSFER_LEADER", freezing)
        eventually(lambda: monitor.firing("RespraftNodeFreezes") == {address(cluster, freezing)})


@pytest.mark.requires_tool("strace")
def test_an_alert_names_a_node_whose_disk_hangs(make_cluster: ClusterFactory, tmp_path: Path) -> None:
    cluster = make_cluster(nodes=1).start().wait_for_features()
    with cluster.client(1) as client:
        client.set("key", "value")  # The log has no later write, in which the event loop could hang.
    with prometheus(cluster, tmp_path / "prometheus") as monitor, hanging(cluster.pid(1)):
        eventually(lambda: monitor.firing("RespraftDiskHangs") == {address(cluster, 1)})
        eventually(lambda: monitor.firing("RespraftNodeNotReady") == {address(cluster, 1)})


def test_alerts_fire_for_a_large_collection_and_a_slow_script(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    cluster = make_cluster(settings={"client": {"large_collection_elements": 1000}}).start()
    with prometheus(cluster, tmp_path / "prometheus") as monitor, cluster.client(1) as client:

        def queue_is_noticed() -> bool:
            client.rpush("queue", *range(100))
            return monitor.firing("RespraftLargeCollection") == {""}

        eventually(queue_is_noticed, what="an alert for a queue that only grows")
        # This stays on the event loop, and takes several times the 10 ms of the alert.
        client.eval("for i = 1, 2500 do redis.call('ZADD', KEYS[1], i, i) end", 1, "slow")
        nodes = {address(cluster, node_id) for node_id in cluster.nodes}  # Each node executes the script.
        eventually(lambda: monitor.firing("RespraftSlowCommands") == nodes)
    assert "the list 'queue' in database 0 is large" in cluster.log_text(2)


def test_panels_and_alerts_have_data_of_a_healthy_cluster(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    (tmp_path / "backups").mkdir()
    cluster = make_cluster(settings={"backup": {"directory": str(tmp_path / "backups")}}).start()
    cluster.newcomer(4, cluster={"learner": True, "join": f"{LOOPBACK}:{cluster.nodes[1].client_port}"})
    cluster.wait_ready(4)
    with prometheus(cluster, tmp_path / "prometheus") as monitor:
        expressions = [*queries(panels("timeseries")), *expressions_of_the_alerts()]
        of_long_commands = [each for each in expressions if "long_command_age" in each]
        # See test_tls.py, test_move_monitoring.py, test_bad_entries.py and project/alerts_test.yml.
        optional = re.compile("certificate_expiry|_shard_|bad_entry|kube_statefulset")
        for expression in [e for e in expressions if e not in of_long_commands and not optional.search(e)]:
            eventually(partial(has_data, monitor, expression), what=f"data for {expression}")
        with cluster.wait_for_features().client(1) as client:  # Those exist only while one runs.
            client.config_set("long-command-timeout", 600_000)
            client.connection_pool.get_connection().send_command("EVAL_RO", "while true do end", 0)
            for expression in of_long_commands:
                eventually(partial(has_data, monitor, expression), what=f"data for {expression}")


def has_data(monitor: Prometheus, expression: str) -> bool:
    """Tell whether an expression without its condition has series. Variables of the dashboard mean all.

    If it joins several conditions, each of its selectors must have series.
    """
    expression = re.sub(r"^topk\(\d+, (.*)\)$", r"\1", chosen(expression))
    first = re.match(r".*?[<>=] [\d.]+ (or|unless) ", expression)
    if first and first[0].count("(") == first[0].count(")"):
        return all(map(monitor.query, re.findall(r"respraft_\w+(?:{.*?})?", expression)))
    return bool(monitor.query(CONDITION.sub("", expression)))
