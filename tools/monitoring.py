"""The tables of metrics, findings and alerts, and the thresholds that alerts take from findings."""

import ast
import re
from typing import Any, Final

import yaml

from respraft.monitoring.backup_findings import FIRST_BACKUP_MS
from respraft.monitoring.diagnosis import BEHIND_ENTRIES, LAG_MS, LONG_WRITE_MS
from respraft.monitoring.host_findings import CLOCK_DIFFERENCE_MS, LITTLE_ROOM_BYTES
from respraft.monitoring.proxy_metrics import FIGURES
from respraft.net.certificates import WARNING_S
from respraft.status import metrics
from respraft.status.durations import RECENT_S
from respraft.status.findings import Kind, Onset
from respraft.status.node_view import SLOW_FSYNC_MS
from tools.markdown import table, with_code
from tools.source import PROJECT, members, parse

ALERTS_PATH: Final = PROJECT / "conf/alerts.yml"

THRESHOLDS: Final[dict[str, tuple[float, list[str]]]] = {
    "RespraftApplyBehind": (BEHIND_ENTRIES, ["> {}"]),
    "RespraftBackupTooOld": (FIRST_BACKUP_MS / 60_000, ["for: {}m"]),
    "RespraftCertificateExpires": (WARNING_S / 86_400, ["< {} * 86400", "within {} days"]),
    "RespraftClockSkew": (CLOCK_DIFFERENCE_MS / 1000, ["> {}"]),
    "RespraftDataDiffers": (RECENT_S / 3600, ["[{}h]"]),
    "RespraftDiskNearlyFull": (LITTLE_ROOM_BYTES, ["< {}"]),
    "RespraftInternalError": (RECENT_S / 3600, ["[{}h]"]),
    "RespraftLearnerLags": (LAG_MS / 1000, ["> {}", "over {} s"]),
    "RespraftLongCommand": (LONG_WRITE_MS / 1000, ["> {}", "over {} s"]),
    "RespraftSlowFsync": (SLOW_FSYNC_MS / 1000, ["> {}", "over {} s"]),
}
"""For each alert about the condition of a finding: the finding's threshold, and where the rule has it."""


def with_thresholds(rules: str) -> str:
    """Return the text of conf/alerts.yml with the numbers of `THRESHOLDS`."""
    for alert, (value, phrases) in THRESHOLDS.items():
        for phrase in phrases:
            before, heading, rest = rules.partition(f"- alert: {alert}\n")
            rule, gap, after = rest.partition("\n\n")
            pattern = r"[\d.]+".join(map(re.escape, phrase.split("{}")))
            rule, count = re.subn(pattern, phrase.format(f"{value:.15g}"), rule)
            if not count:
                raise LookupError(f"{alert} has no `{phrase}`. Correct THRESHOLDS in tools/monitoring.py")
            rules = before + heading + rule + gap + after
    return rules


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
    alerts = [rule for rule in _rules() if "alert" in rule]
    rows = [(rule["alert"], with_code(rule["annotations"]["description"])) for rule in alerts]
    return table(("alert", "what to do"), rows)


def recorded(name: str) -> str:
    """Return the expression of a recording rule."""
    return next(rule["expr"] for rule in _rules() if rule.get("record") == name)


def _rules() -> list[dict[str, Any]]:
    [group] = yaml.safe_load(ALERTS_PATH.read_text(encoding="utf-8"))["groups"]
    return group["rules"]
