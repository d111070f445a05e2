"""One connection's part in the rule for departures. The numbers are those of `order.py`."""

import math
from collections.abc import Callable
from typing import Final

from respraft.proxy import wire
from respraft.proxy.checkpoint import Checkpoint
from respraft.proxy.kept import KeptBytes
from respraft.proxy.link import Link
from respraft.proxy.order import GIVEN_UP_S, GRACE_S, NO_WAIT, QUEUE_S, Departure, Order
from respraft.proxy.probe import Node
from respraft.proxy.wire import Placed

RESET_S: Final = 0.01
"""A closed socket on this host answers a reply with a reset well within this time."""


class ClientOrdering:
    def __init__(
        self,
        connection: bytes,
        order: Order,
        kept: KeptBytes,
        checkpoint: Checkpoint,
        send: Callable[[], None],
        provoke_reset: Callable[[], None],
    ) -> None:
        """`send` asks `may_send` again."""
        self.mark = 0
        """`Order.mark` of the client's last bytes, until those departures are settled."""
        self.detained_mark = 0
        """The node detains the writes of the link for this mark."""
        self.exposed = 0
        """Some node may have had the bytes up to this offset without a detention."""
        self.departure: Departure | None = None
        """It detains others."""
        self.has_left = self.has_given_up = False
        self.replied_s = math.inf
        """When the first byte was written after it had left."""
        self._id = connection
        self._order = order
        self._kept = kept
        self._checkpoint = checkpoint
        self._send: Callable[[], None] | None = send
        self._provoke_reset: Callable[[], None] | None = provoke_reset
        self._link: Link | None = None
        self._fences: dict[Departure, bytes] = {}  # Those that the link carries.
        self._is_paused = self._is_gone = self._reads = False
        self._left_s = 0.0
        self._queued_s = self._turn_s = 0.0  # Since when it has a working node, and is not detained either.

    def use(self, link: Link | None) -> None:
        old = self._link
        if old is not None and (old.has_more or old.placed >= Placed.PAUSED):
            self.exposed = 0
        self._link, self.detained_mark, self._fences = link, 0, {}
        if self.departure is not None:
            self._order.place(self.departure, b"")

    def stuck_s(self, now_s: float) -> float:
        """Return for how long the next command has been waiting. There is one."""
        return now_s - max(self._kept.arrivals_s()[0], self._checkpoint.answered_s)

    # -- 1: Later writes are detained ----------------------------------------------------------------

    def arrived(self) -> None:
        """Note new bytes of the client."""
        self.mark = self._order.mark if self.departure is None else self.departure.number - 1

    def may_send(self) -> bool:
        """Let the node detain the writes of marked bytes, or release them. Tell whether bytes may leave."""
        order, kept, link = self._order, self._kept, self._link
        process = b"" if link is None else link.process
        if link is not None and self.detained_mark and order.lets_pass(self.detained_mark, process):
            self.detained_mark, self.exposed, link.waits = 0, max(self.exposed, kept.sent), False
            link.send(wire.RELEASE)
            if self.departure is not None and process and (ids := order.followers(self.departure, process)):
                link.send(wire.FOLLOW, wire.encode(ids))
        if not self.detained_mark and order.lets_pass(self.mark, process):
            if order.is_settled(self.mark):  # Otherwise it counts on the next node.
                self.mark = 0
            order.detained.pop(self, None)
            return True
        order.detained[self] = None
        if link is None or kept.sent >= min(kept.end, link.granted):
            return True
        if not self.detained_mark:
            link.send(wire.DETAIN)
        elif self.detained_mark != self.mark and kept.start < kept.sent:
            return False  # Otherwise each new departure would detain its earlier writes too.
        self.detained_mark = self.mark
        return True

    @property
    def waits(self) -> bool:
        """Until the first frame of its link, all unanswered bytes count as a write."""
        link = self._link
        return link is not None and (link.waits if link.process else self._kept.start < self._kept.end)

    def release(self) -> None:
        if self._send is not None:
            self._send()

    def follow(self, process: bytes) -> bytes:
        link = self._link
        if link is None or link.process != process or not (link.has_sent_end and self.detained_mark):
            return b""
        self.exposed = self._kept.sent
        return self._id

    # -- 1: A client departs -------------------------------------------------------------------------

    def depart(self) -> None:
        if self.departure is None:
            self.departure = self._order.depart(self)
            self._queued_s = self._turn_s = self.departure.left_s

    def resumed(self, now_s: float) -> None:
        if self.departure is not None:
            self._order.resumed_s = now_s

    def hurries(self, refused_s: float) -> bool:
        """Tell whether it resumes without a pause after a refusal, because others wait for its departure.

        The first in line always does. The rest would keep the log overloaded, and wait for one's success.
        """
        order, departure = self._order, self.departure
        return departure is not None and (
            order.is_settled(departure.number - 1) or order.resumed_s > refused_s
        )

    def left(self, now_s: float, *, is_gone: bool) -> None:
        """Note that the client has closed its side. `is_gone`: its socket takes no replies either."""
        departs = not self.has_left or (is_gone and self._reads)
        self._is_gone |= is_gone
        self._reads &= not is_gone
        if departs:
            self.has_left, self._left_s = True, now_s
            self.depart()
            self._note_place()

    def sent_all(self, read_since_s: float, lag_s: float) -> None:
        """Note that all bytes of a client that has left are read, and some are unanswered.

        The wait that counts begins at `read_since_s` or later. `lag_s` of it may be this process's own.
        """
        last_s = max(self._kept.arrivals_s()[1], read_since_s, self._checkpoint.answered_s)
        self.has_given_up = self._left_s - last_s >= GIVEN_UP_S + lag_s

    def settle(self) -> None:
        departure, self.departure = self.departure, None
        if departure is not None:
            self._order.settle([departure])

    # -- 2: Its node places it -----------------------------------------------------------------------

    def take(self, link: Link, news: wire.News) -> None:
        link.process = news.process or link.process
        link.waits |= news.waits and self.detained_mark > 0
        link.has_steps |= news.has_steps
        link.has_more |= news.has_more
        if news.placed:
            link.placed = news.placed
            self._note_place()
        if link.has_more and not (self._is_passed or link.has_yielded):
            self._go_on(link)
        if news.has_fenced is not None:
            fences, self._fences = self._fences, {}
            if news.has_fenced:
                self._order.fenced(fences)

    def _note_place(self) -> None:
        link = self._link
        if link is None or self.departure is None or not link.placed:
            return
        if link.placed is Placed.AHEAD:
            self._order.place(self.departure, link.process)
        else:
            self._is_paused = link.placed is Placed.PAUSED
            self.settle()

    def _go_on(self, link: Link) -> None:
        link.placed, link.has_more, link.has_yielded = Placed.NO, False, False
        link.send(wire.GO_ON)
        if self.departure is not None:
            self._order.place(self.departure, b"")

    # -- 3 to 5: It yields, and ends unless it reads --------------------------------------------------

    @property
    def _is_passed(self) -> bool:
        return self._is_paused or (self.departure is not None and self.departure.number <= self._order.passed)

    @property
    def may_resend(self) -> bool:
        return self._reads or not (self.has_given_up or self._is_passed)

    def outlives_link(self, now_s: float) -> bool:
        """Tell whether the client's bytes go to another node, or may still do so."""
        if self._reads and self._is_passed:
            self._stay()
        return self.may_resend or (not self.has_given_up and self._may_read(now_s))

    def _stay(self) -> None:
        self._is_paused = False
        self.settle()

    @property
    def is_watched(self) -> bool:
        """Whether `goes_on` has something to decide."""
        return (
            self.departure is not None or self._is_paused or (self._link is not None and self._link.has_more)
        )

    def goes_on(self, now_s: float, *, has_unread: bool) -> bool:
        """Tell whether the commands of a client that has left go on. All resets so far are known."""
        link = self._link
        self._reads = not self._is_gone and (self._reads or has_unread or now_s - self.replied_s >= RESET_S)
        has_node = link is not None and (not link.is_read or (link.frames > 0 and _has_leader(link.node)))
        if not has_node:
            self._queued_s = now_s
        if not has_node or self in self._order.detained:
            self._turn_s = now_s
        if link is not None and self._is_in_long_queue(link, now_s):
            self._leave_queue(now_s)
        if self._reads and (self._is_passed or self._is_overdue(now_s)):
            self._stay()
        if self._reads:
            if link is not None and link.has_more:
                self._go_on(link)
            return True
        if self._is_passed if link is None else link.has_more:
            return self._may_read(now_s)
        if link is None or not has_node:
            return not (self.has_given_up and self.stuck_s(now_s) >= GIVEN_UP_S)
        if self._is_overdue(now_s):
            self._yield(link)
        return True

    def _may_read(self, now_s: float) -> bool:
        """Tell whether it may still prove to read. Then one of the next looks decides."""
        if not self._is_gone and self.replied_s == math.inf and self._provoke_reset is not None:
            self.replied_s = now_s
            self._provoke_reset()
        return not self._is_gone

    def _is_overdue(self, now_s: float) -> bool:
        is_awaited = self.departure is not None and self.departure.number <= self._order.awaited
        return is_awaited and now_s - self._turn_s >= GRACE_S

    def _is_in_long_queue(self, link: Link, now_s: float) -> bool:
        order, departure = self._order, self.departure
        is_awaited = departure is not None and departure.number <= order.awaited_by_staying
        has_steps = link.has_steps or not link.process  # Before its first frame, it may have some.
        return is_awaited and has_steps and self in order.detained and now_s - self._queued_s >= QUEUE_S

    def _leave_queue(self, now_s: float) -> None:
        if self._reads:
            self._stay()
        elif not self._may_read(now_s):
            self.mark, self.detained_mark = NO_WAIT, min(self.detained_mark, NO_WAIT)
            self.release()

    def _yield(self, link: Link) -> None:
        """Let the present step be the last one. A link can be told so after its first frame."""
        if link.process and not link.has_yielded:
            link.has_yielded = True
            link.send(wire.YIELD)

    # -- Fences --------------------------------------------------------------------------------------

    def carry(self) -> None:
        link = self._link
        if link is None or self._fences or not (link.is_logged_in and link.is_read):
            return
        if self.detained_mark or _has_leader(link.node):
            self._fences = self._order.take_fences()
            if self._fences:
                link.send(wire.FENCE, wire.encode(list(self._fences.values())))

    def end(self, next_hello: Callable[[], wire.Hello]) -> None:
        """Note that the connection is closed. It is fenced if a write may still run."""
        order, self._send, self._provoke_reset = self._order, None, None
        order.detained.pop(self, None)
        if self.exposed > self._kept.start:
            order.fence(self.departure or order.depart(self), next_hello(), self._checkpoint.seen)
        else:
            self.settle()


def _has_leader(node: Node) -> bool:
    return node.status is not None and node.status.leader != 0
