"""The files, clock and random numbers that scheduled backups use. The simulator replaces them."""

import asyncio
import os
import secrets
import socket
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Final

from respraft.backup.paths import BackupPath, LocalPath, backup_path
from respraft.backup.place import Place, place_of
from respraft.backup.points import Point, point_of
from respraft.config import Config
from respraft.config.buckets import endpoint_in, is_in_bucket
from respraft.config.outside import OutsidePath
from respraft.presence import exists
from respraft.services.supervision import boot_of
from respraft.status.memory import release_free_memory
from respraft.status.node_view import BackupStatus
from respraft.storage.files import File
from respraft.storage.state_files import read_row

DEADLINE_S: Final = 60.0
"""A call fails if `backup.directory` does not answer for so long."""


class BackupEnvironment:
    def __init__(self, data_dir: Path, fellows: Callable[[], Sequence[BackupStatus] | None]) -> None:
        self._data_dir = data_dir
        self._fellows = fellows

    def path(self, name: str) -> BackupPath:
        return backup_path(name)

    def address(self, name: str) -> str:
        """Return all settings that choose a place."""
        return f"{name} {endpoint_in(os.environ)}".rstrip() if is_in_bucket(name) else name

    def path_at(self, address: str) -> BackupPath | None:
        """Return the place of an earlier `address`. None: the variables name another server now."""
        name = address.partition(" http")[0] if is_in_bucket(address) else address
        return self.path(name) if self.address(name) == address else None

    def is_on_data_disk(self, directory: BackupPath) -> bool:
        """Tell whether files in a directory, which need not exist yet, share the data's file system.

        This blocks.
        """
        if not isinstance(directory, LocalPath):
            return False
        path = directory.path.resolve()
        return next(filter(exists, (path, *path.parents))).stat().st_dev == self._data_dir.stat().st_dev

    def outside(self, name: str) -> OutsidePath:
        return OutsidePath(name, deadline_s=DEADLINE_S)

    def memory(self) -> BackupPath:
        return backup_path(self._data_dir / File.BACKUP_OWNERSHIP)

    def home(self) -> str:
        """Return what changes with a reboot, and in a copy of the data directory. This blocks."""
        return f"{boot_of(self._data_dir).hex()} {self._data_dir.stat().st_dev}"

    def place(self, config: Config) -> Place:
        """Return where this node runs. This blocks."""
        directory = bytes(self._data_dir.resolve()).decode(errors="backslashreplace")
        return place_of(config, socket.gethostname(), directory)

    def fellows(self) -> Sequence[BackupStatus] | None:
        """Return what the other members report. None: a connected one has not reported yet."""
        return self._fellows()

    def nonce(self) -> str:
        return secrets.token_hex(8)

    def now(self) -> datetime:
        return datetime.now(UTC)

    async def point_of(self, snapshot: Path, history: str, confirmed_ms: int) -> Point:
        return await asyncio.to_thread(point_of, partial(read_row, snapshot), history, confirmed_ms)

    def release_memory(self) -> None:
        """Follow a backup, on its thread. Otherwise the process stays as large as in its busiest backup."""
        release_free_memory()
