"""`respraft restore`: make the data directory of a new cluster from a backup.

The data directory must be empty or missing. The log is written last. So if the process is killed before, no
node starts with the directory. The operator empties it, and restores again.
"""

import contextlib
import shutil
import struct
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final, TypeAlias

from respraft.backup.archive import Backup, BadBackup
from respraft.backup.new_cluster import Founder, founder, note_others, refound
from respraft.config import Config, ConfigError
from respraft.keyspace import first_release
from respraft.node.startup import check_format
from respraft.presence import exists, is_dir
from respraft.replica.applier import META_LEVEL
from respraft.replica.feature_level import UnsupportedLevel, decode_level
from respraft.replica.state_machine import META_PREFIX
from respraft.storage.directory import DataDirectory, make_directory, sync_file
from respraft.storage.files import File
from respraft.storage.interface import DirectoryInUse, StartRefused, StorageFailed
from respraft.storage.log import open_log
from respraft.storage.state import RocksStateStore
from respraft.storage.state_directory import StateDirectories
from respraft.storage.state_files import ArrivingState
from respraft.storage.users_note import keep_stored_users

MEMORY_BYTES: Final = 32 << 20
"""For the cache and the memtable of a state that is only checked."""

SCAN_CACHE_BYTES: Final = 8 << 20
"""The block cache of a state whose rows are each read once."""

Check: TypeAlias = Callable[[RocksStateStore], object]
"""Raises BadBackup if a state is not the expected one, and ConfigError if it must found no cluster."""

_HARMLESS: Final = (File.LOCK, "lost+found", File.RESTORING)
"""What an empty data directory may contain."""


def check_empty(data_dir: Path) -> None:
    """Raise ConfigError if a data directory has data."""
    if exists(data_dir) and any(path.name not in _HARMLESS for path in data_dir.iterdir()):
        raise ConfigError(
            f"node.data_dir is {data_dir}, which is not empty. Move its content to a safe place, or name "
            "another directory. Nothing was changed"
        )


def restore(
    backup: Backup, config: Config, advance: Callable[[int], object], check: Check = lambda _store: None
) -> Founder:
    """Make the data directory of a node, which then founds a new cluster. Return the node.

    Raises:
        ConfigError: The data directory is not empty, or an address is missing. Nothing was changed.
        BadBackup: The backup is damaged, or of a newer version. Nothing was changed.
        OSError, StorageFailed: The disk is full or fails. Nothing was changed.
    """
    if (group := backup.manifest.group) and config.node.group not in (0, group):
        raise BadBackup(f"it has group {group}, but node.group is {config.node.group}. Use that group's file")
    return _restore(config, backup.manifest.cluster_id, lambda into: unpack(backup, into, advance), check)


def restore_state(path: Path, cluster_id: str, config: Config, check: Check = lambda _store: None) -> Founder:
    """Do what `restore` does, with a closed state in a directory. Its files are moved."""

    def move(directories: StateDirectories) -> int:
        number, new = directories.new_state()
        for file in sorted(path.iterdir()):
            shutil.move(file, new)
            sync_file(new / file.name)
        directories.seal(number)
        return number

    return _restore(config, cluster_id, move, check)


@contextlib.contextmanager
def scratch_in(data_dir: Path) -> Iterator[Path]:
    """Yield a place for states on the disk of a data directory. What a killed restore has left is removed."""
    existed = exists(data_dir)
    with contextlib.closing(DataDirectory(data_dir / File.RESTORING)) as locked:
        try:
            shutil.rmtree(locked.path / "states", ignore_errors=True)
            yield locked.path / "states"
        finally:
            shutil.rmtree(locked.path, ignore_errors=True)
            if not existed:
                with contextlib.suppress(OSError):
                    data_dir.rmdir()


def _restore(
    config: Config, cluster_id: str, fill: Callable[[StateDirectories], int], check: Check
) -> Founder:
    node, data_dir = founder(config), config.node.data_dir
    check_empty(data_dir)
    existed, number = exists(data_dir), 0
    try:
        number = _fill(data_dir, fill)
        _found(config, cluster_id, number, node, check)
    except BaseException as error:
        # Otherwise another process has come first, and the files are its own.
        if not isinstance(error, DirectoryInUse) and (number or not isinstance(error, ConfigError)):
            clear(data_dir, existed=existed)
        raise
    return node


def open_state(path: Path) -> RocksStateStore:
    """Open the state of a backup, with rows in the current format. The caller closes it.

    Raises:
        BadBackup: This version of respraft cannot read it.
    """
    try:
        store = RocksStateStore(path, write_buffer_bytes=MEMORY_BYTES, block_cache_bytes=MEMORY_BYTES)
    except (StorageFailed, StartRefused) as error:
        raise BadBackup(f"its state cannot be opened: {error}") from error
    try:
        check_format(store, path)
        decode_level(store.get(META_PREFIX + META_LEVEL))
    except (StartRefused, UnsupportedLevel) as error:
        store.close()
        raise BadBackup(f"a newer respraft has written it: {error}") from error
    try:
        first_release.convert_copy(store)
    except (StorageFailed, struct.error, ValueError, IndexError) as error:
        store.close()
        raise BadBackup(f"its state cannot be read and converted: {error}") from error
    return store


def open_to_scan(path: Path) -> RocksStateStore:
    """Do what `open_state` does, for reading only. No compaction runs, and the cache does not grow."""
    open_state(path).close()
    return RocksStateStore(
        path, write_buffer_bytes=MEMORY_BYTES, block_cache_bytes=SCAN_CACHE_BYTES, read_only=True
    )


def unpack(backup: Backup, directories: StateDirectories, advance: Callable[[int], object]) -> int:
    """Write the state of a backup to a new directory. Return its number. Raises BadBackup and OSError."""
    state = ArrivingState(directories, backup.manifest.files)
    backup.unpack(state, advance)
    state.seal()
    return state.number


def _fill(data_dir: Path, fill: Callable[[StateDirectories], int]) -> int:
    directory = DataDirectory(data_dir)
    try:
        check_empty(data_dir)
        directories = StateDirectories(data_dir)
        make_directory(directories.path(1))  # State 1 belongs to the new log, and stays empty.
        return fill(directories)
    finally:
        directory.close()


def _found(config: Config, old_cluster_id: str, number: int, node: Founder, check: Check) -> None:
    data_dir = config.node.data_dir
    store = open_state(StateDirectories(data_dir).path(number))
    try:
        check(store)
        log = open_log(data_dir, node.id, config.cluster.id or old_cluster_id, restores=True)
        try:
            note_others(data_dir, config.cluster.members, node)
            keep_stored_users(config, log)
            refound(log, store, number, node)
        finally:
            log.close()
    finally:
        store.close()


def clear(data_dir: Path, *, existed: bool) -> None:
    """Remove what was written to a data directory that was empty."""
    with contextlib.suppress(OSError):
        for path in data_dir.iterdir():
            if path.name == "lost+found":
                continue
            if is_dir(path):
                shutil.rmtree(path)
            else:
                path.unlink()
        if not existed:
            data_dir.rmdir()
