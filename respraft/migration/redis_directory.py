"""Puts an RDB file where a Redis loads it: into its `dir`, as the dump and as the base of a new AOF.

One rename replaces the dump, and one the manifest of the AOF. So after a kill, each is whole: the old one or
the new one. What they replace has a second name by then, which ends with `.before-TIME`.
"""

import fcntl
import mmap
import os
import re
import shutil
import stat
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final, TypeAlias

from respraft.config import ConfigError
from respraft.config.schema import StorageConfig
from respraft.presence import exists, is_dir, is_file
from respraft.storage.directory import PARTIAL, make_directory, new_file, sync_directory, time_in_name
from respraft.storage.files import File
from respraft.storage.notes import DAMAGE, Note

MANIFEST: Final = ".manifest"

Stamps: TypeAlias = dict[str, tuple[int, int]]

LOADED_NOTE: Final = Note(File.LOADED_FILES, Stamps, ignores=DAMAGE)
"""Shows that a node has shared its directory with a Redis. It has `RedisFiles.stamps` of what was loaded."""

LOCK_S: Final = 2.0
"""How long an export waits for a node that replaces its files, and the reverse."""

_ASIDE: Final = ".before"

_SAVED: Final = b"DB saved on disk"
"""What Redis, Valkey and KeyDB log after a save. Their clients lack this text."""

_saves_dumps: Final[dict[tuple[int, int, int], bool]] = {}
"""Whether a program has `_SAVED`. A node asks before each save."""


class RedisDirectory:
    """Its methods raise OSError."""

    def __init__(self, path: Path, names: StorageConfig) -> None:
        self.dump: Final = path / names.rdb_name
        self.manifest: Final = path / names.appenddirname / (names.appendfilename + MANIFEST)
        self.single_aof: Final = path / names.appendfilename
        """The AOF of Redis 6 and older."""
        self.set_aside: Final[list[Path]] = []
        self.has_other_owner = False
        """Whether Redis may be unable to read what was written."""
        self._with_aof = names.appendonly != "no"
        self._model = next(filter(exists, (self.manifest, self.single_aof, self.dump)), path).stat()

    @contextmanager
    def replacing(self) -> Iterator[BinaryIO]:
        """Yield the new RDB file. If the caller raises an exception, nothing is changed."""
        with locked(self.dump.parent), self._new(self.dump) as file:
            yield file
            file.flush()
            beside = self.dump.with_name
            if exists(beside(File.LOG_MARK)) and not exists(beside(File.LOADED_FILES)):
                with self._new(self.dump.with_name(File.LOADED_FILES)) as note:
                    note.write(LOADED_NOTE.encode({}))
            if self._with_aof:
                self.replace_aof(partial(self._copy, self.dump.with_name(self.dump.name + PARTIAL)))
            if exists(self.dump):
                self.set_aside.append(keep(self.dump))

    def move(self, source: Path, target: Path) -> None:
        """Give a durable file a name in this directory. It keeps its time."""
        with source.open("rb") as file:
            self._hand_over(file.fileno(), self._mode)
        try:
            source.rename(target)
        except OSError:  # The AOF is on another file system.
            self._copy(source, target)
        sync_directory(target.parent)

    def _copy(self, source: Path, target: Path) -> None:
        with self._new(target) as file, source.open("rb") as content:
            shutil.copyfileobj(content, file)
            file.flush()
            with suppress(OSError):
                os.utime(file.fileno(), ns=(time.time_ns(), source.stat().st_mtime_ns))

    def replace_aof(self, put_base: Callable[[Path], object], *, keeps_old: bool = True) -> None:
        """Begin a new AOF. `put_base` makes its RDB file. The caller holds `locked`."""
        directory, prefix = self.manifest.parent, self.single_aof.name
        self._make(directory)
        pattern = re.compile(re.escape(prefix) + r"(?:\.([0-9]+)\.(?:base|incr)\.(?:rdb|aof))?")
        old = {each: found[1] for each in directory.iterdir() if (found := pattern.fullmatch(each.name))}
        number = 1 + max(map(int, filter(None, old.values())), default=0)
        base, changes = f"{prefix}.{number}.base.rdb", f"{prefix}.{number}.incr.aof"
        with ExitStack() as undo:  # Otherwise each retry would leave more copies.
            for name in (base, changes):
                undo.callback((directory / name).unlink, missing_ok=True)
            put_base(directory / base)
            with self._new(directory / changes):
                pass
            if keeps_old and (replaced := list(filter(exists, (*old, self.manifest)))):
                self._make(aside := _aside(directory))
                undo.callback(shutil.rmtree, aside, ignore_errors=True)
                for each in replaced:
                    _link(each, aside / each.name)
                self.set_aside.append(aside)
            with self._new(manifest := self.manifest.with_name(self.manifest.name + PARTIAL)) as file:
                for name, kind in ((base, b"b"), (changes, b"i")):
                    file.write(b"file %s seq %d type %s\n" % (_quoted(os.fsencode(name)), number, kind))
            manifest.rename(self.manifest)
            undo.pop_all()
        sync_directory(directory)
        for each in old:
            each.unlink()
        if is_file(self.single_aof):
            self.set_aside.append(self.single_aof.rename(_aside(self.single_aof)))

    @contextmanager
    def _new(self, path: Path) -> Iterator[BinaryIO]:
        path.with_name(path.name + PARTIAL).unlink(missing_ok=True)
        with new_file(path) as file:
            self._hand_over(file.fileno(), self._mode)
            yield file

    def _make(self, directory: Path) -> None:
        if not is_dir(directory):
            make_directory(directory)
            with _opened(directory) as descriptor:
                self._hand_over(descriptor, self._mode | (self._mode & 0o444) >> 2)

    @property
    def _mode(self) -> int:
        return 0o600 | self._model.st_mode & (0o060 if stat.S_ISDIR(self._model.st_mode) else 0o066)

    def _hand_over(self, file: int, mode: int) -> None:
        self.has_other_owner |= not hand_over(file, self._model, mode)


