"""Keeps the writes of a client that has left in front of all later writes through this proxy (rule 7).

    the client leaves ──> its commands are answered ───────────────────────> settled
                                   └─> or its link is given up ──> fenced ──> settled

A *departure* holds the writes of all bytes that arrive after it, until it is settled. Its own bytes are
older, so departures cannot wait for each other in a circle. Held bytes go to their node all the same, which
knows the writes among them.

A *fence* gives a connection's record the highest epoch. Any link that is logged in carries the fences that
are due. A connection whose writes were held all along needs none. So however long an outage lasts, there are
no more fences than there were clients when the first one became due.

The order has two exceptions. If departures queue for over 0.5 s, clients that have left may pass each other,
but one that stays never does. And a half-closed client that leaves 4 MiB of replies unread holds nobody.

`client_ordering.py` has the part of each connection.
"""

import logging
import math
from collections import OrderedDict
from collections.abc import Iterable
from functools import partial
from itertools import islice
from typing import Final, Protocol

from respraft.proxy import wire
from respraft.proxy.environment import ProxyEnvironment
from respraft.proxy.nodes import Nodes
from respraft.proxy.own_fence import OwnFence

CARRY_S: Final = 0.1
"""If a link has not confirmed its fences after this time, another one gets them too."""

UNCARRIED_S: Final = 0.5
"""If no link has taken fences for so long, the departed connections try with their own logins."""

OWN_FENCES_MAX: Final = 32
"""At a time. Each takes a socket."""

STEP_S_MAX: Final = 0.2
"""One departure adds at most this to `Order.backlog_s`, so that an outage does not count."""

WAKING_S: Final = 0.1
"""After the proxy has stood still, it cannot tell what has arrived first. So it holds all writes for this
time. Clients that it finds to have left share one place, in front of those that stay."""


class Departure:
    __slots__ = ("is_firm", "left_s", "number")

    def __init__(self, number: int, left_s: float) -> None:
        self.number = number
        self.left_s = left_s
        self.is_firm = False
        """Not even a backlog passes it."""


class Held(Protocol):
    def release(self) -> None:
        """Go on, or join `Order.held` again."""
        ...

    def carry(self) -> None:
        """Take the fences that are due, if the link can."""
        ...


class Order:
    def __init__(self, environment: ProxyEnvironment, nodes: Nodes, timeout_s: float) -> None:
        self.mark = 0
        """For bytes that arrive now: the number of the last departure, or 0 if all are settled."""
        self.held: dict[Held, None] = {}
        self.due: dict[Departure, OwnFence] = {}
        """They need a fence."""
        self.backlog_s = 0.0
        """A clock that runs while departed clients are served in turn."""
        self.waking: Departure | None = None
        """See `WAKING_S`."""
        self._environment = environment
        self._nodes = nodes
        self._timeout_s = timeout_s
        self._count = 1  # So there is a mark below each departure.
        self._unsettled: OrderedDict[Departure, None] = OrderedDict()
        self._stepped_s = self._carried_s = -math.inf

    def holds(self, mark: int, *, only_firm: bool = False) -> bool:
        """Tell whether the writes of bytes with this mark must wait."""
        for departure in self._unsettled:
            if departure.number > mark or departure.is_firm or not only_firm:
                return departure.number <= mark
        return False

    def depart(self) -> Departure:
        self._count += self.waking is None
        self.mark, departure = self._count, Departure(self._count, self._environment.now_s())
        self._unsettled[departure] = None
        return departure

    def wake(self) -> None:
        """Note that this process has stood still for so long that clients may have given up."""
        if self.waking is None:
            self.waking = self.depart()

    def settle(self, departures: Iterable[Departure]) -> None:
        """Note that no write of these can run any more."""
        first, frees = next(iter(self._unsettled), None), False
        for departure in departures:
            frees |= departure is first or departure.is_firm
            self._unsettled.pop(departure, None)
            if (own := self.due.pop(departure, None)) is not None:
                own.close()
            if departure is first:
                now_s = self._environment.now_s()
                self.backlog_s += min(now_s - max(self._stepped_s, departure.left_s), STEP_S_MAX)
                self._stepped_s = now_s
        if not self._unsettled:
            self.mark = 0
        if frees:
            held, self.held = self.held, {}
            for each in held:
                each.release()

    def fence(self, departure: Departure, hello: wire.Hello, seen: int) -> None:
        """Take a connection that has ended with writes in doubt. `hello` would begin its next link."""
        departure.is_firm = True
        self.due[departure] = OwnFence(self._environment, hello, seen, partial(self.settle, [departure]))
        if len(self.due) == 1:
            self._offer()

    def take_fences(self) -> dict[Departure, bytes]:
        """Return those that a link is to carry now, with the keys of their records."""
        now_s = self._environment.now_s()
        if now_s - self._carried_s < CARRY_S:
            return {}
        self._carried_s = now_s
        return {departure: own.key for departure, own in islice(self.due.items(), wire.FENCES_MAX)}

    def fenced(self, departures: Iterable[Departure]) -> None:
        self._carried_s -= CARRY_S
        self.settle(departures)
        self._offer()

    def tick(self) -> None:
        now_s, nodes = self._environment.now_s(), self._nodes
        if (waking := self.waking) is not None and now_s - waking.left_s >= WAKING_S:
            self.waking = None
            self.settle([waking])
        if not self.due:
            return
        self.settle([each for each, own in self.due.items() if own.history != nodes.history])
        is_upgraded = any(node.is_upgraded for node in nodes)
        if not is_upgraded and (old := [each for each in self.due if now_s - each.left_s >= self._timeout_s]):
            text = "could not fence a closed connection within --timeout. Its last write may still run"
            self._environment.log(logging.WARNING, f"{text}. Upgrade the cluster to feature level 7")
            self.settle(old)
        self._offer()
        if nodes.current is not None and (not is_upgraded or now_s - self._carried_s >= UNCARRIED_S):
            for own in islice([own for own in self.due.values() if own.may_log_in], OWN_FENCES_MAX):
                own.try_at(nodes.current)

    def _offer(self) -> None:
        for each in list(self.held) if self.due else ():
            each.carry()
