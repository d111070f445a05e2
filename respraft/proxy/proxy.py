"""All connections of a proxy, with their limits and their counters."""

import logging
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from respraft.proxy.connection import Connection
from respraft.proxy.host import Host, Limits
from respraft.proxy.nodes import Nodes
from respraft.proxy.probe import SILENCE_S, Health
from respraft.proxy.wire import Cause

TICK_S: Final = 0.1

REVIEW_S: Final = 0.5
"""All connections are looked at so often, and whenever the health of a node changes."""

_EXPLANATIONS: Final = {
    Cause.TIMEOUT: "no node has served it within --timeout. Its last commands may have run",
    Cause.FRAGILE: "its node has failed during an administrative command, or while it used MONITOR, "
    "CLIENT TRACKING, RAFT.WATCH or keyspace notifications. The client must connect again",
    Cause.LOGIN: "the next node has refused its login, or the ACL no longer allows what it had set up",
    Cause.EXPIRED: "its record may have expired, so it is unknown whether its last commands have run",
    Cause.REPLY: "its last write has run, but the reply was too large to keep",
    Cause.MESSAGES: "no node has all messages that this subscriber has missed",
    Cause.HISTORY: "the cluster has another history, as after a restore",
    Cause.FATAL: "nodes have failed repeatedly while they had its command. See their logs",
    Cause.REFUSED: "the nodes refuse it, because they are full or the cluster takes no proxies",
    Cause.BUFFER: "the buffers of the proxy are full, and it uses the most. Let it read its replies sooner, "
    "or raise the limit",
}


@dataclass(slots=True)
class Counters:
    accepted: int = 0
    refused: int = 0
    resumed: int = 0
    closed: Counter[Cause] = field(default_factory=Counter)


class Proxy:
    def __init__(self, addresses: Sequence[str], host: Host, limits: Limits) -> None:
        """`addresses` are those of some members' client ports."""
        self.id = host.random_id()
        self.host = host
        self.limits = limits
        self.nodes = Nodes(addresses, host, self.id, self._review)
        self.connections: dict[Connection, None] = {}
        self.unlinked: dict[Connection, None] = {}
        self.buffered_bytes = 0
        self.counters: Final = Counters()
        self._is_draining = self._is_stopped = False
        self._ticked_s = self._reviewed_s = host.now_s()

    @property
    def waiting(self) -> int:
        """How many connections have no node."""
        return len(self.unlinked)

    def start(self) -> None:
        self._tick()

    def accept(self) -> Connection:
        """Make the protocol object for a new client."""
        return Connection(self)

    def check(self) -> tuple[bool, str]:
        """Return whether a command would work, and the reason in one line."""
        node = self.nodes.current
        if self._is_draining:
            return False, "is stopping"
        if node is None or node.status is None or not node.status.is_ready:
            return False, self.nodes.problems()
        return True, f"ready: uses the node at {node.address}"

    def drain(self) -> None:
        """Close each connection when it has its replies, or blocks."""
        self._is_draining = True
        for connection in list(self.connections):
            connection.finish()

    def abort(self) -> None:
        """Close everything at once."""
        self._is_draining = self._is_stopped = True
        for connection in list(self.connections):
            connection.abort(Cause.CLIENT)
        for node in self.nodes:
            node.close()

    def _tick(self) -> None:
        if self._is_stopped:
            return
        self.host.call_later(TICK_S, self._tick)
        before_s, self._ticked_s = self._ticked_s, self.host.now_s()
        if self._ticked_s - before_s >= SILENCE_S / 2:  # This process has stood still, so answers are unread.
            return
        self.nodes.tick()
        in_trouble = any(node.links and node.health != Health.GOOD for node in self.nodes)
        if in_trouble or self._ticked_s - self._reviewed_s >= REVIEW_S:
            self._review()
        else:
            self._link_waiting()

    def _review(self) -> None:
        self._reviewed_s = self.host.now_s()
        nodes, current = self.nodes, self.nodes.current
        failed = {node for node in nodes if nodes.should_leave(node)}
        far = {node for node in nodes if current is not None and nodes.is_nearer(current, node)}
        for connection in list(self.connections):
            connection.review(failed, far)
        self._link_waiting()

    def _link_waiting(self) -> None:
        for connection in list(self.unlinked):
            connection.link()

    # -- For the connections -------------------------------------------------------------------------

    def admit(self, connection: Connection) -> bool:
        if len(self.connections) >= self.limits.clients_max:
            self.counters.refused += 1
            text = f"refused a client: the proxy has {self.limits.clients_max} already. Raise its limit"
            self.host.log(logging.WARNING, text)
            return False
        self.counters.accepted += 1
        self.connections[connection] = None
        return True

    def resumed(self) -> None:
        self.counters.resumed += 1

    def weigh(self, change: int) -> None:
        """Note that a connection holds more or less memory, and enforce the limit."""
        self.buffered_bytes += change
        while change > 0 and self.buffered_bytes > self.limits.buffer_bytes_max:
            max(self.connections, key=lambda each: each.held_bytes).abort(Cause.BUFFER)

    def closed(self, cause: Cause) -> None:
        self.counters.closed[cause] += 1
        if cause in _EXPLANATIONS:
            self.host.log(logging.WARNING, f"closed a connection ({cause}): {_EXPLANATIONS[cause]}")

    def forget(self, connection: Connection) -> None:
        self.connections.pop(connection, None)
