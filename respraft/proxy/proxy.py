"""All connections of a proxy, with their limits and their counters."""

import logging
import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from respraft.proxy.connection import Connection
from respraft.proxy.environment import ClientSockets, Limits, ProxyEnvironment
from respraft.proxy.link import PING_S_MAX
from respraft.proxy.nodes import Nodes
from respraft.proxy.order import Order
from respraft.proxy.probe import OVERDUE_S, Health, Node
from respraft.proxy.subscribers import Subscribers
from respraft.proxy.wire import Cause

TICK_S: Final = 0.1
QUICK_TICK_S: Final = 0.025
"""While replies are awaited."""

LOOK_S: Final = 50e-6
"""Ticks are so much further apart for each connection that they look at."""

PINGS_PER_S: Final = 200
"""So an overloaded node gets little further work. Clients that dwell add half as many."""

IDLE_MOVES_MAX: Final = 25
"""So many idle connections move in a tick. Any other moves with its next command."""

AFTER_DEAD_LINK_S: Final = 1.0
"""Links seldom die alone. For so long after one has, all others that wait are tried, without that limit."""

REVIEW_S: Final = 0.5
"""All connections are looked at so often, and whenever the health of a node changes."""

_EXPLANATIONS: Final = {
    Cause.TIMEOUT: "no node has served it within --timeout, or within 5 s if it tracks keys. Its last "
    "commands may have run",
    Cause.FRAGILE: "its node has failed during an administrative command, or while it used MONITOR, "
    "RAFT.WATCH or CLIENT TRACKING with REDIRECT. The client must connect again",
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

_GIVEN_UP: Final = (
    "a client has given up, so its unanswered commands are not delivered. They may have run. A longer "
    "timeout in its driver would outlast the pause"
)
_PASSED: Final = (
    "a client has left without its replies, and later writes have gone ahead, so its remaining commands are "
    "dropped. Let it read its replies before it closes"
)


@dataclass(slots=True)
class Counters:
    accepted: int = 0
    refused: int = 0
    resumed: int = 0
    closed: Counter[Cause] = field(default_factory=Counter)


class Proxy:
    def __init__(
        self,
        addresses: Sequence[str],
        environment: ProxyEnvironment,
        limits: Limits,
        sockets: ClientSockets | None = None,
    ) -> None:
        """`addresses` are those of some members' client ports."""
        self.sockets = sockets or ClientSockets()
        self.id = environment.random_id()
        self.environment = environment
        self.limits = limits
        self.nodes = Nodes(addresses, environment, self.id, self._review)
        self.order = Order(environment, self.nodes)
        self.subscribers = Subscribers()
        self.connections: dict[Connection, None] = {}
        self.unlinked: dict[Connection, None] = {}
        self.awaiting: dict[Connection, None] = {}
        self.caching: dict[Connection, None] = {}
        self.buffered_bytes = 0
        self.pings_left = 0.0
        self.counters: Final = Counters()
        self._is_draining = self._is_stopped = False
        self._ticked_s = -math.inf
        self._due_s = self._reviewed_s = environment.now_s()
        self._ticks = 0  # Only the newest timer counts.
        self._is_hurried = False
        self._lag_s = 0.0  # Of the last tick.
        self._listeners = 0  # Connections that expect something, as of the last review.
        self._idle_moves_left = 0
        self._linked: Node | None = None  # The node that has last taken a link.
        self._dead_link_s = -math.inf

    @property
    def waiting(self) -> int:
        """How many connections have no node."""
        return len(self.unlinked)

    def start(self) -> None:
        self._tick(self._ticks)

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
        self.order.settle(list(self.order.due))
        for node in self.nodes:
            node.close()

    def _schedule(self) -> None:
        self._ticks += 1
        self._is_hurried = bool(self.awaiting)
        pause_s = QUICK_TICK_S + LOOK_S * len(self.awaiting) if self.awaiting else TICK_S
        self._due_s = self.environment.now_s() + pause_s
        self.environment.call_later(pause_s, partial(self._tick, self._ticks))

    def _tick(self, number: int) -> None:
        if self._is_stopped or number != self._ticks:
            return
        now_s, nodes = self.environment.now_s(), self.nodes
        self._lag_s = lag_s = max(0.0, now_s - self._due_s)
        self._schedule()
        is_whole = now_s - self._ticked_s >= TICK_S - QUICK_TICK_S / 2
        if is_whole:
            self._ticked_s = now_s
            self.pings_left = (
                math.inf if now_s - self._dead_link_s < AFTER_DEAD_LINK_S else PINGS_PER_S * TICK_S
            )
        self.sockets.look()
        self.order.look()
        self.subscribers.tick(now_s)
        waits_s = [connection.watch(now_s, now_s - lag_s) for connection in list(self.awaiting)]
        waited_s = min([each for each in waits_s if each >= OVERDUE_S], default=math.inf)
        if is_whole or waited_s < math.inf:
            nodes.tick(lag_s=lag_s, waited_s=waited_s, listens=self._listeners > 0)
        if is_whole:
            self.order.tick()
            has_more = self._idle_moves_left < 0 and bool(nodes.far)
            is_moving = any(each.is_moving(now_s) for each in self.awaiting)
            self._idle_moves_left = 0 if is_moving else IDLE_MOVES_MAX
            in_trouble = any(node.links and node.health != Health.GOOD for node in nodes)
            if in_trouble or has_more or now_s - self._reviewed_s >= REVIEW_S:
                self._review()
            else:
                self._link_waiting()
            self._idle_moves_left = min(0, self._idle_moves_left)  # None is left for a failure between ticks.

    def _review(self) -> None:
        self._reviewed_s = now_s = self.environment.now_s()
        heard_s = max(self._dead_link_s, now_s - max(PING_S_MAX, 2 * self._listeners / PINGS_PER_S))
        self._listeners = sum([connection.review(now_s, heard_s) for connection in list(self.connections)])
        self._link_waiting()

    def _link_waiting(self) -> None:
        for connection in list(self.unlinked):
            if connection in self.unlinked and (connection.waits or self.may_move_idle()):
                connection.link()

    # -- For the connections -------------------------------------------------------------------------

    def admit(self, connection: Connection) -> bool:
        if len(self.connections) >= self.limits.clients_max:
            self.counters.refused += 1
            text = f"refused a client: the proxy has {self.limits.clients_max} already. Raise its limit"
            self.environment.log(logging.WARNING, text)
            return False
        self.counters.accepted += 1
        self.connections[connection] = None
        return True

    def awaits(self, connection: Connection) -> None:
        self.awaiting[connection] = None
        if not self._is_hurried and self._due_s > self.environment.now_s() + QUICK_TICK_S:
            self._schedule()

    def lag_s(self) -> float:
        """Return about how long ago what is read now may have arrived."""
        return self._lag_s + max(0.0, self.environment.now_s() - self._due_s)

    def dropped(self, *, has_given_up: bool) -> None:
        self.environment.log(logging.WARNING, _GIVEN_UP if has_given_up else _PASSED)

    def may_move_idle(self) -> bool:
        self._idle_moves_left -= 1
        return self._idle_moves_left >= 0

    def found_dead_link(self, node: Node) -> None:
        if self.environment.now_s() - self._dead_link_s >= AFTER_DEAD_LINK_S:
            self._dead_link_s, self._reviewed_s, self.pings_left = (
                self.environment.now_s(),
                -math.inf,
                math.inf,
            )
            for connection in list(self.caching):
                connection.drop_cache()
            text = f"a link to {node.address} is silent, although that node answers. Look at the network"
            self.environment.log(logging.WARNING, text)

    def links_to(self, node: Node) -> None:
        """Note a new link before its first reply. It may have left a node before the probe does (rule 8)."""
        if node is not self._linked:
            self._linked = node
            for connection in list(self.caching):
                if connection.node is not node:
                    connection.drop_cache()

    def resumed(self) -> None:
        self.counters.resumed += 1

    def weigh(self, change: int) -> None:
        """Note that a connection holds more or less memory, and enforce the limit."""
        self.buffered_bytes += change
        while change > 0 and self.buffered_bytes > self.limits.buffer_bytes_max:
            max(self.connections, key=lambda each: each.held_bytes).abort(Cause.BUFFER)

    def closed(self, connection: Connection, cause: Cause) -> None:
        for each in (self.unlinked, self.awaiting, self.caching):
            each.pop(connection, None)
        self.counters.closed[cause] += 1
        if cause in _EXPLANATIONS:
            self.environment.log(logging.WARNING, f"closed a connection ({cause}): {_EXPLANATIONS[cause]}")

    def forget(self, connection: Connection) -> None:
        self.connections.pop(connection, None)
        self.sockets.remove(connection)
