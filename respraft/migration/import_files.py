"""Imports an RDB file, an AOF, or a directory with a manifest. All is checked before anything changes."""

import re
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from itertools import batched
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from respraft.config.values import ConfigError
from respraft.migration.commands import Command, keys_named
from respraft.migration.importer import Importer, selected
from respraft.migration.router import Router
from respraft.migration.target import BATCH_COMMANDS, Target
from respraft.net.client import ServerFailed
from respraft.presence import is_dir
from respraft.rdb.aof import MANIFEST_BYTES_MAX, Truncated, files_of_manifest, read_commands
from respraft.rdb.file_reader import MAGIC, Entry, RdbReader
from respraft.rdb.primitives import BadValue

Advance = Callable[[int], object]

_EOF_MARK: Final = re.compile(rb"[0-9a-f]{40}")
"""Ends a diskless replication. `redis-cli --rdb -` cannot cut it off a pipe."""


class Checked(NamedTuple):
    """A file without damage: an RDB part, commands, or one after the other."""

    path: Path
    commands_at: int
    size: int
    databases: frozenset[int] = frozenset()
    """Those in which it has or names keys."""
    is_shard: bool = False
    kept_open: BinaryIO | None = None
    """The open file, if a running Redis may replace or delete `path`."""


def find_files(source: Path) -> list[Path]:
    """Return the files that a path means, in their order. Raises ConfigError and BadValue."""
    if is_dir(source):
        manifests = sorted(path for path in source.glob("*.manifest") if not path.name.startswith("temp-"))
        if len(manifests) != 1:
            raise ConfigError(
                f"{source} has {len(manifests)} manifests. Name a file, a manifest, or the AOF directory of "
                "Redis (appenddirname)"
            )
        return _listed(manifests[0])
    if source.suffix == ".manifest":
        return _listed(source)
    for manifest in source.parent.glob("*.manifest"):
        with suppress(BadValue, ConfigError):
            listed = _listed(manifest)
            if source in listed and len(listed) > 1:
                break
    else:
        return [source]
    raise ConfigError(f"{source} is only a part of an AOF. Import its directory, {source.parent}")


def open_files(source: Path, stack: ExitStack) -> list[tuple[Path, BinaryIO]]:
    """Open the files of `find_files`, which a Redis may be rewriting. Raises ConfigError and BadValue."""
    while True:
        paths = find_files(source)
        try:
            return [(path, stack.enter_context(_opened(path))) for path in paths]
        except ConfigError:
            if find_files(source) == paths:
                raise


def size_of(path: Path, kept_open: BinaryIO | None = None) -> int:
    """Return the size of a file. Raises ConfigError."""
    with _opened(path, kept_open) as file:
        return file.seek(0, 2)


def check(
    path: Path, advance: Advance, *, may_be_cut: bool = False, kept_open: BinaryIO | None = None
) -> Checked:
    """Read a file to its end. Raises BadValue if it is damaged.

    With `may_be_cut`, the result leaves out an incomplete last command or transaction. So it does if a
    `kept_open` file is growing.
    """
    size, position, database, is_shard = size_of(path, kept_open), 0, 0, False
    databases: set[int] = set()
    with _opened(path, kept_open) as file:
        head = file.read(6)
        file.seek(0)
        if head.startswith(MAGIC):
            reader = RdbReader(file, size)
            databases = {item.database for item in reader.items(advance) if isinstance(item, Entry)}
            position, is_shard = reader.position, reader.is_shard
            file.seek(position)
            if _EOF_MARK.fullmatch(file.read(64)):
                size = position
        elif not head.startswith((b"*", b"#")) and (head or path.suffix != ".aof"):
            raise BadValue("it is not an RDB file, and no AOF: these begin with REDIS, VALKEY or a command")
    checked = Checked(path, position, size, is_shard=is_shard, kept_open=kept_open)
    try:
        for args in _commands(checked, advance):
            if args[0].upper() == b"SELECT":
                database = selected(args)
            elif database not in databases and keys_named(database, args):
                databases.add(database)
    except Truncated as cut:
        if not may_be_cut and (kept_open is None or size_of(path, kept_open) == size):
            raise
        checked = checked._replace(size=cut.whole_bytes)
    return checked._replace(databases=frozenset(databases))


def has_commands(files: list[Checked]) -> bool:
    return any(file.commands_at < file.size for file in files)


def import_files(files: list[Checked], importer: Importer, advance: Advance) -> None:
    """Import files that were checked. Raises ServerFailed."""
    for file in files:
        if file.commands_at:
            with _opened(file.path, file.kept_open) as opened:
                importer.load(RdbReader(opened, file.size), advance)
        importer.database = 0
        for args in _commands(file, advance):
            importer.execute(args)
        importer.target.finish()


def may_replace_keys(files: list[Checked], target: Target | Router) -> bool:
    """Tell whether the files have commands, or a key that the cluster has or does not let this user see."""
    if has_commands(files):
        return True
    for entries in batched(_keys_in(files), BATCH_COMMANDS, strict=False):
        questions: defaultdict[tuple[Target, int], list[Command]] = defaultdict(list)
        for database, key in entries:
            if database in target.databases:
                questions[target.part_of(key), database].append([b"EXISTS", key])
        try:
            if any(any(part.read(database, each)) for (part, database), each in questions.items()):
                return True
        except ServerFailed:
            return True
    return False


def _keys_in(files: list[Checked]) -> Iterator[tuple[int, bytes]]:
    for file in [each for each in files if each.commands_at]:
        with _opened(file.path, file.kept_open) as opened:
            items = RdbReader(opened, file.size).items(lambda _size: None)
            yield from ((item.database, item.key) for item in items if isinstance(item, Entry))


def delete_named_keys(files: list[Checked], target: Target | Router) -> None:
    """Delete the keys that the commands name. INCR or RPUSH would add to what the cluster has."""
    filled = {
        number
        for part in target.parts
        for number in target.databases
        if part.read(number, [[b"DBSIZE"]]) != [0]
    }
    for file in files if filled else ():
        database = 0
        for args in _commands(file, lambda _size: None):
            if args[0].upper() == b"SELECT":
                database = selected(args)
            for number, key in keys_named(database, args):
                if number is not None and number in filled:
                    target.send(number, [b"DEL", key], ordered=False)
    target.finish()


def _commands(file: Checked, advance: Advance) -> Iterator[list[bytes]]:
    with _opened(file.path, file.kept_open) as opened:
        position = opened.seek(file.commands_at)
        for count, args in enumerate(read_commands(opened, file.size)):
            yield args
            if count % 1000 == 0:
                advance(opened.tell() - position)
                position = opened.tell()
        advance(file.size - position)


def _listed(manifest: Path) -> list[Path]:
    with _opened(manifest) as file:
        return [manifest.parent / name for name in files_of_manifest(file.read(MANIFEST_BYTES_MAX + 1))]


@contextmanager
def _opened(path: Path, kept_open: BinaryIO | None = None) -> Iterator[BinaryIO]:
    if kept_open is not None:
        kept_open.seek(0)
        yield kept_open
        return
    try:
        file = path.open("rb")
    except OSError as error:
        raise ConfigError(f"{path} cannot be read: {error.strerror}") from error
    with file:
        yield file
