"""Opens what `restore`, `verify`, `export`, `find` and `backups` read."""

import argparse
import locale
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, nullcontext
from enum import Enum, auto
from pathlib import Path
from typing import BinaryIO

from respraft.backup.archive import Backup, opened
from respraft.backup.group_set import SavedGroup, is_set, naming
from respraft.backup.paths import BackupPath
from respraft.backup.planner import Target
from respraft.backup.point_in_time import PointInTime, Replayed, loader
from respraft.backup.reader import Reader
from respraft.cli import progress
from respraft.cli.data.times import Moment, parse_time
from respraft.cli.output import warn
from respraft.cli.parser import STANDARD_STREAM
from respraft.config import Config, ConfigError
from respraft.config.loader import load
from respraft.config.memory import fitted, host_bytes
from respraft.daemon.known_answers import check_packages
from respraft.storage.pacing import hurry_until


class Source(Enum):
    FILE = auto()
    GROUPS = auto()
    """What `respraft backup` writes for a sharded cluster."""
    SCHEDULED = auto()
    """The `backup.directory` of nodes."""


class Terminal:
    """Implements `Reporter`."""

    shown = staticmethod(progress.shown)
    counted = staticmethod(progress.counted)
    warn = staticmethod(warn)


def names_point(arguments: argparse.Namespace) -> bool:
    """Tell whether an option is given that only scheduled backups have."""
    return arguments.history or any(
        vars(arguments).get(each) is not None for each in ("until", "before", "since")
    )


def source_of(place: BackupPath, arguments: argparse.Namespace) -> Source:
    if names_point(arguments):
        return Source.SCHEDULED
    if str(place) == STANDARD_STREAM or not place.is_dir():
        return Source.FILE
    return Source.GROUPS if is_set(place) else Source.SCHEDULED


@contextmanager
def backup_in(
    place: BackupPath, activity: str, part: SavedGroup | None = None
) -> Iterator[tuple[Backup, Callable[[int], object]]]:
    """Open a file, or that of one group in a directory. Also yield what advances its progress bar."""
    with (
        naming(part) if part else nullcontext(),
        _existing_file(place / part.file if part else place) as file,
        opened(file) as backup,
        progress.shown(activity, backup.manifest.size) as advance,
    ):
        yield backup, advance


@contextmanager
def _existing_file(path: BackupPath) -> Iterator[BinaryIO]:
    if str(path) == STANDARD_STREAM:
        if sys.stdin is None:
            raise ConfigError("standard input is closed. Name a file")
        yield sys.stdin.buffer
        return
    try:
        file = path.open()
    except OSError as error:
        raise ConfigError(f"{path} cannot be read: {error.strerror}") from error
    with file:
        yield file


def reader_of(place: BackupPath) -> Reader:
    if not place.is_dir():
        raise ConfigError(f"{place} is no directory. Name the backup.directory of a node")
    return Reader(place)


def lenient_reader_of(place: BackupPath) -> Reader:
    """Return a reader that warns of a node's folder that it cannot list, and goes on with the others."""
    reader = reader_of(place)
    reader.skip_unlisted(lambda _history, _folder, error: warn(f"{error}. What only it has is left out"))
    return reader


def moment_of(arguments: argparse.Namespace, option: str, tell: Callable[[str], object]) -> Moment | None:
    """Return the time of an option, and tell how it is read."""
    if (text := getattr(arguments, option)) is None:
        return None
    moment = parse_time(f"--{option}", text)
    tell(f"--{option} is read as {moment.explanation}.")
    return moment


def target_of(arguments: argparse.Namespace, tell: Callable[[str], object]) -> Target:
    index, position = arguments.before or (None, 0)
    target = Target(None, index, position, arguments.history)
    moment = None if arguments.until == "latest" else moment_of(arguments, "until", tell)
    return target._replace(unix_ms=moment.unix_ms, zone=moment.zone) if moment else target


def planned(place: BackupPath, target: Target) -> PointInTime:
    reader = reader_of(place)
    for file, reason, _ in reader.catalog.unusable:
        warn(f"{file} cannot be used: {reason}")
    return PointInTime(reader, target, Terminal())


def replayed(
    point: PointInTime, scratch: Path, config: Config | None = None, *, unpacked: bool = False
) -> list[Replayed]:
    """Replay with the results that commands have on a node. But no client waits, so no flush rests."""
    check_packages()
    storage = fitted(config or load(None, {}, {}), host_bytes()).storage
    before, ended = locale.setlocale(locale.LC_ALL), Future[None]()
    locale.setlocale(locale.LC_ALL, "C")
    hurry_until(ended)
    try:
        return point.replay(loader(scratch, storage), unpacked=unpacked)
    finally:
        ended.set_result(None)
        locale.setlocale(locale.LC_ALL, before)
