"""`respraft backup`, `restore` and `verify` for all groups of a sharded cluster."""

import argparse
import secrets
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from respraft.backup import archive, download
from respraft.backup.group_set import GroupSet, SavedGroup, new_set, read_set
from respraft.backup.new_cluster import Founder, founder
from respraft.backup.paths import BackupPath
from respraft.backup.planner import own_group
from respraft.backup.reader import manifest_of
from respraft.backup.restore import check_empty, clear, restore
from respraft.backup.retries import uploading
from respraft.backup.verify import verify
from respraft.bootstrap.running_cluster import refuse_if_running
from respraft.cli import settings
from respraft.cli.data.paused_moves import paused_moves
from respraft.cli.data.second_cluster import asking_members
from respraft.cli.data.sources import backup_in
from respraft.cli.node import cluster
from respraft.cli.output import plural, print_json, say, warn
from respraft.cli.progress import shown
from respraft.config import Config, ConfigError
from respraft.config.keys import PORT, Given
from respraft.net.client import Server
from respraft.node.preflight import check_data_dir
from respraft.presence import exists
from respraft.shell import shell_words


def back_up_groups(servers: Sequence[Server], path: BackupPath, bytes_per_second: int) -> None:
    """Write a new directory with an archive for each group."""
    with paused_moves(servers) as pause:
        content = GroupSet(
            id=secrets.token_hex(16),
            taken=datetime.now(UTC).isoformat(timespec="seconds"),
            parts=[SavedGroup.of(group.map) for group in pause.groups.values()],
        )
        with new_set(path, content) as directory:

            def save(part: SavedGroup) -> None:
                node = pause.groups[part.group].server
                with (
                    download.opened(node, bytes_per_second=bytes_per_second) as snapshot,
                    (directory / part.file).create(snapshot.manifest.size) as file,
                    shown(f"Saving group {part.group}", snapshot.manifest.size) as advance,
                ):
                    manifest = replace(snapshot.manifest, set_id=content.id, group=part.group)
                    archive.pack(file, manifest, snapshot.read, advance)

            for each in content.parts:
                uploading(partial(save, each), warn)
            pause.confirm()
    say(f"Saved the data of {plural(len(content.parts), 'group')} in the directory {path}.")
    say(f"Next: check it with `respraft verify {shell_words(path)}`.")


def verify_groups(arguments: argparse.Namespace) -> None:
    """Check a directory, and each of its archives."""
    path: BackupPath = arguments.file
    content, groups, keys, size = read_set(path), [], 0, 0
    for part in content.parts:
        with backup_in(path, f"Checking group {part.group}", part) as (backup, advance):
            report = verify(backup, arguments.scratch, advance, check=part.check)
        groups.append({"group": part.group, "slots": part.slots, "index": report.index, "keys": report.keys})
        keys, size = keys + report.keys, size + backup.manifest.size
    if arguments.json:
        totals = {"taken": content.taken, "keys": keys, "size_bytes": size}
        print_json({"file": str(path), "valid": True, **totals, "groups": groups})
        return
    say(
        f"{path} is complete and can be restored: {plural(keys, 'key')} in {plural(len(groups), 'group')} as "
        f"of {content.taken}. Each slot is in one archive."
    )


def restore_groups(arguments: argparse.Namespace) -> None:
    """Restore all groups of a directory, or that of `node.group`. After a failure, none is restored."""
    content = read_set(arguments.file)
    parts = {part.group: part for part in content.parts}

    def found(number: int, config: Config) -> Founder:
        part = parts[number]
        with backup_in(arguments.file, f"Restoring into {config.node.data_dir}", part) as (backup, advance):
            return restore(backup, config, advance, asking_members(arguments, config, part.check))

    node, cluster_id = arguments.node_config.node, arguments.node_config.cluster.id
    chosen = node.group
    if node.sharded and not chosen:
        ids = [(number, manifest_of(arguments.file / part.file).cluster_id) for number, part in parts.items()]
        chosen = own_group(ids, cluster_id)
    found_groups(arguments, list(parts), chosen, content.taken, found)


def found_groups(
    arguments: argparse.Namespace,
    numbers: list[int],
    chosen: int,
    as_of: str,
    found: Callable[[int, Config], Founder],
) -> None:
    """Let `found` fill the data directory of each group, or of the chosen one. Print the next steps."""
    given: Config = arguments.node_config
    if chosen and chosen not in numbers:
        raise ConfigError(f"node.group is {chosen}, but the backup has only the groups {_listed(numbers)}")
    if arguments.nodes is not None:
        plan = _launcher_plan(arguments, numbers)
        _restore_each(arguments, found, dict(zip(numbers, cluster.founders(plan), strict=True)))
        say(f"Restored {plural(len(numbers), 'group')} as of {as_of}.")
        say(f"Next: `{plan.command()}`.")
        return
    configs = {chosen: given} if chosen else {number: _config_of(arguments, number) for number in numbers}
    nodes = _restore_each(arguments, found, configs)
    for number, config in configs.items():
        say(f"Restored group {number} as of {as_of} into {config.node.data_dir}.")
    if chosen and not given.node.group:
        say("Next: `respraft server` with the same settings. Restore each other group with its own ones.")
    else:
        say(f"Next: `respraft server --group N` with the same settings, for N = {_listed(list(configs))}.")
    if any(len(config.cluster.members) > 1 for config in configs.values()):
        say("Start the other nodes of each group with empty data directories. The first node adds them.")
    say("If groups were added after this backup, stop them for good, or add them to the next command.")
    addresses = [nodes[number].client if number in nodes else f"NODE-OF-GROUP-{number}" for number in numbers]
    say(f"A restored group serves nothing until you run: respraft shard repair {shell_words(*addresses)}")


def _restore_each(
    arguments: argparse.Namespace, found: Callable[[int, Config], Founder], configs: dict[int, Config]
) -> dict[int, Founder]:
    if not arguments.even_if_running:
        refuse_if_running(configs.values(), warn)
    for config in configs.values():
        check_data_dir(config)
        check_empty(config.node.data_dir)
        founder(config)
    nodes = {}
    with ExitStack() as undo:
        for number, config in configs.items():
            existed = exists(config.node.data_dir)
            nodes[number] = found(number, config)
            undo.callback(clear, config.node.data_dir, existed=existed)
        undo.pop_all()
    return nodes


def _config_of(arguments: argparse.Namespace, group: int) -> Config:
    given = arguments.settings | {"node.group": Given(str(group), "the group in the backup")}
    return settings.configuration(argparse.Namespace(**vars(arguments) | {"settings": given}))


def _launcher_plan(arguments: argparse.Namespace, numbers: list[int]) -> cluster.LaunchPlan:
    given: dict[str, Given] = arguments.settings
    if arguments.config or given.keys() != {"node.data_dir", PORT}:
        raise ConfigError(
            "with --nodes, give the --dir and --port of `respraft cluster`, and no other setting"
        )
    if numbers != list(range(1, len(numbers) + 1)):
        raise ConfigError(
            f"the backup has the groups {_listed(numbers)}, but `respraft cluster` numbers them without "
            "gaps. Leave out --nodes, and start each group with `respraft server --group N`"
        )
    return cluster.LaunchPlan(
        nodes=arguments.nodes,
        port=int(given[PORT].value),
        directory=Path(given["node.data_dir"].value),
        groups=len(numbers),
    )


def _listed(numbers: list[int]) -> str:
    return ", ".join(map(str, numbers))
