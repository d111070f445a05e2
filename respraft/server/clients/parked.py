"""Commands that wait in front of the replica, while a node finds out whether it may serve its keys."""

import asyncio
from collections.abc import Callable
from typing import Final

from respraft.replica.bundle import Bundle, Client

POLL_S: Final = 0.01


class ParkedCommands:
    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        *,
        must_wait: Callable[[], bool],
        release: Callable[[Bundle], None],
    ) -> None:
        """`release` gets the commands of each client when the wait is over, or has taken too long."""
        self._loop = loop
        self._must_wait = must_wait
        self._release = release
        self._parked: dict[Client, tuple[float, Bundle]] = {}  # With their deadlines, oldest first.
        self._timer: asyncio.TimerHandle | None = None

    def __contains__(self, client: object) -> bool:
        return client in self._parked

    def add(self, commands: Bundle, seconds: float) -> None:
        """Let the commands of a client wait for at most so long."""
        self._parked[commands.client] = self._loop.time() + seconds, commands
        if self._timer is None:
            self._timer = self._loop.call_later(POLL_S, self._poll)

    def withdraw(self, client: Client) -> bool:
        """Drop the commands of a client. Tell whether writes were dropped."""
        return client in self._parked and bool(self._parked.pop(client)[1].writes)

    def _poll(self) -> None:
        now_s = self._loop.time()
        self._timer = self._loop.call_later(POLL_S, self._poll) if self._parked else None
        while self._parked:
            end_s, commands = next(iter(self._parked.values()))
            if end_s >= now_s and self._must_wait():
                break
            del self._parked[commands.client]
            self._release(commands)
