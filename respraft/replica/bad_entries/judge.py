"""The leader decides from the members' reports whether to keep or drop a log entry that has crashed a node.

Every node collects the reports, because it may lead next.
"""

from collections.abc import Mapping
from typing import Final

from respraft.raft.message import Index, NodeId
from respraft.raft.node import RaftNode
from respraft.replica.applier import Applier
from respraft.replica.bad_entries.ruling import Blame, Ruling
from respraft.replica.bad_entries.ruling_log import RulingLog
from respraft.replica.message import SuspectReport
from respraft.replica.payload import parse_ruling, ruling_payload

SILENT_MS: Final = 2000.0
"""A member is silent if its last report is older."""


class Judge:
    def __init__(self, core: RaftNode, applier: Applier, rulings: RulingLog) -> None:
        self._core = core
        self._applier = applier
        self._rulings = rulings
        self._reports: dict[NodeId, tuple[SuspectReport, float]] = {}  # The last one of each node, and when.
        self._promises: dict[NodeId, SuspectReport] = {}  # The last report with one. It holds for ever.
        self._hung: dict[NodeId, Index] = {}  # A node that gets a snapshot afterwards never promises.

    # -- Reports -------------------------------------------------------------------------------------

    def hear(self, report: SuspectReport, now_ms: float) -> None:
        """Take the report of a peer, or of this node."""
        self._reports[report.sender] = report, now_ms
        if report.has_hung:
            self._hung[report.sender] = report.index
        if report.promise is not None:
            self._promises[report.sender] = report

    @property
    def has_reports(self) -> bool:
        return bool(self._reports)

    def reports_for(self, index: Index) -> list[SuspectReport]:
        """Return what the members that are not silent say about an entry."""
        return [report for report, _ in self._reports.values() if report.index == index]

    def promises_for(self, index: Index) -> dict[NodeId, SuspectReport]:
        return {node: report for node, report in self._promises.items() if report.index == index}

    def hung_in(self, index: Index) -> list[NodeId]:
        """Return the nodes that their watchdog has ended in an entry."""
        return [node for node, hung in self._hung.items() if hung == index]

    def asked(self, index: Index) -> list[Ruling]:
        """Return the rulings for which clients ask."""
        return [report.asked for report in self.reports_for(index) if report.asked is not None]

    def is_finished(self, index: Index) -> bool:
        """Tell whether some node has the result of an entry."""
        return index <= self._applier.index or any(each.has_finished for each in self.reports_for(index))

    def obstacles(self, index: Index) -> tuple[list[NodeId], list[NodeId]]:
        """Return the members that prevent a drop: the silent ones, and those that may have shown a result."""
        promises, members = self.promises_for(index), [] if self.is_finished(index) else self._members()
        silent = [node for node in members if node not in promises and node not in self._reports]
        return silent, [node for node in members if node in promises and promises[node].may_have_shown]

    # -- Rulings -------------------------------------------------------------------------------------

    def advance(self, now_ms: float, awaited: Index, since_ms: float) -> None:
        """Forget old reports. If this node leads, append the rulings that are due.

        Args:
            now_ms: Monotonic.
            awaited: The entry in front of which this node waits, or 0. No other one can be dropped.
            since_ms: When that wait has begun.
        """
        self._reports = {node: each for node, each in self._reports.items() if now_ms - each[1] < SILENT_MS}
        core = self._core
        # `RulingLog` has seen all entries in front of the first one of this term.
        if (
            not core.takes_proposals
            or core.log.restoring
            or core.log.term(core.log.stable_index) != core.term
        ):
            return
        for index in sorted({each.index for each, _ in self._reports.values() if each.promise is not None}):
            earlier = [
                blame for about, _, blame in map(parse_ruling, self._rulings.entries) if about == index
            ]
            if self.is_finished(index):
                self._keep(index, earlier)
            elif index == awaited and not earlier:
                self._drop(index, now_ms - since_ms)

    def _keep(self, index: Index, earlier: list[Blame | None]) -> None:
        """Rule KEEP. A second ruling adds the blame when the entry turns out to have cost the quorum."""
        core, promises = self._core, self.promises_for(index)
        blame = promises[core.node_id if core.node_id in promises else min(promises)].promise
        stopped = {*promises, *self.hung_in(index)}
        if core.quorum.has_quorum([node for node in core.quorum.voters if node not in stopped]):
            blame = None  # A fault of a minority stops no cluster, so all clients must not pay for it.
        if not earlier or (blame is not None and not any(earlier)):
            self._append(index, Ruling.KEEP, blame)

    def _drop(self, index: Index, waited_ms: float) -> None:
        """Rule DROP if that is proven to be safe, or SKIP if an operator asks for it."""
        promises = self.promises_for(index)
        own = promises.get(self._core.node_id)
        if own is None:
            return
        has_heard_all = waited_ms >= SILENT_MS  # Each peer that runs has had time to report.
        is_tried = any(report.promise is None for report in self.reports_for(index))
        if self._is_unanimous(promises):
            self._append(index, Ruling.DROP, own.promise)
        elif Ruling.SKIP in self.asked(index) and has_heard_all and not is_tried:
            self._append(index, Ruling.SKIP, own.promise)

    def _members(self) -> list[NodeId]:
        """Return the members of all configurations since the applied state."""
        before, now = self._applier.configuration, self._core.configuration
        assert before is not None and now is not None, "the first entry of a log is a configuration"
        return sorted(before.ids() | now.ids() | (set(now.removed_ids) - set(before.removed_ids)))

    def _is_unanimous(self, promises: Mapping[NodeId, SuspectReport]) -> bool:
        return all(node in promises and not promises[node].may_have_shown for node in self._members())

    def _append(self, index: Index, ruling: Ruling, blame: Blame | None) -> None:
        core = self._core
        at = core.propose(ruling_payload(index, ruling, blame))
        self._rulings.note(core.log.entries(at, at + 1, 0))
        for peer in core.peers:
            core.expect_commit(peer, at)
