"""The subcommands that save and move data: backup, restore, backups, find, verify, export and import.

This module parses the arguments, and shows the progress and the result. The work is
in `backup/` and `migration/`, which it imports only when they are needed.

Exit codes are those of `cli/main.py`. A wrong file, version, password or permission is 2, and nothing was
changed.
"""

import argparse
import contextlib
import re
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final

from respraft.cli import settings
from respraft.cli.connection_options import add_address, add_tool, address_words, names_server
from respraft.cli.consent import add_yes
from respraft.cli.data.interrupts import interrupts_at_calls
from respraft.cli.data.times import EXAMPLES
from respraft.cli.output import Failed, add_json, plural, print_json, run_tool, say, warn
from respraft.cli.parser import STANDARD_STREAM, file_name, place_name
from respraft.config import MIB, Config, ConfigError
from respraft.config.buckets import is_in_bucket
from respraft.exit_codes import EXIT_OK, EXIT_STORAGE_FAILED, EXIT_WRONG
from respraft.presence import exists, is_dir, is_file
from respraft.rdb.versions import REDIS_7_0, REDIS_7_4, REDIS_8_8, VALKEY_9
from respraft.shell import shell_words

if TYPE_CHECKING:
    from respraft.backup.paths import BackupPath
    from respraft.net.client import Server


SPEED_MIB: Final = 32
"""MiB per second at which a node sends its state, as to other nodes. The rest is for clients."""

EXPORT_VERSIONS: Final = {
    "redis": REDIS_8_8,
    "redis-7.4": REDIS_7_4,
    "redis-7.0": REDIS_7_0,
    "valkey": VALKEY_9,
}
"""The newest RDB version for each value of --for."""


