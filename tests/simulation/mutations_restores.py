"""Deliberate errors in the invariants of `backup/planner.py` and `backup/ownership.py`."""

from collections.abc import Callable
from typing import Any, Final

from respraft.backup import planner
from respraft.backup.catalog import spans_of
from respraft.backup.inspection import Inspection
from respraft.backup.log_archive import NodeArchive, Segment
from respraft.backup.log_reader import LogReader
from respraft.backup.ownership import BackupOwnership
from respraft.backup.planner import Planner, Step
from respraft.backup.points import Share
from respraft.backup.retention import OwnBackups, kept_by_count
from respraft.services.backups.archiver import Archiver
from respraft.services.backups.ownership_check import OwnershipCheck
from tests.simulation.mutations import Mutation
from tests.simulation.mutations_sharded import _edit
from tests.simulation.restores.accidents import AccidentSimulation
from tests.simulation.restores.audit import Audit
from tests.simulation.restores.run import RestoreSimulation


class _Frozen(RestoreSimulation):
    """All backups of one of two clusters are cold in each audit."""

    layouts = ("two",)

    def _audit(self) -> None:
        store, history = self.store.copy(), self.clusters[0].history
        store.cold |= {path for path in store.files if path.endswith(f"{history}.backup")}
        Audit(self, store).check_all()


def _mutation(
    breaks: str,
    shows: str,
    function: Callable[..., Any],
    old: str,
    new: str,
    *,
    kind: type[RestoreSimulation] = RestoreSimulation,
) -> Mutation:
    return Mutation(breaks, 500, _edit(function, old, new), shows=shows, kind=kind)


def _of_ownership(
    breaks: str, shows: str, function: Callable[..., Any], old: str, new: str, **focus: Any
) -> Mutation:
    kind = type("Focused", (AccidentSimulation,), focus)
    return Mutation(breaks, 1000, _edit(function, old, new), shows=shows, kind=kind)


_IDLE: Final = {"only": "_clone", "busy_share": 0, "intervals_s": (60,), "sharded_share": 0}
_BLIND: Final = {"only": "_roll_back", "busy_share": 1, "blind_share": 1, "sharded_share": 0}
_HARM: Final = "a mixed history|a foreign file|false green|share a history"

