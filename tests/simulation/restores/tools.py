"""What an operator learns from `status`, `verify` and `restore`, and what each of them promises."""

from collections.abc import Iterator
from contextlib import nullcontext
from typing import Any

from respraft.backup.archive import BadBackup
from respraft.backup.inspection import Inspection
from respraft.backup.planner import Target
from respraft.backup.point_in_time import PointInTime, Replayed
from respraft.backup.reader import Reader
from respraft.status.node_view import BackupStatus
from tests.simulation.restores.audit import loaded, values_of
from tests.simulation.restores.cluster import Cluster
from tests.simulation.restores.store import Store

Site = list[Cluster]
"""The groups of one installation."""


def statuses(cluster: Cluster) -> list[BackupStatus]:
    return [host.backups.status() for host in cluster.hosts.values()]


def findings(site: Site) -> Iterator[str]:
    """Yield why `status` is not green. It also says so if nothing can be restored yet."""
    for cluster in site:
        for node in cluster.present:
            if not (node.up and not node.paused and node.replica.readiness.is_ready):
                yield f"{cluster.name} n{node.id} is not ready"
        found = statuses(cluster)
        for each in found:
            is_late = (each.age_ms or 0) > each.age_ms_max
            is_asking = each.unanswered or each.missing or each.moved
            if is_asking or each.failure or each.has_gap or each.empty_start or is_late:
                yield f"{cluster.name} reports {each}"
        if all(each.age_ms is None for each in found):
            yield f"{cluster.name} knows no backup"


def history_in_status(cluster: Cluster) -> str:
    return max((each.branchings, each.history) for each in statuses(cluster))[1]


class Tools:
    """They work on a copy of the store. This is also their `Reporter`."""

    def __init__(self, store: Store) -> None:
        self._store = store.copy()

    def shown(self, text: str, total: int | None) -> Any:
        return nullcontext(int)

    counted = shown

    def warn(self, line: str) -> None:
        """Do nothing: a warning changes no exit code."""

    def verify(self, history: str = "") -> list[str]:
        """Return the problems."""
        inspection = Inspection(Reader(self._store.root, at_once=1), self)
        inspection.verify(lambda point: point.replay(loaded), history)
        return [each.reason for each in inspection.problems]

    def wrong_restore(self, site: Site) -> str:
        """Return why a restore does not give the data of a site, as new as its `status` says, or ""."""
        try:
            for cluster in site:
                [state] = self._restore(cluster, cluster.group)
                if why := _foreign(state, cluster) or _stale(state, cluster):
                    return why
            for state in self._restore(site[0], 0) if len(site) > 1 and site[0].backup.archive else ():
                if why := _foreign(state, site[state.history.group - 1]):
                    return f"among all groups, {why}"
        except BadBackup as error:
            return f"the restore of {site[0].name} is refused: {error}"
        return ""

    def _restore(self, cluster: Cluster, group: int) -> list[Replayed]:
        """Restore the newest point. If that lists several histories, take the one that `status` names."""

        def restore(history: str) -> list[Replayed]:
            target = Target(history=history, group=group, cluster_id=cluster.cluster_id)
            return PointInTime(Reader(self._store.root, at_once=1), target, self).replay(loaded)

        try:
            return restore("")
        except BadBackup as error:
            if "Choose one with --history" not in str(error):
                raise
        return restore(history_in_status(cluster))


def _foreign(state: Replayed, cluster: Cluster) -> str:
    values, index = values_of(state), state.replay.last.entry
    right = cluster.log.states[index].values if index in cluster.log.states else cluster.log.values
    return "" if values == right else f"{cluster.name} gets foreign data from {state.history.name} at {index}"


def _stale(state: Replayed, cluster: Cluster) -> str:
    saved_ms, index = max(host.saved_ms() for host in cluster.hosts.values()), state.replay.last.entry
    for at, later in cluster.log.states.items():
        if at > index and later.is_write and later.applied_ms < saved_ms:
            return f"{cluster.name} lacks entry {at}, because {state.history.name} ends at {index}"
    return ""