def add_parsers(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add the commands to the parser of `respraft`. Each one sets `run`."""
    backup = add_tool(
        commands,
        "backup",
        summary="save the data of a running cluster in a file",
        description="Save all data in one compressed file, while the cluster serves clients. The backup "
        "contains each write that was acknowledged before the command began. The backup of a sharded cluster "
        "is a directory with a file for each group, and no slot moves meanwhile.",
    )
    add_address(backup)
    backup.add_argument("file", type=place_name, metavar="FILE", help="a new file; - is standard output")
    backup.add_argument(
        "--speed",
        type=int,
        default=SPEED_MIB,
        metavar="MIB",
        help="rate limit in MiB per second; 0: no limit (default: %(default)s)",
    )
    backup.add_argument(
        "--stale",
        action="store_true",
        help="save what this node has, even if the cluster has no leader; the last writes may be missing",
    )
    _add_one_group(backup)
    backup.set_defaults(run=_backup)

    restore = commands.add_parser(
        "restore",
        help="make a new cluster from a backup, or from a point in time",
        description="Fill the empty data directory of a node from a backup. The node then starts a new "
        "cluster with this data. The backup of a sharded cluster fills the subdirectory group-N for each "
        "group, or only for that of --group. If FILE is a backup directory or bucket, you get its newest "
        "data, unless --until or --before names an earlier point in time.",
    )
    restore.add_argument(
        "file",
        type=place_name,
        metavar="FILE",
        help="a backup file, directory or bucket; - is standard input",
    )
    _add_point(restore)
    restore.add_argument(
        "--nodes",
        type=int,
        metavar="N",
        help="restore a sharded cluster for `respraft cluster --nodes N`. Give its --dir and --port too",
    )
    settings.add_even_if_running(restore)
    settings.add_to_tool(restore, first_file=False)
    restore.set_defaults(run=_restore)
    _add_points(commands)

    verify = commands.add_parser(
        "verify",
        help="check a backup, or a backup directory with its archived log",
        description="Restore a backup into a scratch directory, compare the checksum of each file, and read "
        "every row. For a backup directory or bucket, read every backup and the whole archived log, and test "
        "a restore of the newest data of each cluster in it. The oldest point that backup.keep promises, or "
        "that of --since, must have its files too. The exit code is 2 if something is damaged or "
        "missing, or if scheduled backups have stopped for two intervals. It is 3 if the only problem is "
        "that files cannot be read at the moment. The scratch directory is removed at the end.",
    )
    verify.add_argument(
        "file",
        type=place_name,
        metavar="FILE",
        help="a backup file, directory or bucket; - is standard input",
    )
    verify.add_argument(
        "--since", metavar="TIME", help=f"check only the points from this time on: {EXAMPLES}"
    )
    verify.add_argument(
        "--accept-stopped",
        action="store_true",
        help="note in the directory that the backups which have stopped are meant to, so that no later run "
        "reports them",
    )
    _add_history(verify)
    _add_scratch(verify)
    add_json(verify)
    verify.set_defaults(run=_verify)

    export = add_tool(
        commands,
        "export",
        summary="write all data as an RDB file or an AOF, which Redis loads",
        description="Write an RDB file with all keys, their TTLs and the function libraries. "
        "The file has the oldest format that holds the data. The cluster serves clients meanwhile.",
    )
    add_address(export, ". Or a backup file, directory or bucket")
    export.add_argument(
        "file",
        type=place_name,
        metavar="FILE.rdb|DIR",
        help="a new file; - is standard output. Or the `dir` of a stopped Redis, which gets a dump and an "
        "AOF, as `appendonly yes` needs it. Its old ones are kept under other names",
    )
    export.add_argument("--appendonly", choices=("yes", "no"), help="with DIR: write the AOF (default: yes)")
    for option in ("--dbfilename", "--appenddirname", "--appendfilename"):
        export.add_argument(option, metavar="NAME", help="with DIR: as in redis.conf")
    export.add_argument(
        "--for",
        dest="loader",
        choices=EXPORT_VERSIONS,
        default="redis",
        metavar="SERVER",
        help=f"the server that is to load the file: {', '.join(EXPORT_VERSIONS)}. What it cannot hold is "
        "left out (default: %(default)s, which holds everything)",
    )
    _add_point(export)
    _add_one_group(export)
    _add_scratch(export)
    export.set_defaults(run=_export)
    _add_import(commands)


def _add_points(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    backups = commands.add_parser(
        "backups",
        help="list the points in time that can be restored",
        description="List the periods that can be restored from a backup directory or bucket. They are "
        "grouped by history: the log of one cluster or Raft group. A restored cluster begins a new history.",
    )
    backups.set_defaults(run=_list_points)
    find = commands.add_parser(
        "find",
        help="find a write, such as a FLUSHALL, in the archived log",
        description="Print the archived writes that match all conditions, as they are found. Give the "
        "column `before` to `respraft restore --before`. --command, --key and --user can be repeated.",
    )
    find.set_defaults(run=_find)
    for parser in (backups, find):
        parser.add_argument(
            "file", type=place_name, metavar="DIR", help="a backup directory, or s3://bucket/prefix"
        )
        add_json(parser)
    find.add_argument("--since", metavar="TIME", help=f"from this time on: {EXAMPLES}")
    find.add_argument("--until", metavar="TIME", help="before this time")
    for option, name, metavar, text in (
        ("--command", "names", "NAME", "this command, also inside a transaction, RAFT.IF or RAFT.ONCE"),
        ("--key", "keys", "PATTERN", "a key, or a pattern as for KEYS. FLUSHALL, FLUSHDB and SWAPDB match"),
        ("--user", "users", "NAME", "sent by this ACL user"),
    ):
        find.add_argument(option, dest=name, action="append", default=[], metavar=metavar, help=text)
    find.add_argument(
        "--limit", type=int, default=100, metavar="N", help="print at most N writes (default: %(default)s)"
    )
    find.add_argument(
        "--newest-first", action="store_true", help="begin with the newest entries, and not with the oldest"
    )
    _add_history(find)


def _add_point(parser: argparse.ArgumentParser) -> None:
    point = parser.add_mutually_exclusive_group()
    point.add_argument("--until", metavar="TIME", help=f"take what was written before a time: {EXAMPLES}")
    point.add_argument(
        "--before",
        type=_place_in_log,
        metavar="INDEX",
        help="take what was written before this log entry. `respraft find` prints it in the column `before`",
    )
    _add_history(parser)


def _add_history(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--history",
        type=str.lower,
        default="",
        metavar="NAME",
        help="which cluster's log to use, if the directory has several. `respraft backups` lists the names",
    )


def _place_in_log(text: str) -> tuple[int, int]:
    if not (found := re.fullmatch(r"([0-9]{1,20})(?:\.([0-9]{1,7}))?", text)):
        raise argparse.ArgumentTypeError(
            f"{text!r} is no log index, such as 812 or 812.3. For a time, use --until"
        )
    return int(found[1]), int(found[2] or 0)


def _add_import(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    load = add_tool(
        commands,
        "import",
        summary="copy data from an RDB file, an AOF or a running Redis",
        description="Import an RDB file or an AOF of Redis up to 8.8 or Valkey up to 9.1. Or follow a "
        "running server, until you press Ctrl-C or until the copy is up to date. Keys with the same names "
        "are replaced, after a question, and other keys stay. So the command can be repeated. If anything is "
        "left out, it is listed, and the exit code is 3.",
    )
    load.add_argument(
        "source",
        metavar="SOURCE",
        help="a file, an AOF directory, or the address of a running server, a Sentinel or a node of a "
        "Redis Cluster, in the forms of ADDRESS; - is standard input. The connection options are only for "
        "the cluster",
    )
    add_address(load, only_one=True)
    load.add_argument(
        "--until-equal", action="store_true", help="exit when the copy of a running server is up to date"
    )
    load.add_argument(
        "--verify",
        action="store_true",
        help="import nothing, but compare the source and the cluster key by key, with types, values and "
        "TTLs. Differences are listed, and the exit code is 3. With --until-equal, import first",
    )
    load.add_argument("--verify-after", action="store_true", help="import, and then compare as --verify does")
    load.add_argument(
        "--allow-incomplete", action="store_true", help="exit with code 0 even if something is left out"
    )
    load.add_argument(
        "--copy-settings",
        action="store_true",
        help="also copy the ACL users and notify-keyspace-events of a running server",
    )
    load.add_argument("--master-name", metavar="NAME", help="the master, if the Sentinel monitors several")
    for option, text in (
        ("--sentinel-password-file", "file with the password of the Sentinel, if the master has another"),
        ("--source-password-file", "file that contains only the password of the source"),
        ("--source-ca", "certificate authorities to trust for the source (default: those of the system)"),
        ("--source-cert", "client certificate for the source"),
        ("--source-key", "its private key, unless the file of the certificate has it"),
    ):
        load.add_argument(option, type=file_name, metavar="FILE", help=text)
    add_yes(load, "keys of the cluster may be replaced")
    _add_scratch(load)
    load.set_defaults(run=_import)


def run(arguments: argparse.Namespace) -> int:
    """Run the command that was parsed, and return the exit code of the process."""
    from respraft.backup.retries import patience
    from respraft.status.memory import limit_arenas

    limit_arenas()  # For the many threads of a reader.
    if "settings" in arguments:  # Its errors may have several lines, which `run_tool` would escape.
        arguments.node_config = settings.configuration(arguments)
    with patience(warn):
        return run_tool(_run, arguments)


def _run(arguments: argparse.Namespace) -> int:
    from respraft.backup.archive import BadBackup
    from respraft.backup.paths import backup_path
    from respraft.storage.interface import StartRefused, StorageFailed

    command: Callable[[argparse.Namespace], int | None] = arguments.run
    if "file" in arguments:
        arguments.file = backup_path(arguments.file)
    scratch = getattr(arguments, "scratch", None)
    if scratch is not None and not is_dir(scratch):
        raise ConfigError(f"--scratch: {scratch} is no directory. Create it, or name another one")
    try:
        with interrupts_at_calls():
            return command(arguments) or 0
    except BadBackup as error:
        name = _backup_file(arguments) if arguments.command == "export" else getattr(arguments, "file", None)
        text = f"{name or 'the snapshot'}: {error}"
        if arguments.command == "export" and "--group" in text:
            text += ". Only `restore` has --group: an export takes all groups"
        raise Failed(text, EXIT_WRONG) from error
    except StartRefused as error:
        raise Failed(str(error), EXIT_WRONG) from error
    except StorageFailed as error:
        raise Failed(str(error), EXIT_STORAGE_FAILED) from error
    except KeyboardInterrupt as error:
        raise Failed("stopped. Nothing was changed") from error


def _add_scratch(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--scratch",
        type=file_name,
        metavar="DIR",
        help="scratch directory with space for all data (default: the directory for temporary files)",
    )


def _add_one_group(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--one-group", action="store_true", help="in a sharded cluster, save only the group of this node"
    )


def _warn_of_other_groups(server: Server) -> None:
    from respraft.cli.connect import warn_of_other_groups
    from respraft.net.client import Connection

    with Connection(server) as connection:
        warn_of_other_groups(connection)


def _backup(arguments: argparse.Namespace) -> None:
    from respraft.backup.archive import pack
    from respraft.backup.download import opened
    from respraft.backup.retries import uploading
    from respraft.cli.connect import is_sharded, reach_for_all_databases
    from respraft.cli.progress import shown

    servers = _servers_before_file(arguments)
    if arguments.speed < 0:
        raise ConfigError(f"--speed is {arguments.speed}; it must be 0 or higher")
    _check_new(arguments.file)
    server = reach_for_all_databases(servers)
    if not (arguments.one_group or arguments.stale) and is_sharded(server):
        from respraft.cli.data.groups import back_up_groups

        if str(arguments.file) == STANDARD_STREAM:
            raise ConfigError("the backup of a sharded cluster is a directory. Name one, or add --one-group")
        back_up_groups([server, *servers], arguments.file, arguments.speed * MIB)
        return
    _warn_of_other_groups(server)

    def save() -> None:
        with (
            opened(server, stale=arguments.stale, bytes_per_second=arguments.speed * MIB) as snapshot,
            _new_file(arguments.file, snapshot.manifest.size) as file,
            shown(f"Saving {server.address}", snapshot.manifest.size) as advance,
        ):
            pack(file, snapshot.manifest, snapshot.read, advance)

    uploading(save, warn)
    if str(arguments.file) != STANDARD_STREAM:
        say(f"Saved the data of {server.address} in {arguments.file}.")
        say(f"Next: check it with `respraft verify {shell_words(arguments.file)}`.")


def _servers_before_file(arguments: argparse.Namespace) -> list[Server]:
    """Return the servers of a command whose last argument is a new file. That must not be an address."""
    from respraft.cli.connect import servers_of

    if not names_server(arguments) and re.fullmatch(r"[^/]*:\d+|localhost|[\d.]{7,}", str(arguments.file)):
        raise ConfigError("the only argument looks like an address. Name the new file after it")
    return servers_of(arguments, has_files=True)


def _restore(arguments: argparse.Namespace) -> None:
    from respraft.backup.restore import check_empty, restore
    from respraft.bootstrap.running_cluster import refuse_if_running
    from respraft.cli.data.points import later_point, restore_point
    from respraft.cli.data.restored_users import RestoredUsers
    from respraft.cli.data.second_cluster import asking_members
    from respraft.cli.data.sources import Source, backup_in, source_of
    from respraft.node.preflight import check_data_dir

    config: Config = arguments.node_config
    for warning in config.warnings:
        warn(f"warning: {warning}")
    source = source_of(arguments.file, arguments)
    if source is Source.SCHEDULED:
        if (node := restore_point(arguments)) is not None:
            _say_how_to_start(arguments, node.id)
        return
    if source is Source.GROUPS:
        from respraft.cli.data.groups import restore_groups

        restore_groups(arguments)
        return
    if arguments.nodes is not None:
        raise ConfigError(
            f"--nodes is for the backup of a sharded cluster, and {arguments.file} is no directory"
        )
    check_data_dir(config)
    if not arguments.even_if_running:  # First: nobody should empty a directory only to be refused.
        refuse_if_running([config], warn)
    check_empty(config.node.data_dir)
    users = RestoredUsers()
    with backup_in(arguments.file, f"Restoring into {config.node.data_dir}") as (backup, advance):
        later = later_point(arguments.file, backup.manifest.point)
        node = restore(backup, config, advance, asking_members(arguments, config, users.read))
    manifest = backup.manifest
    say(f"Restored the data of cluster {manifest.cluster_id!r} as of {manifest.taken}.")
    users.tell(config)
    if later:
        warn(later)
    _say_how_to_start(arguments, node.id)
    if group := manifest.point.share.group if manifest.point and manifest.point.share else manifest.group:
        say(f"Group {group} serves nothing until you run `respraft shard repair`.")


def _say_how_to_start(arguments: argparse.Namespace, node_id: int) -> None:
    config: Config = arguments.node_config
    only_file = arguments.config and not arguments.settings
    start = (
        f"`respraft server --config {shell_words(arguments.config)}`"
        if only_file
        else "`respraft server`, with the same settings"
    )
    say(f"Next: {start}. This node founds a new cluster.")
    others = [str(member.id) for member in config.cluster.members if member.id != node_id]
    if others:
        names = " and ".join(f"node {other}" for other in others)
        print(f"Then start {names} with an empty data directory. This node adds them to the cluster.")
        print("Restore no other node, and stop the old cluster first. Otherwise two clusters accept writes.")
    else:
        print("If it replaces the old cluster, stop all nodes of that first. Otherwise both accept writes.")


def _list_points(arguments: argparse.Namespace) -> int:
    from respraft.cli.data.points import list_points

    return list_points(arguments)


def _find(arguments: argparse.Namespace) -> int:
    from respraft.cli.data.finding import find_commands

    return find_commands(arguments)


def _verify(arguments: argparse.Namespace) -> int:
    from respraft.cli.data.groups import verify_groups
    from respraft.cli.data.inspecting import verify_directory
    from respraft.cli.data.sources import Source, source_of

    source = source_of(arguments.file, arguments)
    if source is Source.SCHEDULED:
        return verify_directory(arguments)
    (verify_groups if source is Source.GROUPS else _verify_file)(arguments)
    return EXIT_OK


def _verify_file(arguments: argparse.Namespace) -> None:
    from respraft.backup.verify import verify
    from respraft.cli.data.sources import backup_in

    with backup_in(arguments.file, f"Checking {arguments.file}") as (backup, advance):
        report = verify(backup, arguments.scratch, advance)
    manifest = backup.manifest
    if arguments.json:
        origin = {name: getattr(manifest, name) for name in ("cluster_id", "node_id", "version", "taken")}
        content = {"index": report.index, "keys": report.keys, "size_bytes": manifest.size}
        print_json({"file": str(arguments.file), "valid": True, **origin, **content})
        return
    say(
        f"{arguments.file} is complete and can be restored: {plural(report.keys, 'key')} of cluster "
        f"{manifest.cluster_id!r} as of {manifest.taken}, up to log entry {report.index}."
    )


def _export(arguments: argparse.Namespace) -> None:
    from respraft.backup.retries import uploading

    if STANDARD_STREAM in address_words(arguments):  # It cannot be read again.
        _export_once(arguments)
    else:
        uploading(partial(_export_once, arguments), warn)


def _export_once(arguments: argparse.Namespace) -> None:
    from respraft.cli.connect import reach_for_all_databases
    from respraft.cli.data.exporting import (
        advise,
        live_states,
        redis_directory,
        refuse_running_redis,
        report_gaps,
        saved_states,
        tell_node,
        write_rdb,
    )
    from respraft.cli.data.sources import names_point
    from respraft.migration.write_counts import WriteCounts

    backup = _backup_file(arguments)
    servers = [] if backup else _servers_before_file(arguments)
    if backup and arguments.one_group:
        raise ConfigError("--one-group needs the address of a node. Or name the file of one group")
    if not backup and names_point(arguments):
        raise ConfigError("--until, --before and --history need a backup.directory in place of the address")
    tell = warn if str(arguments.file) == STANDARD_STREAM else say
    directory, writes = redis_directory(arguments), WriteCounts()
    with directory.replacing() if directory else _new_file(arguments.file) as file:
        if backup:
            states = partial(saved_states, backup, arguments, tell)
        else:
            server = reach_for_all_databases(servers)
            if arguments.one_group:
                _warn_of_other_groups(server)
            states = partial(
                live_states, [server, *servers], SPEED_MIB * MIB, one_group=arguments.one_group, writes=writes
            )
        exported = write_rdb(states, file, arguments.scratch, EXPORT_VERSIONS[arguments.loader])
        if directory:
            refuse_running_redis(directory)  # It may have started meanwhile.
    if not backup:
        tell_node(arguments, directory, EXPORT_VERSIONS[arguments.loader])
    aof = f" and {directory.manifest.parent}" if directory and arguments.appendonly != "no" else ""
    tell(f"Wrote {plural(exported.keys, 'key')} to {directory.dump if directory else arguments.file}{aof}.")
    condition = " if they have the module RedisJSON: it has JSON documents" if exported.has_json else ""
    tell(f"{exported.server} and later versions load it{condition}.")
    if exported.only_group and not arguments.one_group:
        warn(f"this file has only the keys of group {exported.only_group} of a sharded cluster")
    if exported.hashes_without_ttls:
        tell(f"Hashes whose fields no longer expire: {exported.hashes_without_ttls}.")
    if exported.indexes:
        tell(f"Search indexes that are left out, and need FT.CREATE again: {exported.indexes}.")
    if exported.reduced_streams:
        tell(f"Streams that lose what XADD IDMP, XCFGSET or XNACK has stored: {exported.reduced_streams}.")
    if exported.warning:
        warn(exported.warning)
    advise(arguments, directory, tell)
    report_gaps(exported, writes)


def _backup_file(arguments: argparse.Namespace) -> BackupPath | None:
    """Return the backup that `export` is to read, whether it exists or not. None: it is to read a node."""
    from respraft.backup.paths import backup_path
    from respraft.net.url import is_ip_address

    words = address_words(arguments)
    if len(words) == 1 and is_in_bucket(words[0]):
        return backup_path(words[0])
    if len(words) != 1 or ":/" in words[0]:
        return None
    [word] = words
    is_address = ":" in word or word == "localhost" or is_ip_address(word) or Path(word).is_socket()
    return backup_path(word) if not is_address or is_file(Path(word)) or is_dir(Path(word)) else None


def _import(arguments: argparse.Namespace) -> int:
    from respraft.cli.data.exporting import live_states, write_rdb
    from respraft.cli.data.importing import run_import

    return run_import(
        arguments,
        lambda nodes, file: write_rdb(partial(live_states, nodes, SPEED_MIB * MIB), file, arguments.scratch),
    )


@contextlib.contextmanager
def _new_file(path: BackupPath, size: int | None = None) -> Iterator[BinaryIO]:
    """Write a new file, which has its name when it is complete."""
    _check_new(path)
    if str(path) == STANDARD_STREAM:
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()
        return
    with path.create(size) as file:
        yield file


def _check_new(path: BackupPath) -> None:
    from respraft.backup.paths import LocalPath

    if str(path) == STANDARD_STREAM:
        if sys.stdout is None:
            raise ConfigError("standard output is closed. Name a file")
        if sys.stdout.isatty():
            raise ConfigError("standard output is a terminal. Name a file, or redirect the output")
        return
    if exists(path.path) if isinstance(path, LocalPath) else path.is_dir() or path.is_file():
        raise ConfigError(f"{path} exists already. Choose another name, or delete it. Nothing was changed")
    if isinstance(path, LocalPath) and not path.parent.is_dir():
        raise ConfigError(f"{path} cannot be written: {path.parent} is no directory. Create it first")
