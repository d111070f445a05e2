"""Where in the log a subscription begins or ends.

A node may be behind the leader, and delivers messages after it has applied them. So SUBSCRIBE and UNSUBSCRIBE
ask for a read barrier. Its index is their *cut*: each PUBLISH that was acknowledged before they were sent is
in front of it. The request leaves at once, so that a PUBLISH that this node gets later is behind it, even if
the client has not waited for the confirmation.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle

WAIT_MS: Final = 1000
"""Clients can subscribe without a leader. After this time, the cut is behind what this node had applied."""


class Cut:
    """Implements `NodeClient`."""

    def __init__(self, cuts: Cuts) -> None:
        self.revision = cuts.newest_revision() + 1
        """The first one behind it."""
        self._cuts = cuts
        self._bundle = Bundle(self, 0, [], [], 0)
        self._then: Callable[[], None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        if cuts.submit(self._bundle) is None:
            cuts.hurry()
            self._timer = cuts.call_later(WAIT_MS / 1000, self.abort)

    @property
    def is_known(self) -> bool:
        return self._timer is None

    def when_known(self, then: Callable[[], None]) -> None:
        """Call `then` when `revision` is final, and this node has applied all before it."""
        if self._timer is None:
            then()
        else:
            self._then = then

    def answer(self, answer: Answer) -> None:
        if self._timer is not None and answer.refusal is None:
            self.revision = max(self.revision, self._cuts.first_revision(self._bundle.read_index + 1))
        self.abort()

    def abort(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer, then, self._then = None, self._then, None
            if then is not None:
                then()


class Cuts:
    """What a cut needs of its node."""

    def __init__(
        self,
        *,
        submit: Callable[[Bundle], Refusal | None],
        hurry: Callable[[], None],
        first_revision: Callable[[int], int],
        newest_revision: Callable[[], int],
        call_later: Callable[[float, Callable[[], None]], asyncio.TimerHandle],
    ) -> None:
        """`hurry` is `ReadBarrier.hurry`, and `first_revision` is `RevisionClock.first_of`."""
        self.submit = submit
        self.hurry = hurry
        self.first_revision = first_revision
        self.newest_revision = newest_revision
        self.call_later = call_later
