"""Clients whose next command waits because its slot is being moved, or its search index built."""

import asyncio
from collections.abc import Sequence
from typing import Any, Final

from respraft.engine.effects import MAP_CHANGED
from respraft.node.interface import EffectReceiver
from respraft.replica.state_machine import Command
from respraft.resp.errors import Shelved
from respraft.resp.replies import OK, Reply
from respraft.runtime.deferred import Deferred
from respraft.runtime.effect_queue import EffectQueue

SHELVED_MS: Final = 250.0
"""A shelved command is tried again after so long, if the map has not changed before."""


class ShelvedClients(EffectReceiver):
    def __init__(self, loop: asyncio.AbstractEventLoop, effects: EffectQueue) -> None:
        self._loop = loop
        self._effects = effects
        self._waiting: dict[Deferred, asyncio.TimerHandle] = {}
        self.commands = 0
        """How many have begun to wait. Those behind them in a pipeline do not count."""

    def wait(self, seconds: float) -> Deferred:
        """Return a reply that comes when the map has changed, or after so long."""
        if not self._waiting:
            self._effects.listen(self, MAP_CHANGED, for_clients=True)
        reply = Deferred()
        self._waiting[reply] = self._loop.call_later(seconds, self._wake, reply)
        return reply

    def on_effects(self, _effects: Sequence[Any]) -> None:
        """Let all try again."""
        self.on_effects_missed()

    def on_effects_missed(self) -> None:
        """Let all try again."""
        for reply in list(self._waiting):
            self._wake(reply)

    def _wake(self, reply: Deferred) -> None:
        self._waiting.pop(reply).cancel()
        if not self._waiting:
            self._effects.listen(self, 0)
        reply.resolve(OK)


class Shelf:
    """For how long the next command of one client has been shelved."""

    __slots__ = ("since_ms",)

    def __init__(self) -> None:
        self.since_ms: float | None = None

    def wait(self, shelved: ShelvedClients, now_ms: float, park_ms: int) -> Deferred | None:
        """Return what the command waits for. None: it has waited for `park_ms`, and must fail.

        The rest of its pipeline then does not wait again.
        """
        if self.since_ms is None:
            self.since_ms = now_ms
            shelved.commands += 1
        left_ms = self.since_ms + park_ms - now_ms
        return shelved.wait(min(left_ms, SHELVED_MS) / 1000) if left_ms > 0 else None


def first_shelved(replies: Sequence[Reply], reads: Sequence[tuple[int, Command]]) -> int:
    """Return the position from which a bundle can be sent again, because a command is shelved; or -1."""
    for first, reply in enumerate(replies):
        if isinstance(reply, Shelved):
            of_reads = {before + number for number, (before, _) in enumerate(reads)}
            later = [isinstance(replies[at], Shelved) or at in of_reads for at in range(first, len(replies))]
            return first if all(later) else -1
    return -1
