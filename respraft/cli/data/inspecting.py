"""`respraft verify` of a directory with scheduled backups."""

import argparse
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from respraft.backup.coverage import Coverage, end_of
from respraft.backup.inspection import Inspection
from respraft.backup.losses import note_end
from respraft.backup.point_in_time import PointInTime, Replayed
from respraft.backup.points import time_text
from respraft.backup.verify import verify_state
from respraft.cli.data.points import document_of, in_order, print_history
from respraft.cli.data.sources import Terminal, moment_of, reader_of, replayed
from respraft.cli.output import plural, print_json, say, warn
from respraft.exit_codes import EXIT_INCOMPLETE, EXIT_OK, EXIT_WRONG


class _Newest(NamedTuple):
    time: str
    entry: int
    keys: int


def verify_directory(arguments: argparse.Namespace) -> int:
    """Read all files, and restore the newest point of each history."""
    since = moment_of(arguments, "since", warn if arguments.json else say)
    now_ms = time.time_ns() // 1_000_000
    if arguments.accept_stopped:
        _accept_stopped(arguments, now_ms)
    inspection = Inspection(reader_of(arguments.file), Terminal(), since.unix_ms if since else None, now_ms)
    restored: dict[str, _Newest] = {}

    def restore(point: PointInTime) -> list[Replayed]:
        with tempfile.TemporaryDirectory(prefix="respraft-verify-", dir=arguments.scratch) as path:
            states = replayed(point, Path(path))
            for state in [each for each in states if each.history.name not in restored]:
                report = verify_state(state.path)
                restored[state.history.name] = _Newest(time_text(state.unix_ms), report.index, report.keys)
        return states

    documents = []
    for history in in_order(inspection.verify(restore, arguments.history)):
        document, newest = document_of(history), restored.get(history.name)
        if not arguments.json:
            print_history(history)
        if newest and not arguments.json:
            say(f"  restored its newest point: {plural(newest.keys, 'key')} as of {newest.time}")
        document["newest"] = newest and {"time": newest.time, "index": newest.entry, "keys": newest.keys}
        documents.append(document)
    for history in in_order(inspection.skipped):
        warn(
            f"history {history.name} of cluster {history.cluster_id!r} was not checked, because it ends at "
            f"{time_text(end_of(history))}, before --since"
        )
    return _report(arguments, inspection, documents)


def _accept_stopped(arguments: argparse.Namespace, now_ms: int) -> None:
    tell = warn if arguments.json else say
    for history, _ in Coverage(reader_of(arguments.file), now_ms, arguments.history).stopped(now_ms):
        note_end(history.backups[-1].file, history.name)
        tell(f"Accepted that history {history.name} ends at {time_text(end_of(history))}.")


def _report(arguments: argparse.Namespace, inspection: Inspection, histories: list[dict[str, object]]) -> int:
    counts = inspection.counts
    code = EXIT_WRONG if counts.keys() - {"unreadable"} else EXIT_INCOMPLETE if counts else EXIT_OK
    kinds = ", ".join(f"{count} {kind}" for kind, count in sorted(counts.items()))
    error = f"{arguments.file} has {plural(counts.total(), 'problem')}: {kinds}"
    if arguments.json:
        problems = [
            each._asdict() | {"history": each.history or None, "file": each.file and str(each.file)}
            for each in inspection.problems
        ]
        print_json(
            {"file": str(arguments.file), "valid": not code, "histories": histories, "problems": problems}
            | {"sound_backups": inspection.backups, "sound_segments": inspection.segments}
            | {"skipped_histories": [each.name for each in inspection.skipped]}
            | ({"error": error, "exit_code": code} if code else {})
        )
    elif code:
        for problem in inspection.problems:
            say(f"{problem.kind}: {problem.reason}.")
    else:
        say(
            f"{arguments.file} is complete and can be restored: {plural(inspection.backups, 'backup')}, and "
            f"{plural(inspection.segments, 'file')} of the archive."
        )
    if code:
        warn(error)
    return code