RESTORE_MUTATIONS: Final = (
    # Each listed point can be restored.
    _mutation(
        "a listing passes over a gap", "the listing", spans_of, " and each.after <= spans[-1].last", ""
    ),
    _mutation(
        "a restore has the writes of its own millisecond",
        "too late",
        Step.wants,
        "< self.before_ms",
        "<= self.before_ms",
    ),
    _mutation(
        "a restore tries only one copy of an entry",
        "is refused",
        LogReader.entries_after,
        "bad[copy] = error.with_traceback(None)",
        "raise",
    ),
    _mutation(
        "a refusal advises the entry after the end",
        "the advice fails",
        Planner._nearest,
        "(stamp.entry + 1,",
        "(stamp.entry + 2,",
    ),
    _mutation(
        "an archive proves a time without a read barrier",
        "lacks the write",
        Archiver._proven_ms,
        "self._confirmed.time_ms",
        "self._confirmed.now_ms()",
    ),
    _mutation(
        "a proof passes a write as if it only logged the time",
        "lacks the write",
        Archiver._clock_entries,
        " or entry.payload != TIME_PAYLOAD",
        "",
    ),
    # Pruning keeps that true.
    _mutation(
        "pruning deletes the segment around the oldest backup",
        "pruning loses",
        NodeArchive.outdated,
        "segment.last <",
        "segment.after <",
    ),
    _mutation(
        "extra backups displace regular ones",
        "pruning loses",
        kept_by_count,
        " if not each.point.is_extra",
        "",
    ),
    _mutation(
        "the proof before a gap is deleted",
        "pruning loses",
        Segment.replaces,
        " and self.after == proof.last",
        "",
    ),
    # What cannot be read now is not absent.
    _mutation(
        "an unreadable backup loses its archive", "pruning loses", planner.oldest_needed, "BEGINNING", "END"
    ),
    _mutation(
        "a history with unreadable backups does not count",
        "wrong history",
        Planner.__init__,
        "if each.cluster_id]",
        "if each.backups]",
        kind=_Frozen,
    ),
    _mutation(
        "the end of the readable files is the newest point",
        "older point",
        Planner._last_span,
        "history.logged[-1]",
        "history.spans[-1]",
    ),
    # No cluster gets the data of another one.
    _mutation(
        "a restore takes the history of another cluster.id",
        "wrong history",
        Planner._of_cluster,
        "each.cluster_id == cluster_id",
        "cluster_id",
    ),
    _mutation("several clusters need no --history", "wrong history", Planner._of_cluster, "> 1", "> 9"),
    # Groups, `find` and `verify`.
    _mutation(
        "a busy group is presumed quiet", "lacks the write", Planner._moments, "not span.is_quiet", "False"
    ),
    _mutation("no group is presumed quiet", "holds back", Planner._moments, "<= PRESUMED_MS", "<= 0"),
    _mutation("find repeats what two segments have", "find in", LogReader._parts, "after < (", "("),
    _mutation(
        "verify reads only the manifest of a backup",
        "verify is wrong",
        Inspection._check_backup,
        "backup.unpack(_Nowhere(), advance)",
        "pass",
    ),
    _mutation(
        "verify looks for no gaps",
        "verify misses",
        Inspection._uncovered,
        "coverage.of_history(each)",
        "[]",
    ),
    # One history has the entries of one log.
    _of_ownership(
        "an entry of another log begins no branch",
        _HARM,
        BackupOwnership.decide,
        "self.stamps_in(sight)",
        "[]",
        **_BLIND,
    ),
    _of_ownership(
        "a compacted log fits all backups",
        _HARM,
        BackupOwnership._is_foreign,
        "*self.memory.entries, ",
        "",
        **_BLIND,
    ),
    _of_ownership(
        "members do not follow each other's branch",
        "different histories",
        OwnershipCheck._has_agreed,
        "in fellows or ()",
        "in ()",
    ),
    _of_ownership(
        "a branch has the backups of the original's groups",
        "among all groups|is refused",
        Share.histories,
        " | self.branches",
        "",
        only="_clone",
        sharded_share=1,
    ),
    # A running original keeps its history.
    _of_ownership(
        "a clone does not ask",
        f"original loses|{_HARM}",
        BackupOwnership._may_be_copy,
        "bool(listed)",
        "False",
        **_IDLE,
    ),
    _of_ownership(
        "the original does not object",
        "original loses",
        BackupOwnership.decide,
        "any(each.asks for",
        "any(False for",
        **_IDLE,
    ),
    _of_ownership(
        "a clone ignores the objection",
        f"original loses|{_HARM}",
        BackupOwnership.decide,
        "self._strangers(own, log)",
        "False",
        **_IDLE,
    ),
    # Nothing is deleted while the operator owes an answer.
    _of_ownership(
        "only the clone reports a branch",
        "does not report",
        BackupOwnership.unanswered.fget,
        ", *memory.branches",
        "",
    ),
    _of_ownership(
        "a node prunes beside an unanswered branch",
        "in a conflict",
        BackupOwnership.is_in_conflict.fget,
        "self.unanswered or ",
        "",
    ),
    _of_ownership(
        "a node prunes while a backup is missing",
        "in a conflict",
        BackupOwnership.is_in_conflict.fget,
        " or self.memory.missing",
        "",
        only="_delete",
        sharded_share=0,
    ),
    _of_ownership(
        "a missing mount is not noticed",
        "false green",
        BackupOwnership.decide,
        "self._compare_backups(sight)",
        "pass",
    ),
    _of_ownership(
        "the answer leaves a backup missing", "never ends green", BackupOwnership.accept, ', missing=""', ""
    ),
    # A node in another place deletes only what it has written there.
    _of_ownership(
        "a copy prunes the backups of its original",
        "an inherited file",
        OwnBackups.prune,
        " and each.point.last >= since",
        "",
        only="_rename",
    ),
    _of_ownership(
        "a copy prunes the archive of its original",
        "an inherited file",
        OwnBackups.prune,
        "BEGINNING if is_inherited else ",
        "",
        only="_rename",
    ),
    _of_ownership(
        "a copy forgets at a restart that it is one",
        "an inherited file",
        BackupOwnership.arrive,
        "place=known,",
        "place=known, moved=moved,",
        only="_rename",
    ),
    # No false alarms.
    _of_ownership(
        "a node without its memory takes its marks for a clone's",
        "a false alarm",
        BackupOwnership._strangers,
        "unknown - self._inherited",
        "unknown",
    ),
    _mutation(
        "a member that is behind begins a branch",
        "a false alarm",
        OwnershipCheck._decide,
        " and await self._confirmed.catch_up()",
        "",
    ),
)
