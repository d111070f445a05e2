"""The expressions in the dashboard and the alerts are valid, and use existing metrics and labels."""

import json
import re
import subprocess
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
    metrics.MEMBER_INFO.labels("a1-1").set(1)
    metrics.SHARD_MOVES.labels("given").inc(0)
    metrics.SHARD_COMMANDS.labels("moved").inc(0)
    for counter in (metrics.PEER_SENT_BYTES, metrics.PEER_RECEIVED_BYTES, metrics.PEER_DROPPED):
        counter.labels("2").inc(0)
    return {sample.name for family in metrics.REGISTRY.collect() for sample in family.samples}


def exposed_labels() -> set[str]:
    return {
        label for family in metrics.REGISTRY.collect() for sample in family.samples for label in sample.labels
    }


BOARD: Final[dict[str, Any]] = json.loads(DASHBOARD.read_text(encoding="utf-8"))
ROWS: Final = [each for each in BOARD["panels"] if each["type"] == "row"]
VARIABLES: Final = {each["name"]: each for each in BOARD["templating"]["list"] if each["type"] == "query"}


def panels(kind: str = "") -> list[dict[str, Any]]:
    """Return the panels of a type, or all. A collapsed row contains its panels."""
    found = [panel for each in BOARD["panels"] for panel in each.get("panels", [each])]
    return [panel for panel in found if kind in ("", panel["type"])]


def queries(found: list[dict[str, Any]]) -> list[str]:
    return [target["expr"] for panel in found for target in panel["targets"]]


def chosen(expression: str, **variables: str) -> str:
    """Return the query that Grafana sends. The other variables are set to "All"."""
    values = {name: each["allValue"] for name, each in VARIABLES.items()} | {"__rate_interval": "1m"}
    return re.sub(r"\$(\w+)", lambda name: (values | variables)[name[1]], expression)


def display(tile: dict[str, Any], value: float | None) -> tuple[str | float | None, str]:
    """Return the word or the number that a tile shows, and its colour. No data gets the first colour."""
    defaults = tile["fieldConfig"]["defaults"]
    base, *steps = defaults["thresholds"]["steps"]
    reached = [base, *(step for step in steps if value is not None and value >= step["value"])]
    words = {float(key): to["text"] for each in defaults["mappings"] for key, to in each["options"].items()}
    return words.get(value, value), reached[-1]["color"]


OF_PANELS_AND_MARKS: Final = [*queries(panels()), *(each["expr"] for each in BOARD["annotations"]["list"])]


RULES: Final[list[dict[str, Any]]] = yaml.safe_load(ALERTS.read_text(encoding="utf-8"))["groups"][0]["rules"]
RECORDED: Final = {rule["record"] for rule in RULES if "record" in rule}


def expressions_of_the_alerts() -> list[str]:
    return [rule["expr"] for rule in RULES if "alert" in rule]


EXPRESSIONS: Final = [
    *OF_PANELS_AND_MARKS,
    *(variable["query"] for variable in VARIABLES.values()),
    *(rule["expr"] for rule in RULES),
]


def names_in(expression: str) -> set[str]:
    """Return the names of metrics in an expression."""
    bare = re.sub(r"\{[^}]*\}", "", expression)
    return set(re.findall(r"\b(?:respraft|process|python)[_:]\w+|\bup\b", bare))


def labels_in(expression: str) -> set[str]:
    selected = re.findall(r"(\w+)\s*(?:=~|!~|!=|=)\s*\"", expression)
    grouped = re.findall(r"\bby \(([^)]*)\)", expression)
    return {*selected, *(label.strip() for group in grouped for label in group.split(",") if label)}


@pytest.mark.parametrize("expression", EXPRESSIONS, ids=lambda expression: expression[:80])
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
    ids = [panel["id"] for panel in (*ROWS, *panels())]
    assert len(ids) == len(set(ids))


def test_only_the_first_two_rows_are_open() -> None:
    assert BOARD["uid"] == "respraft"
    assert [row["collapsed"] for row in ROWS] == [False, False] + [True] * (len(ROWS) - 2)
    assert len(BOARD["panels"]) - len(ROWS) <= 13


def test_a_tile_without_data_is_neutral() -> None:
    assert {display(tile, None) for tile in panels("stat")} == {(None, "gray")}


def test_every_metric_is_filtered_by_the_namespace() -> None:
    assert next(iter(VARIABLES)) == "namespace"
    later = [each["query"] for name, each in VARIABLES.items() if name != "namespace"]
    for expression in (*OF_PANELS_AND_MARKS, *later):
        assert not names_in(re.sub(r'[\w:]+\{namespace=~"\$namespace"', "{", expression)), expression


def test_nodes_of_two_namespaces_are_never_matched_or_merged_by_their_names() -> None:
    for expression in OF_PANELS_AND_MARKS:
        for labels in re.findall(r"\b(?:by|on) \(([^)]*\b(?:job|group|instance)\b[^)]*)\)", expression):
            assert "namespace" in labels, expression


def test_the_choice_of_a_node_does_not_change_the_first_row() -> None:
    assert not [each for each in queries(panels("stat") + panels("table")) if "$instance" in each]


def test_the_marks_of_leader_changes_look_back_further_than_their_step() -> None:
    [marks] = BOARD["annotations"]["list"]
    assert (marks["step"], re.findall(r"\[(.*?)\]", marks["expr"])) == ("15s", ["$__rate_interval"])


def units_of(expression: str) -> set[str]:
    """Return the units that fit a query, by the name of its first metric."""
    name = re.search(r"(respraft|process)_\w+", expression)[0]
    if "rate(" not in expression or "histogram_quantile(" in expression or " / " in expression:
        return (
            {"s"}
            if "_seconds" in name
            else {"bytes"}
            if "_bytes" in name
            else {"short", "none", "percentunit"}
        )
    if name.endswith(("_seconds_sum", "_seconds_total")):
        return {"percentunit"}
    return {"Bps"} if "_bytes" in name else {"ops"}


def test_each_line_has_the_unit_of_its_query() -> None:
    for panel in panels("timeseries"):
        config = panel["fieldConfig"]
        own = {
            rule["matcher"]["options"]: each["value"]
            for rule in config["overrides"]
            for each in rule["properties"]
            if each["id"] == "unit"
        }
        for target in panel["targets"]:
            unit = own.get(target["refId"], config["defaults"]["unit"])
            assert unit in units_of(target["expr"]), panel["title"]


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
            expression = chosen(target["expr"])
            lines.append(f"      - {{record: panel:{panel['id']}, expr: {json.dumps(expression)}, ")
            lines.append(f"         labels: {{target: {target['refId']}}}}}")
    rules.write_text("\n".join(lines) + "\n")
    checked = subprocess.run(["promtool", "check", "rules", str(rules)], capture_output=True, text=True)

    assert checked.returncode == 0, checked.stdout + checked.stderr
