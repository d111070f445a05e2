"""The dump and the AOF that a node keeps for Redis, and the worker's job that writes an RDB file.

A new file grows inside the checkpoint that it is made of. So whatever removes that also removes the file.
"""

import errno
import gc
import os
import shutil
import threading
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple, cast

from respraft.config import MIB, Config, ConfigError
from respraft.migration.export import export, export_libraries
from respraft.migration.exported import Exported
from respraft.migration.known_files import KnownFiles
from respraft.migration.redis_directory import RedisDirectory, hand_over, keep, locked, redis_in
from respraft.migration.redis_files import INSTANCE_NOTE, Instance, RedisFiles, foreign_files
from respraft.presence import exists
from respraft.rdb.versions import REDIS_8_8
from respraft.storage.directory import new_file, replacing, sync_directory
from respraft.storage.files import File
from respraft.storage.state_interface import StateStore

SPARE_BYTES: Final = 32 * MIB
"""What an RDB file leaves free above `storage.free_bytes_min`, for the node's writes meanwhile."""

NICENESS: Final = 3
"""On top of that of a worker. An export then gets a third as much of a busy processor as its node."""


class NotOurs(OSError):
    """A save would replace files that somebody else means to use."""


class Sight(NamedTuple):
    """The files of Redis at one moment."""

    foreign: tuple[Path, ...] = ()
    has_dump: bool = False
    has_aof: bool = False
    has_single_aof: bool = False
    dump_bytes: int = 0

    @property
    def holds_saves(self) -> bool:
        return bool(self.foreign) or self.has_single_aof


class Plan(NamedTuple):
    """What a save writes."""

    dump: bool = True
    aof: bool = False
    newest: int = REDIS_8_8
    """The RDB version."""


