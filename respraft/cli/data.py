"""The subcommands that save and move data: backup, restore, verify, export and import.

This module parses the arguments, shows the progress and the result, and turns errors into one line. The work
is in `backup/` and `migration/`, which it imports only when they are needed.

Exit codes are those of `main.py`. A wrong file, version, password or permission is 2, and nothing was
changed.
"""

import argparse
import contextlib
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final

from respraft.cli.inspection import add_server
from respraft.config.values import MIB, ConfigError
from respraft.exit_codes import EXIT_FAILED, EXIT_STORAGE_FAILED, EXIT_WRONG

if TYPE_CHECKING:
    from respraft.migration.import_rdb import Loaded
    from respraft.migration.target import Target
    from respraft.net.client import Server
    from respraft.storage.state_directory import StateDirectories


SPEED_MIB: Final = 32
"""MiB per second at which a node sends its state, as to other nodes. The rest is for clients."""

CATCH_UP_S: Final = 10.0
"""How long an import goes on after Ctrl-C, until the copy is up to date."""

STANDARD_STREAM: Final = Path("-")


def add_parsers(commands: "argparse._SubParsersAction[argparse.ArgumentParser]") -> None:
    """Add the commands to the parser of `respraft`. Each one sets `run`."""
    backup = commands.add_parser(
        "backup",
        help="save the data of a running cluster in a file",
        description="Save all data in one compressed file, while the cluster serves clients. The backup "
        "contains each write that was acknowledged before the command began.",
    )
    add_server(backup)
    backup.add_argument("file", type=Path, metavar="FILE", help="a new file; - is standard output")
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
    backup.set_defaults(run=_backup)

    restore = commands.add_parser(
        "restore",
        help="make a new cluster from a backup",
        description="Fill the empty data directory of a node from a backup. The node then founds a new "
        "cluster with this data.",
    )
    restore.add_argument("file", type=Path, metavar="FILE", help="the backup; - is standard input")
    restore.add_argument("--config", type=Path, required=True, metavar="FILE", help="the node's TOML file")
    restore.set_defaults(run=_restore)

    verify = commands.add_parser(
        "verify",
        help="check a backup",
        description="Restore a backup into a scratch directory, compare the checksum of each file, and read "
        "every row. The scratch directory is removed at the end.",
    )
    verify.add_argument("file", type=Path, metavar="FILE", help="the backup; - is standard input")
    _add_scratch(verify)
    verify.set_defaults(run=_verify)

    export = commands.add_parser(
        "export",
        help="write all data as an RDB file, which Redis loads",
        description="Write an RDB file with all keys, their TTLs and the function libraries. "
        "Redis 7.0 and later versions load it. The cluster serves clients meanwhile.",
    )
    add_server(export, ", or the file of a backup")
    export.add_argument("file", type=Path, metavar="FILE.rdb", help="a new file")
    _add_scratch(export)
    export.set_defaults(run=_export)

    load = commands.add_parser(
        "import",
        help="import an RDB file, or replicate a running Redis server",
        description="Import an RDB file of Redis 2.8 to 7.2. Or follow a running Redis server, until you "
        "press Ctrl-C or until the copy is up to date. Keys with the same names are replaced, and other keys "
        "stay. So the command can be repeated.",
    )
    load.add_argument(
        "source",
        metavar="SOURCE",
        help="FILE.rdb, or redis://[[user]:password@]host:port of a running server; - is standard input",
    )
    add_server(load)
    load.add_argument(
        "--until-equal", action="store_true", help="exit when the copy of a running server is up to date"
    )
    _add_scratch(load)
    load.set_defaults(run=_import)


def run(arguments: argparse.Namespace) -> int:
    """Run the command that was parsed, and return the exit code of the process."""
    from respraft.backup.archive import BadBackup
    from respraft.net.client import ServerFailed, ServerRefused
    from respraft.rdb.primitives import BadValue
    from respraft.storage.interface import StartRefused, StorageFailed

    command: Callable[[argparse.Namespace], None] = arguments.run
    try:
        command(arguments)
    except BadBackup as error:
        return _failed(f"{arguments.file}: {error}", EXIT_WRONG)
    except BadValue as error:
        return _failed(f"{arguments.source}: {error}", EXIT_WRONG)
    except (ServerRefused, StartRefused) as error:
        return _failed(str(error), EXIT_WRONG)
    except ServerFailed as error:
        return _failed(str(error), EXIT_FAILED)
    except StorageFailed as error:
        return _failed(str(error), EXIT_STORAGE_FAILED)
    except OSError as error:
        named = f"{error.filename}: {error.strerror}" if error.filename else error.strerror or str(error)
        return _failed(named, EXIT_WRONG if isinstance(error, PermissionError) else EXIT_STORAGE_FAILED)
    except KeyboardInterrupt:
        return _failed("stopped. Nothing was changed", EXIT_FAILED)
    return 0


