"""Lets a node judge the health of its cluster, and log when a finding begins and when it ends."""

import logging
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from respraft.monitoring.diagnosis import judge_on_node
from respraft.net.limited_log import Grace
from respraft.runtime.jobs import TICK_S, Jobs
from respraft.runtime.services import Service, Services
from respraft.services.node_reports import Views
from respraft.status.findings import Finding, Kind, Onset

PASSING_S: Final = 15.0
"""A finding that a restart or an election also causes is logged when it has lasted so long. After the
start of this node, such a problem also waits until the `Grace` is over."""

QUIET_S: Final = 2.0
QUIET_S_MAX: Final = 600.0
"""A finding has ended when it has been absent so long. The time grows each time that it comes back."""

FORGET_S: Final = 3600.0
"""After this absence, a finding counts as new."""

_log: Final = logging.getLogger("respraft.findings")


@dataclass(slots=True)
class _Course:
    """What has become of one finding."""

    seen_s: float = 0.0
    since_s: float | None = None
    """None: it was absent at the last look."""
    quiet_s: float = QUIET_S
    is_logged: bool = False


class FindingLog(Service):
    name = "findings"

    def __init__(
        self,
        find: Callable[[], Sequence[Finding]],
        is_leaving: Callable[[], bool],
        monotonic_s: Callable[[], float] = time.monotonic,
    ) -> None:
        """Begin without findings.

        Args:
            find: Returns the present ones.
            is_leaving: Tells whether the node stops, or was removed. It then misjudges the cluster.
            monotonic_s: The clock.
        """
        self._find = find
        self._is_leaving = is_leaving
        self._monotonic_s = monotonic_s
        self._grace = Grace(monotonic_s)
        self._courses: dict[tuple[Kind, str], _Course] = {}

    def start(self, jobs: Jobs) -> None:
        jobs.every(TICK_S, self.look)

    def look(self) -> Sequence[Finding]:
        """Log what has changed, and return the present findings."""
        found, now_s = self._find(), self._monotonic_s()
        if not self._is_leaving():
            if not any(_may_pass(each.kind) for each in found):
                self._grace.end()
            for finding in found:
                self._note_present(finding, now_s)
            present = {(each.kind, each.about) for each in found}
            for kind, about in [key for key in self._courses if key not in present]:
                self._note_absent(kind, about, now_s)
        return found

    def _note_present(self, finding: Finding, now_s: float) -> None:
        kind = finding.kind
        course = self._courses.setdefault((kind, finding.about), _Course())
        course.seen_s = now_s
        if course.since_s is None:
            course.since_s = now_s
        if _may_pass(kind) and not self._grace.is_over:
            return
        if not course.is_logged and (kind.onset is Onset.LASTING or now_s - course.since_s >= PASSING_S):
            course.is_logged = True
            _log.log(logging.WARNING if kind.is_problem else logging.INFO, "%s", str(finding))

    def _note_absent(self, kind: Kind, about: str, now_s: float) -> None:
        course = self._courses[kind, about]
        course.since_s = None
        if course.is_logged and now_s - course.seen_s >= course.quiet_s:
            course.is_logged, course.quiet_s = False, min(4 * course.quiet_s, QUIET_S_MAX)
            _log.info("no longer reported%s: [%s]", about and f" for {about}", kind.label)
        elif now_s - course.seen_s >= FORGET_S:
            del self._courses[kind, about]


def _may_pass(kind: Kind) -> bool:
    return kind.is_problem and kind.onset is Onset.PASSING


def findings_of(services: Services, views: Views) -> FindingLog:
    """Return the findings of a node. `views` adds what it knows of the other members."""
    node = services.node

    def find() -> Sequence[Finding]:
        status = services.status()
        return judge_on_node(
            views(services.view(status), status.members, node.network.status()), status
        ).found

    return FindingLog(find, lambda: node.replica.readiness.draining or node.replica.membership.removed)