class DumpFile:
    """Create it when the node has locked its directory. `look`, `plan` and `replace` block."""

    def __init__(self, config: Config) -> None:
        self._directory = directory = config.node.data_dir.absolute()
        self.path: Final = directory / config.storage.rdb_name
        self.known: Final = KnownFiles(directory)
        self.may_renew: Final = self.known.may_renew(config)
        self.was_just_loaded: Final = bool(self.known.complete) and not self.known.written_s
        self.sight = Sight()
        self._config = config
        self.storage = config.storage
        """It follows CONFIG SET."""
        self._newest = REDIS_8_8
        self._changing = threading.RLock()
        with suppress(OSError):  # A node starts on a full disk too. The next start tries again.
            self._note_start()
        self.look()

    def _note_start(self) -> None:
        self.known.complete.clear()
        if self.may_renew:
            self.known.renews.set()
        files, instance = RedisFiles.of(self._config), Instance.of(self._config)
        foreign = foreign_files(self._directory, files, self.known)  # With one, it may be a neighbour.
        if not foreign and INSTANCE_NOTE.read(self._directory) != instance:
            INSTANCE_NOTE.write(self._directory, instance)
        if not self.known.has_found:
            self.known.note_found({*files.with_data()} - {*foreign})

    def disown(self, *, joins: bool) -> None:
        """Call this if the node starts without data. Unless it `joins`, it then does not save by itself."""
        with suppress(OSError):
            self.known.disown(RedisFiles.of(self._config).with_data(), are_foreign=not joins)
        self.look()

    @property
    def renews_aof(self) -> bool:
        """Redis 6 would start empty without its single file, and cannot read our RDB version."""
        return self.storage.appendonly == "yes" and not self.sight.has_single_aof

    @property
    def is_named(self) -> bool:
        """Whether the settings ask for a dump."""
        storage = self.storage
        return bool(storage.dbfilename or storage.save or (storage.appendonly == "yes" and self.may_renew))

    def is_wanted(self) -> bool:
        return self.is_named or os.path.lexists(self.path)

    def modified_s(self) -> int:
        """Return the time of the dump. Without one: that of the last save, or of the node's first start."""
        with suppress(OSError):
            return self.path.stat().st_mtime_ns // 10**9
        with suppress(OSError):
            return self.known.written_s or int(self.path.with_name(File.LOCK).stat().st_mtime)
        return 0

    def is_own(self) -> bool:
        return self.known.is_own(self.path)

    def look(self) -> None:
        """Renew `sight`. An AOF that Redis would ignore does not count."""
        with self._changing, suppress(OSError):
            files = RedisFiles.of(self._config)
            if self.storage.appendonly == "no":
                files = files._replace(aof=None)
            self.sight = Sight(
                foreign=tuple(map(Path.absolute, foreign_files(self._directory, files, self.known))),
                has_dump=files.rdb is not None,
                has_aof=files.aof is not None,
                has_single_aof=files.has_single_aof,
                dump_bytes=self.path.stat().st_size if exists(self.path) else 0,
            )

    def plan(self, *, is_asked: bool, with_dump: bool = True) -> Plan:
        """Decide what a save writes. Only one that a client has asked for replaces a foreign file.

        Raises:
            NotOurs: It may write nothing.
        """
        self.look()
        if (self.renews_aof or not is_asked) and (pid := redis_in(self._directory)) is not None:
            raise NotOurs(
                f"a Redis (process {pid}) runs in {self._directory}. Stop it, or give it its own dir"
            )
        if self.sight.has_single_aof and not is_asked:
            raise NotOurs(
                "the AOF is the single file of Redis 6. Run `respraft export` for Redis 7.0 or later"
            )
        spared = () if is_asked else self.sight.foreign
        self._newest = self.known.exported_for() or self._newest  # A stop must not undo `export --for`.
        plan = Plan(with_dump and not spared, self.renews_aof and {*spared} <= {self.path}, self._newest)
        if spared and not plan.aof:
            raise NotOurs(f"{spared[0]} was put back, or written by Redis")
        return plan

    def replace(self, new: Path, plan: Plan, *, is_asked: bool) -> list[Path]:
        """Put the files of `write_rdb` in place. Return where others were set aside. Raises OSError."""
        try:
            with self._changing, locked(self._directory):
                if self.plan(is_asked=is_asked, with_dump=plan.dump) != plan:
                    raise NotOurs("another program has changed the files of Redis meanwhile")
                return self._replace(new, plan)
        except ConfigError as error:
            raise NotOurs(str(error)) from error
        finally:
            self.look()

    def _replace(self, new: Path, plan: Plan) -> list[Path]:
        known, files = self.known, RedisFiles.of(self._config)
        directory = RedisDirectory(self._directory, self.storage)
        known.note_written(files.with_data(), [_base_of(new), new])
        if plan.aof:
            is_own = all(map(known.is_own, files.aof_parts()))
            directory.replace_aof(partial(directory.move, _base_of(new)), keeps_old=not is_own)
        if plan.dump:
            directory.set_aside.extend(self._replace_dump(new))
        known.note_replaced(RedisFiles.of(self._config).with_data())
        known.unfinished.clear()
        return directory.set_aside

    def _replace_dump(self, new: Path) -> list[Path]:
        kept = []
        with ExitStack() as undo:  # Otherwise each retry would leave another copy.
            if exists(self.path):
                with new.open("rb") as file:
                    hand_over(file.fileno(), old := self.path.stat(), old.st_mode & 0o666)
                    os.fsync(file.fileno())
                if not self.is_own():
                    kept.append(keep(self.path, partial(check_room, new, self.storage.free_bytes_min)))
                    undo.callback(kept[0].unlink)
            with replacing(self.path):
                new.rename(self.path)
            undo.pop_all()
        sync_directory(self._directory)
        return kept


def check_room(path: Path, free_bytes_min: int, size: int = 0) -> None:
    """Raise OSError unless so many more bytes fit on the disk of a path."""
    if shutil.disk_usage(path).free - size < (least := free_bytes_min + SPARE_BYTES):
        raise OSError(
            errno.ENOSPC,
            f"the disk is short of space: the RDB file must leave {least // MIB} MiB free, for "
            "storage.free_bytes_min. Make room, or run `respraft export` on another host",
        )


def write_rdb(
    path: Path, free_bytes_min: int, only_libraries: bool, plan: Plan, store: StateStore
) -> Exported | OSError:
    """Runs in a worker. The AOF gets a copy and no link, because `cp` onto the dump would change both."""
    gc.enable()
    with suppress(OSError):  # A sandbox may forbid it.
        os.nice(NICENESS)
    try:
        with ExitStack() as stack:
            paths = [path] * plan.dump + [_base_of(path)] * plan.aof
            files = [stack.enter_context(new_file(each)) for each in paths]
            sparing = cast(BinaryIO, _SparingFiles(files, path.parent, free_bytes_min))
            return (
                export_libraries(store, sparing)
                if only_libraries
                else export(store, sparing, newest=plan.newest)
            )
    except OSError as error:
        return error


def _base_of(dump: Path) -> Path:
    return dump.with_suffix(".base")


class _SparingFiles(NamedTuple):
    files: list[BinaryIO]
    directory: Path
    free_bytes_min: int

    def write(self, data: bytes) -> int:
        check_room(self.directory, self.free_bytes_min, len(data) * len(self.files))
        for file in self.files:
            file.write(data)
        return len(data)
