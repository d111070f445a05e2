"""`respraft backups`, `respraft find`, and `respraft restore` of a place with scheduled backups."""

import argparse
import heapq
import locale
import os
import sys
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from datetime import UTC
from itertools import islice
from typing import Final

from respraft.backup.catalog import Catalog, History
from respraft.backup.logged_commands import Found, Query, find
from respraft.backup.new_cluster import Founder, founder
from respraft.backup.places import Place
from respraft.backup.point_in_time import PointInTime, Replayed, Target
from respraft.backup.points import time_text
from respraft.backup.restore import check_empty, restore_state, scratch_in
from respraft.cli import progress
from respraft.cli.data.groups import found_groups
from respraft.cli.data.times import Moment, parse_time
from respraft.cli.node.running_cluster import refuse_if_running
from respraft.cli.output import plural, print_json, print_table, say, warn
from respraft.config import Config, ConfigError
from respraft.config.memory import fitted, host_bytes
from respraft.exit_codes import EXIT_FAILED, EXIT_OK
from respraft.node.preflight import check_data_dir
from respraft.resp.quoting import quote
from respraft.server.runtime.known_answers import check_packages
from respraft.storage.pacing import hurry_until

COMMAND_CHARACTERS_MAX: Final = 100
"""Of a command in the table. The JSON has ten times as many."""

_WITH_SECRETS: Final = (b"ACL", b"SHARD")
"""Their arguments may have the hashes of passwords."""


class _Terminal:
    shown = staticmethod(progress.shown)
    counted = staticmethod(progress.counted)
    warn = staticmethod(warn)


def restore_point(arguments: argparse.Namespace) -> Founder | None:
    """Restore a point in time. Return the node, unless the cluster is sharded."""
    config: Config = arguments.node_config
    index, position = arguments.before
    target = Target(None, index, position, arguments.history.lower(), config.node.group)
    if arguments.until is not None and arguments.until != "latest":
        moment = parse_time("--until", arguments.until)
        say(f"--until is read as {moment.explanation}.")
        target = target._replace(unix_ms=moment.unix_ms, zone=moment.zone)
    check_data_dir(config)
    founder(config)
    # Before the replay, which tells only at its end which groups there are.
    if not arguments.even_if_running:
        refuse_if_running([config])
    catalog = _catalog(arguments.file)
    for file, reason in catalog.unusable:
        warn(f"{file} cannot be used: {reason}")
    point = PointInTime(catalog, target, fitted(config, host_bytes()).storage, _Terminal())
    if target.group or not point.is_sharded:
        check_empty(config.node.data_dir)
    with scratch_in(config.node.data_dir) as scratch:
        with _as_on_a_node():
            states = point.replay(scratch)
        as_of = time_text(min(state.unix_ms for state in states), target.zone)
        for state in states:
            say(_summary(state, target, as_of))
        if not any(state.machine.sizes() for state in states):
            warn("this point has no keys. `respraft backups` lists earlier points and other histories")
        groups = {state.map.group: state for state in states if state.map is not None}
        if (known := states[0].map) is None:
            if arguments.nodes is not None:
                raise ConfigError("--nodes is for a sharded cluster, and this one was not sharded then")
            node = _found(states[0], config)
            say(f"Restored the data of cluster {states[0].history.cluster_id!r} as of {as_of}.")
            return node
        numbers = sorted({*groups, *(known.groups() if target.group else ())})
        found_groups(arguments, numbers, as_of, lambda number, each: _found(groups[number], each))
        return None


@contextmanager
def _as_on_a_node() -> Iterator[None]:
    """Give commands the results that they have there. But no client waits, so no flush rests."""
    check_packages()
    before, ended = locale.setlocale(locale.LC_ALL), Future[None]()
    locale.setlocale(locale.LC_ALL, "C")
    hurry_until(ended)
    try:
        yield
    finally:
        ended.set_result(None)
        locale.setlocale(locale.LC_ALL, before)


def _found(state: Replayed, config: Config) -> Founder:
    return restore_state(state.path, state.history.cluster_id, config)


def _summary(state: Replayed, target: Target, as_of: str) -> str:
    last, own = state.replay.last.entry, time_text(state.unix_ms, target.zone)
    return (
        f"{f'Group {state.map.group}: replayed' if state.map else 'Replayed'} the log up to entry {last}, "
        f"from entry {state.backup.point.last.entry} in {state.backup.file.name}."
        + ("" if own == as_of else f" It goes on until {own}, when moving slots had arrived there.")
    )


