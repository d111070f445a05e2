"""When a node logs that a finding begins and ends."""

import logging

import pytest

from respraft.monitoring.finding_log import FORGET_S, PASSING_S, QUIET_S, FindingLog
from respraft.net.limited_log import GRACE_S
from respraft.status.findings import Finding, Kind

FAILING = Finding(Kind.BACKUPS_FAILING, "It fails.", "node 2")
BEGIN, END = "WARNING It fails. [backups_failing]", "INFO no longer reported for node 2: [backups_failing]"


class Node:
    def __init__(self, caplog: pytest.LogCaptureFixture) -> None:
        self.is_leaving = False
        self._caplog = caplog
        self._now_s = 0.0
        self._found: tuple[Finding, ...] = ()
        self._log = FindingLog(lambda: self._found, lambda: self.is_leaving, lambda: self._now_s)

    def sees(self, *found: Finding, seconds: float = 1) -> list[str]:
        """Return the lines that it logs meanwhile."""
        self._found = found
        self._caplog.clear()
        for _ in range(int(seconds)):
            self._now_s += 1
            self._log.look()
        return [f"{each.levelname} {each.message}" for each in self._caplog.records]


@pytest.fixture
def node(caplog: pytest.LogCaptureFixture) -> Node:
    caplog.set_level(logging.INFO, "respraft.findings")
    return Node(caplog)


def test_a_finding_has_two_lines_however_its_text_changes(node: Node) -> None:
    assert node.sees(FAILING) == [BEGIN]
    assert node.sees(Finding(FAILING.kind, "It has failed 2 times.", FAILING.about), seconds=100) == []
    assert node.sees(seconds=100) == [END]


def test_the_same_problem_on_another_node_has_its_own_line(node: Node) -> None:
    node.sees(FAILING)
    assert node.sees(FAILING, Finding(FAILING.kind, FAILING.text, "node 3")) == [BEGIN]


def test_a_note_is_no_warning(node: Node) -> None:
    assert node.sees(Finding(Kind.IMPORT_RUNNING, "It runs.")) == ["INFO It runs. [import_running]"]


def test_a_stopped_node_is_logged_only_if_it_stays_away(node: Node) -> None:
    first, second = (Finding(Kind.NODE_STOPPED, "Start it.", f"node {number}") for number in (1, 2))
    node.sees()
    for restarted in (first, second, first):
        assert node.sees(restarted, seconds=PASSING_S) == []
    assert node.sees(first) == ["WARNING Start it. [node_stopped]"]


def test_after_the_start_only_what_no_late_node_explains_is_logged_early(node: Node) -> None:
    late = Finding(Kind.NODE_STOPPED, "Start it.", "node 3")
    assert node.sees(late, FAILING, seconds=GRACE_S - 1) == [BEGIN]
    assert node.sees(late, FAILING) == ["WARNING Start it. [node_stopped]"]


@pytest.mark.parametrize("pause_s", [1, 5, 60, 500])
def test_a_finding_that_flaps_does_not_flood_the_log(node: Node, pause_s: int) -> None:
    lines = [line for _ in range(50) for line in node.sees(FAILING) + node.sees(seconds=pause_s)]
    assert len(lines) < 10
    assert node.sees(seconds=FORGET_S) == [END]
    assert node.sees(FAILING) + node.sees(seconds=QUIET_S) == [BEGIN, END]


def test_a_node_that_leaves_logs_nothing(node: Node) -> None:
    node.is_leaving = True
    assert node.sees(FAILING) == []
