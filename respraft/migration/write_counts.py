"""Finds the writes that a cluster takes during an export.

Each node executes all writes of its group, and counts them in INFO commandstats, also those of scripts. The
log index would not do: expiry, leases and proxies raise it too.
"""

import re
from collections import Counter
from typing import Final

from respraft.commands.registry import KEYSPACE_COMMANDS
from respraft.engine.catalog.definition import WRITE
from respraft.net.client import Connection, Server, ServerFailed, text_of

_WRITES: Final = frozenset(each.name.decode() for each in KEYSPACE_COMMANDS if each.flags & WRITE)


class WriteCounts:
    def __init__(self) -> None:
        self.failures: list[str] = []
        """Why the writes of some groups are unknown."""
        self._before: list[tuple[Server, list[str], Counter[str]]] = []

    def begin(self, server: Server) -> None:
        """Count the writes of a node's group from now on."""
        try:
            self._before.append((server, *_read(server)))
        except ServerFailed as error:
            self.failures.append(str(error))

    def end(self) -> Counter[str]:
        """Return how often each write command has run."""
        writes = Counter[str]()
        for server, life_before, before in self._before:
            try:
                life, calls = _read(server)
                if life != life_before or before - calls:
                    raise ServerFailed(f"{server.address} has not counted all of them")
                writes += calls - before
            except ServerFailed as error:
                self.failures.append(str(error))
        return writes


def _read(server: Server) -> tuple[list[str], Counter[str]]:
    """Return what changes if the node restarts or skips entries, and its successful writes."""
    with Connection(server) as connection:
        connection.demand("DBSIZE")  # Any read is a barrier.
        info = text_of(connection.demand("INFO", "server", "raft", "commandstats"))
    rows = re.findall(r"(?m)^cmdstat_(\S+):calls=(\d+),.*failed_calls=(\d+)", info)
    calls = {name.upper(): int(all_) - int(failed) for name, all_, failed in rows if name.upper() in _WRITES}
    return re.findall(r"(?m)^(?:run_id|raft_snapshots_received):\w+", info), Counter(calls)