def hand_over(file: int, model: os.stat_result, mode: int) -> bool:
    """Give a file a mode, and the owner and group of another, as far as allowed. Tell if it has the owner."""
    with suppress(OSError):
        os.fchmod(file, mode & ~0o070)
        if os.fstat(file).st_gid != model.st_gid:  # A filter of system calls may kill for a needless one.
            os.fchown(file, -1, model.st_gid)
        os.fchmod(file, mode)
        if os.geteuid() == 0 != model.st_uid:
            os.fchown(file, model.st_uid, -1)
    return os.fstat(file).st_uid == model.st_uid


def keep(path: Path, before_copy: Callable[[int], object] = int) -> Path:
    """Give a file that is about to be replaced a second name, and return that. Raises OSError.

    If the file cannot be linked, `before_copy` gets its size.
    """
    _link(path, aside := _aside(path), before_copy)
    return aside


def aofs_in(directory: Path) -> list[Path]:
    """Return the manifests and single files of the AOFs that a Redis in this directory may load."""
    with suppress(OSError):
        manifests = filter(_has_parts, directory.glob(f"*/*{MANIFEST}"))
        found = [each for each in manifests if f"{_ASIDE}-" not in each.parent.name]
        return sorted([*found, *filter(is_file, directory.glob("*.aof"))])
    return []


def redis_in(directory: Path) -> int | None:
    """Return the pid of a Redis that runs in a directory, among the processes that this one can inspect."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if directory.samefile(process / "cwd") and _is_redis(process / "exe"):
                return int(process.name)
    return None


def _is_redis(program: Path) -> bool:
    """Know a server by its content, because forks have other names. A usual name is enough."""
    if re.match("(redis|valkey)-(server|check-rdb)", program.readlink().name):  # Debian's is a link.
        return True
    if program.samefile("/proc/self/exe"):
        return False
    found = program.stat()
    if (key := (found.st_dev, found.st_ino, found.st_ctime_ns)) not in _saves_dumps:
        with program.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            _saves_dumps[key] = content.find(_SAVED) >= 0
    return _saves_dumps[key]


@contextmanager
def _opened(directory: Path) -> Iterator[int]:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


@contextmanager
def locked(directory: Path) -> Iterator[None]:
    """Keep other programs of respraft from replacing the files of Redis. Raises ConfigError."""
    with _opened(directory.resolve()) as descriptor:
        end_s = time.monotonic() + LOCK_S
        while not _lock(descriptor):
            if time.monotonic() > end_s:
                raise ConfigError(f"another export writes to {directory}. Wait until it ends")
            time.sleep(LOCK_S / 100)
        yield


def _lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:  # Some file systems cannot lock a directory.
        return not isinstance(error, BlockingIOError)
    return True


def _has_parts(manifest: Path) -> bool:
    return any(each.suffix in (".aof", ".rdb") for each in manifest.parent.iterdir())


def _aside(path: Path) -> Path:
    while os.path.lexists(aside := path.with_name(f"{path.name}{_ASIDE}-{time_in_name()}")):
        pass
    return aside


def _link(path: Path, name: Path, before_copy: Callable[[int], object] = int) -> None:
    try:
        name.hardlink_to(path)
    except OSError:  # It has another owner, or is on another file system.
        before_copy(path.stat().st_size)
        with path.open("rb") as source, new_file(name) as copy:
            shutil.copyfileobj(source, copy)
    sync_directory(name.parent)


def _quoted(name: bytes) -> bytes:
    escaped = re.sub(rb"""[^!-~]|["'\\]""", lambda found: b"\\x%02x" % found[0][0], name)
    return name if escaped == name else b'"%s"' % escaped
