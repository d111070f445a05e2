"""All nodes keep recent keyspace notifications, but only while some proxied client subscribes to them.

The log says when. A node proposes EVENTS KEEP before it confirms such a subscription, and repeats that while
it has one. When nobody has repeated it for `UNUSED_S`, any node proposes EVENTS DROP. The lease is in the
replicated state, so a node also knows it after a restart or a snapshot.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.resp.errors import ReplyError
from respraft.runtime.deferred import Deferred

RENEW_S: Final = 30

UNUSED_S: Final = 120
"""Only seconds in which the node is ready count, because nobody can renew the lease without a quorum."""


class EventLease:
    """Implements `NodeClient`."""

    def __init__(
        self,
        *,
        stored: Callable[[], int],
        submit: Callable[[Bundle], Refusal | None],
        when_delivered: Callable[[], Deferred],
    ) -> None:
        """`stored` returns `Settings.event_lease`. `when_delivered` is that of the `EffectQueue`."""
        self._stored = stored
        self._submit = submit
        self._when_delivered = when_delivered
        self._seen = stored()
        self._age_s = RENEW_S  # Of `_seen`. After a start, it is unknown.
        self._in_flight: list[Deferred] | None = None  # These wait for the present proposal.
        self._next: list[Deferred] = []  # These wait for the next one.

    def acquire(self, *, is_keeping: bool) -> Deferred | None:
        """Return what a new subscriber must wait for, if anything. Its reply is False after a refusal."""
        self._look()
        if is_keeping and self._seen and self._age_s < RENEW_S:
            return None
        acquired = Deferred()
        self._next.append(acquired)
        self._propose(b"KEEP")
        return acquired

    def tick(self, *, has_subscribers: bool) -> None:
        """Renew or end the lease. Call this once a second, while the node is ready."""
        self._look()
        self._age_s += 1
        if not has_subscribers:
            if self._seen and self._age_s >= UNUSED_S:
                self._propose(b"DROP", b"%d" % self._seen)
        elif not self._seen or self._age_s >= RENEW_S:
            self._propose(b"KEEP")

    def answer(self, answer: Answer) -> None:
        is_applied = answer.refusal is None and not isinstance(answer.replies[0], ReplyError)
        self._when_delivered().when_resolved(partial(self._end, is_applied))

    def abort(self) -> None:
        self._end(False)

    def _look(self) -> None:
        if (stored := self._stored()) != self._seen:
            self._seen, self._age_s = stored, 0

    def _propose(self, *args: bytes) -> None:
        if self._in_flight is None:
            self._in_flight, self._next = self._next, []
            command = [b"EVENTS", *args]
            if self._submit(Bundle(self, 0, [command], [], sum(map(len, command)))) is not None:
                self.abort()

    def _end(self, is_applied: bool, _delivered: object = None) -> None:
        waiting, self._in_flight = self._in_flight or [], None
        for each in waiting:
            each.resolve(is_applied)
        if self._next:
            self._propose(b"KEEP")
