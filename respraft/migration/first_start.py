"""Founds a cluster with the data of a Redis, whose files it only reads, before the node opens its directory.

The data becomes a state, and the state a data directory as after a restore, all inside `LOADING`. One rename
makes that directory `LOADED`. After a crash, the next start discards the former and completes the latter.
`respraft adopt` does the same beside the data of a node, which is set aside only after that rename.
"""

import logging
import secrets
import shutil
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path
from typing import Final

from respraft.backup.new_cluster import founder
from respraft.backup.restore import restore_state
from respraft.config import Config, ConfigError
from respraft.keyspace.rows.record import DATABASES
from respraft.migration.import_files import Checked, check, open_files, size_of
from respraft.migration.known_files import KnownFiles
from respraft.migration.redis_directory import LOADED_NOTE
from respraft.migration.redis_files import RedisFiles, decide, refuse_running_redis
from respraft.migration.replay import build_state
from respraft.presence import exists
from respraft.rdb.file_reader import MEMBER_TTL
from respraft.rdb.primitives import BadValue
from respraft.storage.directory import (
    DataDirectory,
    make_directory,
    sync_directory,
    time_in_name,
)
from respraft.storage.files import CLUSTER, NODE_DATA, File, files_with, filled
from respraft.storage.interface import StartRefused, StorageFailed
from respraft.storage.rejoin import set_aside

REPORT_S: Final = 10.0
"""Time between two log lines about the progress."""

_log: Final = logging.getLogger("respraft.server")


def load_if_due(config: Config) -> None:
    """Load the files of Redis if this is the first start, or end a load that was interrupted.

    Raises:
        ConfigError, StartRefused: The files cannot be loaded whole. Nothing was changed.
        StorageFailed, OSError: The disk is full or fails.
    """
    data_dir = config.node.data_dir
    if not (decide(config).source or exists(data_dir / File.LOADING) or exists(data_dir / File.LOADED)):
        return
    with closing(DataDirectory(data_dir)):
        end_interrupted(data_dir)
        if source := decide(config).source:
            _log.info("this is the first start, so the node loads %s before it serves", source)
            load(config, source)
            for warning in decide(config).warnings:
                _log.warning("%s", warning)


def end_interrupted(data_dir: Path) -> None:
    """Discard or complete a load. The caller has locked the directory. Raises OSError."""
    if exists(data_dir / File.LOADING):
        shutil.rmtree(data_dir / File.LOADING)
    _move_in(data_dir)


def load(config: Config, source: Path) -> Path | None:
    """Make these files the data of a locked directory. Return where the node's former data is, if any."""
    data_dir = config.node.data_dir
    try:
        _load(config, source)
    except (StorageFailed, OSError) as error:
        raise OSError(
            f"cannot load {source}: {error}. The disk needs room for two more copies of the data. "
            "Nothing was changed"
        ) from error
    finally:
        shutil.rmtree(data_dir / File.LOADING, ignore_errors=True)
    return _move_in(data_dir)


def _load(config: Config, source: Path) -> None:
    data_dir, began_s = config.node.data_dir, time.monotonic()
    state, result = data_dir / File.LOADING / File.STATES, data_dir / File.LOADING / "node"
    refuse_running_redis(data_dir)
    founder(config)  # A wrong address is refused before the work.
    stamps = RedisFiles.of(config).stamps()
    make_directory(state.parent)
    keys = build(config, source, state)
    if RedisFiles.of(config).stamps() != stamps:
        raise StartRefused(f"{source} has changed during the load. Stop Redis first. Nothing was changed")
    restore_state(state, secrets.token_hex(16), replace(config, node=replace(config.node, data_dir=result)))
    LOADED_NOTE.write(result, stamps)
    known = KnownFiles(data_dir, result)
    known.renews.set()
    known.complete.set()
    known.note_found(RedisFiles.of(config).with_data())
    result.rename(data_dir / File.LOADED)
    sync_directory(data_dir)
    _log.info("loaded %s in %.1f s. Keys: %d", source, time.monotonic() - began_s, keys)


