"""The first row of the dashboard judges clusters of each shape. promtool evaluates its queries."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from tests.project.test_grafana import ALERTS, chosen, display, panels, queries

pytestmark = pytest.mark.requires_tool("promtool")

Node = dict[str, Any]
"""The values of metrics, without `respraft_`."""


def node(members: int = 3, voters: int = 3, **others: Any) -> Node:
    usual = {"has_leader": 1, "is_ready": 1, "is_leader": 0, "is_learner": 0, "is_removed": 0}
    return {**usual, "members": members, "voters": voters, **finding("no_quorum", 0), **others}


def finding(name: str, value: int = 1, severity: str = "problem") -> Node:
    return {f'finding{{name="{name}", severity="{severity}"}}': value}


def member(node_id: int) -> Node:
    return {f'member_info{{member="a1-{node_id}"}}': 1}


def saved(age_s: Any, limit_s: int = 1000, kind: str = "backups") -> Node:
    labels = f'{{kind="{kind}"}}'
    return {f"backup_age_seconds{labels}": age_s, f"backup_age_limit_seconds{labels}": limit_s}


def lag(seconds: Any, learner: int = 4) -> Node:
    return {f'learner_lag_seconds{{learner="{learner}"}}': seconds}


def cluster(*changes: Node, **of_all: Any) -> list[Node]:
    """Return nodes, of which the first leads. Each differs from a healthy one by its change."""
    return [node(**{"is_leader": int(not place), **of_all, **each}) for place, each in enumerate(changes)]


OK: Final[Node] = {}
DEAD: Final = {"up": 0}
GONE: Final = {"up": "stale"}  # Service discovery has dropped it.
ALONE: Final = {"has_leader": 0, "is_ready": 0, "is_leader": 0}
LEARNER: Final = {"is_learner": 1}
OFF: Final = finding("no_backups", severity="note")
HEALTHY: Final = cluster(OK, OK, OK, LEARNER, members=4, **saved(60), **lag(0.5))
PROXY: Final = [{"proxy_is_ready": 1}, {"proxy_is_ready": 1, **DEAD}]

QUORUM, LEADER, DOWN, FINDINGS, BACKUP, LAG = (tile["title"] for tile in panels("stat"))
UNKNOWN: Final = ("Unknown", "gray")
GREEN: Final = {
    QUORUM: (1, "green"),
    LEADER: ("Elected", "green"),
    DOWN: (0, "green"),
    FINDINGS: (0, "green"),
    BACKUP: (60, "green"),
    LAG: (0.5, "green"),
}
ALL_DOWN: Final = {
    QUORUM: ("Lost", "red"),
    LEADER: ("None", "red"),
    DOWN: (3, "orange"),
    FINDINGS: UNKNOWN,
    BACKUP: UNKNOWN,
    LAG: UNKNOWN,
}
AT_RISK: Final = {QUORUM: ("None to spare", "orange")}

FAULTS: Final[dict[str, tuple[list[Node], dict[str, Any]]]] = {
    "all down": (cluster(DEAD, DEAD, DEAD, **saved(1)), ALL_DOWN),
    "all dropped": (cluster(GONE, GONE, GONE, **saved(1)), ALL_DOWN),
    "never scraped": ([DEAD] * 3, ALL_DOWN),
    "one down": (cluster(OK, OK, DEAD), AT_RISK | {DOWN: (1, "orange"), LEADER: GREEN[LEADER]}),
    "one down, and one is scraped twice": (
        cluster(member(1), member(2), member(2), member(3) | DEAD),
        AT_RISK | {DOWN: (1, "orange")},
    ),
    "one is no target": (cluster(OK, OK), AT_RISK | {DOWN: (1, "orange")}),
    "two down": (cluster(ALONE, DEAD, DEAD), {QUORUM: ("Lost", "red"), DOWN: (2, "orange")}),
    "two of five down": (
        cluster(OK, OK, OK, DEAD, DEAD, members=5, voters=5),
        AT_RISK | {DOWN: (2, "orange")},
    ),
    "one of two down": (cluster(OK, DEAD, members=2, voters=2), {QUORUM: ("Lost", "red")}),
    "one isolated": (
        cluster(OK, OK, ALONE, **finding("node_cut_off")),
        AT_RISK | {DOWN: (0, "green"), FINDINGS: (1, "orange")},
    ),
    "all isolated": (cluster(ALONE, ALONE, ALONE), {QUORUM: ("Lost", "red"), LEADER: ("None", "red")}),
    "one not ready": (cluster(OK, OK, {"is_ready": 0}), AT_RISK),
    "a learner is no voter": (cluster(OK, OK, DEAD, LEARNER, members=4), AT_RISK),
    "a learner is down": (
        cluster(OK, OK, OK, LEARNER | DEAD, members=4, **lag(30)),
        {QUORUM: (1, "green"), DOWN: (1, "orange"), LAG: (30, "orange")},
    ),
    "the worst learner": (cluster(OK, OK, OK, members=5, **lag(1), **lag(11, 5)), {LAG: (11, "orange")}),
    "a new learner": (cluster(OK, OK, OK, members=4, **lag("Inf")), {LAG: ("Never caught up", "orange")}),
    "a release without lags": (cluster(OK, OK, OK, LEARNER, members=4), {LAG: UNKNOWN}),
    "two leaders": (cluster(OK, {"is_leader": 1}, OK), {LEADER: ("Several", "red")}),
    "split brain": (cluster(OK, OK, OK, **finding("split_brain")), {LEADER: ("Several", "red")}),
    "two problems": (cluster(finding("disk_low"), finding("disk_slow"), OK), {FINDINGS: (2, "orange")}),
    "backups off": (cluster(OK, OK, OK, **OFF), {BACKUP: ("Off", "gray"), FINDINGS: (0, "green")}),
    "no backup yet": (cluster(OK, OK, OK, **saved("Inf")), {BACKUP: ("Never", "red")}),
    "old backups": (cluster(OK, OK, OK, **saved(1001)), {BACKUP: (-1001, "red")}),
    "a late archive": (cluster(OK, OK, OK, **saved(121, 120, "archive")), {BACKUP: (-121, "red")}),
    "backups fail": (cluster(finding("backups_failing"), OK, OK, **saved(5)), {BACKUP: (-5, "red")}),
    "the only node with backups is down": (cluster(OK, OK, saved(5) | DEAD), {BACKUP: UNKNOWN}),
}
"""The nodes of a cluster, and what some tiles show. A healthy cluster beside it changes nothing."""

SOUND: Final[dict[str, tuple[list[Node], dict[str, Any]]]] = {
    "with a learner": (HEALTHY, GREEN),
    "a single node": (
        cluster(OK, members=1, voters=1, **saved(60)),
        GREEN | {QUORUM: ("Complete", "green"), LAG: ("No learners", "gray")},
    ),
    "the leader is scraped twice": (
        cluster(member(1), member(1) | {"is_leader": 1}, member(2), member(3)),
        {name: GREEN[name] for name in (QUORUM, LEADER, DOWN)},
    ),
    "five nodes": (cluster(OK, OK, OK, OK, OK, members=5, voters=5), {QUORUM: (2, "green")}),
    "one of five down": (cluster(OK, OK, OK, OK, DEAD, members=5, voters=5), {QUORUM: (1, "green")}),
    "a removed node": (
        [*HEALTHY, node(5, 4, is_removed=1, **ALONE, **finding("no_cluster"), **lag(99, 7))],
        GREEN,
    ),
    "a group without slots": (
        cluster(OK, OK, OK, is_ready=0, **finding("awaits_slots", severity="note")),
        {QUORUM: (1, "green")},
    ),
    "the least lag": (cluster(lag(0.5), lag(99), lag("Inf"), members=4), {LAG: (0.5, "green")}),
    "the newest backup": (cluster(saved("Inf"), saved(60), OK), {BACKUP: (60, "green")}),
    "only a follower saves": (cluster(OK, saved(60), OK), {BACKUP: (60, "green")}),
}


def series_of(nodes: list[Node], labels: str, prefix: str = "node") -> Iterator[dict[str, str]]:
    """Each node answers for five minutes. One that has an `up` of its own then stops."""
    for place, each in enumerate(nodes):
        target, metrics = (
            f'{labels}, instance="{prefix}-{place}"',
            {k: v for k, v in each.items() if k != "up"},
        )
        yield {
            "series": f"up{{{target}}}",
            "values": f"{int(bool(metrics))} " * 5 + f"{each.get('up', 1)} " * 5,
        }
        for metric, value in metrics.items():
            name, _, own = metric.removesuffix("}").partition("{")
            values = f"{value} " * 5 + f"{'stale' if 'up' in each else value} " * 5
            yield {"series": f"respraft_{name}{{{target}, {own}}}", "values": values}


def evaluate(
    directory: Path, series: list[dict[str, str]], rules: list[str], **variables: str
) -> dict[str, Any]:
    """Return what each tile shows. promtool prints a result only if it differs from the expected one."""
    tiles = panels("stat")
    asked = [{"expr": chosen(each, **variables), "eval_time": "9m"} for each in queries(tiles)]
    tests = [{"interval": "1m", "input_series": series, "promql_expr_test": asked}]
    file = directory / "tests.yml"
    file.write_text(json.dumps({"rule_files": rules, "evaluation_interval": "1m", "tests": tests}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True)
    values = re.findall(r"got: ?\{\} (\S+)$", done.stdout + done.stderr, re.MULTILINE)
    assert len(values) == len(tiles), done.stdout + done.stderr
    return {tile["title"]: display(tile, float(value)) for tile, value in zip(tiles, values, strict=True)}


@pytest.mark.parametrize("name", [*SOUND, *FAULTS])
def test_the_tiles_judge_a_cluster_without_namespace_beside_a_proxy(tmp_path: Path, name: str) -> None:
    nodes, expected = (SOUND | FAULTS)[name]
    series = [*series_of(nodes, 'job="respraft"'), *series_of(PROXY, 'job="respraft-proxy"', "proxy")]
    assert evaluate(tmp_path, series, rules=[]).items() >= expected.items()


@pytest.mark.parametrize("label", ["namespace", "group"])
@pytest.mark.parametrize("name", FAULTS)
def test_a_healthy_cluster_hides_no_fault_of_another(tmp_path: Path, name: str, label: str) -> None:
    nodes, expected = FAULTS[name]
    series = [
        *series_of(nodes, f'job="respraft", {label}="1"'),
        *series_of(HEALTHY, f'job="respraft", {label}="2"', "node" if label == "namespace" else "other"),
    ]
    assert evaluate(tmp_path, series, rules=[]).items() >= expected.items()


@pytest.mark.parametrize("name", ["with a learner", "one down", "two down", "all down"])
def test_two_services_for_the_same_pods_change_no_tile(tmp_path: Path, name: str) -> None:
    nodes, expected = (SOUND | FAULTS)[name]
    series = [each for service in "pq" for each in series_of(nodes, f'job="kv", service="{service}"')]
    assert evaluate(tmp_path, series, rules=[str(ALERTS)]).items() >= expected.items()


def test_each_namespace_can_be_chosen(tmp_path: Path) -> None:
    series = [
        *series_of(cluster(DEAD, DEAD, DEAD), 'job="kv", namespace="a"'),
        *series_of(HEALTHY, 'job="kv", namespace="b"'),
    ]
    assert evaluate(tmp_path, series, rules=[], namespace="a") == ALL_DOWN
    assert evaluate(tmp_path, series, rules=[], namespace="b") == GREEN


def test_the_rules_reveal_a_node_that_does_not_know_of_its_removal(tmp_path: Path) -> None:
    nodes = [*HEALTHY, node(5, 4, **ALONE, **finding("no_quorum"))]
    assert evaluate(tmp_path, [*series_of(nodes, 'job="kv"')], rules=[str(ALERTS)]) == GREEN
