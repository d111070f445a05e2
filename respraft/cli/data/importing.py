"""Runs `respraft import`: shows its progress, and says what was copied and what was left out."""

import argparse
import contextlib
import re
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

from msgspec import structs

from respraft.backup.archive import CHUNK_BYTES
from respraft.backup.paths import BackupPath, backup_path
from respraft.cli.connect import is_sharded, reach_for_all_databases, servers_of, sources_of
from respraft.cli.connection_options import names_server
from respraft.cli.consent import confirm
from respraft.cli.data.interrupts import interrupt_at_call
from respraft.cli.data.paused_moves import paused_moves
from respraft.cli.data.verify import Export, Snapshots, verify
from respraft.cli.output import Failed, interruptible, plural, say, warn
from respraft.cli.progress import shown, status
from respraft.cli.shard.groups import BlockingTool, finish
from respraft.config.buckets import is_in_bucket
from respraft.config.secrets import read_secret
from respraft.config.values import ConfigError
from respraft.exit_codes import EXIT_FAILED, EXIT_INCOMPLETE, EXIT_OK, EXIT_WRONG
from respraft.migration.exported import Exported
from respraft.migration.follow import Feed, Follower
from respraft.migration.import_files import (
    Checked,
    check,
    delete_named_keys,
    find_files,
    has_commands,
    import_files,
    may_replace_keys,
    size_of,
)
from respraft.migration.importer import COMMANDS, KEYS, Importer
from respraft.migration.late_writes import LateWrites
from respraft.migration.psync import Replica
from respraft.migration.reprieve import NoReprieve, Reprieve
from respraft.migration.router import Router
from respraft.migration.settings import Settings, evictions, lacks_standalone
from respraft.migration.shards import ShardImporter
from respraft.migration.source import ALL_SLOTS, Shard, Source, identity_of, open_source
from respraft.migration.target import SILENCE_S, Target
from respraft.net.client import Connection, Server, ServerFailed, ServerRefused
from respraft.presence import exists
from respraft.rdb.file_reader import READ_BYTES, RdbReader
from respraft.rdb.primitives import BadValue
from respraft.sharding.owners import newest_ranges
from respraft.sharding.tool import all_groups
from respraft.storage.interface import StorageFailed

CATCH_UP_S: Final = 10.0
"""How long an import goes on after Ctrl-C, until the copy is up to date."""

_FLUSH_FIRST: Final = "only FLUSHALL on the cluster before an import gives an exact copy"
_STANDALONE: Final = (
    "Note: JuiceFS, Nchan and other applications that detect a Redis Cluster or replicas need "
    "client.standalone = true on each node, or `respraft proxy`, if they come from a plain Redis."
)


def run_import(arguments: argparse.Namespace, export_of: Callable[[list[Server], BinaryIO], Exported]) -> int:
    """Import, verify or do both. Return the exit code. An exception means that nothing was changed."""
    seeds, servers = _both_ends(arguments)
    export = partial(export_of, servers)
    signal.signal(signal.SIGINT, interrupt_at_call)  # A shell ignores it for background jobs.
    signal.signal(signal.SIGTERM, interrupt_at_call)
    with contextlib.ExitStack() as stack:
        source = stack.enter_context(contextlib.closing(_source_at(seeds, arguments))) if seeds else None
        scratch = tempfile.TemporaryDirectory(prefix="respraft-import-", dir=arguments.scratch)
        run = _Import(arguments, servers, Path(stack.enter_context(scratch)), stack)
        try:
            with interruptible():
                run.check_permissions()
                if _imports(arguments):
                    return run.import_and_verify(source, export)
                if source is None:
                    return run.verify(run.checked_files(), export)
                with _naming(source.name):
                    return run.verify(run.snapshots_of(source), export, rechecks=True)
        except (
            KeyboardInterrupt,
            Failed,
            ServerFailed,
            StorageFailed,
            BadValue,
            ConfigError,
            OSError,
        ) as error:
            if any(part.is_touched for part in run.target.parts):
                run.show_failure(error)
                return EXIT_FAILED
            if not isinstance(error, BadValue):
                raise
            warn(f"{error}. Nothing was changed")
            return EXIT_WRONG