def _failed(text: str, code: int) -> int:
    print(f"respraft: {text}", file=sys.stderr)
    return code


def _add_scratch(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--scratch",
        type=Path,
        metavar="DIR",
        help="scratch directory with space for all data (default: the directory for temporary files)",
    )


def _backup(arguments: argparse.Namespace) -> None:
    from respraft.backup.archive import pack
    from respraft.backup.download import opened
    from respraft.cli.progress import shown
    from respraft.net.client import parse_server

    server = parse_server(arguments.server, user=arguments.user, password_file=arguments.password_file)
    if arguments.speed < 0:
        raise ConfigError(f"--speed is {arguments.speed}; it must be 0 or higher")
    speed = arguments.speed * MIB
    with (
        _new_file(arguments.file) as file,
        opened(server, stale=arguments.stale, bytes_per_second=speed) as snapshot,
        shown(f"Saving {server.address}", snapshot.manifest.size) as advance,
    ):
        pack(file, snapshot.manifest, snapshot.read, advance)
    if arguments.file != STANDARD_STREAM:
        print(f"Saved the data of {server.address} in {arguments.file}.")
        print(f"Next: check it with `respraft verify {arguments.file}`.")


def _restore(arguments: argparse.Namespace) -> None:
    from respraft.backup.archive import opened
    from respraft.backup.restore import check_empty, restore
    from respraft.cli.progress import shown
    from respraft.config.loader import load
    from respraft.node.preflight import check_data_dir

    config = load(arguments.config)
    check_data_dir(config)
    check_empty(config.node.data_dir)
    with (
        _existing_file(arguments.file) as file,
        opened(file) as backup,
        shown(f"Restoring into {config.node.data_dir}", backup.manifest.size) as advance,
    ):
        node = restore(backup, config, advance)
    manifest = backup.manifest
    print(f"Restored the data of cluster {manifest.cluster_id!r} as of {manifest.taken}.")
    print(f"Next: `respraft server --config {arguments.config}`. This node founds a new cluster.")
    others = [str(member.id) for member in config.cluster.members if member.id != node.id]
    if others:
        names = " and ".join(f"node {other}" for other in others)
        print(f"Then start {names} with an empty data directory. This node adds them to the cluster.")


def _verify(arguments: argparse.Namespace) -> None:
    from respraft.backup.archive import opened
    from respraft.backup.verify import verify
    from respraft.cli.progress import shown

    with (
        _existing_file(arguments.file) as file,
        opened(file) as backup,
        shown(f"Checking {arguments.file}", backup.manifest.size) as advance,
    ):
        report = verify(backup, arguments.scratch, advance)
    manifest = backup.manifest
    print(
        f"{arguments.file} is complete and can be restored: {report.keys} keys of cluster "
        f"{manifest.cluster_id!r} as of {manifest.taken}, up to log entry {report.index}."
    )


def _export(arguments: argparse.Namespace) -> None:
    import tempfile

    from respraft.backup.restore import open_state
    from respraft.cli.progress import counted
    from respraft.migration.export import export
    from respraft.rdb.file_writer import RdbWriter
    from respraft.storage.state_directory import StateDirectories

    with (
        _new_file(arguments.file) as file,
        tempfile.TemporaryDirectory(prefix="respraft-export-", dir=arguments.scratch) as scratch,
    ):
        directories = StateDirectories(Path(scratch))
        state = open_state(directories.path(_fetch(arguments, directories)))
        with contextlib.closing(state), counted("Writing keys", None) as advance:
            exported = export(state, RdbWriter(file), advance)
    print(f"Wrote {exported.keys} keys to {arguments.file}.")
    if exported.hashes_with_ttls:
        count = exported.hashes_with_ttls
        print(f"The fields of {count} hashes no longer expire: Redis 7.0 cannot do that.")


