"""Writes the data of a cluster, of a backup or of a point in time as an RDB file."""

import argparse
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import BinaryIO

from respraft.backup import download
from respraft.backup.group_set import read_set
from respraft.backup.paths import BackupPath, LocalPath
from respraft.backup.points import time_text
from respraft.backup.restore import open_state, open_to_scan, unpack
from respraft.cli.connect import is_sharded
from respraft.cli.data.paused_moves import paused_moves
from respraft.cli.data.sources import Source, backup_in, planned, replayed, source_of, target_of
from respraft.cli.output import plural, warn
from respraft.cli.parser import STANDARD_STREAM
from respraft.cli.progress import counted, shown
from respraft.config import ConfigError
from respraft.config.schema import StorageConfig
from respraft.engine.acl.users import Users
from respraft.keyspace.keyspace import Keyspace
from respraft.migration.export import export_groups
from respraft.migration.exported import Exported
from respraft.migration.known_files import KnownFiles
from respraft.migration.redis_directory import MANIFEST, RedisDirectory, aofs_in, redis_in
from respraft.migration.redis_files import INSTANCE_NOTE
from respraft.migration.write_counts import WriteCounts
from respraft.net.client import Server
from respraft.presence import is_dir
from respraft.rdb.versions import REDIS_8_8
from respraft.storage.state_directory import StateDirectories


def write_rdb(
    states: Callable[[Path], Iterator[Path]], file: BinaryIO, directory: Path | None, newest: int = REDIS_8_8
) -> Exported:
    """`states` writes the state of each group to a scratch directory, which is made in `directory`."""
    with ExitStack() as stack:
        scratch = stack.enter_context(tempfile.TemporaryDirectory(prefix="respraft-export-", dir=directory))
        stores = [stack.enter_context(closing(open_to_scan(path))) for path in list(states(Path(scratch)))]
        with counted("Exporting keys", None) as advance:
            exported = export_groups(stores, file, advance, newest)
        exported.users = Users(Keyspace(stores[0]).users).names()
    if exported.libraries_differ:
        warn(
            "the groups have different function libraries. Only those of the first group with slots are taken"
        )
    return exported


def live_states(
    servers: Sequence[Server],
    bytes_per_second: int,
    scratch: Path,
    *,
    one_group: bool = False,
    writes: WriteCounts | None = None,
) -> Iterator[Path]:
    """Yield the states of the first server's cluster. The others may be nodes of other groups."""

    def fetch(server: Server) -> Path:
        if writes is not None:
            writes.begin(server)
        directories = _new_directories(scratch)
        with (
            download.opened(server, bytes_per_second=bytes_per_second) as snapshot,
            shown(f"Reading {server.address}", snapshot.manifest.size) as advance,
        ):
            return directories.path(snapshot.save(directories, advance))

    if one_group or not is_sharded(servers[0]):
        yield fetch(servers[0])
        return
    with paused_moves(servers) as pause:
        yield from [fetch(group.server) for group in pause.groups.values()]
        pause.confirm()


def saved_states(
    place: BackupPath, arguments: argparse.Namespace, tell: Callable[[str], object], scratch: Path
) -> Iterator[Path]:
    """Yield the states that `restore` would give."""
    source = source_of(place, arguments)
    if source is Source.SCHEDULED:
        target = target_of(arguments, tell)
        states = replayed(planned(place, target), scratch, unpacked=True)
        as_of = time_text(min(state.unix_ms for state in states), target.zone)
        tell(f"Read the data of cluster {states[0].history.cluster_id!r} as of {as_of}.")
        yield from [state.path for state in states]
        return
    for part in read_set(place).parts if source is Source.GROUPS else [None]:
        directories = _new_directories(scratch)
        with backup_in(place, f"Reading {part.file if part else place}", part) as (backup, advance):
            path = directories.path(unpack(backup, directories, advance))
            if part is not None:
                with closing(open_state(path)) as store:
                    part.check(store)
        yield path


def _new_directories(scratch: Path) -> StateDirectories:
    return StateDirectories(Path(tempfile.mkdtemp(dir=scratch)))


