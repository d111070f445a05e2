"""Follow a running Redis server, so that a switch to respraft takes seconds.

First everything that the server has is imported, and then each command that it executes. Redis replicates
effects: expire times are absolute, and a script is the commands that it has called. Commands go to the
cluster in their order, on one connection.

The cluster is *behind* by the bytes of commands that Redis has executed and the cluster has not. While
programs write to Redis, there are always some. So the time also counts: how long ago Redis was where the
cluster is now.
"""

import time
from collections import deque
from collections.abc import Callable
from typing import Final

import hiredis

from respraft.migration.importer import Importer
from respraft.migration.psync import Replica
from respraft.net.client import Connection, Server, ServerFailed, packed

READ_BYTES: Final = 256 << 10
LOOK_S: Final = 0.2
"""How often the state is shown, and how long to wait for the next command."""


class Follower:
    """Executes the commands of a Redis server on a cluster."""

    def __init__(self, source: Server, replica: Replica, importer: Importer) -> None:
        """Begin after the RDB file, which was imported.

        Args:
            source: The Redis server.
            replica: Receives its commands.
            importer: Has imported the file.
        """
        self._source = Connection(source)
        self._replica = replica
        self._importer = importer
        self._applied = self.offset = replica.offset
        """How far the stream was read."""
        self.is_cut_off = False
        """The source is a replica, and had no link to its master at the last look."""
        self._requests = hiredis.Reader()
        self._looks: deque[tuple[float, int]] = deque()  # When Redis had sent how many bytes.

    def close(self) -> None:
        """Close the connection."""
        self._source.close()

    def follow(self, is_done: Callable[[int, float], bool]) -> int:
        """Execute commands.

        Args:
            is_done: Called a few times a second with how many bytes and how many seconds the cluster is
                behind. True ends this method.

        Returns:
            How many bytes the cluster is behind.

        Raises:
            ServerFailed: One of the servers does not work.
        """
        looked_s = 0.0
        self._looks.append((time.monotonic(), self._source_offset()))  # It is to be caught up with as well.
        while True:
            if not self._execute(READ_BYTES) or time.monotonic() - looked_s >= LOOK_S:
                self._importer.target.finish()
                behind_s = self._behind_s()
                self._looks.append((time.monotonic(), self._source_offset()))
                looked_s, offset = self._looks[-1]
                behind = offset - self._applied
                if is_done(behind, behind_s):
                    return behind

    def follow_to(self, offset: int) -> None:
        """Execute the commands up to a replication offset, and no others. Raises ServerFailed."""
        while self.offset < offset:
            self._execute(min(READ_BYTES, offset - self.offset))
        self._importer.target.finish()

    def _execute(self, bytes_max: int) -> bool:
        """Send the next commands. Tell whether any bytes have come."""
        data = self._replica.stream.read(bytes_max, LOOK_S)
        self.offset += len(data)
        self._requests.feed(data)
        while (request := self._requests.gets()) is not False:
            self._applied += len(packed(request))
            self._importer.execute(request)
        return bool(data)

    def _behind_s(self) -> float:
        """Return the replication lag in seconds; 0 if the cluster has what Redis had at the last poll."""
        looks = self._looks
        while looks and looks[0][1] <= self._applied:
            looks.popleft()
        return time.monotonic() - looks[0][0] if looks else 0.0

    def _source_offset(self) -> int:
        """Return how many bytes of commands Redis has sent to its replicas."""
        address = self._source.server.address
        lines = self._source.demand("INFO", "replication").decode("utf-8", "replace").splitlines()
        info = {name: value for name, _, value in [line.partition(":") for line in lines]}
        if "master_repl_offset" not in info:
            raise ServerFailed(f"{address} does not tell its replication offset")
        offset = int(info["master_repl_offset"])
        ids = {info[name] for name in ("master_replid", "master_replid2") if name in info}
        if offset < self._applied or (ids and ids.isdisjoint(self._replica.ids)):
            raise ServerFailed(
                f"{address} no longer has the data that was copied: it has restarted or got another master, "
                "or the address leads to several servers"
            )
        self.is_cut_off = info.get("master_link_status") == "down"
        return offset
