"""A proxy learns of bytes, closes and resets in their order, also within one pass of its event loop."""

import asyncio
import socket
from contextlib import ExitStack

import uvloop

from respraft.proxy.arrivals import Arrivals
from respraft.proxy.environment import ClientSockets


def test_bytes_and_closes_do_not_overtake_a_reset():
    events = asyncio.Queue()

    class Recorder(asyncio.Protocol):
        def data_received(self, data):
            events.put_nowait(data)

        def eof_received(self):
            events.put_nowait("close")

        def connection_lost(self, exc):
            events.put_nowait("reset" if exc else "lost")

    async def connect(stack):
        loop = asyncio.get_running_loop()
        near, far = map(stack.enter_context, socket.socketpair())
        transport, _ = await loop.connect_accepted_socket(
            lambda: Arrivals(Recorder(), loop.call_soon, ClientSockets()), far
        )
        stack.callback(transport.abort)
        near.send(b"hello")
        assert await events.get() == b"hello"
        return near, far

    async def main():
        with ExitStack() as stack:
            (resets, far), (closes, _), (writes, _), _ = [await connect(stack) for _ in range(4)]
            far.send(b"unread")  # So the close is a reset.
            resets.close()
            closes.close()
            writes.send(b"newer")
            return [await events.get() for _ in range(3)]

    assert uvloop.run(main()) == ["reset", "close", b"newer"]