def list_points(arguments: argparse.Namespace) -> int:
    """Print what can be restored. Return 1 if that is nothing."""
    catalog = _catalog(arguments.file)
    histories = sorted(catalog.histories.values(), key=lambda h: (h.group, [s.until_ms for s in h.logged]))
    if arguments.json:
        print_json(
            {
                "histories": [_document_of(each) for each in histories],
                "other_backups": [{"file": str(file), "taken": each.taken} for file, each in catalog.single],
                "unusable": [{"file": str(file), "reason": reason} for file, reason in catalog.unusable],
            }
        )
    else:
        for history in histories:
            _print_history(history)
        for file, manifest in catalog.single:
            say(f"{file} is of {manifest.taken}. No archive continues it, so restore it by its name.")
        for file, reason in catalog.unusable:
            say(f"{file} cannot be used: {reason}.")
    if catalog.single or any(each.backups for each in histories):
        return EXIT_OK
    warn(f"{arguments.file} has no backup. Name the backup.directory of a node")
    return EXIT_FAILED


def _document_of(history: History) -> dict[str, object]:
    spans = [
        {
            "from": time_text(span.first_unix_ms),
            "until": time_text(span.last_unix_ms),
            "first_index": span.backups[0].point.last.entry,
            "last_index": span.last.entry,
            "backups": [str(each.file) for each in span.backups],
        }
        for span in history.spans
    ]
    group = history.group or None
    return {"history": history.name, "cluster_id": history.cluster_id, "group": group, "spans": spans}


def _print_history(history: History) -> None:
    group = f", group {history.group}" if history.group else ""
    say(f"History {history.name} of cluster {history.cluster_id!r}{group}:")
    before = None
    for span in history.spans:
        first = span.backups[0].point.last.entry
        if before is not None and history.archives:
            say(f"  a gap after entry {before.last.entry}")
        say(
            f"  {time_text(span.first_unix_ms)} to {time_text(span.last_unix_ms)}: entries {first} to "
            f"{span.last.entry}, {plural(len(span.backups), 'backup')}"
        )
        before = span
    if history.logged and not history.logged[-1].backups:
        say(f"  a gap: the entries after {history.logged[-1].after.entry} are archived, but lack a backup")


def find_commands(arguments: argparse.Namespace) -> int:
    """Print the archived commands that match. Return 1 if there is none."""
    if arguments.limit < 1:
        raise ConfigError(f"--limit is {arguments.limit}; it must be 1 or higher")
    since, until = (_moment(arguments, option) for option in ("since", "until"))
    conditions = [list(map(os.fsencode, each)) for each in (arguments.names, arguments.keys, arguments.users)]
    query = Query(range(since.unix_ms if since else 0, until.unix_ms if until else sys.maxsize), *conditions)
    histories = [
        each
        for each in _catalog(arguments.file).histories.values()
        if each.archives and each.name.startswith(arguments.history.lower())
    ]
    if not histories:
        raise ConfigError(f"{arguments.file} has no such archive. Nodes write one if backup.archive is true")
    matches = heapq.merge(*[find(each, query, warn) for each in histories], key=lambda each: each.unix_ms)
    found = [_row_of(each, since or until) for each in islice(matches, arguments.limit)]
    has_more = next(matches, None) is not None
    if arguments.json:
        print_json({"commands": found, "has_more": has_more})
    elif found:
        columns = ["time", "before", "user", "db", "command"]
        columns[1:1] = ["history", "group"] if len(histories) > 1 else []
        cells = [["" if row[name] is None else str(row[name]) for name in columns] for row in found]
        print_table(columns, [[_cut(cell, COMMAND_CHARACTERS_MAX) for cell in row] for row in cells])
        if has_more:
            say("There are more. Narrow the search, or raise --limit.")
    else:
        say("No command matches. The archive has only writes, and of a script only its call.")
    return EXIT_OK if found else EXIT_FAILED


def _moment(arguments: argparse.Namespace, option: str) -> Moment | None:
    if (text := getattr(arguments, option)) is None:
        return None
    moment = parse_time(f"--{option}", text)
    (warn if arguments.json else say)(f"--{option} is read as {moment.explanation}.")
    return moment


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


def _catalog(place: Place) -> Catalog:
    if not place.is_dir():
        raise ConfigError(f"{place} is no directory. Name the backup.directory of a node")
    return Catalog(place)
