"""What the dashboard shows when a real Prometheus scrapes real nodes."""

from pathlib import Path
from typing import Any, Final

import pytest

from tests.integration.cluster import ClusterFactory
from tests.integration.eventually import eventually
from tests.integration.monitoring.verdicts import accept_data_disk
from tests.integration.ports import LOOPBACK
from tests.integration.prometheus import Prometheus, prometheus
from tests.integration.test_alerts import address
from tests.project.test_grafana import chosen, display, panels, queries

pytestmark = pytest.mark.requires_tool("prometheus")

LINES_MAX: Final = 10
UNKNOWN: Final = ("Unknown", "gray")


class Between:
    """Equals each number in a range."""

    def __init__(self, low: float, high: float) -> None:
        self._low, self._high = low, high

    def __eq__(self, other: object) -> bool:
        return isinstance(other, float) and self._low <= other <= self._high

    __hash__ = None


def tiles(monitor: Prometheus) -> dict[str, Any]:
    shown = {}
    for tile in panels("stat"):
        [series] = monitor.query(chosen(*queries([tile])))
        shown[tile["title"]] = display(tile, float(series["value"][1]))
    return shown


def rows(monitor: Prometheus, title: str, key: str, value: str) -> dict[str, str]:
    """Return two columns of a table."""
    [query] = queries([each for each in panels("table") if each["title"] == title])
    return {each["metric"][key]: each["metric"][value] for each in monitor.query(chosen(query))}


def problems(monitor: Prometheus) -> set[str]:
    return {name for name, kind in rows(monitor, "Findings", "name", "severity").items() if kind == "problem"}


def wait_for(monitor: Prometheus, expected: dict[str, Any]) -> None:
    try:
        eventually(lambda: tiles(monitor) == expected)
    except AssertionError:
        assert tiles(monitor) == expected, problems(monitor)


def test_the_first_row_follows_a_cluster_from_health_to_its_end(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    directory = accept_data_disk(tmp_path / "backups")
    cluster = make_cluster(settings={"backup": {"directory": str(directory), "interval_s": 2}}).start()
    cluster.newcomer(4, cluster={"learner": True, "join": f"{LOOPBACK}:{cluster.nodes[1].client_port}"})
    cluster.wait_ready(4)
    healthy = {
        "Quorum": (1, "green"),
        "Leader": ("Elected", "green"),
        "Nodes down": (0, "green"),
        "Open findings": (0, "green"),
        "Last backup": (Between(0, 64), "green"),
        "Learner lag": (Between(0, 10), "green"),
    }
    some = (Between(1, 9), "orange")
    with prometheus(cluster, tmp_path / "prometheus") as monitor:
        wait_for(monitor, healthy)

        directory.rename(tmp_path / "away")
        directory.touch()
        wait_for(monitor, healthy | {"Open findings": some, "Last backup": (Between(-600, -1), "red")})
        eventually(lambda: "backups_failing" in problems(monitor))
        directory.unlink()
        (tmp_path / "away").rename(directory)
        cluster.kill(*cluster.nodes)  # Otherwise a node tries again only after a minute.
        cluster.start()
        wait_for(monitor, healthy)

        leader = cluster.leader()
        cluster.kill(leader)
        at_risk = {"Quorum": ("None to spare", "orange"), "Nodes down": (1, "orange")}
        wait_for(monitor, healthy | at_risk | {"Open findings": (1, "orange")})
        eventually(lambda: problems(monitor) == {"node_stopped"})
        successor = cluster.leader()
        [follower] = cluster.others(leader, successor, 4)
        states = {leader: "down", successor: "leader", follower: "follower", 4: "learner"}
        named = {address(cluster, node_id): state for node_id, state in states.items()}
        eventually(lambda: rows(monitor, "Nodes", "instance", "state") == named)

        cluster.kill(follower)
        lost = {"Quorum": ("Lost", "red"), "Leader": ("None", "red")}
        stalled = {"Nodes down": (2, "orange"), "Learner lag": (Between(10, 600), "orange")}
        wait_for(monitor, healthy | lost | stalled | {"Open findings": some})
        assert "no_quorum" in problems(monitor)

        cluster.kill(successor, 4)
        unknown = dict.fromkeys(("Open findings", "Last backup", "Learner lag"), UNKNOWN)
        wait_for(monitor, lost | unknown | {"Nodes down": (4, "orange")})
        assert rows(monitor, "Nodes", "instance", "state") == dict.fromkeys(named, "down")


def test_nodes_that_are_scraped_twice_hide_no_dead_one(make_cluster: ClusterFactory, tmp_path: Path) -> None:
    cluster = make_cluster().start()
    with prometheus(cluster, tmp_path / "prometheus", twice=True) as monitor:

        def counts() -> list[Any]:
            shown, down = tiles(monitor), monitor.firing("RespraftNodeDown")
            ports = sorted({int(each.rpartition(":")[2]) for each in down})
            return [shown["Quorum"][0], shown["Leader"][0], shown["Nodes down"][0], ports]

        eventually(lambda: counts() == [1, "Elected", 0, []])
        cluster.kill(3)
        eventually(lambda: counts() == ["None to spare", "Elected", 1, [cluster.nodes[3].http_port]])
        cluster.kill(2)
        eventually(lambda: monitor.firing("RespraftQuorumLost") and counts()[:3] == ["Lost", "None", 2])


def test_no_graph_of_a_busy_cluster_has_more_lines_than_one_can_read(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    cluster = make_cluster().start()
    commands = "SET a 1|HSET b f 1|LPUSH c 1|SADD d 1|ZADD e 1 m|XADD f * f 1|PFADD g 1|SETBIT h 1 1|DEL a"
    commands += "|GEOADD i 1 1 m|PUBLISH j 1|DBSIZE|JSON.SET k $ 1"
    with prometheus(cluster, tmp_path / "prometheus") as monitor:

        def legends() -> dict[str, list[str]]:
            return {
                panel["title"]: [
                    target["legendFormat"]
                    .replace("{{", "{")
                    .replace("}}", "}")
                    .format_map(Labels(each["metric"]))
                    for target in panel["targets"]
                    for each in monitor.query(chosen(target["expr"]))
                ]
                for panel in panels("timeseries")
            }

        def groups_are_busy() -> bool:
            for node_id in cluster.nodes:
                with cluster.client(node_id) as client:
                    for command in commands.split("|"):
                        client.execute_command(*command.split())
            busy = monitor.query("sum by (family) (rate(respraft_execution_seconds_count[1m])) > 0")
            return len(busy) > LINES_MAX

        cluster.wait_for_features()
        eventually(groups_are_busy)
        shown = legends()
    assert len(shown["Commands a second by command group"]) == LINES_MAX
    assert not {title: names for title, names in shown.items() if len(names) > LINES_MAX}
    assert not {title: names for title, names in shown.items() if len(names) != len(set(names))}


class Labels(dict[str, str]):
    """In a legend, Grafana leaves out a label that a series lacks."""

    def __missing__(self, name: str) -> str:
        return ""
