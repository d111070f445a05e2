"""Alerts and panels find the nodes in a job of any name, and leave out other targets and removed members."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from tests.project.test_grafana import ALERTS, chosen, panels

pytestmark = pytest.mark.requires_tool("promtool")

MINUTES: Final = 5
"""How long each letter of a history lasts."""

METRICS: Final = (
    "up",
    "respraft_has_leader",
    "respraft_members",
    "respraft_voters",
    "respraft_is_removed",
    "respraft_build_info",
    "process_open_fds",
    "process_max_fds",
    "respraft_member_info",
)
STATES: Final[dict[str, tuple[int | None, ...]]] = {
    "3": (1, 1, 3, 3, 0, 1, 1, 100, 1),  # One of three members.
    "4": (1, 1, 4, 4, 0, 1, 1, 100, 1),
    "7": (1, 1, 3, 3, 0, 1, 1, 100, None),  # Runs 0.7.0, which does not say who it is.
    "F": (1, 1, 3, 3, 0, 1, 99, 100, 1),  # Has few file descriptors left.
    "n": (1, 0, 3, 3, 0, 1, 1, 100, 1),  # Knows no leader.
    "r": (1, 0, 4, 4, 1, 1, 1, 100, None),  # Knows that it was removed.
    "w": (1, 0, 0, 0, 0, 1, 1, 100, None),  # Waits for a cluster.
    "o": (1, None, None, None, None, None, 99, 100, None),  # Another program.
    "x": (0, *[None] * 8),  # Cannot be scraped.
    "-": (None,) * 9,  # Is no target.
}

DOWN, LOST, ALONE = "RespraftNodeDown", "RespraftQuorumLost", "RespraftNodeWithoutLeader"
ALL_DOWN: Final = [LOST, f"{DOWN} a", f"{DOWN} b", f"{DOWN} c"]

SITUATIONS: Final = (
    # The job, the histories of the targets a, b, c..., the alerts at the end, and the tile "Nodes down".
    ("kv", "33 33 33", [], 0),
    ("kv", "33 33 3x", [f"{DOWN} c"], 1),
    ("kv", "33 33 3-", [f"{DOWN} c"], 1),
    ("kv", "3x 3x 3x", ALL_DOWN, 3),
    ("kv", "3- 3- 3-", ALL_DOWN, 3),
    ("kv", "3n 3- 3-", [LOST, "RespraftNoLeader", f"{ALONE} a", f"{DOWN} b", f"{DOWN} c"], 2),
    ("pods", "33 33 FF ox oo xx", ["RespraftFileDescriptorsLow c"], 0),
    ("pods", "3- 3- 3- oo oo oo oo", ALL_DOWN, 3),
    ("web", "ox ox xx", [], 0),
    ("respraft-proxy", "ox ox", [], 0),
    ("respraft", "xx xx xx", ALL_DOWN, 3),
    ("kv", "43 43 43 4r", [], 0),
    ("kv", "43 43 43 4x", [], 0),
    ("kv", "43 43 43 4-", [], 0),
    ("kv", "443 443 443 4xx", [], 0),
    ("kv", "433 433 43x 4xx", [f"{DOWN} c"], 1),
    ("kv", "43x 43x 43x 4xx", ALL_DOWN, 3),
    ("kv", "4334 4334 4334 4x4x", [f"{DOWN} d"], 1),  # A new member has the address of a removed one.
    ("pods", "33 33 3- -3", [], 0),  # A pod comes back at another address.
    ("kv", "33 33 33 -w", [f"{ALONE} d"], 0),
    ("kv", "33 33 33 =33", [], 0),  # The last target is another address of the first node.
    ("kv", "33 33 3x =33", [f"{DOWN} c"], 1),
    ("kv", "3x 33 33 =33", [], 0),
    ("kv", "3x 33 3x =3x", [LOST, f"{DOWN} a", f"{DOWN} c", f"{DOWN} d"], 2),
    ("kv", "3xxn 3333 3333 =33xn", [f"{ALONE} d"], 0),
    ("kv", "3xxn 3333 333x =33xn", [f"{ALONE} d", f"{DOWN} c"], 1),
    ("kv", "33 77 33 3x", [], 0),  # A removal is still seen during an upgrade.
    ("kv", "33 77 3x =33 77", [f"{DOWN} c"], None),  # The tile cannot tell that e is b.
)


def series_of(job: str, histories: str, labels: str, instances: str) -> Iterator[dict[str, str]]:
    for instance, history in zip(instances, histories.split(), strict=False):
        member, letters = instances[0] if "=" in history else instance, history.removeprefix("=")
        for place, metric in enumerate(METRICS):
            values = [STATES[letter][place] for letter in letters for _ in range(MINUTES)]
            own = f'member="{member}"' if metric == "respraft_member_info" else ""
            yield {
                "series": f'{metric}{{job="{job}", {labels}, instance="{instance}", {own}}}',
                "values": " ".join("stale" if value is None else str(value) for value in values),
            }


def promtool_test(
    job: str, histories: str, alerts: list[str], down: int | None, label: str, services: str
) -> dict[str, Any]:
    end = f"{len(histories.partition(' ')[0]) * MINUTES - 1}m"
    [panel] = [each["targets"][0]["expr"] for each in panels() if each["title"] == "Nodes down"]
    firing = [
        f'{{alertname="{name}", instance="{node}"}}' for name, _, node in (a.partition(" ") for a in alerts)
    ]
    expected = {
        'group by (alertname, instance) (ALERTS{alertstate="firing"})': [
            {"labels": re.sub(r', instance=""', "", labels), "value": 1} for labels in firing
        ],
    }
    if down is not None:
        expected[chosen(panel, job=job)] = [{"labels": "{}", "value": down}]
    return {
        "name": f"{job}: {histories}",
        "interval": "1m",
        # A sound cluster in another namespace or group of the job hides nothing.
        "input_series": [
            *[
                series
                for service in services
                for series in series_of(job, histories, f'{label}="1", service="{service}"', "abcdefg")
            ],
            *series_of(job, "3333 3333 3333", f'{label}="2"', "abc" if label == "namespace" else "xyz"),
        ],
        "promql_expr_test": [
            {"expr": expression, "eval_time": end, "exp_samples": samples}
            for expression, samples in expected.items()
        ],
    }


@pytest.mark.parametrize("services", ["p", "pq"], ids=["one service", "two services for the same pods"])
@pytest.mark.parametrize("label", ["namespace", "group"])
def test_each_situation_has_its_alerts(tmp_path: Path, label: str, services: str) -> None:
    tests = [promtool_test(*situation, label, services) for situation in SITUATIONS]
    file = tmp_path / "tests.yml"
    file.write_text(json.dumps({"rule_files": [str(ALERTS)], "evaluation_interval": "1m", "tests": tests}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
