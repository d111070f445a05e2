"""Runs `respraft import --verify`: shows its progress, and lists the differences."""

import contextlib
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import BinaryIO, TypeAlias

from respraft.cli.progress import counted, shown
from respraft.exit_codes import EXIT_INCOMPLETE, EXIT_OK
from respraft.migration.comparison import Comparison
from respraft.migration.export import Exported
from respraft.migration.import_files import Checked, has_commands
from respraft.migration.omissions import Omissions
from respraft.migration.psync import Replica
from respraft.migration.replay import replay
from respraft.net.client import Connection, Server
from respraft.rdb.file_reader import RdbReader

Export: TypeAlias = Callable[[BinaryIO], Exported]
"""Writes the data of the cluster as an RDB file."""


def verify(
    source: list[Checked] | Replica,
    export: Export,
    scratch: Path,
    *,
    allows_incomplete: bool,
    running: tuple[Server, Server] | None = None,
) -> int:
    """Compare files, or the snapshot of a server, with the cluster. Return the exit code.

    Args:
        source: What the cluster should have.
        export: Called after the source's snapshot has begun.
        scratch: A directory with space for the data of both.
        allows_incomplete: What no import can copy is no difference.
        running: The source and the cluster, if keys that differ are to be read again from them.
    """
    with contextlib.ExitStack() as stack:
        copy = stack.enter_context((scratch / "copy.rdb").open("w+b"))
        now_ms = time.time_ns() // 1_000_000
        now_ms = max(now_ms, export(copy).time_ms)
        comparison = stack.enter_context(contextlib.closing(Comparison(scratch, now_ms)))
        if isinstance(source, Replica):
            with shown("Comparing: keys of the source", None) as advance:
                comparison.add(RdbReader(source.file), advance, is_source=True)
        else:
            for path in _rdb_files(source, comparison, scratch):
                with path.open("rb") as file:
                    _add(comparison, file, is_source=True)
        _add(comparison, copy, is_source=False)
        if comparison.compare() and running is not None:
            servers = [stack.enter_context(Connection(server)) for server in running]
            with counted("Comparing again: keys that differ", None) as advance:
                comparison.recheck(servers[0], servers[1], advance)
        return _show(comparison, comparison.differences(), allows_incomplete=allows_incomplete)


def _rdb_files(files: list[Checked], comparison: Comparison, scratch: Path) -> list[Path]:
    """Return an RDB file with the data of the source; none for an empty AOF."""
    if not has_commands(files):
        return [file.path for file in files if file.size]
    path = scratch / "source.rdb"
    with path.open("wb") as result, shown("Replaying the AOF", sum(file.size for file in files)) as advance:
        comparison.omissions = replay(files, result, scratch, advance)
    return [path]


def _add(comparison: Comparison, file: BinaryIO, *, is_source: bool) -> None:
    size = file.seek(0, 2)
    file.seek(0)
    with shown(f"Comparing: keys of the {'source' if is_source else 'cluster'}", size) as advance:
        comparison.add(RdbReader(file, size), advance, is_source=is_source)


def _show(comparison: Comparison, differences: Omissions, *, allows_incomplete: bool) -> int:
    omissions, count = comparison.omissions, differences.counts.total()
    for line in (*omissions.lines(), *differences.lines()):
        print(line)
    found = {0: "no difference", 1: "1 difference"}.get(count, f"{count} differences")
    besides = ", besides what is left out" if omissions.counts else ""
    print(f"Compared {comparison.keys} keys of the source: {found}{besides}.")
    if count:
        print("respraft: the copy differs from the source, as listed", file=sys.stderr)
    elif omissions.counts and not allows_incomplete:
        print("respraft: the copy lacks what is listed. --allow-incomplete accepts that", file=sys.stderr)
    else:
        return EXIT_OK
    return EXIT_INCOMPLETE
