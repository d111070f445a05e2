"""The kernel below a simulated proxy: it pauses the process, and knows of closes before they are read."""

from collections import deque
from collections.abc import Callable

from respraft.proxy.environment import ClientSockets, Closable
from tests.simulation.clock import Schedule
from tests.simulation.proxied.streams import End, Signal


class Kernel(ClientSockets):
    def __init__(self, schedule: Schedule) -> None:
        self._schedule = schedule
        self._ends: dict[Closable, End] = {}
        self._stopped: deque[Callable[[], None]] | None = None

    def run(self, callback: Callable[[], None]) -> None:
        """Be the proxy's `Process`."""
        if self._stopped is None:
            callback()
        else:
            self._stopped.append(callback)

    def pause(self, lasts_us: int) -> None:
        if self._stopped is None:
            self._stopped = deque()
            self._schedule.after(lasts_us, self._resume)

    def _resume(self) -> None:
        stopped, self._stopped = self._stopped, None
        for callback in stopped:
            callback()

    def add(self, client: End, connection: Closable) -> None:
        self._ends[connection] = client

    def remove(self, connection: Closable) -> None:
        self._ends.pop(connection, None)

    def provoke_reset(self, client: End) -> None:
        if client.peer.is_closing():
            client._expect(Signal.RESET)

    def look(self) -> None:
        due = []
        for connection, end in self._ends.items():
            while end.signals and end.signals[0][0] <= self._schedule.now_us:
                due.append((*end.signals.pop(0), connection))
        for _, signal, connection in sorted(due, key=lambda each: each[0]):
            connection.peer_closed(is_gone=signal is Signal.RESET)
