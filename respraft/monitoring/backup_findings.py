"""Findings about scheduled backups and the log archive."""

from collections.abc import Iterator, Sequence
from typing import Final

from respraft.monitoring.link_findings import named
from respraft.sharding.standing import Standing
from respraft.shell import shell_words
from respraft.status.findings import Finding, Kind, age_text
from respraft.status.node_view import NodeView
from respraft.status.risks import BACKUPS_STOPPED

FIRST_BACKUP_MS: Final = 600_000
"""A cluster may be without a backup for so long. The alert RespraftBackupTooOld waits as long."""


def backup_findings(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    conflicts = _empty_start, _branches, _missing, _inherited, _stopped, _on_data_disk
    for check in (*conflicts, _late_backups, _unsaved_slots, _restorable):
        yield from check(nodes)


def lacks_its_data(nodes: Sequence[NodeView]) -> bool:
    """Tell whether this is a group without a slot map. If it has had data, its new backups lack them."""
    told = {node.standing.upper() for node in nodes if node.answers}
    return told == {Standing.WITHOUT_MAP.name} or Standing.EMPTIED.name in told


def restorable_age_ms(nodes: Sequence[NodeView]) -> int | None:
    """Return the age of the newest point that can be restored. None: no node knows of one."""
    if lacks_its_data(nodes):
        return None
    ages = [node.backups.age_ms for node in nodes if node.backups]
    return min([age_ms for age_ms in ages if age_ms is not None], default=None)


def _empty_start(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    notes = {node.id: node.backups.empty_start for node in nodes if node.backups}
    if noted := [node_id for node_id, note in notes.items() if note]:
        yield Finding(
            Kind.STARTED_EMPTY,
            f"This cluster has started empty, but backup.directory of {named(noted)} has an older history of "
            "it, so its data may be lost. `respraft backups` lists that history. To get it back, stop all "
            "nodes and run `respraft restore`: see docs/backup.md. If the empty start was intended, run "
            f"{_answer(nodes)}, or delete {notes[noted[0]]} in that directory.",
        )


def _answer(nodes: Sequence[NodeView]) -> str:
    address = next((node.address for node in nodes if node.answers and not node.unreached), "")
    return f"`respraft member accept-backups {shell_words(address or 'ADDRESS')}`"


def _branches(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    saving = [node.backups for node in nodes if node.backups]
    _, own = max([(each.branchings, each.history) for each in saving], default=(0, ""))
    branches = sorted({name for each in saving for name in each.unanswered})
    if own in branches:
        cause = (
            "backup.directory has files of this cluster that its disks know nothing of. So these disks were "
            "rolled back and writes may be lost, or a clone and its original use the same directory. The "
            f"backups go on in the new history {own}."
        )
    elif branches:
        cause = (
            "Another cluster with the same past has saved in backup.directory, as history "
            f"{' and '.join(branches)}. So one is a clone of the other, or these disks are from before a "
            "restore." + (f" This one saves history {own}." if own else "")
        )
    else:
        if own and any(each.accepted for each in saving):
            yield Finding(Kind.OWN_HISTORY, f"To restore the backups of this cluster, use `--history {own}`.")
        elif own and any(each.is_shared for each in saving):
            yield Finding(
                Kind.BACKUPS_SHARED,
                "Another cluster with the same name has saved in backup.directory lately. If it still runs, "
                f"give each its own directory. A restore of this one needs `--history {own}`.",
            )
        return
    yield Finding(
        Kind.BACKUPS_BRANCHED,
        f"{cause} No backup is deleted until you answer. Give a clone a directory of its own. If this "
        f"cluster has the right data, run {_answer(nodes)}. If not, restore the other history: see "
        "docs/backup.md.",
    )


def _missing(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    for node in nodes:
        if node.backups and node.backups.missing:
            yield Finding(
                Kind.BACKUPS_MISSING,
                f"Node {node.id} has saved {node.backups.missing}, which is no longer in backup.directory. "
                "If a mount is missing, new backups go to the disk below the mount point: mount it, and this "
                f"ends by itself. If the file is gone for good, run {_answer([node])}. Until then, the node "
                "deletes no backup.",
                node.name,
            )


def _inherited(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    for node in nodes:
        if node.backups and node.backups.moved:
            yield Finding(
                Kind.BACKUPS_INHERITED,
                f"Node {node.id} may be a copy, because its {node.backups.moved}. So it deletes neither the "
                "backups from before nor the archive. If it is a copy, give it a backup.directory of its "
                f"own. If it has moved, or replaces the original for good, run {_answer([node])}.",
                node.name,
            )


def _stopped(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    """One node that saves is enough, and it may be one that does not answer."""
    stopped = [node.id for node in nodes if BACKUPS_STOPPED in node.risks]
    if stopped and all(node.answers and not node.backups for node in nodes):
        yield Finding(
            Kind.BACKUPS_STOPPED,
            f"The backups have stopped, because {named(stopped)} had backup.directory, and no node has it "
            f"now. Set it again, and restart. If they are meant to stop, run {_answer(nodes)}.",
        )


def _on_data_disk(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    if ids := [node.id for node in nodes if node.backups and node.backups.on_data_disk]:
        yield Finding(
            Kind.BACKUPS_ON_DATA_DISK,
            f"backup.directory of {named(ids)} is on the disk of the data, so one failure takes both. If a "
            "mount is missing, mount it. Otherwise choose another disk or a bucket. If the backups are meant "
            f"to be there, run {_answer(nodes)}.",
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


def _unsaved_slots(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    saved = [node.backups for node in nodes if node.backups and node.backups.age_ms is not None]
    if count := min((0 if each.archives else each.unsaved_slots for each in saved), default=0):
        yield Finding(
            Kind.SLOTS_UNSAVED,
            f"The newest backup of this group lacks {count} of its slots, so a restore may lose their keys. "
            "A backup follows when the slot moves rest. To cover the time until then, set backup.archive.",
        )


def _restorable(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    saving = [node.backups for node in nodes if node.backups]
    if not saving:
        return
    if (age_ms := restorable_age_ms(nodes)) is not None:
        text = f"The newest point that can be restored from the backups is {age_text(age_ms)} old."
        if any(each.empty_start for each in saving):
            text += " It has only what was written since the empty start."
        yield Finding(Kind.RESTORABLE, text)
    elif lacks_its_data(nodes):
        yield Finding(
            Kind.NO_BACKUP_YET,
            "This group has no slots, so its new backups restore none. `respraft backups` lists older ones.",
        )
    elif (unsaved_ms := max(node.unsaved_ms for node in nodes)) > FIRST_BACKUP_MS:
        yield Finding(
            Kind.NOTHING_RESTORABLE,
            f"No node has completed a backup in {age_text(unsaved_ms)}, so nothing can be restored. With "
            "much data, wait for the first one. Otherwise check whether backup.directory is slow.",
        )
    else:
        yield Finding(
            Kind.NO_BACKUP_YET, "No backup of this cluster is known yet, so nothing can be restored."
        )
