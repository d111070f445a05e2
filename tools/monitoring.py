"""The tables of metrics, findings and alerts."""

import ast
import re

import yaml

from respraft.monitoring.findings import Kind, Onset
from respraft.monitoring.proxy_metrics import FIGURES
from respraft.server.stats import metrics
from tools.markdown import table, with_code
from tools.source import PROJECT, members, parse


def metric_table() -> str:
    """Return each metric of respraft with its type, its label and its help text."""
    types = {family.name: family.type for family in metrics.REGISTRY.collect()}
    rows = []
    for _, statement, _ in members(parse(metrics.__name__).body):
        match statement:
            # A metric without values exports no label names, so they come from the source.
            case ast.AnnAssign(
                value=ast.Call(args=[ast.Constant(str(name)), ast.Constant(str(text)), *rest])
            ):
                labels = [
                    node.value for each in rest for node in ast.walk(each) if type(node) is ast.Constant
                ]
                kind = types[name.removesuffix("_total")]
                rows.append((f"`{name}`", kind, ", ".join(f"`{each}`" for each in labels), with_code(text)))
    return table(("metric", "type", "label", "meaning"), rows)


def proxy_metric_table() -> str:
    """Return the same for `respraft proxy`."""
    rows = [
        (f"`{each.name}`", each.kind, each.label and f"`{each.label}`", with_code(each.meaning))
        for each in FIGURES
    ]
    return table(("metric", "type", "label", "meaning"), rows)


def finding_table() -> str:
    """Return each finding with its severity and its remedy."""
    logged = {Onset.LASTING: "at once", Onset.PASSING: "if it lasts", Onset.TOOL: "no"}
    rows = []
    for kind in Kind:
        parts = re.split(r"docs/([\w-]+\.md(?:#[\w-]+)?)", kind.remedy)
        remedy = "".join(f"[{each}]({each})" if ".md" in each else with_code(each) for each in parts)
        rows.append((f"`{kind.label}`", kind.severity, logged[kind.onset], with_code(kind.meaning), remedy))
    return table(("name", "severity", "logged", "meaning", "remedy"), rows)


def alert_table() -> str:
    """Return each alert with the advice that Prometheus shows."""
    [group] = yaml.safe_load((PROJECT / "conf/alerts.yml").read_text(encoding="utf-8"))["groups"]
    alerts = [rule for rule in group["rules"] if "alert" in rule]
    rows = [(rule["alert"], with_code(rule["annotations"]["description"])) for rule in alerts]
    return table(("alert", "what to do"), rows)