def redis_directory(arguments: argparse.Namespace) -> RedisDirectory | None:
    """Return the directory that `export` is to fill. None: it is to write one file."""
    options = ("appendonly", "dbfilename", "appenddirname", "appendfilename")
    names = {each: value for each in options if (value := getattr(arguments, each)) is not None}
    path = _local(arguments.file)
    if path is None or not is_dir(path):
        if names:
            raise ConfigError(
                f"--{min(names)} needs the `dir` of Redis, but {arguments.file} is no directory"
            )
        return None
    try:
        directory = RedisDirectory(path, StorageConfig(**names))
    except ConfigError as error:
        raise ConfigError(str(error).replace("storage.", "--", 1)) from error
    if any(path.glob(f"*{MANIFEST}")) and any(path.glob("*.aof")):
        raise ConfigError(f"{path} is the directory of an AOF. Name its parent, the `dir` of Redis")
    if is_dir(directory.dump) or directory.dump in (directory.manifest.parent, directory.single_aof):
        raise ConfigError(f"{directory.dump} cannot be the dump. Correct --dbfilename")
    aofs = [] if arguments.appendonly == "no" else aofs_in(path)
    is_named = arguments.appenddirname and arguments.appendfilename
    if aofs and not is_named and not {directory.manifest, directory.single_aof} & set(aofs):
        raise ConfigError(
            f"Redis may load {aofs[0]}, and ignore the export. Give --appenddirname and --appendfilename as "
            "in its redis.conf. Nothing was changed"
        )
    dumps = sorted(path.glob("*.rdb"))
    if dumps and not aofs and not arguments.dbfilename and directory.dump not in dumps:
        raise ConfigError(
            f"Redis may load {dumps[0]}, and ignore the export. Give --dbfilename as in its redis.conf. "
            "Nothing was changed"
        )
    refuse_running_redis(directory)
    return directory


def refuse_running_redis(directory: RedisDirectory) -> None:
    if (pid := redis_in(path := directory.dump.parent)) is not None:
        raise ConfigError(
            f"a Redis (process {pid}) runs in {path}, and would overwrite the export. Stop it first. "
            "Nothing was changed"
        )


def report_gaps(exported: Exported, writes: WriteCounts) -> None:
    """Name the users and the writes that the cluster has, and Redis will not have."""
    if exported.users:
        names = b", ".join(exported.users).decode(errors="replace")
        warn(
            f"warning: an export has no ACL users, and the cluster has stored these: {names}. Redis will "
            "have the users and passwords of its redis.conf or aclfile. Update them from ACL LIST"
        )
    if later := writes.end():
        names = ", ".join(f"{count} {name}" for name, count in later.most_common())
        warn(
            f"warning: the cluster has run {plural(later.total(), 'write')} during the export ({names}). The "
            "file lacks those after its snapshot. For a final export, stop all clients that write, and "
            "repeat it. CLIENT PAUSE pauses only one node"
        )
    for failure in writes.failures:
        warn(f"warning: cannot tell whether writes came after the snapshot: {failure}")


def tell_node(arguments: argparse.Namespace, directory: RedisDirectory | None, newest: int) -> None:
    """Keep a node from taking an export in place of its dump for a file that was put back."""
    if (file := directory.dump if directory else _local(arguments.file)) is not None:
        node = INSTANCE_NOTE.read(file.parent)
        if node is not None and (directory or node.dump == file.name):
            KnownFiles(file.parent).note_export(file, newest)


def advise(
    arguments: argparse.Namespace, directory: RedisDirectory | None, tell: Callable[[str], object]
) -> None:
    """Say what could keep Redis from loading the export."""
    if directory is not None:
        for path in directory.set_aside:
            tell(f"Kept the old data as {path}.")
            if path.name.startswith(f"{directory.single_aof.name}."):
                warn(
                    "warning: that AOF is of Redis 6 or older, which would now start EMPTY. Use 7.0 or later"
                )
        if directory.has_other_owner:
            warn("warning: the new files belong to you. Give them to the user of Redis, with `chown`")
        if arguments.appendonly != "no":
            return
    remedy = "leave out --appendonly" if directory else "name its `dir` in place of the file"
    tell(f"A Redis with `appendonly yes` ignores this file, and then overwrites it. For that, {remedy}.")
    if (file := directory.dump if directory else _local(arguments.file)) is not None:
        if aofs := aofs_in(file.parent):
            warn(f"warning: with `appendonly yes`, Redis serves the OLD data of {aofs[0]}, and not {file}")
        if (pid := redis_in(file.parent)) is not None:
            warn(f"warning: a Redis (process {pid}) runs there, and may overwrite {file}, also when it stops")


def _local(place: BackupPath) -> Path | None:
    return place.path if isinstance(place, LocalPath) and str(place) != STANDARD_STREAM else None
