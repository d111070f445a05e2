"""The expressions in the dashboard and the alerts are valid, and use existing metrics and labels."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from respraft.status import metrics

PROJECT: Final = Path(__file__).parents[2]
DASHBOARD: Final = PROJECT / "grafana/dashboards/respraft.json"
ALERTS: Final = PROJECT / "conf/alerts.yml"

OF_THE_SCRAPE: Final = {"up"}  # Prometheus adds these.
LABELS_OF_THE_SCRAPE: Final = {"job", "namespace", "group", "instance"}
LABELS_OF_KUBERNETES: Final = {"statefulset"}  # Of kube-state-metrics.


def exposed_names() -> set[str]:
    """Return all names as Prometheus sees them, with _total, _bucket, _sum and _count."""
    metrics.FINDING.labels("no_quorum", "problem").set(0)
    metrics.PEER_CONNECTED.labels("2").set(1)
    metrics.PEER_FAILING.labels("2", "secret").set(0)
    metrics.CERTIFICATE_EXPIRY.labels("ca_file").set(0)
    metrics.BACKUP_AGE_SECONDS.labels("archive").set(0)
    metrics.BACKUP_AGE_LIMIT_SECONDS.labels("archive").set(60)
    metrics.LEARNER_LAG_SECONDS.labels("4").set(0)
    metrics.HOST_PROBLEM.labels("dns").set(0)
    metrics.WRITES_BLOCKED.labels("disk_full").set(0)
    metrics.FEATURE_LEVEL.labels("used").set(1)
    metrics.PEER_ROUND_TRIP_SECONDS.labels("2").set(0.001)
    metrics.LONG_COMMANDS_RUNNING.labels("write").set(0)
    metrics.LONG_COMMAND_AGE_SECONDS.labels("write", "eval").set(0)
    metrics.BAD_ENTRY.labels("812", "SET", "default", "drop").set(1)
    metrics.LONG_COMMANDS.labels("write", "completed").inc(0)
    metrics.EXECUTION_SECONDS.set({"string": ([("0.001", 1.0), ("+Inf", 1.0)], 0.001)})
    for gauge in (metrics.SHARD_OWN, metrics.SHARD_SLOTS, metrics.SHARD_READY_NODES):
        gauge.labels("1").set(1)
    metrics.SHARD_MOVE_AGE_SECONDS.labels("frozen", "1", "2", "0-9").set(0)
    metrics.SHARD_MOVES.labels("given").inc(0)
    metrics.SHARD_COMMANDS.labels("moved").inc(0)
    for counter in (metrics.PEER_SENT_BYTES, metrics.PEER_RECEIVED_BYTES, metrics.PEER_DROPPED):
        counter.labels("2").inc(0)
    return {sample.name for family in metrics.REGISTRY.collect() for sample in family.samples}


def exposed_labels() -> set[str]:
    return {
        label for family in metrics.REGISTRY.collect() for sample in family.samples for label in sample.labels
    }


def panels() -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = json.loads(DASHBOARD.read_text(encoding="utf-8"))["panels"]
    return [panel for panel in found if panel["type"] != "row"]


def expressions_of_the_dashboard() -> Iterator[str]:
    dashboard = json.loads(DASHBOARD.read_text(encoding="utf-8"))
    for panel in panels():
        yield from (target["expr"] for target in panel["targets"])
    yield from (annotation["expr"] for annotation in dashboard["annotations"]["list"])
    yield from (
        variable["definition"] for variable in dashboard["templating"]["list"] if variable["type"] == "query"
    )


RULES: Final[list[dict[str, Any]]] = yaml.safe_load(ALERTS.read_text(encoding="utf-8"))["groups"][0]["rules"]
RECORDED: Final = {rule["record"] for rule in RULES if "record" in rule}


def expressions_of_the_alerts() -> list[str]:
    return [rule["expr"] for rule in RULES if "alert" in rule]


EXPRESSIONS: Final = [*expressions_of_the_dashboard(), *(rule["expr"] for rule in RULES)]


def names_in(expression: str) -> set[str]:
    """Return the names of metrics in an expression."""
    bare = re.sub(r"\{[^}]*\}", "", expression)
    return set(re.findall(r"\b(?:respraft|process|python)[_:]\w+|\bup\b", bare))


def labels_in(expression: str) -> set[str]:
    selected = re.findall(r"(\w+)\s*(?:=~|!~|!=|=)\s*\"", expression)
    grouped = re.findall(r"\bby \(([^)]*)\)", expression)
    return {*selected, *(label.strip() for group in grouped for label in group.split(","))}


@pytest.mark.parametrize("expression", EXPRESSIONS)
def test_metrics_and_labels_in_expressions_exist(expression: str) -> None:
    names = names_in(expression)

    assert names, "asks for no metric"
    assert not names - exposed_names() - OF_THE_SCRAPE - RECORDED
    assert not labels_in(expression) - exposed_labels() - LABELS_OF_THE_SCRAPE - LABELS_OF_KUBERNETES


def test_every_metric_is_in_the_dashboard_or_in_an_alert() -> None:
    asked = set().union(*map(names_in, EXPRESSIONS))
    stems = {re.sub(r"_(bucket|sum|count)$", "", name) for name in asked}
    own = {name for name in exposed_names() if name.startswith("respraft_")}
    unseen = {name for name in own if re.sub(r"_(bucket|sum|count)$", "", name) not in stems}

    assert not unseen


def test_panels_have_descriptions_and_do_not_overlap() -> None:
    taken: set[tuple[int, int]] = set()
    for panel in panels():
        assert panel["description"].endswith("."), panel["title"]
        place = panel["gridPos"]
        cells = {
            (x, y)
            for x in range(place["x"], place["x"] + place["w"])
            for y in range(place["y"], place["y"] + place["h"])
        }
        assert not cells & taken, panel["title"]
        assert place["x"] + place["w"] <= 24, panel["title"]
        taken |= cells


def test_panels_without_a_time_axis_show_only_the_present() -> None:
    # A range query also returns series that have ended, such as that of a dead leader.
    for panel in panels():
        if panel["type"] != "timeseries":
            assert all(each.get("instant") and not each.get("range") for each in panel["targets"]), panel[
                "title"
            ]


def test_ids_of_panels_differ() -> None:
    ids = [panel["id"] for panel in json.loads(DASHBOARD.read_text(encoding="utf-8"))["panels"]]
    assert len(ids) == len(set(ids))


@pytest.mark.requires_tool("promtool")
@pytest.mark.parametrize(
    "arguments",
    [
        ("check", "rules", "conf/alerts.yml"),
        ("check", "config", "conf/prometheus.yml"),
        ("test", "rules", "tests/project/alerts_test.yml"),
    ],
    ids=" ".join,
)
def test_prometheus_accepts_the_alerts(arguments: tuple[str, ...]) -> None:
    checked = subprocess.run(["promtool", *arguments], cwd=PROJECT, capture_output=True, text=True)

    assert checked.returncode == 0, checked.stdout + checked.stderr


@pytest.mark.requires_tool("promtool")
def test_every_expression_of_the_dashboard_parses(tmp_path: Path) -> None:
    rules = tmp_path / "dashboard.yml"
    lines = ["groups:", "  - name: dashboard", "    rules:"]
    for panel in panels():
        for target in panel["targets"]:
            expression = target["expr"].replace("$__rate_interval", "1m")
            lines.append(f"      - {{record: panel:{panel['id']}, expr: {json.dumps(expression)}, ")
            lines.append(f"         labels: {{target: {target['refId']}}}}}")
    rules.write_text("\n".join(lines) + "\n")
    checked = subprocess.run(["promtool", "check", "rules", str(rules)], capture_output=True, text=True)

    assert checked.returncode == 0, checked.stdout + checked.stderr
