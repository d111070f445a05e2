"""Keeps one client's writes behind those of clients that have disconnected earlier (`order.py`)."""

import enum
import math
from collections.abc import Callable
from typing import Final

from respraft.proxy import wire
from respraft.proxy.checkpoint import Checkpoint
from respraft.proxy.kept import KeptBytes
from respraft.proxy.link import PING_S, Link
from respraft.proxy.older_nodes import HARMLESS_BYTES_MAX, is_harmless
from respraft.proxy.order import Departure, Order
from respraft.proxy.probe import Health, Node

ON_PURPOSE_S: Final = 0.01
GIVEN_UP_S: Final = 0.4
"""The bounds between the kinds of `Leave`."""

BACKLOG_S: Final = 0.5
"""Departed clients take one commit after the other, so they can arrive faster than they are served. One that
has waited so long on `Order.backlog_s` is dropped if it has given up. Otherwise it passes those that have
not."""

UNHEARD_S: Final = 2.0
"""A departed client holds others no longer if a healthy cluster has sent nothing for it in this time."""


class Leave(enum.Enum):
    """Why a client has left before its replies, judged by how long it had waited."""

    ON_PURPOSE = 0  # As with `echo command | nc`. It holds others only if its commands get stuck.
    UNCLEAR = 1  # Its commands are delivered.
    GIVEN_UP = 2  # They are never sent again, because the driver does that.


