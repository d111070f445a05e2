"""The report of a run shows what happened, and says whether it was well."""

import re

from benchmarks.machine import Machine
from tests.chaos.curves import figure_of
from tests.chaos.report import About, page, verdict
from tests.chaos.results import Check, Fault, Latencies, Round

ABOUT = About(["--minutes", "1"], Machine(2, 4.0, "6.1", "3.11", "ext4", 100.0, 0.5), 0.0, 1000.0, slot_s=1.0)


def a_round(**others: object) -> Round:
    """A round of 20 seconds, in which replies came in the first three."""
    latencies = Latencies(200, 0.002, 0.05, 1.5)
    values = {
        "ended_s": 1025.0,
        "faults": [Fault("kill", 1006.0, 1008.0)],
        "checks": [Check("Lists are whole", 1234, 0)],
        "operations": 4000,
        "total": latencies,
        "by_slot": {1005: latencies, 1006: latencies, 1009: latencies},
    }
    return Round(7, "3 nodes", 1005.0, **{**values, **others})  # type: ignore[arg-type]


def test_the_report_shows_faults_and_checks() -> None:
    text = page([a_round()], ABOUT)
    assert "No anomaly" in text
    assert "One node, the leader or all nodes are killed" in text
    assert '<td>Lists are whole</td><td class="n">1,234</td><td>none</td>' in text


def test_a_curve_has_a_gap_where_no_reply_came() -> None:
    [curve] = figure_of([a_round()], ABOUT.began_s, ABOUT.slot_s).axes[1].lines
    assert [str(value) for value in curve.get_ydata()] == ["200.0", "200.0", "nan", "nan", "200.0"]


def test_the_report_loads_nothing() -> None:
    text = re.sub(r'xmlns(:xlink)?="[^"]*"|url\(#', "", page([a_round()], ABOUT))
    assert not any(word in text for word in ("http:", "https:", "src=", "url(", "<script", "<link"))


def test_an_anomaly_is_in_the_verdict_and_shown_as_text() -> None:
    text = page([a_round(), a_round(anomalies=["lost <b>"])], ABOUT)
    assert "Anomalies: 1." in text
    assert "seed 7: lost &lt;b&gt;" in text


def test_late_replies_are_no_anomalies() -> None:
    said = verdict([a_round(late=["a reply took 3 s"], load=9.5)])
    assert "No anomaly" in said
    assert "Late replies and steps: 1, at a load average of up to 9.5" in said


def test_a_run_with_few_operations_says_little() -> None:
    assert "Only 50 operations a second" in verdict([a_round(operations=1000)])


def test_a_round_without_any_reply_has_a_report() -> None:
    assert "3 nodes" in page([a_round(total=None, by_slot={}, operations=0, faults=[])], ABOUT)
