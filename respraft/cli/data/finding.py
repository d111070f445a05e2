"""`respraft find`."""

import argparse
import os
import sys
from collections import deque
from collections.abc import Iterable, Mapping
from datetime import UTC
from itertools import islice
from typing import Final

from respraft.backup.logged_commands import Found, Query, find
from respraft.backup.points import time_text
from respraft.cli.data.sources import lenient_reader_of, moment_of
from respraft.cli.data.times import Moment
from respraft.cli.output import print_json, say, warn
from respraft.config import ConfigError
from respraft.exit_codes import EXIT_FAILED, EXIT_OK
from respraft.resp.quoting import quote
from respraft.server.commands.table import COMMANDS

COMMAND_CHARACTERS_MAX: Final = 100
"""Of a command in the table. The JSON has ten times as many."""

WARNINGS_MAX: Final = 1000
"""In the JSON."""

_WITH_SECRETS: Final = (b"ACL", b"SHARD")
"""Their arguments may have the hashes of passwords."""

_WIDTHS: Final = {"time": 24, "history": 16, "group": 5, "before": 10, "user": 7, "db": 2, "command": 0}
"""The least width of each column. Later rows are not known when the first one is printed."""


def find_commands(arguments: argparse.Namespace) -> int:
    """Print the archived commands that match. Return 1 if there is none."""
    if arguments.limit < 1:
        raise ConfigError(f"--limit is {arguments.limit}; it must be 1 or higher")
    since, until = (
        moment_of(arguments, each, warn if arguments.json else say) for each in ("since", "until")
    )
    conditions = [list(map(os.fsencode, each)) for each in (arguments.names, arguments.keys, arguments.users)]
    query = Query(range(since.unix_ms if since else 0, until.unix_ms if until else sys.maxsize), *conditions)
    _check_names(query.unknown_commands(), len(arguments.names))
    reader = lenient_reader_of(arguments.file)
    histories = [
        h for h in reader.catalog.histories.values() if h.is_archived and h.name.startswith(arguments.history)
    ]
    if not histories:
        raise ConfigError(f"{arguments.file} has no such archive. Nodes write one if backup.archive is true")
    warnings: deque[str] = deque(maxlen=WARNINGS_MAX)

    def note(line: str) -> None:
        warn(line)
        warnings.append(line)

    matches = find(reader, histories, query, note, backwards=arguments.newest_first)
    rows = (_row_of(each, since or until) for each in islice(matches, min(arguments.limit, sys.maxsize)))
    found = list(rows) if arguments.json else []
    count = len(found) if arguments.json else _print_rows(rows, names_history=len(histories) > 1)
    # Who asks for the newest ones should not wait for a search of all that is older.
    has_more = count == arguments.limit if arguments.newest_first else next(matches, None) is not None
    if arguments.json:
        print_json({"commands": found, "has_more": has_more, "warnings": list(warnings)})
    elif not count:
        say("No command matches. The archive has only writes. A script appears as EVAL, EVALSHA or FCALL.")
    elif has_more and arguments.newest_first:
        say("There may be older ones. To see them, raise --limit.")
    elif has_more:
        say("There are more. Narrow the search, or raise --limit.")
    return EXIT_OK if count else EXIT_FAILED


def _check_names(unlogged: list[bytes], given: int) -> None:
    """Warn of each --command that cannot match. If all are misspelt, refuse: "no match" would mislead."""
    misspelt = [name for name in unlogged if COMMANDS.named(name) is None]
    if misspelt:
        text = f"--command {os.fsdecode(b', '.join(misspelt))}: there is no such command. Check its spelling"
        if len(misspelt) == given:
            raise ConfigError(text)
        warn(text)
    for name in unlogged:
        if name not in misspelt:
            warn(f"--command {os.fsdecode(name)} cannot match, because the log never has this command")


def _print_rows(rows: Iterable[Mapping[str, object]], *, names_history: bool) -> int:
    """Print each row when it is found. Return their number."""
    widths = {
        name: width for name, width in _WIDTHS.items() if names_history or name not in ("history", "group")
    }
    count = 0
    for count, row in enumerate(rows, 1):
        cells = {
            name: _cut("-" if row[name] is None else str(row[name]), COMMAND_CHARACTERS_MAX)
            for name in widths
        }
        widths = {name: max(width, len(cells[name])) for name, width in widths.items()}
        if count == 1:
            say("  ".join(name.ljust(width) for name, width in widths.items()).rstrip())
        say("  ".join(cells[name].ljust(width) for name, width in widths.items()).rstrip())
    return count


def _row_of(found: Found, given: Moment | None) -> dict[str, object]:
    most = 10 * COMMAND_CHARACTERS_MAX
    args = found.args[: 2 if found.args[0].upper() in _WITH_SECRETS else most]
    return {
        "time": time_text(found.unix_ms, given.zone if given else UTC),
        "history": found.history,
        "group": found.group or None,
        "index": found.entry,
        "before": f"{found.entry}.{found.position}" if found.position else str(found.entry),
        "user": found.user.decode(errors="backslashreplace") or None,
        "db": found.database,
        "command": _cut(quote([each[:most] for each in args]).decode("ascii"), most),
    }


def _cut(text: str, most: int) -> str:
    return text if len(text) <= most else f"{text[:most]} ..."
