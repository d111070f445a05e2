"""Findings about scheduled backups and the log archive."""

from collections.abc import Iterator, Sequence

from respraft.monitoring.findings import Finding, Kind, age_text
from respraft.monitoring.link_findings import named
from respraft.server.stats.node_view import NodeView


def backup_findings(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    for check in (_empty_start, _late_backups, _restorable):
        yield from check(nodes)


def restorable_age_ms(nodes: Sequence[NodeView]) -> int | None:
    """Return the age of the newest point that can be restored. None: no node knows of one."""
    ages = [node.backups.age_ms for node in nodes if node.backups]
    return min([age_ms for age_ms in ages if age_ms is not None], default=None)


def _empty_start(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    notes = {node.id: node.backups.empty_start for node in nodes if node.backups}
    if noted := [node_id for node_id, note in notes.items() if note]:
        yield Finding(
            Kind.STARTED_EMPTY,
            f"This cluster has started empty, but backup.directory of {named(noted)} has an older history of "
            "it, so its data may be lost. `respraft backups` lists that history. To get it back, stop all "
            "nodes and run `respraft restore`: see docs/backup.md. If the empty start was intended, delete "
            f"{notes[noted[0]]} in that directory.",
        )


def _late_backups(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    for node in nodes:
        if (backups := node.backups) is None:
            continue
        if backups.failure:
            yield Finding(
                Kind.BACKUPS_FAILING,
                f"Node {node.id} cannot write its backups{' or its archive' if backups.archives else ''}: "
                f"{backups.failure}. Check backup.directory. The node keeps trying.",
                node.name,
            )
        elif backups.has_gap:
            yield Finding(
                Kind.ARCHIVE_GAP,
                f"The archive of node {node.id} has a gap until its next backup. `respraft backups` "
                "shows what can be restored.",
                node.name,
            )
        elif node.is_ready and (backups.age_ms or 0) > backups.age_ms_max:
            yield Finding(
                Kind.BACKUPS_LATE,
                f"What node {node.id} has saved in backup.directory is {age_text(backups.age_ms or 0)} old. "
                "Check whether the directory or bucket is slow or hangs.",
                node.name,
            )


def _restorable(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    if (age_ms := restorable_age_ms(nodes)) is not None:
        yield Finding(
            Kind.RESTORABLE,
            f"The newest point that can be restored from the backups is {age_text(age_ms)} old.",
        )
    elif any(node.backups for node in nodes):
        yield Finding(
            Kind.NO_BACKUP_YET, "No backup of this cluster is known yet, so nothing can be restored."
        )
