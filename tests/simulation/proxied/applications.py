"""Applications that know nothing of nodes. They never send a command again, and wait as long as it takes."""

import asyncio
import random
from collections import deque
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

import hiredis

from respraft.proxy.wire import Cause
from tests.simulation.proxied.commands import DROPPED, REDIRECT, TRACKING_MODES, Commands, Step
from tests.simulation.proxied.streams import End
from tests.simulation.proxied.tap import Tap
from tests.simulation.queues import Command, Error

if TYPE_CHECKING:
    from tests.simulation.proxied.run import ProxiedSimulation

REFUSALS: Final = [Error(code) for code in ("BUSY", "CLUSTERDOWN", "LOADING", "NOCLUSTER", "TIMEOUT")]


class Application:
    """Has one connection at a time."""

    def __init__(self, world: ProxiedSimulation, kinds: Sequence[str], *, is_direct: bool = False) -> None:
        """Begin to send these kinds of commands. `is_direct`: to any node, so that entries mix both sorts."""
        self.kinds = kinds
        self.is_direct = is_direct
        self.connection: Connection | None = None
        self._world = world
        self._rng = rng = random.Random(world.rng.getrandbits(64))
        self._ahead = rng.choice((0, 0, 10))  # It sends more while so many commands have no reply.
        self._leaves = rng.choice((0.0, 0.0, 0.05))
        self._tracking = rng.choice(TRACKING_MODES) if "cache" in kinds else b""
        self._think()

    def connected(self) -> Connection:
        """Return the connection, which is new if the last one was closed."""
        if self.connection is None or self.connection.is_closed:
            self.connection = self._open()
        return self.connection

    def meet_outage(self, lasts_us: int) -> None:
        """Write at its beginning, and perhaps give up in its second half."""
        connection, rng = self.connection, self._rng
        if connection is not None and not (connection.is_closed or connection.waiting or self.is_direct):
            connection.ask("append")
            if rng.random() < 0.5:
                self._world.schedule.after(rng.uniform(0.6, 1) * lasts_us, connection.leave)

    def _open(self) -> Connection:
        connection = Connection(self._world, self._rng, self._tracking, is_direct=self.is_direct)
        self._world.connect(connection)
        return connection

    def _think(self) -> None:
        longest_us = self._world.faults.think_ms * self._rng.choice((20, 1000, 2000))
        self._world.schedule.after(self._rng.random() * longest_us, self._act)

    def _act(self) -> None:
        self._think()
        rng, connection = self._rng, self.connected() if self.kinds else self.connection
        if connection is None or connection.is_closed:
            return
        if sum([not step.is_silent for step in connection.waiting]) > self._ahead:
            if rng.random() < self._world.faults.impatient / 5:
                connection.leave()
            return
        if self.kinds and not connection.unsent:
            if rng.random() < self._leaves and not connection.waiting:
                connection.leave()
                return
            connection.commands.may_log_in = self._world.has_user and not self.is_direct
            for _ in range(rng.choice((1, 1, 1, 3))):
                connection.unsent += connection.commands.draw(rng.choice(self.kinds))
        connection.send(rng.choice((1, 2, None, None, None)))


