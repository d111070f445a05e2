"""Snapshots of this node's state that clients download, for backups (RAFT.BACKUP).

    BEGIN    a read barrier, so that the snapshot contains each acknowledged write; then take a snapshot
    FILES    wait until the snapshot is there; return its files
    READ     return a part of a file
    END      remove the snapshot

The client asks for one part after the other. So a slow client needs no memory here, and the client decides
about the speed. Files are read on a thread.

A connection has one snapshot at a time. The snapshot ends with the connection, or when the disk is short of
the space that it pins.
"""

import asyncio
import logging
from bisect import bisect_left
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final, Protocol
from zlib import crc32

from respraft.backup.points import unix_time_of
from respraft.peer.snapshot_network import SnapshotFailed
from respraft.peer.snapshot_transfer import FileSize, Offer
from respraft.raft.message import Index
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, Reply
from respraft.runtime.deferred import Deferred
from respraft.runtime.jobs import Tasks
from respraft.runtime.services import Service
from respraft.status import metrics
from respraft.status.pins import Pin
from respraft.storage.interface import StorageFailed
from respraft.storage.state_files import StateFiles, read_row

SNAPSHOTS_MAX: Final = 4
"""Snapshots at a time. Each one keeps files on the disk that RocksDB has replaced since."""

PART_BYTES_MAX: Final = 1 << 20
"""Longest part of a file in one reply: about 1 ms for the event loop."""

_log: Final = logging.getLogger("respraft.server")


class Snapshots(Protocol):
    """Takes and removes snapshots. `node/snapshots.py` implements it."""

    async def take_snapshot(self) -> tuple[Offer, StateFiles]: ...

    def remove_snapshot(self, files: StateFiles) -> None: ...


class BackupSource(Service):
    """Create it on the event loop."""

    name = "downloads of backups"

    def __init__(self, snapshots: Snapshots) -> None:
        self._snapshots = snapshots
        self._taken: dict[object, asyncio.Task[tuple[Offer, StateFiles]]] = {}  # By client.
        self._aborted: dict[object, str] = {}  # Why a client has lost its snapshot.
        self._stale: set[object] = set()  # The clients that have asked for no read barrier.
        self._tasks = Tasks()

    def begin(self, client: object, *, is_stale: bool = False) -> Reply:
        """Begin to take a snapshot for a client, and return OK or an error. An earlier one of this client
        ends."""
        self.end(client)
        if len(self._taken) >= SNAPSHOTS_MAX:
            return ReplyError("BUSY", f"{SNAPSHOTS_MAX} backups are being made of this node. Try again later")
        self._taken[client] = asyncio.get_running_loop().create_task(self._snapshots.take_snapshot())
        if is_stale:
            self._stale.add(client)
        return OK

    def files(self, client: object) -> Deferred:
        """Return the last log entry that the snapshot certainly contains, and its files with their sizes.

        A stale one is only as new as its last entry, so the reply has that time too.
        """

        async def files() -> Reply:
            offer, state = await self._of(client)
            description = _description(offer.index, offer.files)
            if client in self._stale:
                description[b"time_ms"] = await asyncio.to_thread(unix_time_of, partial(read_row, state.path))
            return description

        return self._later(files)

    def read(self, client: object, name: str, offset: int, size: int) -> Deferred:
        """Return the CRC-32 of a part of a file, and the part."""

        async def read() -> Reply:
            offer, files = await self._of(client)
            place = bisect_left(offer.files, (name, 0))  # They are sorted.
            if place == len(offer.files) or offer.files[place][0] != name:
                raise ReplyError("ERR", "the snapshot has no such file")
            known = offer.files[place][1]
            if not (0 <= offset < known and 0 < size <= PART_BYTES_MAX):
                raise ReplyError(
                    "ERR", f"a part must begin in the file, and have 1 to {PART_BYTES_MAX} bytes"
                )
            try:
                return await asyncio.to_thread(_part, files, name, offset, size)
            finally:
                self._check_aborted(client)

        return self._later(read)

    def end(self, client: object) -> None:
        """Remove the snapshot of a client, if it has one."""
        self._aborted.pop(client, None)
        self._stale.discard(client)
        taken = self._taken.pop(client, None)
        if taken is not None:
            # A snapshot that is still being taken cannot be cancelled: its files are removed when it is done.
            taken.add_done_callback(self._remove)

    def close(self) -> None:
        """Remove all snapshots, because this node stops."""
        for client in list(self._taken):
            self.end(client)

    def pins(self) -> list[Pin]:
        """Return the snapshots that have files."""
        return [
            Pin(taken.result()[1].path, partial(self._abort, client))
            for client, taken in self._taken.items()
            if taken.done() and not taken.cancelled() and taken.exception() is None
        ]

    def _abort(self, client: object, reason: str) -> None:
        self.end(client)
        self._aborted[client] = reason
        metrics.BACKUPS_FAILED.inc()
        _log.error("ended a backup that a client was downloading, because %s", reason)

    def _check_aborted(self, client: object) -> None:
        if client in self._aborted:
            raise ReplyError("ERR", f"the node has ended this backup, because {self._aborted[client]}")

    async def _of(self, client: object) -> tuple[Offer, StateFiles]:
        self._check_aborted(client)
        taken = self._taken.get(client)
        if taken is None:
            raise ReplyError("ERR", "this connection has no snapshot. Send RAFT.BACKUP BEGIN first")
        return await asyncio.shield(taken)

    def _remove(self, taken: asyncio.Task[tuple[Offer, StateFiles]]) -> None:
        if not taken.cancelled() and taken.exception() is None:
            self._snapshots.remove_snapshot(taken.result()[1])

    def _later(self, work: Callable[[], Awaitable[Reply]]) -> Deferred:
        reply = Deferred()

        async def run() -> None:
            try:
                reply.resolve(await work())
            except ReplyError as error:
                reply.resolve(error.caught())
            except (SnapshotFailed, StorageFailed, OSError) as error:
                _log.warning("a backup failed: %s", error)
                reply.resolve(ReplyError("ERR", f"the node cannot read its state: {error}"))
            finally:
                reply.resolve(ReplyError("ERR", "this node is stopping"))

        self._tasks.spawn(run())
        return reply


def _description(index: Index, files: list[FileSize]) -> dict[bytes, Any]:
    return {b"index": index, b"files": [[name.encode(), size] for name, size in files]}


def _part(files: StateFiles, name: str, offset: int, size: int) -> list[Any]:
    data = files.read(name, offset, size)
    return [crc32(data), data]
