"""Runs `respraft import --verify`: shows its progress, and lists the differences."""

import contextlib
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import BinaryIO, NamedTuple, TypeAlias

from respraft.cli.output import plural
from respraft.cli.progress import counted, shown
from respraft.exit_codes import EXIT_INCOMPLETE, EXIT_OK
from respraft.migration.comparison import Comparison
from respraft.migration.exported import Exported
from respraft.migration.import_files import Checked, has_commands
from respraft.migration.omissions import Omissions
from respraft.migration.psync import Replica
from respraft.migration.replay import replay
from respraft.migration.shards import served
from respraft.migration.source import Source
from respraft.net.client import Connection, Server
from respraft.rdb.file_reader import RdbReader

Export: TypeAlias = Callable[[BinaryIO], Exported]
"""Writes the data of the cluster as an RDB file."""


class Snapshots(NamedTuple):
    """A snapshot of each master of a running source."""

    source: Source
    replicas: list[Replica]


def verify(
    source: list[Checked] | Snapshots,
    export: Export,
    scratch: Path,
    *,
    allows_incomplete: bool,
    nodes: Sequence[Server] = (),
) -> int:
    """Compare files, or the snapshots of a running source, with the cluster. Return the exit code.

    Args:
        source: What the cluster should have.
        export: Called after the source's snapshots have begun.
        scratch: A directory with space for the data of both.
        allows_incomplete: What no import can copy is no difference.
        nodes: One of each group, if keys that differ are to be read again from both sides.
    """
    with contextlib.ExitStack() as stack:
        copy = stack.enter_context((scratch / "copy.rdb").open("w+b"))
        now_ms = time.time_ns() // 1_000_000
        now_ms = max(now_ms, export(copy).time_ms)
        is_relative = isinstance(source, Snapshots) and source.source.has_relative_ttls
        comparison = Comparison(scratch, now_ms, has_relative_ttls=is_relative)
        stack.callback(comparison.close)
        if isinstance(source, Snapshots):
            with shown("Comparing: keys of the source", None) as advance:
                for replica in source.replicas:
                    items = RdbReader(replica.file).items(advance)
                    comparison.add(served(replica.shard, items, comparison.omissions), is_source=True)
        else:
            for path in _rdb_files(source, comparison, scratch):
                with path.open("rb") as file:
                    _add(comparison, file, is_source=True)
        _add(comparison, copy, is_source=False)
        if comparison.compare() and nodes and isinstance(source, Snapshots):
            source.source.refresh()
            masters = [(each, stack.enter_context(Connection(each.server))) for each in source.source.shards]
            with counted("Comparing again: keys that differ", None) as advance:
                comparison.recheck(
                    masters, [stack.enter_context(Connection(node)) for node in nodes], advance
                )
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
        comparison.add(RdbReader(file, size).items(advance), is_source=is_source)


def _show(comparison: Comparison, differences: Omissions, *, allows_incomplete: bool) -> int:
    omissions, count = comparison.omissions, differences.counts.total()
    for line in (*omissions.lines(), *differences.lines()):
        print(line)
    found = plural(count, "difference") if count else "no difference"
    besides = ", besides what is left out" if omissions.counts else ""
    print(f"Compared {plural(comparison.keys, 'key')} of the source: {found}{besides}.")
    if count:
        print("respraft: the copy differs from the source, as listed", file=sys.stderr)
    elif omissions.counts and not allows_incomplete:
        print("respraft: the copy lacks what is listed. --allow-incomplete accepts that", file=sys.stderr)
    else:
        return EXIT_OK
    return EXIT_INCOMPLETE
