"""Delivers the *effects* of applied commands, such as messages and changed keys, to those who need them.

    log entry ──> command function ──notify()──> replica ──> driver ──> EffectQueue ──> listeners

The queue delivers at the end of a pass of the event loop, when the replies to the commands have been sent, or
when a client sends something. So no command is answered before the effects of earlier replies. The queue
delivers many effects in portions, so that the node can do other work in between. Those of a long write
wait in packs, and each pack is a portion.

After a start, the node applies some log entries again. An earlier process may have delivered their effects.
They are delivered again, because a client may wait for one of them. Subscribers do not get these old
effects (`first_new_revision`).
"""

import logging
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final

from respraft.engine.effect_types import Effect
from respraft.engine.long.packed_effects import PackedEffects
from respraft.node.interface import EffectReceiver
from respraft.resp.replies import OK
from respraft.runtime.deferred import Deferred

QUEUED_MAX: Final = 100_000
"""If more effects than this wait, they are dropped and listeners are told. They take about 30 MB."""

PORTION: Final = 500
"""Effects that are delivered at once. With a few listeners this takes about 1 ms."""

PORTIONS_IN_A_HURRY: Final = 16
"""More portions in one pass while later effects pile up behind the packs of a long write."""

_log: Final = logging.getLogger("respraft.effects")


class EffectQueue:
    """Implements `EffectReceiver`."""

    def __init__(
        self,
        *,
        want: Callable[[int], None],
        call_soon: Callable[[Callable[[], None]], object],
        first_new_revision: Callable[[], int] = lambda: 0,
        record: Callable[[Sequence[Any]], None] = lambda _effects: None,
        record_gap: Callable[[], None] = lambda: None,
        on_awaited: Callable[[int], None] = lambda _kinds: None,
    ) -> None:
        """Begin without listeners.

        Args:
            want: Called with the sum of the kinds of effects that listeners need.
            call_soon: Runs a function at the end of this pass of the event loop.
            first_new_revision: Returns the property of this name.
            record: Gets all effects of a turn at once, before they are queued.
            record_gap: Called at once if `record` has missed effects.
            on_awaited: Gets `awaited` when it may have changed.
        """
        self._want = want
        self._call_soon = call_soon
        self._first_new_revision = first_new_revision
        self._record = record
        self._record_gap = record_gap
        self._on_awaited = on_awaited
        self.awaited = 0
        """The kinds of effects that clients of this node wait for."""
        self._listeners: dict[EffectReceiver, tuple[int, bool, bool]] = {}
        self._queue: deque[Any] = deque()  # Effects and packs.
        self._packs = 0  # In the queue.
        self._queued_total = 0
        self._marks: deque[tuple[int, Deferred]] = deque()  # Each waits until so many effects are delivered.
        self._missed = False  # True: listeners must be told that effects were lost.
        self._scheduled = False
        self._is_delivering = False

    @property
    def has_delivered(self) -> bool:
        """Whether the listeners have all effects that the queue has got."""
        return not (self._queue or self._missed or self._is_delivering)

    @property
    def first_new_revision(self) -> int:
        """Effects with a lower revision may have been delivered before this process started."""
        return self._first_new_revision()

    def listen(
        self, listener: EffectReceiver, kinds: int, *, for_clients: bool = False, unfiltered: bool = False
    ) -> None:
        """Deliver effects of these kinds to `listener` from now on.

        Args:
            listener: Gets the effects.
            kinds: 0: deliver no more.
            for_clients: Clients wait for these effects, so they should come soon
                (`server/remote/commit_hints.py`).
            unfiltered: It gets the whole of each portion that has such an effect, which may change its kinds.
        """
        if kinds:
            self._listeners[listener] = kinds, for_clients, unfiltered
        else:
            self._listeners.pop(listener, None)
        wanted = self.awaited = 0
        for each, is_awaited, _ in self._listeners.values():
            wanted |= each
            if is_awaited:
                self.awaited |= each
        self._want(wanted)
        self._on_awaited(self.awaited)

    def on_effects(self, effects: Sequence[Any]) -> None:
        """Queue the effects of one turn."""
        self._record(effects)
        if len(self._queue) > QUEUED_MAX:
            _log.warning(
                "dropped %d effects of commands, because they came faster than they could be delivered: "
                "subscribers are disconnected, and client-side caches are cleared",
                len(self._queue),
            )
            self._drop()
        if effects and type(effects[0]) is PackedEffects:  # Then all are.
            self._packs += len(effects)
        self._queue.extend(effects)
        self._queued_total += len(effects)
        self._schedule()

    def on_effects_missed(self) -> None:
        """Note that a snapshot has replaced the state."""
        self._record_gap()
        self._drop()

    def _drop(self) -> None:
        """Drop the effects that wait, and tell all listeners."""
        self._queue.clear()
        self._packs = 0
        self._missed = True
        self._schedule()

    def deliver_early(self) -> None:
        """Deliver the effects that wait, because a client has sent something. It may know of them already.

        If very many wait, they come later, so that they do not hold up the clients.
        """
        if 0 < len(self._queue) <= PORTION and not self._missed and not self._packs:
            self._deliver_portion()

    def when_delivered(self) -> Deferred:
        """Return a reply that comes when listeners have all effects up to those of the present turn."""
        done = Deferred()
        self._call_soon(lambda: self._mark(done))
        return done

    def _mark(self, done: Deferred) -> None:
        self._marks.append((self._queued_total, done))
        self._schedule()

    def _schedule(self) -> None:
        if not self._scheduled:
            self._scheduled = True
            self._call_soon(self._deliver)

    def _deliver(self) -> None:
        self._scheduled = False
        if self._missed:
            self._missed, self._is_delivering = False, True
            for listener in list(self._listeners):
                listener.on_effects_missed()
        self._deliver_portion()
        if self._packs and len(self._queue) > QUEUED_MAX // 10:
            for _ in range(PORTIONS_IN_A_HURRY):
                self._deliver_portion()
        while self._marks and self._marks[0][0] <= self._queued_total - len(self._queue):
            self._marks.popleft()[1].resolve(OK)
        if self._queue:
            self._schedule()

    def _deliver_portion(self) -> None:
        queue = self._queue
        portion: list[Effect] = []
        self._is_delivering = True
        if not self._packs:
            portion = [queue.popleft() for _ in range(min(PORTION, len(queue)))]
        elif type(queue[0]) is PackedEffects:
            self._packs -= 1
            portion = queue.popleft().unpack()
        else:
            while len(portion) < PORTION and type(queue[0]) is not PackedEffects:
                portion.append(queue.popleft())
        for listener, (kinds, _, unfiltered) in list(self._listeners.items()):
            effects = [effect for effect in portion if effect.kind & kinds]
            if effects:
                listener.on_effects(portion if unfiltered else effects)
        self._is_delivering = False