def _imports(arguments: argparse.Namespace) -> bool:
    return bool(not arguments.verify or arguments.until_equal or arguments.verify_after)


def _both_ends(arguments: argparse.Namespace) -> tuple[list[Server], list[Server]]:
    """Return the addresses of the source, none for files, and of the cluster. The first one answers."""
    servers = servers_of(arguments, has_files=True)
    text: str = arguments.source
    if text == "-" and sys.stdin is None:
        raise ConfigError("standard input is closed. Name a file")
    may_be_address = ("@" in text and ":" in text) or re.fullmatch(r"[^/]+:\d+", text)
    is_server = "://" in text or (may_be_address and not exists(Path(text))) or Path(text).is_socket()
    sources = sources_of(arguments) if is_server and not is_in_bucket(text) else []
    if arguments.copy_settings and not (sources and _imports(arguments)):
        raise ConfigError("--copy-settings needs the import of a running server. Leave it out")
    if not sources and (arguments.master_name is not None or arguments.sentinel_password_file):
        raise ConfigError(
            "--master-name and --sentinel-password-file need a Sentinel's address as the source"
        )
    if {each.address for each in sources} & {each.address for each in servers}:
        raise ConfigError("the source and the cluster have the same address. Name a node after the source")
    server = reach_for_all_databases(servers)
    if not names_server(arguments):  # Redis has the same default address, and its keys would be replaced.
        with Connection(server) as connection:
            connection.raft_status()
    return sources, [server, *servers]


def _downloaded(place: BackupPath, directory: Path) -> Path:
    """Return a copy of an object, or of the directory of an AOF."""
    is_aof = place.is_dir()
    names = list(place.files()) if is_aof else [place.name]
    if is_aof != any(name.endswith(".manifest") for name in names):
        raise ConfigError(f"{place} is neither an RDB file nor the directory of an AOF. Name one of these")
    directory.mkdir(exist_ok=True)
    with shown(f"Reading {place}", None) as advance:
        for name in names:
            with (place / name if is_aof else place).open() as file, (directory / name).open("wb") as copy:
                while part := file.read(CHUNK_BYTES):
                    advance(copy.write(part))
    return directory if is_aof else directory / place.name


def _source_at(seeds: list[Server], arguments: argparse.Namespace) -> Source:
    """Return the source behind the first address that answers. A Sentinel may have a login of its own."""
    login = seeds[0]
    if arguments.sentinel_password_file is not None:
        password = read_secret("--sentinel-password-file", arguments.sentinel_password_file)
        seeds = [structs.replace(each, user="", password=password) for each in seeds]
    try:
        seed = reach_for_all_databases(seeds)
    except ServerRefused as error:
        seed = _open_sentinel(seeds, error)
    return open_source(seed, login, arguments.master_name)


def _open_sentinel(seeds: list[Server], refusal: ServerRefused) -> Server:
    """Return a Sentinel that needs no login, and so does not know the master's user. Or raise `refusal`."""
    for seed in seeds:
        without_login = structs.replace(seed, user="", password="")
        with contextlib.suppress(ServerFailed):
            if seed.user and identity_of(without_login)[0] == "sentinel":
                return without_login
    raise refusal


