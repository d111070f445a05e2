"""The subcommands that save and move data: backup, restore, verify, export and import.

This module parses the arguments, shows the progress and the result, and turns errors into one line. The work
is in `backup/` and `migration/`, which it imports only when they are needed.

Exit codes are those of `main.py`. A wrong file, version, password or permission is 2, and nothing was
changed.
"""

import argparse
import contextlib
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final

from respraft.cli.inspection import add_server
from respraft.config.values import MIB, ConfigError
from respraft.exit_codes import EXIT_FAILED, EXIT_STORAGE_FAILED, EXIT_WRONG
from respraft.rdb.versions import REDIS_7_0, REDIS_7_4, REDIS_8_8, VALKEY_9

if TYPE_CHECKING:
    from respraft.migration.export import Exported
    from respraft.storage.state_directory import StateDirectories


SPEED_MIB: Final = 32
"""MiB per second at which a node sends its state, as to other nodes. The rest is for clients."""

EXPORT_VERSIONS: Final = {
    "redis": REDIS_8_8,
    "redis-7.4": REDIS_7_4,
    "redis-7.0": REDIS_7_0,
    "valkey": VALKEY_9,
}
"""The newest RDB version for each value of --for."""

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
        "The file has the oldest format that holds the data. The cluster serves clients meanwhile.",
    )
    add_server(export, ", or the file of a backup")
    export.add_argument("file", type=Path, metavar="FILE.rdb", help="a new file")
    export.add_argument(
        "--for",
        dest="loader",
        choices=EXPORT_VERSIONS,
        default="redis",
        metavar="SERVER",
        help=f"the server that is to load the file: {', '.join(EXPORT_VERSIONS)}. What it cannot hold is "
        "left out (default: %(default)s, which holds everything)",
    )
    _add_scratch(export)
    export.set_defaults(run=_export)
    _add_import(commands)


def _add_import(commands: "argparse._SubParsersAction[argparse.ArgumentParser]") -> None:
    load = commands.add_parser(
        "import",
        help="import an RDB file or an AOF, or replicate a running Redis server",
        description="Import an RDB file or an AOF of Redis up to 8.8 or Valkey up to 9.1. Or follow a "
        "running server, until you press Ctrl-C or until the copy is up to date. Keys with the same names "
        "are replaced, and other keys stay. So the command can be repeated. If anything is left out, it is "
        "listed, and the exit code is 3.",
    )
    load.add_argument(
        "source",
        metavar="SOURCE",
        help="a file, an AOF directory, or redis://[[user]:password@]host:port of a running server "
        "(rediss:// for TLS); - is standard input",
    )
    add_server(load)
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
    for option, text in (
        ("--source-password-file", "file that contains only the password of the source"),
        ("--source-ca", "certificate authorities to trust for the source (default: those of the system)"),
        ("--source-cert", "client certificate for the source"),
        ("--source-key", "its private key, unless the file of the certificate has it"),
    ):
        load.add_argument(option, type=Path, metavar="FILE", help=text)
    _add_scratch(load)
    load.set_defaults(run=_import)


def run(arguments: argparse.Namespace) -> int:
    """Run the command that was parsed, and return the exit code of the process."""
    from respraft.backup.archive import BadBackup
    from respraft.net.client import ServerFailed, ServerRefused
    from respraft.storage.interface import StartRefused, StorageFailed

    command: Callable[[argparse.Namespace], int | None] = arguments.run
    try:
        return command(arguments) or 0
    except BadBackup as error:
        return _failed(f"{arguments.file}: {error}", EXIT_WRONG)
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
    with _new_file(arguments.file) as file:
        exported = _write_rdb(arguments, file, EXPORT_VERSIONS[arguments.loader])
    print(f"Wrote {exported.keys} keys to {arguments.file}.")
    print(f"{exported.server} and later versions load it.")
    if exported.hashes_without_ttls:
        print(f"The fields of {exported.hashes_without_ttls} hashes no longer expire.")
    if exported.reduced_streams:
        print(f"{exported.reduced_streams} streams have lost what XADD IDMP, XCFGSET or XNACK has stored.")


def _write_rdb(arguments: argparse.Namespace, file: BinaryIO, newest: int = REDIS_8_8) -> "Exported":
    """Write the data of a node, or of a backup, as an RDB file."""
    import tempfile

    from respraft.backup.restore import open_state
    from respraft.cli.progress import counted
    from respraft.migration.export import export
    from respraft.storage.state_directory import StateDirectories

    with tempfile.TemporaryDirectory(prefix="respraft-export-", dir=arguments.scratch) as scratch:
        directories = StateDirectories(Path(scratch))
        state = open_state(directories.path(_fetch(arguments, directories)))
        with contextlib.closing(state), counted("Exporting keys", None) as advance:
            return export(state, file, advance, newest)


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


def _import(arguments: argparse.Namespace) -> int:
    from respraft.cli.data_import import run_import

    return run_import(arguments, lambda file: _write_rdb(arguments, file))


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
