"""Follow a running source, so that a switch to respraft takes seconds.

First everything that its masters have is imported, and then each command that they execute. Redis replicates
effects: a script is the commands that it has called. The commands of a master go to the cluster in their
order, on one connection.

The cluster is *behind* by the bytes of commands that Redis has executed and the cluster has not. While
programs write to Redis, there are always some. So the time also counts: how long ago Redis was where the
cluster is now.
"""

import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

import hiredis

from respraft.migration.commands import with_expire_time
from respraft.migration.importer import Importer
from respraft.migration.psync import Replica, history_lost
from respraft.migration.source import Source, SourceChanged
from respraft.net.client import ServerFailed, packed

READ_BYTES: Final = 256 << 10
LOOK_S: Final = 0.2
"""How often the state is shown."""
IDLE_S: Final = 0.02
"""How long to wait for the next command of one master, before those of the others get their turn."""


class Feed:
    """Executes the commands of one master on the cluster."""

    def __init__(self, replica: Replica, importer: Importer) -> None:
        """Begin after the RDB file, which `importer` has imported."""
        self.replica = replica
        self.importer = importer
        self.offset = replica.offset
        """How far the stream was read."""
        self.applied = replica.offset
        """Where the last whole command ends."""
        self.is_cut_off = False
        """The source is a replica, and had no link to its master at the last look."""
        self._requests = hiredis.Reader()

    def follow_to(self, offset: int) -> None:
        """Execute the commands up to a replication offset, and no others. Raises ServerFailed."""
        while self.offset < offset:
            self.execute(min(READ_BYTES, offset - self.offset), LOOK_S)
        self.importer.target.finish()

    def execute(self, bytes_max: int, wait_s: float) -> bool:
        """Send the next commands. Tell whether any bytes have come."""
        data = self.replica.stream.read(bytes_max, wait_s)
        self.offset += len(data)
        self._requests.feed(data)
        is_relative = self.replica.shard.source.has_relative_ttls
        while (request := self._requests.gets()) is not False:
            self.applied += len(packed(request))
            if is_relative:
                request = with_expire_time(request, self.replica.executed_ms(self.applied))
            self.importer.execute(request)
        return bool(data)

    def source_offset(self) -> int:
        """Return how many bytes of commands the master has sent to its replicas. Raises ServerFailed."""
        replica, server = self.replica, self.replica.shard.server
        info = replica.shard.source.replication(server)
        is_known = info.get("master_replid", replica.ids[-1]) in replica.ids
        if not is_known and info.get("master_replid2") in replica.ids:
            raise ServerFailed(
                f"{server.address} has not continued the replication stream of its predecessor"
            )
        offset = int(info["master_repl_offset"]) + replica.surplus
        if not is_known or offset < self.applied:
            raise history_lost(server)
        self.is_cut_off = info.get("master_link_status") == "down"
        return offset


class Follower:
    """Executes the commands of all masters of a source, and measures the lag."""

    def __init__(self, source: Source, feeds: Sequence[Feed]) -> None:
        self.absence: ServerFailed | None = None
        """Why the last look has failed. The cluster then counts as behind."""
        self._source = source
        self._feeds = feeds
        self._absent_since_s = time.monotonic()
        self._looks: deque[tuple[float, list[int]]] = deque()  # When the masters had sent how many bytes.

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
        first, looked_s = self._feeds[0], 0.0
        self._look()  # It is to be caught up with as well.
        while True:
            if not sum(feed.execute(READ_BYTES, 0) for feed in self._feeds):
                first.importer.target.finish()
                first.execute(READ_BYTES, IDLE_S)
            if time.monotonic() - looked_s >= LOOK_S:
                first.importer.target.finish()
                behind_s, was_absent = self._behind_s(), self.absence is not None
                behind = self._look()
                looked_s = time.monotonic()
                if was_absent or self.absence is not None:
                    behind_s = max(behind_s, looked_s - self._absent_since_s)
                if is_done(behind, behind_s):
                    return behind

    def _look(self) -> int:
        """Return by how many bytes the cluster is behind. The offsets count only if no slot has moved."""
        source, feeds = self._source, self._feeds
        servers = [shard.server for shard in source.shards]
        try:
            try:
                offsets = [feed.source_offset() for feed in feeds]
            finally:
                source.refresh()
            if any(shard.server is not server for shard, server in zip(source.shards, servers, strict=True)):
                raise ServerFailed(f"{source.name} has had a failover")
        except SourceChanged:
            raise
        except ServerFailed as error:
            if self.absence is not None and time.monotonic() - self._absent_since_s > source.absent_s:
                raise
            if self.absence is None:
                self._absent_since_s = time.monotonic()
            self.absence = error
            self._looks.clear()
            return 1
        self.absence = None
        self._looks.append((time.monotonic(), offsets))
        return sum(offset - feed.applied for feed, offset in zip(feeds, offsets, strict=True))

    def _behind_s(self) -> float:
        """Return the replication lag in seconds; 0 if the cluster has what Redis had at the last poll."""
        looks = self._looks
        while looks and all(at <= feed.applied for feed, at in zip(self._feeds, looks[0][1], strict=True)):
            looks.popleft()
        return time.monotonic() - looks[0][0] if looks else 0.0