def build(config: Config, source: Path, state: Path, watch: Callable[[], object] = int) -> int:
    """Make a state of the files as they are now, and return its number of keys. It calls `watch` often.

    Raises:
        StartRefused: The files cannot be loaded whole.
        StorageFailed, OSError: The disk is full or fails.
    """
    with ExitStack() as stack:
        files = _checked(config, source, stack)
        progress = _Progress("loaded", sum([file.size for file in files]), watch)
        try:
            keys, omissions = build_state(files, state, progress, time_ms=time.time_ns() // 1_000_000)
        except BadValue as error:
            raise _damaged(source, error) from error
    if omissions.counts.keys() - {MEMBER_TTL}:  # Redis drops those, too.
        for line in omissions.lines():
            _log.error("%s", line)
        raise StartRefused(
            f"{source} has data that would be left out, as listed above. Delete that in Redis, or MOVE the "
            f"keys of higher databases into 0 to {DATABASES - 1}. Then send BGREWRITEAOF or SAVE; for a "
            "refused command, that alone may do. Or move the files away, start the node, and run `respraft "
            "import --allow-incomplete` before clients connect. Nothing was changed"
        )
    for line in (*omissions.lines(), *omissions.remarks()):
        _log.warning("%s", line)
    return keys


def _checked(config: Config, source: Path, stack: ExitStack) -> list[Checked]:
    """Return the files of a source, open in `stack`. As in Redis, only the last one may lack its end."""
    path, files, may_be_cut = source, [], config.storage.aof_load_truncated
    try:
        opened = open_files(source, stack)
        sizes, last = [size_of(*each) for each in opened], opened[-1][1]
        if source == RedisFiles.of(config).rdb and sizes[0]:
            # The load finds any damage, and has no effect until its end.
            return [Checked(source, sizes[0], sizes[0], kept_open=last)]
        progress = _Progress("checked", sum(sizes))
        for path, file in opened:
            files.append(check(path, progress, may_be_cut=may_be_cut and file is last, kept_open=file))
    except (BadValue, ConfigError) as error:
        raise _damaged(path, error) from error
    if may_be_cut and size_of(path, last) == sizes[-1] and (cut := sizes[-1] - files[-1].size):
        _log.warning("%s is truncated. Its last %d bytes are not loaded (aof-load-truncated)", path, cut)
    return files


def _damaged(path: Path, error: Exception) -> StartRefused:
    return StartRefused(
        f"cannot load {path}: {error}. Mend that, or move Redis's files away to start empty. "
        "Nothing was changed"
    )


def _move_in(data_dir: Path) -> Path | None:
    loaded, former, aside = data_dir / File.LOADED, data_dir / File.SETTING_ASIDE, None
    if not exists(loaded):
        return None
    if exists(loaded / File.LOADED_FILES):  # It moves first, so nothing here is from this load yet.
        if any(exists(data_dir / name) for name in NODE_DATA):
            make_directory(former)  # So a kill does not spread the data over two directories.
            set_aside(data_dir, files_with(CLUSTER), former)
        if exists(former):
            aside = former.rename(data_dir / filled(File.SET_ASIDE, time_in_name()))
        shutil.rmtree(data_dir / File.SAVING, ignore_errors=True)
        (data_dir / File.EXPORTED).unlink(missing_ok=True)
    for name in (File.LOADED_FILES, File.SAVING, *NODE_DATA):
        if exists(loaded / name):
            (loaded / name).rename(data_dir / name)
    sync_directory(data_dir)
    shutil.rmtree(loaded)
    sync_directory(data_dir)
    return aside


class _Progress:
    def __init__(self, verb: str, size: int, watch: Callable[[], object] = int) -> None:
        self._watch = watch
        self._verb, self._size, self._done = verb, max(size, 1), 0
        self._told_s = time.monotonic()

    def __call__(self, size: int) -> None:
        self._watch()
        self._done += size
        if time.monotonic() - self._told_s >= REPORT_S:
            self._told_s = time.monotonic()
            _log.info("%s %d %% of %d bytes", self._verb, 100 * self._done // self._size, self._size)
