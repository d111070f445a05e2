"""Get a snapshot of the state from a node that serves clients (`services/backups/source.py`)."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any, Final
from zlib import crc32

from respraft import version
from respraft.backup.archive import CHUNK_BYTES, FORMAT, Manifest
from respraft.backup.throttle import Throttle
from respraft.net.client import Connection, Server, ServerFailed, ServerRefused, fields_of, text_of
from respraft.storage.state_directory import StateDirectories
from respraft.storage.state_files import ArrivingState

TRIES_MAX: Final = 3
"""How often a damaged part is asked for."""


class Snapshot:
    """A snapshot that a node keeps for this connection."""

    def __init__(self, connection: Connection, manifest: Manifest, bytes_per_second: int) -> None:
        """Take over what `opened` has asked for."""
        self.manifest = manifest
        self._connection = connection
        self._speed = Throttle(bytes_per_second)

    def read(self, name: str, offset: int, size: int) -> bytes:
        """Return a part of a file. Raises ServerFailed."""
        self._speed.wait(size)
        for _ in range(TRIES_MAX):
            crc, data = self._connection.demand("RAFT.BACKUP", "READ", name, offset, size)
            if len(data) == size and crc32(data) == crc:
                return bytes(data)
        raise ServerFailed(
            f"{self._connection.server.address} sends damaged data. Check its network and disk"
        )

    def save(self, directories: StateDirectories, advance: Callable[[int], object]) -> int:
        """Write the state to a new directory. Return its number. Raises ServerFailed and OSError."""
        state = ArrivingState(directories, self.manifest.files)
        for name, size in self.manifest.files:
            for offset in range(0, size, CHUNK_BYTES):
                data = self.read(name, offset, min(CHUNK_BYTES, size - offset))
                state.write(name, offset, data, offset + len(data) == size)
                advance(len(data))
        return state.number


@contextmanager
def opened(server: Server, *, stale: bool = False, bytes_per_second: int = 0) -> Iterator[Snapshot]:
    """Have a node take a snapshot. The node removes it at the end.

    Args:
        server: The node.
        stale: Take the state that the node has, also if it has no leader. Acknowledged writes may be missing.
        bytes_per_second: The highest speed. 0: no limit.

    Raises:
        ServerFailed: The node cannot be reached, or refuses.
    """
    with Connection(server) as connection:
        status = _begin(connection, stale=stale)
        taken = datetime.now(UTC)
        reply = fields_of(connection.demand("RAFT.BACKUP", "FILES"))
        if "time_ms" in reply:
            taken = datetime.fromtimestamp(reply["time_ms"] / 1000, UTC)
        manifest = Manifest(
            format=FORMAT,
            version=version.VERSION,
            cluster_id=text_of(status["cluster_id"]),
            node_id=status["node_id"],
            taken=taken.isoformat(timespec="seconds"),
            files=[(name.decode(), size) for name, size in reply["files"]],
        )
        yield Snapshot(connection, manifest, bytes_per_second)


def _begin(connection: Connection, *, stale: bool) -> dict[str, Any]:
    """Ask for a snapshot, and return the node's RAFT.STATUS."""
    try:
        status = connection.raft_status()
        connection.demand("RAFT.BACKUP", "BEGIN", *(["STALE"] if stale else []))
        return status
    except ServerRefused as error:
        if "NOPERM" in str(error):
            raise ServerRefused(f"{error}. A backup needs a user with +raft.status +raft.backup") from error
        raise
