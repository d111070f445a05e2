"""Runs `respraft import`: shows its progress, and says what was copied and what was left out."""

import argparse
import contextlib
import re
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Collection, Iterator
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

from respraft.cli.connect import reach_for_all_databases, servers_of, sources_of
from respraft.cli.connection_options import names_server
from respraft.cli.data_verify import Export, verify
from respraft.cli.output import warn
from respraft.cli.progress import shown, status
from respraft.config.values import ConfigError
from respraft.exit_codes import EXIT_FAILED, EXIT_INCOMPLETE, EXIT_OK, EXIT_WRONG
from respraft.migration.export import Exported
from respraft.migration.follow import Follower
from respraft.migration.hold import Hold, NoHold
from respraft.migration.import_files import (
    Checked,
    check,
    delete_named_keys,
    find_files,
    has_commands,
    import_files,
    size_of,
)
from respraft.migration.importer import COMMANDS, KEYS, Importer
from respraft.migration.late_writes import LateWrites
from respraft.migration.psync import Replica
from respraft.migration.target import SILENCE_S, Target
from respraft.net.client import Connection, Server, ServerFailed
from respraft.rdb.file_reader import READ_BYTES, RdbReader
from respraft.rdb.primitives import BadValue
from respraft.storage.interface import StorageFailed

CATCH_UP_S: Final = 10.0
"""How long an import goes on after Ctrl-C, until the copy is up to date."""

_FLUSH_FIRST: Final = "only FLUSHALL on the cluster before an import gives an exact copy"


def run_import(arguments: argparse.Namespace, export_of: Callable[[Server, BinaryIO], Exported]) -> int:
    """Import, verify or do both. Return the exit code. An exception means that nothing was changed."""
    source, server = _both_ends(arguments)
    export = partial(export_of, server)
    signal.signal(signal.SIGINT, signal.default_int_handler)  # A shell ignores it for background jobs.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with contextlib.ExitStack() as stack:
        scratch = tempfile.TemporaryDirectory(prefix="respraft-import-", dir=arguments.scratch)
        run = _Import(arguments, server, Path(stack.enter_context(scratch)), stack)
        try:
            if not arguments.verify or arguments.until_equal or arguments.verify_after:
                return run.import_and_verify(source, export)
            if source is None:
                return run.verify(run.checked_files(), export)
            with _naming(source.address):
                return run.verify(run.snapshot_of(source), export, (source, server))
        except (KeyboardInterrupt, ServerFailed, StorageFailed, BadValue, ConfigError, OSError) as error:
            if run.target.is_touched:
                run.show_failure(error)
                return EXIT_FAILED
            if not isinstance(error, BadValue):
                raise
            warn(f"{error}. Nothing was changed")
            return EXIT_WRONG


def _both_ends(arguments: argparse.Namespace) -> tuple[Server | None, Server]:
    """Return the server to follow, or None for files, and the node that gets the data."""
    servers = servers_of(arguments, has_files=True)
    text: str = arguments.source
    if text == "-" and sys.stdin is None:
        raise ConfigError("standard input is closed. Name a file")
    may_be_address = ("@" in text and ":" in text) or re.fullmatch(r"[^/]+:\d+", text)
    is_server = "://" in text or (may_be_address and not Path(text).exists()) or Path(text).is_socket()
    sources = sources_of(arguments) if is_server else []
    if {each.address for each in sources} & {each.address for each in servers}:
        raise ConfigError("the source and the cluster have the same address. Name a node after the source")
    server = reach_for_all_databases(servers)
    if not names_server(arguments):  # Redis has the same default address, and its keys would be replaced.
        with Connection(server) as connection:
            connection.raft_status()
    return reach_for_all_databases(sources) if sources else None, server


