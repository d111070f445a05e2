"""Clears client-side caches when this node cannot tell any more whether they are stale.

A client serves cached values until it gets an invalidation. A node that is cut off, or far behind, applies no
writes and so sends none. So while clients track keys, the node asks for a read barrier with each tick. If
none is confirmed for `TICKS_MAX` ticks, the clients drop their caches. Their next reads wait for a leader, or
fail.
"""

from collections.abc import Callable
from typing import Final

from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.server.clients.tracking import TrackingTable

TICKS_MAX: Final = 3
"""More than a failover takes, so that caches survive it."""


class CacheGuard:
    """Implements `NodeClient`."""

    def __init__(self, tracking: TrackingTable, submit: Callable[[Bundle], Refusal | None]) -> None:
        """Guard the clients of `tracking`. `submit` gives a bundle of commands to the node."""
        self._tracking = tracking
        self._submit = submit
        self._asks = False  # A barrier is under way.
        self._ticks = 0  # Since the last confirmed barrier.

    def tick(self) -> None:
        """Ask for a barrier, and clear the caches if too many have failed. Call this once a second."""
        if not self._tracking:
            self._ticks = 0
            return
        self._ticks += 1
        if self._ticks >= TICKS_MAX:
            self._ticks = 0
            self._tracking.on_effects_missed()
        if not self._asks:
            self._asks = self._submit(Bundle(self, 0, [], [], 0)) is None

    def answer(self, answer: Answer) -> None:
        """Note that the barrier was confirmed or refused."""
        self._asks = False
        if answer.refusal is None:
            self._ticks = 0

    def abort(self) -> None:
        """Do nothing: there is no connection to close."""
