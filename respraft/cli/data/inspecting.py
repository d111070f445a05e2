"""`respraft verify` of a directory with scheduled backups."""

import argparse
import tempfile
from pathlib import Path
from typing import NamedTuple

from respraft.backup.archive import BadBackup
from respraft.backup.catalog import History
from respraft.backup.inspection import Inspection, Problem
from respraft.backup.planner import Target
from respraft.backup.point_in_time import PointInTime
from respraft.backup.points import time_text
from respraft.backup.reader import Reader
from respraft.backup.verify import verify_state
from respraft.cli.data.points import document_of, in_order, print_history
from respraft.cli.data.sources import Terminal, moment_of, reader_of, replayed
from respraft.cli.output import plural, print_json, say, warn
from respraft.exit_codes import EXIT_INCOMPLETE, EXIT_OK, EXIT_WRONG
from respraft.keyspace.shard_map import FIRST_GROUP


class _Newest(NamedTuple):
    time: str
    entry: int
    keys: int


def verify_directory(arguments: argparse.Namespace) -> int:
    """Read all files, and restore the newest point of each history."""
    since = moment_of(arguments, "since", warn if arguments.json else say)
    reader = reader_of(arguments.file)
    inspection = Inspection(reader, Terminal(), since.unix_ms if since else None)
    documents = []
    for history in in_order(inspection.check(arguments.history)):
        document = document_of(history)  # First, because a plan lists only a part.
        if not arguments.json:
            print_history(history)
        has_backup = history.backups or history.discarded
        newest = _restore_newest(reader, history, inspection, arguments.scratch) if has_backup else None
        if newest and not arguments.json:
            say(f"  restored its newest point: {plural(newest.keys, 'key')} as of {newest.time}")
        document["newest"] = newest and {"time": newest.time, "index": newest.entry, "keys": newest.keys}
        documents.append(document)
    if not (documents or inspection.backups or inspection.problems):
        what = "no point from that time on" if since else "no backup"
        whose = f" of the history {arguments.history}" if arguments.history else ""
        inspection.add(Problem("missing", f"it has {what}{whose}. `respraft backups` lists what it has"))
    return _report(arguments, inspection, documents)


def _restore_newest(
    reader: Reader, history: History, inspection: Inspection, scratch: Path | None
) -> _Newest | None:
    target = Target(history=history.name, group=history.group or FIRST_GROUP)
    if not history.backups or not history.backups[-1].file.is_file():  # Its node may have pruned meanwhile.
        reader = Reader(reader.place)
    known = len(reader.catalog.unusable)
    try:
        with tempfile.TemporaryDirectory(prefix="respraft-verify-", dir=scratch) as path:
            [state] = replayed(PointInTime(reader, target, Terminal()), Path(path))
            report = verify_state(state.path)
        return _Newest(time_text(state.unix_ms), report.index, report.keys)
    except BadBackup as error:
        reason = f"the newest point of history {history.name} cannot be restored: {error}"
        inspection.add(Problem("unrestorable", reason, history.name))
        return None
    finally:
        for each in reader.catalog.unusable[known:]:
            if each.file.is_file():
                inspection.add_unusable(each, history.name)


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