def _fetch(arguments: argparse.Namespace, directories: "StateDirectories") -> int:
    """Write the state of a node, or of a backup, to a new directory. Return its number."""
    from respraft.backup import archive, download
    from respraft.backup.restore import unpack
    from respraft.cli.progress import shown
    from respraft.net.client import parse_server

    if Path(arguments.server).is_file():
        with (
            _existing_file(Path(arguments.server)) as file,
            archive.opened(file) as backup,
            shown(f"Reading {arguments.server}", backup.manifest.size) as advance,
        ):
            return unpack(backup, directories, advance)
    server = parse_server(arguments.server, user=arguments.user, password_file=arguments.password_file)
    with (
        download.opened(server, bytes_per_second=SPEED_MIB * MIB) as snapshot,
        shown(f"Reading {server.address}", snapshot.manifest.size) as advance,
    ):
        return snapshot.save(directories, advance)


def _import(arguments: argparse.Namespace) -> None:
    from respraft.cli.progress import shown
    from respraft.migration.import_rdb import load
    from respraft.migration.target import Target
    from respraft.net.client import Connection, parse_server
    from respraft.rdb.file_reader import RdbReader

    server = parse_server(arguments.server, user=arguments.user, password_file=arguments.password_file)
    if "://" in arguments.source:
        _follow(arguments, parse_server(arguments.source), server)
        return
    path = Path(arguments.source)
    with _existing_file(path) as file, Connection(server) as connection:
        reader, target = RdbReader(file), Target(connection)
        size = None if path == STANDARD_STREAM else path.stat().st_size
        with shown(f"Importing {path}", size) as advance:
            loaded = load(reader, target, advance)
    _show(loaded, target)


def _follow(arguments: argparse.Namespace, source: "Server", server: "Server") -> None:
    """Follow a running Redis server until Ctrl-C."""
    import signal
    import tempfile
    from threading import Event

    from respraft.cli.progress import shown, status
    from respraft.migration.follow import Follower
    from respraft.migration.import_rdb import load
    from respraft.migration.psync import Replica
    from respraft.migration.target import Target
    from respraft.net.client import Connection, ServerFailed
    from respraft.rdb.file_reader import RdbReader

    stop, stopped_s = Event(), 0.0

    def end(_number: int, _frame: object) -> None:
        nonlocal stopped_s
        stopped_s = time.monotonic()
        stop.set()

    with (
        tempfile.TemporaryDirectory(prefix="respraft-import-", dir=arguments.scratch) as scratch,
        Connection(server) as connection,
        contextlib.closing(Replica(source, Path(scratch))) as replica,
    ):
        target = Target(connection)
        with shown(f"Importing {source.address}", None) as advance:
            loaded = load(RdbReader(replica.file), target, advance)
        signal.signal(signal.SIGINT, end)
        with contextlib.closing(Follower(source, replica, target)) as follower, status("Following") as show:
            up_to_date = f"Up to date with {source.address}, and following it. Ctrl-C ends this."
            told = False

            def is_done(behind: int, behind_s: float) -> bool:
                nonlocal told
                if not behind_s and not told:
                    told = True
                    print(up_to_date, flush=True)
                show(f"{follower.commands} commands copied; {behind_s:.1f} s and {behind} bytes behind")
                if not behind:
                    return stop.is_set() or arguments.until_equal
                return stop.is_set() and time.monotonic() > stopped_s + CATCH_UP_S

            behind = follower.follow(is_done)
    _show(loaded, target)
    print(f"Copied {follower.commands} commands after that.")
    if behind:
        raise ServerFailed(f"the copy is {behind} bytes of commands behind {source.address}")
    print("The copy is up to date.")


def _show(loaded: "Loaded", target: "Target") -> None:
    print(f"Imported {loaded.keys} keys.")
    for reason, count in loaded.skipped.items():
        print(f"Skipped {count} keys: {reason}.")
    for name, count in target.refused.items():
        print(f"Refused {count} times: {name}.")
    for example in target.examples:
        print(f"  {example}")


@contextlib.contextmanager
def _new_file(path: Path) -> Iterator[BinaryIO]:
    """Write a new file, which has its name when it is complete."""
    from respraft.storage.directory import new_file

    if path == STANDARD_STREAM:
        if sys.stdout.isatty():
            raise ConfigError("standard output is a terminal. Name a file, or redirect the output")
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()
        return
    if path.exists():
        raise ConfigError(f"{path} exists already. Choose another name, or delete it. Nothing was changed")
    with new_file(path) as file:
        yield file


@contextlib.contextmanager
def _existing_file(path: Path) -> Iterator[BinaryIO]:
    if path == STANDARD_STREAM:
        yield sys.stdin.buffer
        return
    try:
        file = path.open("rb")
    except OSError as error:
        raise ConfigError(f"{path} cannot be read: {error.strerror}") from error
    with file:
        yield file
