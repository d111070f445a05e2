"""Deliberate errors in each invariant of `backup/planner.py`, and in the archiver. See `mutations.py`."""

from collections.abc import Callable
from typing import Any, Final

from respraft.backup import planner
from respraft.backup.catalog import spans_of
from respraft.backup.inspection import Inspection
from respraft.backup.log_archive import NodeArchive, Segment
from respraft.backup.log_reader import LogReader
from respraft.backup.planner import Planner, Step
from respraft.backup.retention import kept_by_count
from respraft.server.cluster.archiver import Archiver
from tests.simulation.mutations import Mutation
from tests.simulation.mutations_sharded import _edit
from tests.simulation.restores.run import RestoreSimulation


def _mutation(breaks: str, shows: str, function: Callable[..., Any], old: str, new: str) -> Mutation:
    return Mutation(breaks, 500, _edit(function, old, new), shows=shows, kind=RestoreSimulation)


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
)
