"""A TCP relay in front of each node's client port, which makes a proxy change nodes.

One relay at a time passes the links of clients, and the others reset them. Probes always pass, so the next
change need not wait until the proxy has found a node again.
"""

import asyncio
import enum
import threading
from collections import Counter
from contextlib import suppress
from functools import partial
from random import Random
from typing import Final

from respraft.proxy import wire
from tests.integration.ports import LOOPBACK, free_ports

_PATIENCE_S: Final = 0.1
"""A change waits so long for its moment. A blocked client gets no reply."""


class Moment(enum.Enum):
    """What a change of node does to the command that is under way."""

    IDLE = "between commands"
    REQUEST_LOST = "request lost"
    REQUEST_LATE = "request reaches the old node late"
    RUNNING = "command runs"
    REPLY_LOST = "reply lost"
    REPLY_TORN = "reply torn"


_OF_REPLIES: Final = (Moment.REPLY_LOST, Moment.REPLY_TORN)


class Relays:
    """Runs on a thread of its own."""

    def __init__(self, targets: list[int]) -> None:
        self.ports: Final = free_ports(len(targets))
        self.changes: Final[Counter[Moment]] = Counter()
        self.moved = 0
        """How often another node than before has answered a resumed connection."""
        self.changed: Final = threading.Event()
        self.are_all_open = False
        self._targets = targets
        self._open = targets[0]
        self._rng = Random(0)
        self._moment: Moment | None = None
        self._spared = 0
        self._timer: asyncio.TimerHandle | None = None
        self._links: set[asyncio.StreamWriter] = set()  # Their ends towards the proxy.
        self._last_target: dict[bytes, int] = {}
        self._loop = asyncio.new_event_loop()
        self._closed = asyncio.Event()
        self._thread = threading.Thread(target=self._run, name="relays", daemon=True)
        self._thread.start()

    def change(self, moment: Moment, spared: int) -> None:
        """Open another relay at this moment, after `spared` such moments. That sets `changed`."""

        async def arm() -> None:
            self._moment, self._spared = moment, spared
            self._timer = self._loop.call_later(_PATIENCE_S, self._change, Moment.IDLE)
            if moment is Moment.IDLE:
                self._change(moment)

        self.changed.clear()
        asyncio.run_coroutine_threadsafe(arm(), self._loop).result()

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._closed.set)
        self._thread.join()

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            servers = [
                runner.run(asyncio.start_server(partial(self._serve, target), LOOPBACK, port))
                for port, target in zip(self.ports, self._targets, strict=True)
            ]
            runner.run(self._closed.wait())
            for server in servers:
                server.close()

    def _change(self, moment: Moment) -> None:
        self._timer.cancel()
        self._moment = None
        self._open = self._rng.choice([each for each in self._targets if each != self._open])
        while self._links:
            self._links.pop().transport.abort()
        self.changes[moment] += 1
        self.changed.set()

    async def _serve(self, target: int, requests: asyncio.StreamReader, proxy: asyncio.StreamWriter) -> None:
        with suppress(OSError, EOFError, asyncio.CancelledError):
            head = await requests.readexactly(len(wire.GREETING) + wire.TO_NODE.size)
            kind, size, *_ = wire.TO_NODE.unpack_from(head, len(wire.GREETING))
            body = await requests.readexactly(size)
            hello = wire.decode_hello(body) if kind == wire.HELLO else None
            if hello is None or target == self._open or self.are_all_open:
                if hello is not None:
                    self._links.add(proxy)
                replies, node = await asyncio.open_connection(LOOPBACK, target)
                node.write(head + body)
                back = asyncio.create_task(self._pass_replies(replies, proxy, hello, target))
                try:
                    await self._pass_requests(requests, node, proxy)
                finally:
                    back.cancel()
                    node.transport.abort()
        self._links.discard(proxy)
        proxy.transport.abort()

    async def _pass_requests(
        self, requests: asyncio.StreamReader, node: asyncio.StreamWriter, proxy: asyncio.StreamWriter
    ) -> None:
        while data := await requests.read(1 << 16):
            moment = None if self._moment in _OF_REPLIES else self._take_moment(proxy)
            if moment is not None:
                self._change(moment)
            if moment is Moment.REQUEST_LOST:
                return
            if moment is Moment.REQUEST_LATE:  # In front of the resumption, or behind it.
                await asyncio.sleep(self._rng.uniform(0, 0.02))
            node.write(data)

    async def _pass_replies(
        self,
        replies: asyncio.StreamReader,
        proxy: asyncio.StreamWriter,
        hello: wire.Hello | None,
        target: int,
    ) -> None:
        with suppress(OSError):
            while (data := await replies.read(1 << 16)) and not proxy.is_closing():
                if hello is not None:
                    self.moved += hello.resumes and self._last_target.get(hello.connection, target) != target
                    self._last_target[hello.connection] = target
                if self._moment in _OF_REPLIES and (moment := self._take_moment(proxy)):
                    proxy.write(data[:-1] if moment is Moment.REPLY_TORN else b"")
                    self._change(moment)
                else:
                    proxy.write(data)
        proxy.close()

    def _take_moment(self, proxy: asyncio.StreamWriter) -> Moment | None:
        if self._moment is None or proxy not in self._links:
            return None
        self._spared -= 1
        return self._moment if self._spared < 0 else None