class Connection(asyncio.Protocol):
    def __init__(
        self, world: ProxiedSimulation, rng: random.Random, tracking: bytes, *, is_direct: bool
    ) -> None:
        self.number = len(world.connections)
        self.is_direct = is_direct
        self.is_closed = self.is_half_closed = self.is_deaf = False
        self.tap = Tap(world, self)
        self.commands = Commands(self.number, world.history, rng, lambda: world.schedule.now_us / 1e6)
        self.commands.tracking = tracking
        self.unsent = self.commands.opening(needs_password=world.needs_password)
        if tracking == REDIRECT:
            self.unsent.append(Step((b"CLIENT", b"ID"), self._redirect))
        self._bound_to: End | None = None  # The link that has confirmed REDIRECT.
        self.waiting: deque[Step] = deque()
        self.sent = 0
        self.sent_us: dict[int, int] = {}
        """By the `id` of each waiting step."""
        self.served_us = world.schedule.now_us
        """When it has got its last reply, or was opened."""
        self._has_reply = False
        self._world = world
        self._reader = hiredis.Reader(replyError=lambda text: Error(text.split()[0]))

    @property
    def in_proxy(self) -> Any:
        """The proxy's object for this connection, once it is accepted."""
        protocol = self.transport.peer.get_protocol()
        return protocol and protocol.connection

    @property
    def has_old_password(self) -> bool:
        return self.commands.is_rotated and self._world.history.has_changed_password

    def send(self, count: int | None = None) -> None:
        """Send so many of the unsent commands. None: all."""
        steps = self.unsent[:count]
        del self.unsent[:count]
        packed = [hiredis.pack_command(step.command) for step in steps]
        for step, data in zip(steps, packed, strict=True):
            self.tap.expect(len(data), step.ordered())
            self._world.say(f"c{self.number} sends {b' '.join(step.command)!r:.80}")
        self.waiting += steps
        self.sent += len(steps)
        self.sent_us.update(dict.fromkeys(map(id, steps), self._world.schedule.now_us))
        if steps and not self.is_direct:
            self._world.host.sends(self.tap.link)
        self.transport.write(b"".join(packed))

    def ask(self, kind: str) -> None:
        """Draw commands, and send them at once."""
        self.unsent += self.commands.draw(kind)
        self.send()

    def leave(self, *, resets: bool = False) -> None:
        self._world.say(f"c{self.number} leaves")
        self.is_closed = True
        (self.transport.abort if resets else self.transport.close)()

    def half_close(self) -> None:
        self._world.say(f"c{self.number} closes its side")
        self.is_half_closed = True
        self.transport.write_eof()

    def stop_reading(self) -> None:
        self.is_deaf = True
        self.transport.pause_reading()

    def read_again(self) -> None:
        self.is_deaf = False
        self.transport.resume_reading()

    def awaits_write(self) -> bool:
        """Tell whether the next reply that the proxy sends is certainly that of a write."""
        if not self.waiting or self.transport.unread_bytes or self.is_closed:
            return False
        step = self.waiting[0]
        return step.command[0] in (b"APPEND", b"SET", b"INCR") and step.runs is None and not step.is_silent

    def unanswered(self) -> list[Command]:
        """Return the commands that may have run without a reply."""
        return [each for step in self.waiting for each in step.executed()]

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def connection_lost(self, _error: Exception | None) -> None:
        if not self.is_closed:
            self.is_closed = True
            self._world.closed(self)

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        while not self.is_closed and (reply := self._reader.gets()) is not False:
            self._world.say(f"c{self.number} gets {reply!r:.80}")
            if isinstance(reply, list) and reply[:1] in ([b"message"], [b"pmessage"]):
                self._received(reply[1], *reply[-2:])
            elif isinstance(reply, list) and reply[:1] in ([b"invalidate"], [b"tracking-redir-broken"]):
                self._invalidated(reply[1] if reply[0] == b"invalidate" else None)
            elif (reply == Error("WRONGPASS") and self.has_old_password) or (
                reply in REFUSALS and self.is_direct
            ):
                self.leave()
            elif reply in REFUSALS:
                is_farewell = self.in_proxy.cause is Cause.TIMEOUT and not self._has_reply
                assert is_farewell, f"c{self.number} gets the refusal {reply.code}"
                self._world.history.order.refused(self.tap.tokens)
                self.waiting.clear()  # The proxy says that nothing has run.
            else:
                self._answered(reply)

    def _received(self, name: bytes, channel: bytes, text: Any) -> None:
        if channel == b"__redis__:invalidate":
            self._invalidated(text)
        elif channel.startswith(b"__key"):
            self.commands.following[name].received(channel, text)
            self._world.counts["keyspace events"] += 1
        else:
            self._world.history.received(self.commands.subscriptions[name], text)
            self._world.counts["messages"] += not self.is_direct

    def _invalidated(self, keys: list[bytes] | None) -> None:
        assert self.commands.tracking or any(each._bound_to for each in self._world.connections), (
            f"c{self.number} gets an invalidation, but tracks nothing"
        )
        self.commands.invalidate(keys)
        self._world.counts["invalidations"] += 1

    def _redirect(self, client_id: int) -> None:
        """Redirect to itself. After a change of node, the id is that of another client or of none."""

        def confirmed(reply: Any) -> None:
            self._bound_to = self.tap.link if reply == b"OK" else None

        self.unsent.append(Step((b"CLIENT", b"TRACKING", b"ON", REDIRECT, b"%d" % client_id), confirmed))

    def _answered(self, reply: Any) -> None:
        assert self._bound_to in (None, self.tap.link), f"c{self.number} has moved in spite of REDIRECT"
        while self.waiting and self.waiting[0].is_silent:
            self.waiting.popleft().check(None)
        assert self.waiting, f"c{self.number} gets {reply!r:.200} without a command"
        step = self.waiting.popleft()
        self._has_reply, self.served_us = True, self._world.schedule.now_us
        if not (reply == DROPPED and self._world.history.has_drops):
            step.check(reply)
        self._world.counts["direct replies" if self.is_direct else "replies"] += 1