class _Import:
    """One run of the command."""

    def __init__(
        self,
        arguments: argparse.Namespace,
        servers: Sequence[Server],
        scratch: Path,
        stack: contextlib.ExitStack,
    ) -> None:
        """Connect to the cluster. `stack` gets what must be closed."""
        self._arguments = arguments
        self._server = server = servers[0]
        self._scratch = scratch
        self._stack = stack
        self._nodes: list[Server] = []  # That of each of `target.parts`.
        self.target: Final = self._router(servers) if is_sharded(server) else self._target_at(server)
        self._importer = Importer(self.target, scratch)
        self._verifies: bool = arguments.verify or arguments.verify_after
        self._reprieves: list[Reprieve] = []
        self._late_writes: LateWrites | None = None
        self._has_ended = False

    def _target_at(self, server: Server, beside: Target | None = None) -> Target:
        connection = self._stack.enter_context(Connection(server))
        target = Target(connection, beside)
        connection.allow_silence(SILENCE_S)
        self._nodes.append(server)
        return target

    def _router(self, servers: Sequence[Server]) -> Router:
        if _imports(self._arguments):
            groups = self._stack.enter_context(paused_moves(servers)).groups
        else:
            tool = BlockingTool(servers)
            groups = finish(all_groups(tool, tool.first_group()))
        targets: dict[int, Target] = {}
        for number, group in groups.items():
            targets[number] = self._target_at(group.server, beside=next(iter(targets.values()), None))
        return Router(targets, newest_ranges([group.map for group in groups.values()]))

    def _refuse_other_databases(self, name: str, databases: Collection[int]) -> None:
        if others := [str(number) for number in sorted(databases) if number]:
            raise ConfigError(
                f"{name} has keys in database {', '.join(others)}, and a sharded cluster has only database "
                "0. Move or delete them in the source, or import into a cluster that is not sharded. Nothing "
                "was changed"
            )

    def check_permissions(self) -> None:
        """Refuse what would fail only after the source has made its snapshot."""
        # Without DEL, the parts of a large value would be added to the old one. This one deletes nothing.
        if _imports(self._arguments) and "unknown command" in str(self.target.ask([b"DEL"])):
            raise ServerRefused(
                f"{self._server.address} has turned DEL off, which an import needs. Remove its "
                "rename-command line meanwhile. Nothing was changed"
            )
        if self._verifies and str(reply := self.target.ask([b"RAFT.BACKUP", b"END"])).startswith("NOPERM"):
            raise ServerRefused(f"{self._server.address}: {reply}. To verify, the user needs +raft.backup")

    def import_and_verify(self, source: Source | None, export: Export) -> int:
        """Import a running server, or else the files. Verify if the arguments say so."""
        is_cluster = source is not None and len(source.shards) > 1
        advises = not is_cluster and lacks_standalone(self.target)
        imported = self._import_files() if source is None else self._follow(source)
        for reprieve in self._reprieves:
            reprieve.end()
        self._has_ended, self.target.omissions.tell = True, None
        if advises:
            say(_STANDALONE)
        code = self._show_result(follows=source is not None)
        return max(code, self.verify(imported, export)) if self._verifies else code

    def verify(self, source: list[Checked] | Snapshots, export: Export, *, rechecks: bool = False) -> int:
        allows = self._arguments.allow_incomplete
        return verify(
            source, export, self._scratch, allows_incomplete=allows, nodes=self._nodes if rechecks else ()
        )

    def checked_files(self) -> list[Checked]:
        """Return the files of the source, after reading them once."""
        name: str = self._arguments.source
        source = Path(name)
        if is_in_bucket(name):  # It is read more than once, like a pipe.
            source = _downloaded(backup_path(name), self._scratch / "input")
        elif name == "-" or source.is_fifo():
            with contextlib.ExitStack() as stack, (self._scratch / "input").open("wb") as copy:
                shutil.copyfileobj(
                    sys.stdin.buffer if name == "-" else stack.enter_context(source.open("rb")), copy
                )
            source = self._scratch / "input"
        with _naming(name):
            paths = find_files(source)
        files: list[Checked] = []
        with shown(f"Checking {name}", sum(map(size_of, paths)), transient=True) as advance:
            for path in paths:
                with _naming(name if path == source else str(path)):
                    files.append(check(path, advance))
        return files

    def snapshots_of(self, source: Source, *, follows: bool = False) -> Snapshots:
        """Begin to receive the data of all masters; with `follows` also the commands after it."""
        replicas = [self._replica_of(shard, follows=follows) for shard in source.shards]
        for replica in replicas:
            replica.wait()
        source.refresh()
        return Snapshots(source, replicas)

    def _replica_of(self, shard: Shard, *, follows: bool = False) -> Replica:
        replica = Replica(shard, Path(tempfile.mkdtemp(dir=self._scratch)), follows=follows)
        return self._stack.enter_context(contextlib.closing(replica))

    def show_failure(self, error: BaseException) -> None:
        reason = "stopped" if isinstance(error, KeyboardInterrupt) else str(error)
        if self._has_ended:
            warn(f"{reason}. The import has ended, but is not verified")
            return
        done = self.target.done
        for line in self.target.omissions.lines():
            print(line)
        warn(
            f"{reason}. The copy is incomplete: at least {plural(done[KEYS], 'key')} and "
            f"{plural(done[COMMANDS], 'command')} were copied, and stay in the cluster. "
            f"Run the import again, with --yes. If the source deletes keys meanwhile, {_FLUSH_FIRST}"
        )

    def _begin(self, *, with_commands: bool) -> None:
        """Prepare the import. Commands of the source may renew keys whose TTL has ended."""
        self._importer.keeps_expired = with_commands
        try:
            for node, part in zip(self._nodes, self.target.parts, strict=True):
                self._reprieves.append(self._stack.enter_context(contextlib.closing(Reprieve(node, part))))
        except NoReprieve as reason:
            if with_commands:
                self._late_writes = LateWrites()
                for part in self.target.parts:
                    part.late_writes = self._late_writes
                warn(
                    f"{reason}. Until then, the cluster expires keys during an import. Those that "
                    "may be lost by that will be listed. Nor does it know of this import, so REPLICAOF "
                    "NO ONE answers OK without ending it"
                )

    def _progress(self, advance: Callable[[int], object], size: int) -> None:
        """Stop once the cluster takes the import for ended. It would still accept keys without a TTL."""
        for reprieve in self._reprieves:
            reprieve.check()
        advance(size)

    def _import_files(self) -> list[Checked]:
        files, name = self.checked_files(), self._arguments.source
        if any(file.is_shard for file in files):
            warn(f"{name} has the keys of one shard of a cluster. Import the file of each other shard too")
        if isinstance(self.target, Router):
            self._refuse_other_databases(name, {number for file in files for number in file.databases})
        with _naming(name):
            self._confirm_replacing(name, files)
            self._begin(with_commands=has_commands(files))
            self._warn_of_present_keys()
            if has_commands(files):
                delete_named_keys(files, self.target)
            with shown(f"Importing {name}", sum(file.size for file in files)) as advance:
                import_files(files, self._importer, partial(self._progress, advance))
        return files

    def _follow(self, source: Source) -> list[Checked] | Snapshots:
        """Follow a running source. If the copy is to be verified, return snapshots that it must equal."""
        for shard in source.shards:  # Following needs this permission.
            source.replication(shard.server)
        if isinstance(self.target, Router):
            self._refuse_other_databases(source.name, source.databases())
        settings = Settings(source, must_read=self._arguments.copy_settings)
        for warning in evictions(source):
            warn(warning)
        self._confirm_replacing(source.name)
        self._begin(with_commands=True)
        with _naming(source.name):
            replicas = self.snapshots_of(source, follows=True).replicas
            self._take_over(settings)
            self._warn_of_present_keys()
            feeds = [self._load(replica) for replica in replicas]
            for line in self.target.omissions.lines():
                say(line)
            self.target.omissions.tell = say
            follower = Follower(source, feeds)
            if behind := self._follow_to_the_end(source, follower):
                lag = f"the copy is {plural(behind, 'byte')} of commands behind {source.name}"
                raise follower.absence or ServerFailed(lag)
            for feed in feeds:
                if feed.is_cut_off:
                    warn(
                        f"{feed.replica.shard.server.address} is a replica that has no link to its master. "
                        "The copy lacks what the master has written since the link broke"
                    )
            snapshots = self._follow_to_snapshots(source, feeds) if self._verifies else None
            for replica in replicas:
                replica.close()
            return snapshots or []

    def _take_over(self, settings: Settings) -> None:
        """Copy the settings if the arguments say so, and name those that the cluster lacks."""
        copies: bool = self._arguments.copy_settings
        for copied in settings.copy(self.target, self._server.user) if copies else ():
            say(f"Copied {copied}.")
        for warning in settings.left(self.target, has_copied=copies):
            warn(warning)

    def _load(self, replica: Replica) -> Feed:
        """Import the snapshot of one master."""
        shard, importer = replica.shard, self._importer
        if shard.slots != ALL_SLOTS:
            importer = ShardImporter(shard, self.target, self._scratch)
        with shown(f"Importing {shard.server.address}", None) as advance:
            importer.load(RdbReader(replica.file), partial(self._progress, advance))
        return Feed(replica, importer)

    def _follow_to_snapshots(self, source: Source, feeds: list[Feed]) -> Snapshots:
        replicas = self.snapshots_of(source).replicas
        for at, feed in enumerate(feeds):
            while (offset := replicas[at].offset + feed.replica.surplus) < feed.offset:
                # The source has shared an older snapshot that it is making for another replica.
                while replicas[at].file.read(READ_BYTES):
                    pass
                replicas[at] = self._replica_of(feed.replica.shard)
                replicas[at].wait()
            feed.follow_to(offset)
        source.refresh()
        return Snapshots(source, replicas)

    def _confirm_replacing(self, name: str, files: list[Checked] | None = None) -> None:
        """Ask unless the cluster keeps all its keys. A running source may write any key, or flush."""
        if self._arguments.yes or all(part.is_empty() for part in self.target.parts):
            return
        if files is None or may_replace_keys(files, self.target):
            confirm(self._arguments, f"the cluster has keys that the import of {name} may replace or delete")

    def _warn_of_present_keys(self) -> None:
        if count := self.target.count_keys():
            warn(
                f"the cluster already has {plural(count, 'key')}. Keys that the source lacks will stay, "
                f"and its commands may add to them. If they are of an earlier import, {_FLUSH_FIRST}"
            )

    def _follow_to_the_end(self, source: Source, follower: Follower) -> int:
        """Follow until Ctrl-C, or until the copy is equal. Return how many bytes it is behind."""
        stopped_s: float | None = None
        told = was_stopped = False
        target = self.target

        def end(_number: int, _frame: object) -> None:
            nonlocal stopped_s
            stopped_s = time.monotonic()
            signal.signal(signal.SIGINT, interrupt_at_call)  # The next one does not wait.

        def is_done(behind: int, behind_s: float) -> bool:
            nonlocal told, was_stopped
            for reprieve in self._reprieves:
                reprieve.check()
            omitted = target.omissions.counts.total() + len(self._in_doubt())
            if not behind_s and follower.absence is None and not told:
                told = True
                for reprieve in self._reprieves:
                    reprieve.confirm()
                state = "Incomplete, but caught up" if omitted else "Up to date"
                print(f"{state} with {source.name}, and following it. Ctrl-C ends this.", flush=True)
            lag = f"{behind_s:.1f} s and {plural(behind, 'byte')} behind"
            left_out = f"; {omitted} LEFT OUT" if omitted else ""
            show(f"{plural(target.done[COMMANDS], 'command')} copied; {follower.absence or lag}{left_out}")
            # Only a lag that was measured after Ctrl-C covers the last writes.
            is_last, was_stopped = was_stopped, stopped_s is not None
            if not behind:
                return is_last or self._arguments.until_equal
            return stopped_s is not None and time.monotonic() > stopped_s + CATCH_UP_S

        signal.signal(signal.SIGINT, end)
        with status("Following") as show:
            behind = follower.follow(is_done)
        signal.signal(signal.SIGINT, interrupt_at_call)
        return behind

    def _in_doubt(self) -> Collection[tuple[int | None, bytes]]:
        return () if self._late_writes is None else self._late_writes.in_doubt

    def _show_result(self, *, follows: bool) -> int:
        done, omissions = self.target.done, self.target.omissions
        for database, key in self._in_doubt():
            omissions.add("key that has expired in the cluster before the source's last write", database, key)
        print(f"Imported {plural(done[KEYS], 'key')}.")
        if expired := self._importer.expired:
            print(f"Skipped {plural(expired, 'key')} that {'has' if expired == 1 else 'have'} expired.")
        if follows or done[COMMANDS]:
            print(f"Copied {plural(done[COMMANDS], 'command')} after that.")
        for line in omissions.remarks():
            print(line)
        if not omissions.counts:
            if follows:
                print("The copy is up to date.", flush=True)
            return EXIT_OK
        print(*omissions.lines(), sep="\n")
        if self._arguments.allow_incomplete:
            print("The copy lacks what is listed above, as --allow-incomplete permits.")
            return EXIT_OK
        warn("the copy lacks what is listed. --allow-incomplete accepts that")
        return EXIT_INCOMPLETE


@contextlib.contextmanager
def _naming(source: str) -> Iterator[None]:
    """Say where damage is."""
    try:
        yield
    except BadValue as error:
        raise BadValue(f"{source}: {error}") from error
