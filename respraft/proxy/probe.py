"""What a proxy knows of one address. It asks the node there for its status again and again."""

import asyncio
import enum
import math
from collections.abc import Callable
from typing import Any, Final

from respraft.proxy import wire
from respraft.proxy.host import Host
from respraft.proxy.stream import Stream

QUICK_S: Final = 0.2
SLOW_S: Final = 1.0
"""Between two questions: to a node in use and during a failure, and otherwise."""

SILENCE_S: Final = 1.0
"""A node that takes longer to answer counts as failed."""

RECONNECT_S: Final = 5.0
"""After so long a silence the probe connects anew, because TCP retransmits ever more seldom."""

FIRST_ANSWERS: Final = 4
"""So many questions follow each other at once, to measure the distance."""

OLDER_NODE: Final = "-ERR Protocol error"


class Health(enum.IntEnum):
    """The lower, the better."""

    GOOD = 0
    ELECTING = 1  # Ready, but without a leader.
    LAST_RESORT = 2  # It has a leader but is not ready, or its address is that of a load balancer.
    USELESS = 3


class Node:
    def __init__(
        self, address: str, host: Host, proxy_id: bytes, heard: Callable[["Node"], None], *, is_given: bool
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
        self.problem = ""
        """Why not; "" before the first result."""
        self.failures = 0
        """How often it has stopped answering, other than for a moment."""
        self.answers = 0
        """On the present connection."""
        self.round_trip_s = math.inf
        """The shortest of those, so that load does not count as distance."""
        self.heard_s = -math.inf
        self.health = Health.USELESS
        self.health_since_s = host.now_s()
        self.links = 0
        self._host = host
        self._question = wire.probe_of(proxy_id)
        self._heard = heard
        self._stream: Stream | None = None
        self._asked_s = -math.inf
        self._is_asking = False
        self._failures_before = 0  # When the present connection began.

    @property
    def is_usable(self) -> bool:
        return self.health < Health.USELESS

    def tick(self, *, is_urgent: bool) -> None:
        """Ask if it is time, and notice silence."""
        waited_s = self._host.now_s() - self._asked_s
        if not self._is_asking:
            if waited_s >= (QUICK_S if is_urgent or self.links else SLOW_S):
                self._ask()
        elif waited_s >= SILENCE_S:
            if waited_s >= RECONNECT_S:
                self.close()
            if self.status is not None or not self.problem:
                self._fail("it does not answer")

    def close(self) -> None:
        if self._stream is not None:
            self._stream.close()
        self._stream, self._is_asking, self.answers = None, False, 0

    def _ask(self) -> None:
        self._asked_s, self._is_asking = self._host.now_s(), True
        if self._stream is None:
            self._stream, self._failures_before = Stream(self), self.failures
            self._host.connect(self.address, self._stream)
        elif self._stream.transport is not None:
            self._stream.transport.write(self._question)

    def _fail(self, problem: str) -> None:
        self.failures += self.status is not None
        self.status, self.problem = None, problem
        self._heard(self)

    def on_open(self, transport: asyncio.Transport) -> None:
        self._asked_s = self._host.now_s()
        transport.write(wire.GREETING + self._question)

    def on_frames(self, frames: list[tuple[Any, bytes]]) -> None:
        for fields, body in frames:
            self.status, self.heard_s = wire.decode_status(body), self._host.now_s()
            self.failures = self._failures_before  # It was only busy.
            if fields[0] & wire.SERVED:  # Otherwise the node has sent it unasked.
                took_s = self.heard_s - self._asked_s
                self.round_trip_s = min(self.round_trip_s, took_s) if self.answers else took_s
                self._is_asking = False
                self.answers += 1
                if self.answers < FIRST_ANSWERS:
                    self._ask()
            self._heard(self)

    def on_lost(self, reason: str) -> None:
        has_worked = self.answers >= FIRST_ANSWERS
        self.close()
        if has_worked:  # Perhaps only this connection has ended, as after CLIENT KILL.
            self._ask()
        else:
            self._fail(reason)
