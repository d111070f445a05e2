"""Runs `respraft import`: shows its progress, and says what was copied and what was left out."""

import argparse
import contextlib
import shutil
import signal
import ssl
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from msgspec import structs

from respraft.cli.progress import shown, status
from respraft.config.secrets import read_secret
from respraft.config.values import ConfigError
from respraft.exit_codes import EXIT_FAILED, EXIT_INCOMPLETE, EXIT_OK, EXIT_WRONG
from respraft.migration.follow import Follower
from respraft.migration.import_files import Checked, check, find_files, import_files, size_of
from respraft.migration.importer import COMMANDS, KEYS, Importer
from respraft.migration.psync import Replica
from respraft.migration.target import SILENCE_S, Target
from respraft.net.client import Connection, Server, ServerFailed, parse_server, parse_url
from respraft.rdb.file_reader import RdbReader
from respraft.rdb.primitives import BadValue

CATCH_UP_S: Final = 10.0
"""How long an import goes on after Ctrl-C, until the copy is up to date."""


def run_import(arguments: argparse.Namespace) -> int:
    """Import, and return the exit code. The exceptions that it raises come before any change."""
    server = parse_server(arguments.server, user=arguments.user, password_file=arguments.password_file)
    source = _source(arguments)
    signal.signal(signal.SIGINT, signal.default_int_handler)  # A shell ignores it for background jobs.
    with (
        tempfile.TemporaryDirectory(prefix="respraft-import-", dir=arguments.scratch) as scratch,
        Connection(server) as connection,
    ):
        importer = Importer(Target(connection), Path(scratch))
        connection.allow_silence(SILENCE_S)
        try:
            if source is None:
                _import_files(arguments.source, importer, Path(scratch))
            else:
                _follow(arguments, source, importer, Path(scratch))
        except (KeyboardInterrupt, ServerFailed, BadValue, ConfigError, OSError) as error:
            if importer.target.is_touched:
                _show_failure(error, importer)
                return EXIT_FAILED
            if not isinstance(error, BadValue):
                raise
            print(f"respraft: {error}. Nothing was changed", file=sys.stderr)
            return EXIT_WRONG
    return _show_result(importer, follows=source is not None, allows=arguments.allow_incomplete)


def _source(arguments: argparse.Namespace) -> Server | None:
    """Return the server to follow, or None for files. It never gets the password of the cluster."""
    text: str = arguments.source
    if "://" not in text and ("@" not in text or ":" not in text or Path(text).exists()):
        return None
    source = structs.replace(
        parse_url(text), password_hint="name its file with --source-password-file, or put it into the address"
    )
    if arguments.source_password_file is not None:
        password = read_secret("--source-password-file", arguments.source_password_file)
        source = structs.replace(source, password=password)
    if not (arguments.source_ca or arguments.source_cert or arguments.source_key):
        return source
    if not source.tls or (arguments.source_key and not arguments.source_cert):
        raise ConfigError("certificates for the source need rediss://, and --source-key needs --source-cert")
    try:
        context = ssl.create_default_context(cafile=arguments.source_ca)
        if arguments.source_cert:
            context.load_cert_chain(arguments.source_cert, arguments.source_key)
    except OSError as error:
        raise ConfigError(f"--source-ca, --source-cert or --source-key cannot be loaded: {error}") from error
    return structs.replace(source, tls_context=context)


def _import_files(name: str, importer: Importer, scratch: Path) -> None:
    source = Path(name)
    if name == "-" or source.is_fifo():  # It is read more than once.
        with contextlib.ExitStack() as stack, (scratch / "input").open("wb") as copy:
            shutil.copyfileobj(
                sys.stdin.buffer if name == "-" else stack.enter_context(source.open("rb")), copy
            )
        source = scratch / "input"
    with _naming(name):
        paths = find_files(source)
    size = sum(map(size_of, paths))
    files: list[Checked] = []
    with shown(f"Checking {name}", size, transient=True) as advance:
        for path in paths:
            with _naming(name if path == source else str(path)):
                files.append(check(path, advance))
    with shown(f"Importing {name}", size) as advance, _naming(name):
        import_files(files, importer, advance)


def _follow(arguments: argparse.Namespace, source: Server, importer: Importer, scratch: Path) -> None:
    """Follow a running Redis server until Ctrl-C."""
    stopped_s: float | None = None
    told = was_stopped = False
    target = importer.target

    def end(_number: int, _frame: object) -> None:
        nonlocal stopped_s
        stopped_s = time.monotonic()
        signal.signal(signal.SIGINT, signal.default_int_handler)  # The next one does not wait.

    def is_done(behind: int, behind_s: float) -> bool:
        nonlocal told, was_stopped
        omitted = target.omissions.counts.total()
        if not behind_s and not told:
            told = True
            for line in target.omissions.lines():
                print(line)
            state = "Incomplete, but caught up" if omitted else "Up to date"
            print(f"{state} with {source.address}, and following it. Ctrl-C ends this.", flush=True)
        lag = f"{behind_s:.1f} s and {behind} bytes behind"
        show(f"{target.done[COMMANDS]} commands copied; {lag}" + (f"; {omitted} LEFT OUT" if omitted else ""))
        # Only a lag that was measured after Ctrl-C covers the last writes.
        is_last, was_stopped = was_stopped, stopped_s is not None
        if not behind:
            return is_last or arguments.until_equal
        return stopped_s is not None and time.monotonic() > stopped_s + CATCH_UP_S

    with contextlib.closing(Replica(source, scratch)) as replica, _naming(source.address):
        with shown(f"Importing {source.address}", None) as advance:
            importer.load(RdbReader(replica.file), advance)
        signal.signal(signal.SIGINT, end)
        with contextlib.closing(Follower(source, replica, importer)) as follower, status("Following") as show:
            behind = follower.follow(is_done)
    if behind:
        raise ServerFailed(f"the copy is {behind} bytes of commands behind {source.address}")


def _show_result(importer: Importer, *, follows: bool, allows: bool) -> int:
    done, omissions = importer.target.done, importer.target.omissions
    print(f"Imported {done[KEYS]} keys.")
    if importer.expired:
        print(f"Skipped {importer.expired} keys that have expired.")
    if follows or done[COMMANDS]:
        print(f"Copied {done[COMMANDS]} commands after that.")
    if not omissions.counts:
        if follows:
            print("The copy is up to date.")
        return EXIT_OK
    print(*omissions.lines(), sep="\n")
    if allows:
        print("The copy lacks what is listed above, as --allow-incomplete permits.")
        return EXIT_OK
    print("respraft: the copy lacks what is listed. --allow-incomplete accepts that", file=sys.stderr)
    return EXIT_INCOMPLETE


def _show_failure(error: BaseException, importer: Importer) -> None:
    done = importer.target.done
    for line in importer.target.omissions.lines():
        print(line)
    reason = "stopped" if isinstance(error, KeyboardInterrupt) else str(error)
    held = "" if importer.held is None else ", where they do not expire"
    print(
        f"respraft: {reason}. The copy is incomplete: at least {done[KEYS]} keys and {done[COMMANDS]} "
        f"commands were copied, and stay in the cluster{held}. Run the import again",
        file=sys.stderr,
    )


@contextlib.contextmanager
def _naming(source: str) -> Iterator[None]:
    """Say where damage is."""
    try:
        yield
    except BadValue as error:
        raise BadValue(f"{source}: {error}") from error