class ClientOrdering:
    def __init__(
        self, order: Order, kept: KeptBytes, checkpoint: Checkpoint, send: Callable[[], None]
    ) -> None:
        """`send` asks `may_send` again."""
        self.mark = 0
        """`Order.mark` of the client's last bytes, while that may hold them."""
        self.held_mark = 0
        """The node holds the writes of the link for this mark."""
        self.exposed = 0
        """Some node may have had the bytes up to this offset without a hold."""
        self.leave: Leave | None = None
        self.departure: Departure | None = None
        """It holds others."""
        self._order = order
        self._kept = kept
        self._checkpoint = checkpoint
        self._send: Callable[[], None] | None = send
        self._link: Link | None = None
        self._fences: dict[Departure, bytes] = {}  # Those that the link carries.
        self._backlog_s = math.inf  # `Order.backlog_s` when the client left.
        self._heard_s = 0.0  # When it left, was last held, or one of its links was last heard.

    def use(self, link: Link | None) -> None:
        self._link, self.held_mark, self._fences = link, 0, {}

    def stuck_s(self, now_s: float) -> float:
        """Return for how long the next command has been waiting. There is one."""
        return now_s - max(self._kept.arrivals_s()[0], self._checkpoint.answered_s)

    # -- Waiting for others --------------------------------------------------------------------------

    def may_send(self) -> bool:
        """Let the node hold the writes of marked bytes, or release them. Tell whether bytes may leave."""
        kept, link = self._kept, self._link
        if link is not None and self.held_mark and not self._is_held(self.held_mark):
            self.held_mark, self.exposed = 0, max(self.exposed, kept.sent)
            link.send(wire.RELEASE)
        if not self._is_held(self.mark):
            self.mark = 0
            self._order.held.pop(self, None)
            return True
        self._order.held[self] = None
        if link is None or kept.sent >= min(kept.end, link.granted):
            return True
        if not link.node.version and not self.held_mark:
            is_short = kept.start == kept.sent and kept.end - kept.sent <= HARMLESS_BYTES_MAX
            return is_short and is_harmless(kept.unsent())
        if not self.held_mark:
            link.send(wire.HOLD)
        elif self.held_mark != self.mark and kept.start < kept.sent:
            return False  # Otherwise each new departure would hold its earlier writes too.
        self.held_mark = self.mark
        return True

    def _is_held(self, mark: int) -> bool:
        return self._order.holds(mark, only_firm=self.leave is not Leave.GIVEN_UP and self._is_in_backlog)

    @property
    def _is_in_backlog(self) -> bool:
        return self._order.backlog_s - self._backlog_s >= BACKLOG_S

    def release(self) -> None:
        if self._send is not None:
            self._send()

    def carry(self) -> None:
        link = self._link
        if link is None or self._fences or not (link.is_logged_in and link.is_read):
            return
        if self.held_mark or _has_leader(link.node):
            self._fences = self._order.take_fences()
            if self._fences:
                link.send(wire.FENCE, wire.encode(list(self._fences.values())))

    def carried(self, *, has_fenced: bool) -> None:
        fences, self._fences = self._fences, {}
        if has_fenced:
            self._order.fenced(fences)

    # -- Holding others ------------------------------------------------------------------------------

    def left(self, now_s: float, read_since_s: float, lag_s: float) -> None:
        """Note that the client has left with unanswered bytes.

        The wait that counts begins at `read_since_s` or later. `lag_s` of it may be this process's own.
        """
        if self.leave is None:
            last_s = max(self._kept.arrivals_s()[1], read_since_s)
            if self._order.waking is not None:
                self.leave = Leave.UNCLEAR
            elif now_s - max(last_s, self._checkpoint.answered_s) >= GIVEN_UP_S + lag_s:
                self.leave = Leave.GIVEN_UP
            else:
                self.leave = Leave.ON_PURPOSE if now_s - last_s < ON_PURPOSE_S else Leave.UNCLEAR
            self._backlog_s, self._heard_s = self._order.backlog_s, now_s

    def goes_on(self, now_s: float, current: Node | None) -> bool:
        """Decide whether the commands of a client that has left hold others. Tell whether they go on."""
        link, is_stuck = self._link, self.stuck_s(now_s) >= GIVEN_UP_S
        has_node = link is not None and link.granted >= 0 and _has_leader(link.node)
        has_given_up, dwells = self.leave is Leave.GIVEN_UP, self._dwells(now_s, current)
        if link is not None and not link.is_read:
            if is_stuck:  # It has only closed its side, or its replies would have met a reset.
                self.leave = Leave.UNCLEAR if has_given_up else self.leave
                self._settle()
        elif self.leave is Leave.ON_PURPOSE and (dwells or not (is_stuck or self.departure)):
            self._settle()
        elif has_given_up and is_stuck and (not has_node or (self.mark and self._is_in_backlog)):
            return False
        elif self.departure is None:
            self.departure = self._order.depart()
            self.departure.is_firm = has_given_up or self._order.waking is not None
            before = self.departure.number - 1  # While the proxy wakes, it would wait for itself.
            self.mark, self.held_mark = min(self.mark, before), min(self.held_mark, before)
        else:
            return not (is_stuck and dwells and self._order.held)
        return True

    def _dwells(self, now_s: float, current: Node | None) -> bool:
        """Tell whether the commands wait for something that later writes need not wait for."""
        link = self._link
        if self.mark:
            self._heard_s = now_s
            return False
        patience_s = UNHEARD_S
        if link is not None:
            self._heard_s = max(self._heard_s, link.heard_s)
            if link.node.is_upgraded:
                return link.dwells
            if self.leave is Leave.GIVEN_UP:  # Without PONG, a dead link looks like a slow command.
                patience_s = PING_S
        if current is None or current.health != Health.GOOD:
            return False
        return now_s - max(self._heard_s, current.health_since_s) >= patience_s

    def _settle(self) -> None:
        departure, self.departure = self.departure, None
        if departure is not None:
            self._order.settle([departure])

    def end(self, next_hello: Callable[[], wire.Hello]) -> None:
        """Note that the connection is closed. It is fenced if a write may still run."""
        order, self._send = self._order, None
        order.held.pop(self, None)
        if self.exposed > self._kept.start:
            order.fence(self.departure or order.depart(), next_hello(), self._checkpoint.seen)
        else:
            self._settle()


def _has_leader(node: Node) -> bool:
    return node.status is not None and node.status.leader != 0
