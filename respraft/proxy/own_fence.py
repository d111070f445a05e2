"""Makes sure that the unanswered writes of a disconnected client cannot run later.

The proxy fences the closed connection by resuming it without its bytes. That needs its login.

`order.py` does this when no other link carries the fence.
"""

import asyncio
import math
from collections.abc import Callable
from typing import Any, Final

from respraft.proxy import wire
from respraft.proxy.environment import ProxyEnvironment
from respraft.proxy.probe import RECONNECT_S, Node
from respraft.proxy.stream import Stream
from respraft.proxy.wire import Cause


class OwnFence:
    def __init__(
        self, environment: ProxyEnvironment, hello: wire.Hello, seen: int, done: Callable[[], None]
    ) -> None:
        self.key: Final = hello.connection + wire.user_in(hello.state)
        """Of its record."""
        self.history: Final = hello.history
        self.may_log_in = True
        body = wire.encode(hello)
        self._frame = wire.TO_NODE.pack(wire.HELLO, len(body), 0, seen, 0) + body
        self._environment = environment
        self._done = done
        self._stream: Stream | None = None
        self._node: Node | None = None
        self._began_s = -math.inf

    def try_at(self, node: Node) -> None:
        """Begin, unless a recent try is under way there."""
        now_s = self._environment.now_s()
        if self._stream is None or node is not self._node or now_s - self._began_s >= RECONNECT_S:
            self.close()
            self._stream, self._node, self._began_s = Stream(self), node, now_s
            self._environment.connect(node.address, self._stream)

    def close(self) -> None:
        if self._stream is not None:
            self._stream.close()
        self._stream = None

    def on_open(self, transport: asyncio.Transport) -> None:
        transport.write(wire.GREETING + self._frame)

    def on_frames(self, frames: list[tuple[Any, bytes]]) -> None:
        for (_, size, news_size, *_), body in frames[:1]:
            self.close()
            news = wire.decode_news(body[size - news_size :])
            if news.cause in ("", Cause.EXPIRED, Cause.REPLY):  # These come after the fence.
                self._done()
            elif news.is_final:
                self.may_log_in = False

    def on_lost(self, _reason: str) -> None:
        self.close()
