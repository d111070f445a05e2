"""`respraft backups`, and `respraft restore` of a directory with scheduled backups."""

import argparse
from collections.abc import Iterable
from contextlib import suppress

from respraft.backup.catalog import History
from respraft.backup.new_cluster import Founder, founder
from respraft.backup.paths import BackupPath
from respraft.backup.planner import Planner, Target
from respraft.backup.point_in_time import Replayed
from respraft.backup.points import Point, time_text
from respraft.backup.restore import Check, check_empty, restore_state, scratch_in
from respraft.bootstrap.running_cluster import refuse_if_running
from respraft.cli.data.groups import found_groups
from respraft.cli.data.restored_users import RestoredUsers
from respraft.cli.data.second_cluster import asking_members
from respraft.cli.data.sources import lenient_reader_of, planned, replayed, target_of
from respraft.cli.output import plural, print_json, say, warn
from respraft.cli.parser import STANDARD_STREAM
from respraft.config import Config, ConfigError
from respraft.exit_codes import EXIT_FAILED, EXIT_OK
from respraft.keyspace.shard_map import FIRST_GROUP
from respraft.node.preflight import check_data_dir
from respraft.shell import shell_words


def restore_point(arguments: argparse.Namespace) -> Founder | None:
    """Restore a point in time. Return the node, unless the cluster is sharded."""
    config: Config = arguments.node_config
    target = target_of(arguments, say)._replace(
        group=config.node.group, cluster_id=config.cluster.id, is_sharded=config.node.sharded
    )
    check_data_dir(config)
    founder(config)
    # Before the replay, which tells only at its end which groups there are.
    if not arguments.even_if_running:
        refuse_if_running([config], warn)
    point = planned(arguments.file, target)
    if point.group or not point.plan.steps[0].history.group:
        check_empty(config.node.data_dir)
    with scratch_in(config.node.data_dir) as scratch:
        states = replayed(point, scratch, config)
        as_of = time_text(min(state.unix_ms for state in states), target.zone)
        for state in states:
            say(_summary(state, target, as_of))
        if not any(state.machine.sizes() for state in states):
            warn("this point has no keys. `respraft backups` lists earlier points and other histories")
        groups = {state.map.group: state for state in states if state.map is not None}
        if (known := states[0].map) is None:
            if arguments.nodes is not None:
                raise ConfigError("--nodes is for a sharded cluster, and this one was not sharded then")
            users = RestoredUsers()
            node = _found(arguments, states[0], config, users.read)
            say(f"Restored the data of cluster {states[0].history.cluster_id!r} as of {as_of}.")
            users.tell(config)
            return node
        numbers = sorted({*groups, *(known.groups() if point.group else ())})
        found_groups(
            arguments,
            numbers,
            point.group,
            as_of,
            lambda number, each: _found(arguments, groups[number], each),
        )
        return None


def later_point(file: BackupPath, point: Point | None) -> str:
    """Return a warning if the directory of a scheduled backup can restore later entries, or ""."""
    if point is None or str(file) == STANDARD_STREAM:
        return ""
    with suppress(OSError, ConfigError, KeyError):
        reader = lenient_reader_of(file.parent)
        reader.survey(history := reader.catalog.histories[point.history], point.last)
        for span in [each for each in history.spans[-1:] if each.last > point.last]:
            group = ("--group", history.group) if history.has_subdirectory else ()
            return (
                f"this file lacks later log entries, which are saved until {time_text(span.last_unix_ms)}. "
                "To get them, empty the data directory again, and run `respraft restore "
                f"{shell_words(file.parent, '--history', history.name, *group)}` with the same settings"
            )
    return ""


def _found(
    arguments: argparse.Namespace, state: Replayed, config: Config, first: Check = lambda _store: None
) -> Founder:
    return restore_state(
        state.path,
        state.history.cluster_id,
        config,
        asking_members(arguments, config, first, later=state.history.peers),
    )


def _summary(state: Replayed, target: Target, as_of: str) -> str:
    last, own = state.replay.last.entry, time_text(state.unix_ms, target.zone)
    return (
        f"{f'Group {state.map.group}: replayed' if state.map else 'Replayed'} the log up to entry {last}, "
        f"from entry {state.backup.point.last.entry} in {state.backup.file.name}."
        + ("" if own == as_of else f" It goes on until {own}, when moving slots had arrived there.")
    )


def list_points(arguments: argparse.Namespace) -> int:
    """Print what can be restored. Return 1 if that is nothing."""
    catalog = lenient_reader_of(arguments.file).whole_catalog()
    histories = in_order(catalog.histories.values())
    clusters = [each for each in histories if each.group == FIRST_GROUP and each.others and each.is_archived]
    periods = [
        {"history": each.name, "from": time_text(first_ms), "until": time_text(last_ms)}
        for each in clusters
        for first_ms, last_ms in Planner(catalog, Target(history=each.name)).periods()
    ]
    if arguments.json:
        print_json(
            {
                "histories": [document_of(each) for each in histories],
                "all_groups": periods,
                "other_backups": [{"file": str(file), "taken": each.taken} for file, each in catalog.single],
                "unusable": [{"file": str(file), "reason": reason} for file, reason, _ in catalog.unusable],
            }
        )
    else:
        for history in histories:
            print_history(history)
            if catalog.siblings(history):
                say(f"  last saved by the peer addresses {', '.join(sorted(history.last_peers))}")
        for period in periods:
            say("All groups, with history {history}: {from} to {until}".format_map(period))
        for file, manifest in catalog.single:
            say(f"{file} is of {manifest.taken}. No archive continues it, so restore it by its name.")
        for file, reason, _ in catalog.unusable:
            say(f"{file} cannot be used: {reason}.")
    if catalog.single or any(each.backups for each in histories):
        return EXIT_OK
    remedy = " that can be used now" if catalog.unusable else ". Name the backup.directory of a node"
    warn(f"{arguments.file} has no backup{remedy}")
    return EXIT_FAILED


def in_order(histories: Iterable[History]) -> list[History]:
    return sorted(histories, key=lambda each: (each.group, [span.until_ms for span in each.logged]))


def document_of(history: History) -> dict[str, object]:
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
    return {
        "history": history.name,
        "cluster_id": history.cluster_id,
        "group": group,
        "branch_of": history.trunk or None,
        "peers": sorted(history.last_peers),
        "spans": spans,
    }


def print_history(history: History) -> None:
    group = f", group {history.group}" if history.group else ""
    branch = f", a branch of {history.trunk}" if history.trunk else ""
    say(f"History {history.name} of cluster {history.cluster_id!r}{group}{branch}:")
    before = None
    for span in history.spans:
        first = span.backups[0].point.last.entry
        if before is not None and history.is_archived:
            say(f"  a gap after entry {before.last.entry}")
        say(
            f"  {time_text(span.first_unix_ms)} to {time_text(span.last_unix_ms)}: entries {first} to "
            f"{span.last.entry}, {plural(len(span.backups), 'backup')}"
        )
        before = span
    if history.logged and not history.logged[-1].backups:
        say(f"  a gap: the entries after {history.logged[-1].after.entry} are archived, but lack a backup")
