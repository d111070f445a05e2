"""Keeps asking the node at one address for its status, so that a proxy can choose a node."""

import asyncio
import enum
import math
from collections.abc import Callable
from typing import Any, Final

import msgspec

from respraft.compat import HOW_TO_RAISE, LIVE_LEVEL_MIN, TOO_OLD
from respraft.proxy import wire
from respraft.proxy.environment import ProxyEnvironment
from respraft.proxy.stream import Stream

OVERDUE_S: Final = 0.05
"""The proxy begins to look closely at a reply or an answer that takes so long."""

LATE_S: Final = 0.25
LATE_S_MAX: Final = 0.5
"""A node with a silence timeout is *late* if an answer takes so long, besides two round trips. Then others
are preferred. The longer time counts after a false alarm."""

ALARM_S: Final = 60.0
"""For so long."""

OPENING_S: Final = 0.001
"""The work of a node for a new link. If thousands of them made it late, they would go round the cluster."""

SILENCE_S: Final = 1.0
"""A node that takes longer to answer counts as failed."""

RECONNECT_S: Final = 5.0
"""After so long a silence the probe connects anew, because TCP retransmits ever more seldom. If a node is
late, it does so at once, and doubles the pause up to this."""

FIRST_ANSWERS: Final = 4
"""So many questions follow each other at once, to measure the distance."""

GREETING_REFUSED: Final = "-ERR Protocol error"
"""The answer of a server that knows no proxies."""


class Health(enum.IntEnum):
    """The lower, the better."""

    GOOD = 0
    AILING = 1  # Ready, but late, or without the newest leader, or it waits for its disk.
    LAST_RESORT = 2  # It has a leader but is not ready, or its address is that of a load balancer.
    USELESS = 3


