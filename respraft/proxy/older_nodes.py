"""The hold and the fence of `order.py` without the help of a node, as 0.6.0 needs them."""

import asyncio
import math
from collections.abc import Callable
from typing import Any, Final

from respraft.proxy import wire
from respraft.proxy.host import Host
from respraft.proxy.probe import RECONNECT_S, Node
from respraft.proxy.stream import Stream
from respraft.proxy.wire import Cause
from respraft.resp.requests import RequestLimits, RequestParser

HARMLESS_BYTES_MAX: Final = 4096

_HARMLESS: Final = frozenset(b"PING AUTH HELLO CLIENT SELECT INFO COMMAND SCRIPT|KILL FUNCTION|KILL".split())
_LIMITS: Final = RequestLimits(
    arguments_max=HARMLESS_BYTES_MAX,
    bulk_bytes_max=HARMLESS_BYTES_MAX,
    inline_bytes_max=HARMLESS_BYTES_MAX,
    header_bytes_max=HARMLESS_BYTES_MAX,
)


def is_harmless(data: bytes) -> bool:
    """Tell whether these are whole commands that may pass a hold: a login, a health check or SCRIPT KILL."""
    parser = RequestParser(_LIMITS)
    names = [{args[0].upper(), b"|".join(args[:2]).upper()} for args in parser.feed(data)]
    return not (parser.pending_bytes or parser.error) and all(each & _HARMLESS for each in names)


class OwnFence:
    """Fences a closed connection by resuming it without its bytes. That needs its login."""

    def __init__(self, host: Host, hello: wire.Hello, seen: int, done: Callable[[], None]) -> None:
        self.key: Final = hello.connection + wire.user_in(hello.state)
        """Of its record."""
        self.history: Final = hello.history
        self.may_log_in = True
        body = wire.encode(hello)
        self._frame = wire.TO_NODE.pack(wire.HELLO, len(body), 0, seen, 0) + body
        self._host = host
        self._done = done
        self._stream: Stream | None = None
        self._node: Node | None = None
        self._began_s = -math.inf

    def try_at(self, node: Node) -> None:
        """Begin, unless a recent try is under way there."""
        now_s = self._host.now_s()
        if self._stream is None or node is not self._node or now_s - self._began_s >= RECONNECT_S:
            self.close()
            self._stream, self._node, self._began_s = Stream(self), node, now_s
            self._host.connect(node.address, self._stream)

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
