"""Applications that do not wait for their replies."""

from functools import partial
from typing import TYPE_CHECKING, Final

from tests.simulation.proxied.applications import Application, Connection
from tests.simulation.proxied.commands import Step

if TYPE_CHECKING:
    from tests.simulation.proxied.run import ProxiedSimulation

TIMEOUTS_MS: Final = (30, 30, 30, 60, 150, 450, 450, 1000, 3000)


class Impatient(Application):
    """Has a pool. After a timeout it closes or resets the connection, and may resend on another one."""

    def __init__(self, world: ProxiedSimulation) -> None:
        super().__init__(world, ("append", "append", "appends", "appends", "pipeline", "transaction"))
        rng = self._rng
        self._timeout_us = 1000 * rng.choice(TIMEOUTS_MS)
        self._resets = rng.random() < 0.4
        self._resends = rng.choice((0, 1, 3))
        self._pool_size = rng.choice((1, 2, 3))
        self._pool: list[Connection] = []

    def _act(self) -> None:
        self._think()
        if self.kinds and (
            self.connection is None or self.connection.is_closed or not self.connection.waiting
        ):
            self._request(self._rng.choice(self.kinds), self._resends)

    def _request(self, kind: str, resends: int) -> None:
        self._pool = [each for each in self._pool if not each.is_closed]
        while len(self._pool) < self._pool_size:
            self._pool.append(self._open())
            self._pool[-1].unsent += self._pool[-1].commands.draw("login")
            self._pool[-1].send()
        self.connection = connection = self._pool[0]
        connection.unsent += connection.commands.draw(kind)
        expire = partial(self._expire, connection, connection.unsent[-1], kind, resends)
        connection.send()
        self._world.schedule.after(self._timeout_us, expire)

    def _expire(self, connection: Connection, last: Step, kind: str, resends: int) -> None:
        if connection is self.connection and connection.waiting and connection.waiting[-1] is last:
            if not connection.is_closed:
                connection.leave(resets=self._resets)
            if resends and self.kinds:
                self._world.counts["resends"] += 1
                self._request(kind, resends - 1)


class Forgetful(Application):
    """Sends writes on a new connection, and closes it or its own side of it, as `nc` does."""

    def __init__(self, world: ProxiedSimulation) -> None:
        super().__init__(world, ("append", "appends"))
        self._left = 6

    def _act(self) -> None:
        if not (self.kinds and self._left):
            return
        self._think()
        self._left -= 1
        rng, connection = self._rng, self._open()
        way = rng.choice(("closes", "closes", "half-closes", "reads nothing"))
        if way == "reads nothing":
            connection.stop_reading()
            connection.unsent += connection.commands.draw("echoes")
        connection.unsent += connection.commands.draw(rng.choice(self.kinds))
        connection.send()
        self._world.forgotten.append(connection)
        if way == "closes":
            connection.leave()
        else:
            self._world.schedule.after(rng.choice((0, 20_000)) * connection.is_deaf, connection.half_close)