class Node:
    def __init__(
        self,
        address: str,
        environment: ProxyEnvironment,
        proxy_id: bytes,
        heard: Callable[[Node], None],
        *,
        is_given: bool,
    ) -> None:
        """`heard` is called after each answer and each failure."""
        self.address: Final = address
        self.is_given: Final = is_given
        """It is on the command line."""
        self.is_known = is_given
        """It is given, or has belonged to the cluster. An announced address may lead elsewhere from here."""
        self.is_balancer = False
        self.status: wire.Status | None = None
        """None: it does not answer."""
        self.last_status: wire.Status | None = None
        self.is_late = False
        self.owed_s = math.inf
        """Since when it owes an answer."""
        self.problem = ""
        """Why not; "" before the first result."""
        self.has_hung_up = False
        """The last connection was accepted, and closed without an answer."""
        self.failures = 0
        """How often it has stopped answering, other than for a moment."""
        self.answers = 0
        """On the present connection."""
        self.round_trip_s = math.inf
        """The shortest of those, so that load does not count as distance."""
        self.heard_s = -math.inf
        self.alive_s = -math.inf
        """When the last question was asked that it has answered."""
        self.opening = 0
        """So many links have not heard of it yet."""
        self.unopened_s = -math.inf
        """When a link has last failed to get through, although the probe worked."""
        self.health = Health.USELESS
        self.health_since_s = environment.now_s()
        self.links = 0
        self._environment = environment
        self._question = wire.probe_of(proxy_id)
        self._heard = heard
        self._stream: Stream | None = None
        self._asked_s = -math.inf
        self._is_asking = False
        self._failures_before = 0  # When the present connection began.
        self._failures_heard = 0  # At the last answer.
        self._reconnect_s = RECONNECT_S
        self._load_s = 0.0
        self._alarm_s = -math.inf  # Of the last false alarm.

    @property
    def is_usable(self) -> bool:
        return self.health < Health.USELESS

    @property
    def is_quick(self) -> bool:
        return self.last_status is not None and self.last_status.is_quick

    @property
    def distance_s(self) -> float:
        """What the network and this proxy's new links add to each wait."""
        return min(2 * self.round_trip_s + self._load_s, SILENCE_S)

    @property
    def patience_s(self) -> float:
        """How long an answer of this node may take."""
        if not self.is_quick:
            return SILENCE_S
        return (
            LATE_S_MAX if self._environment.now_s() - self._alarm_s < ALARM_S else LATE_S
        ) + self.distance_s

    @property
    def is_overdue(self) -> bool:
        return self._environment.now_s() - self.owed_s >= OVERDUE_S + self.distance_s

    def tick(self, pause_s: float, read_s: float) -> None:
        """Ask if the last question is `pause_s` old, and notice silence. All until `read_s` has been read."""
        if not self._is_asking:
            if self._environment.now_s() - self._asked_s >= pause_s:
                self._ask()
            return
        if self.is_quick and not self.is_late and read_s - self.owed_s >= self.patience_s:
            self.is_late, self._reconnect_s = True, self.patience_s
        if read_s - self._asked_s >= self._reconnect_s:
            self._reconnect_s = min(2 * self._reconnect_s, RECONNECT_S)
            self.close()
            self._ask()
        if read_s - self.owed_s >= SILENCE_S and (self.status is not None or not self.problem):
            self._fail("it does not answer")

    def close(self) -> None:
        if self._stream is not None:
            self._stream.close()
        self._stream, self._is_asking, self.answers = None, False, 0

    def _ask(self) -> None:
        self._asked_s, self._is_asking = self._environment.now_s(), True
        if self.owed_s == math.inf:
            self.owed_s, self._load_s = self._asked_s, OPENING_S * self.opening
        if self._stream is None:
            self._stream, self._failures_before = Stream(self), self.failures
            self._environment.connect(self.address, self._stream)
        elif self._stream.transport is not None:
            self._stream.transport.write(self._question)

    def _fail(self, problem: str) -> None:
        self.failures += self.status is not None
        self.status, self.problem = None, problem
        self._heard(self)

    def on_open(self, transport: asyncio.Transport) -> None:
        self._asked_s = self._environment.now_s()
        if not self.is_late:
            self.owed_s = self._asked_s
        transport.write(wire.GREETING + self._question)

    def on_frames(self, frames: list[tuple[Any, bytes]]) -> None:
        for fields, body in frames:
            self._take(_refused_if_old(wire.decode_status(body)))
            if fields[0] & wire.SERVED:  # Otherwise the node has sent it unasked.
                took_s = self.heard_s - self._asked_s
                self.round_trip_s = min(self.round_trip_s, took_s) if self.answers else took_s
                was_busy = self.is_late and took_s >= OVERDUE_S  # Otherwise the old connection was dead.
                if was_busy and self.heard_s - self.owed_s < LATE_S_MAX + self.distance_s:
                    self._alarm_s = self.heard_s
                self._is_asking = self.is_late = False
                self.alive_s, self.owed_s, self._reconnect_s = self._asked_s, math.inf, RECONNECT_S
                self.answers += 1
                if self.answers < FIRST_ANSWERS:
                    self._ask()
            self._heard(self)

    def _take(self, status: wire.Status) -> None:
        last = self.last_status
        if last is not None and last.starts == status.starts != 0 and last.node == status.node:
            self._failures_before = self._failures_heard
        self.failures = self._failures_heard = self._failures_before  # It was only busy.
        self.status = self.last_status = status
        self.has_hung_up = False
        self.heard_s = self._environment.now_s()

    def on_lost(self, reason: str) -> None:
        has_worked = self.answers >= FIRST_ANSWERS
        self.has_hung_up = self._stream is not None and self._stream.has_opened and not self.answers
        self.close()
        if has_worked:  # Perhaps only this connection has ended, as after CLIENT KILL.
            self._ask()
        else:
            self.owed_s = math.inf
            self._fail(reason)


def _refused_if_old(status: wire.Status) -> wire.Status:
    """Add a refusal if this proxy cannot use the node.

    Below `LIVE_LEVEL_MIN`, the cluster may have older nodes, and a load balancer may lead a link to one.
    """
    if status.version < wire.VERSION_MIN:
        refusal = f"it runs {TOO_OLD}"
    elif status.level < LIVE_LEVEL_MIN and not status.refusal:
        refusal = f"the cluster has feature level {status.level}, and needs {LIVE_LEVEL_MIN}. {HOW_TO_RAISE}"
    else:
        return status
    return msgspec.structs.replace(status, refusal=refusal)
