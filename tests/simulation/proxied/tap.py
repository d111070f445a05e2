"""Watches the proxy's end of a client's connection.

The promises about order count from the moment at which the proxy reads or writes. The client acts a little
earlier, and hears a little later.
"""

from collections import deque
from typing import TYPE_CHECKING, Final

from respraft.proxy import client_ordering, order
from respraft.proxy import connection as product
from tests.simulation.proxied.commands import CACHED_VALUE, ECHO_BYTES
from tests.simulation.proxied.order import AT_ONCE_US, GIVEN_UP_US
from tests.simulation.proxied.streams import End, Watcher

if TYPE_CHECKING:
    from tests.simulation.proxied.applications import Connection
    from tests.simulation.proxied.run import ProxiedSimulation

DROP_CACHE: Final = b">2\r\n$10\r\ninvalidate\r\n_\r\n"


class Tap(Watcher):
    def __init__(self, world: "ProxiedSimulation", connection: "Connection") -> None:
        self.tokens: list[bytes] = []
        """Of the ordered writes that the proxy has read completely."""
        self.has_left_at_once = False
        self.link: End | None = None
        """It has brought the last reply."""
        self.written_us = world.schedule.now_us
        """When it has done so, or the connection was opened."""
        self.cached_from: dict[End, None] = {}
        """These links have brought values since the client was last told to drop its cache."""
        self._world, self._connection, self._order = world, connection, world.history.order
        self._sent = self._read = 0
        self._starts: deque[tuple[int, list[bytes]]] = deque()
        self._ends: deque[tuple[int, list[bytes]]] = deque()
        self._read_us = 0
        self._has_ended = False

    def expect(self, size: int, tokens: list[bytes]) -> None:
        """The client sends a command, which runs these ordered writes."""
        if tokens:
            self._starts.append((self._sent, tokens))
            self._ends.append((self._sent + size, tokens))
        self._sent += size

    def reads(self, data: bytes) -> None:
        self._read, self._read_us = self._read + len(data), self._world.schedule.now_us
        while self._starts and self._starts[0][0] < self._read:
            self._order.arrived(self._starts.popleft()[1])
        while self._ends and self._ends[0][0] <= self._read:
            self.tokens += self._ends.popleft()[1]

    def resumes_reading(self) -> None:
        self._read_us = self._world.schedule.now_us

    def ends(self, *, by_peer: bool) -> None:
        if self._has_ended:
            return
        self._has_ended, world, now_us = True, self._world, self._world.schedule.now_us
        self.cached_from.clear()
        self.has_left_at_once = by_peer and now_us - self._read_us <= AT_ONCE_US
        unrun = [token for token in self.tokens if token not in self._order.ran]
        if by_peer and now_us - max(self._read_us, self.written_us) <= GIVEN_UP_US:
            self._order.left_early(unrun, now_us + (client_ordering.BACKLOG_S - order.STEP_S_MAX) * 1e6)
        # A half-closed client whose unread replies stall its commands has not left, and holds nobody.
        stalls = by_peer and self._connection.is_deaf and product.UNREAD_BYTES_MAX < ECHO_BYTES
        if unrun and not (self.has_left_at_once or stalls):
            world.say(f"c{self._connection.number} abandons {unrun}")
            self._order.abandoned(unrun)
            world.counts["departures with writes in doubt"] += not world.host.sent.isdisjoint(unrun)

    def writes(self, data: bytes) -> None:
        world, link = self._world, self._world.host.reading
        _, drops, rest = data.rpartition(DROP_CACHE)
        if link is not None and data[:1] in b"+:" and self._connection.awaits_write():
            world.acknowledges(link)
        if drops:
            world.counts["dropped caches"] += bool(self.cached_from)
            self.cached_from.clear()
        if link is not None and rest and self._connection.in_proxy.cause is None:  # Not its own last error.
            self.link, self.written_us = link, world.schedule.now_us
            if CACHED_VALUE in rest and link not in self.cached_from and not self._has_ended:
                world.host.note_recovery(link)
                self.cached_from[link] = None