class _Import:
    """One run of the command."""

    def __init__(
        self, arguments: argparse.Namespace, server: Server, scratch: Path, stack: contextlib.ExitStack
    ) -> None:
        """Connect to the cluster. `stack` gets what must be closed."""
        connection = stack.enter_context(Connection(server))
        self.target: Final = Target(connection)
        connection.allow_silence(SILENCE_S)
        self._arguments = arguments
        self._server = server
        self._scratch = scratch
        self._stack = stack
        self._importer = Importer(self.target, scratch)
        self._verifies: bool = arguments.verify or arguments.verify_after
        self._hold: Hold | None = None
        self._has_ended = False

    def import_and_verify(self, source: Server | None, export: Export) -> int:
        """Import a running server, or else the files. Verify if the arguments say so."""
        imported = self._import_files() if source is None else self._follow(source)
        if self._hold is not None:
            self._hold.end()
        self._has_ended = True
        code = self._show_result(follows=source is not None)
        return max(code, self.verify(imported, export)) if self._verifies else code

    def verify(
        self, source: list[Checked] | Replica, export: Export, running: tuple[Server, Server] | None = None
    ) -> int:
        allows = self._arguments.allow_incomplete
        return verify(source, export, self._scratch, allows_incomplete=allows, running=running)

    def checked_files(self) -> list[Checked]:
        """Return the files of the source, after reading them once."""
        name: str = self._arguments.source
        source = Path(name)
        if name == "-" or source.is_fifo():  # It is read more than once.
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

    def snapshot_of(self, source: Server) -> Replica:
        """Begin to receive the data of a server, without the commands that follow it."""
        replica = Replica(source, Path(tempfile.mkdtemp(dir=self._scratch)), follows=False)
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
            f"{reason}. The copy is incomplete: at least {done[KEYS]} keys and {done[COMMANDS]} "
            "commands were copied, and stay in the cluster. Run the import again. If the source "
            f"deletes keys meanwhile, {_FLUSH_FIRST}"
        )

    def _begin(self, *, with_commands: bool) -> None:
        """Prepare the import. Commands of the source may renew keys whose TTL has ended."""
        self._importer.keeps_expired = with_commands
        try:
            self._hold = self._stack.enter_context(contextlib.closing(Hold(self._server, self.target)))
        except NoHold as reason:
            if with_commands:
                self.target.late_writes = LateWrites()
                warn(
                    f"{reason}. Until then, the cluster expires keys during an import. Those that "
                    "may be lost by that will be listed"
                )
        self._importer.compat = self.target.compat()

    def _import_files(self) -> list[Checked]:
        files, name = self.checked_files(), self._arguments.source
        with _naming(name):
            self._begin(with_commands=has_commands(files))
            if has_commands(files):
                delete_named_keys(files, self.target)
            with shown(f"Importing {name}", sum(file.size for file in files)) as advance:
                import_files(files, self._importer, advance)
        return files

    def _follow(self, source: Server) -> list[Checked] | Replica:
        """Follow a running server. If the copy is to be verified, return a snapshot that it must equal."""
        self._begin(with_commands=True)
        with contextlib.closing(Replica(source, self._scratch)) as replica, _naming(source.address):
            self._warn_of_present_keys()
            with shown(f"Importing {source.address}", None) as advance:
                self._importer.load(RdbReader(replica.file), advance)
            with contextlib.closing(Follower(source, replica, self._importer)) as follower:
                if behind := self._follow_to_the_end(source, follower):
                    raise ServerFailed(f"the copy is {behind} bytes of commands behind {source.address}")
                if follower.is_cut_off:
                    warn(
                        f"{source.address} is a replica that has no link to its master. The copy "
                        "lacks what the master has written since the link broke"
                    )
                if not self._verifies:
                    return []
                # The source may share an older snapshot that it is making for another replica.
                while (snapshot := self.snapshot_of(source)).offset < follower.offset:
                    while snapshot.file.read(READ_BYTES):
                        pass
                follower.follow_to(snapshot.offset)
                return snapshot

    def _warn_of_present_keys(self) -> None:
        if count := self.target.count_keys():
            warn(
                f"the cluster already has {count} keys. Those that the source lacks will stay, and "
                f"its commands may add to them. If they are of an earlier import, {_FLUSH_FIRST}"
            )

    def _follow_to_the_end(self, source: Server, follower: Follower) -> int:
        """Follow until Ctrl-C, or until the copy is equal. Return how many bytes it is behind."""
        stopped_s: float | None = None
        told = was_stopped = False
        target, hold = self.target, self._hold

        def end(_number: int, _frame: object) -> None:
            nonlocal stopped_s
            stopped_s = time.monotonic()
            signal.signal(signal.SIGINT, signal.default_int_handler)  # The next one does not wait.

        def is_done(behind: int, behind_s: float) -> bool:
            nonlocal told, was_stopped
            if hold is not None:
                hold.check()
            omitted = target.omissions.counts.total() + len(self._in_doubt())
            if not behind_s and not told:
                told = True
                if hold is not None:
                    hold.confirm()
                for line in target.omissions.lines():
                    print(line)
                state = "Incomplete, but caught up" if omitted else "Up to date"
                print(f"{state} with {source.address}, and following it. Ctrl-C ends this.", flush=True)
            lag = f"{behind_s:.1f} s and {behind} bytes behind" + (f"; {omitted} LEFT OUT" if omitted else "")
            show(f"{target.done[COMMANDS]} commands copied; {lag}")
            # Only a lag that was measured after Ctrl-C covers the last writes.
            is_last, was_stopped = was_stopped, stopped_s is not None
            if not behind:
                return is_last or self._arguments.until_equal
            return stopped_s is not None and time.monotonic() > stopped_s + CATCH_UP_S

        signal.signal(signal.SIGINT, end)
        with status("Following") as show:
            behind = follower.follow(is_done)
        signal.signal(signal.SIGINT, signal.default_int_handler)
        return behind

    def _in_doubt(self) -> Collection[tuple[int | None, bytes]]:
        return () if self.target.late_writes is None else self.target.late_writes.in_doubt

    def _show_result(self, *, follows: bool) -> int:
        done, omissions = self.target.done, self.target.omissions
        for database, key in self._in_doubt():
            omissions.add("key that has expired in the cluster before the source's last write", database, key)
        print(f"Imported {done[KEYS]} keys.")
        if self._importer.expired:
            print(f"Skipped {self._importer.expired} keys that have expired.")
        if follows or done[COMMANDS]:
            print(f"Copied {done[COMMANDS]} commands after that.")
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
