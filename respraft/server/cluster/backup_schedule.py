"""Makes backups of this node at regular times, and deletes the oldest ones (`[backup]` in the configuration).

    CLUSTER-node-1-2026-05-01T03-00-00Z.backup

The names of the files say when the next backup is due. So a restart does not change that. Only complete files
with such a name are counted and deleted: backups of other nodes in the same directory stay.

A backup that fails is logged and counted in the metrics, and tried again soon.
"""

import asyncio
import logging
import re
import threading
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from respraft import version
from respraft.backup.archive import FORMAT, Manifest, pack
from respraft.backup.throttle import Throttle
from respraft.config.schema import BackupConfig
from respraft.peer.snapshot_network import SnapshotFailed
from respraft.peer.snapshot_transfer import FileSize
from respraft.server.cluster.backup_source import Snapshots
from respraft.server.stats import metrics
from respraft.storage.directory import make_directory, new_file
from respraft.storage.interface import StorageFailed
from respraft.storage.state_files import StateFiles

RETRY_S: Final = 60.0
"""Pause after a failed backup."""

READY_S: Final = 1.0
"""How often a node that is not ready looks whether it is."""

_TIME: Final = "%Y-%m-%dT%H-%M-%SZ"
_TIME_PATTERN: Final = r"\d{4}-\d\d-\d\dT\d\d-\d\d-\d\dZ"

_log: Final = logging.getLogger("respraft.backup")


class _Stopped(Exception):
    """The node stops."""


class BackupSchedule:
    def __init__(
        self,
        config: BackupConfig,
        *,
        snapshots: Snapshots,
        bytes_per_second: int,
        name: Callable[[], tuple[str, int]],
        is_ready: Callable[[], bool],
    ) -> None:
        """Prepare for `run`.

        Args:
            config: Has a directory.
            snapshots: Of this node.
            bytes_per_second: The highest speed.
            name: Returns the names of the cluster and of this node.
            is_ready: Whether this node has the present data.
        """
        self._config = config
        self._directory = Path(config.directory)
        self._snapshots = snapshots
        self._bytes_per_second = bytes_per_second
        self._name = name
        self._is_ready = is_ready

    async def run(self) -> None:
        """Make backups until the task is cancelled."""
        while True:
            if not self._is_ready():
                await asyncio.sleep(READY_S)
                continue
            try:
                left_s = self.due_s(datetime.now(UTC))
                if left_s > 0:
                    await asyncio.sleep(left_s)
                    continue
                path = await self._make()
                metrics.BACKUPS_COMPLETED.inc()
                _log.info("saved all data in %s", path)
            except (SnapshotFailed, StorageFailed, OSError) as error:
                metrics.BACKUPS_FAILED.inc()
                _log.error(
                    "the backup to backup.directory = %s failed, and is tried again in %.0f s: %s",
                    self._directory,
                    RETRY_S,
                    error,
                )
                await asyncio.sleep(RETRY_S)

    def due_s(self, now: datetime) -> float:
        """Return in how many seconds the next backup is due. Raises OSError."""
        known = self.known()
        if not known:
            return 0.0
        last = datetime.strptime(known[-1].stem[-_TIME_CHARACTERS:], _TIME).replace(tzinfo=UTC)
        # A clock that was set back must not delay the next backup forever.
        return min(self._config.interval_s - (now - last).total_seconds(), self._config.interval_s)

    def known(self) -> list[Path]:
        """Return the backups of this node, the oldest one first. Raises OSError."""
        if not self._directory.exists():
            return []
        pattern = re.compile(re.escape(self._prefix()) + _TIME_PATTERN + r"\.backup")
        return sorted(path for path in self._directory.iterdir() if pattern.fullmatch(path.name))

    def _prefix(self) -> str:
        cluster_id, node_id = self._name()
        return f"{cluster_id}-node-{node_id}-"

    async def _make(self) -> Path:
        offer, files = await self._snapshots.take_snapshot()
        stopped = threading.Event()
        try:
            return await asyncio.to_thread(self._write, offer.files, files, stopped)
        finally:
            stopped.set()
            self._snapshots.remove_snapshot(files)

    def _write(self, sizes: list[FileSize], files: StateFiles, stopped: threading.Event) -> Path:
        """Write a backup, and delete those that are too many. This runs on a thread."""
        speed = Throttle(self._bytes_per_second)

        def read(name: str, offset: int, size: int) -> bytes:
            if stopped.is_set():
                raise _Stopped
            speed.wait(size)
            return files.read(name, offset, size)

        cluster_id, node_id = self._name()
        taken = datetime.now(UTC)
        manifest = Manifest(
            format=FORMAT,
            version=version.VERSION,
            cluster_id=cluster_id,
            node_id=node_id,
            taken=taken.isoformat(timespec="seconds"),
            files=sizes,
        )
        make_directory(self._directory)
        path = self._directory / f"{self._prefix()}{taken.strftime(_TIME)}.backup"
        with new_file(path) as file:
            pack(file, manifest, read)
        # If the clock was set back, the new backup has the oldest name.
        for old in sorted(self.known(), key=path.__eq__)[: -self._config.keep]:
            old.unlink()
        return path


_TIME_CHARACTERS: Final = len("2026-05-01T03-00-00Z")
