"""Stands between a proxy and its nodes, and cuts links at exact frames. Each link goes to the next node."""

import asyncio
import threading
from contextlib import closing, suppress

import msgspec

from respraft.proxy import wire
from tests.integration.ports import LOOPBACK

NEVER, BEFORE, AFTER = "never", "before", "after"
"""A link ends in place of each frame that has new replies, or behind it."""


class Switchboard:
    def __init__(self, ports):
        self.cuts = NEVER
        self.lost = set()
        self.hellos = []
        self.swallowed = threading.Event()
        self._word = None
        self._is_late = asyncio.Event()
        self._muted = set()
        self._ports = ports
        self._links = set()
        self._is_open = asyncio.Event()
        self._is_open.set()
        self._loop = asyncio.new_event_loop()
        self._server = self._loop.run_until_complete(asyncio.start_server(self._serve, LOOPBACK, 0))
        self.address = f"{LOOPBACK}:{self._server.sockets[0].getsockname()[1]}"
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    def close(self):
        async def end():
            self._server.close()
            self._is_open.set()
            self._is_late.set()
            await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)

        self._run(end())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def hold(self):
        """Cut all links, and let new ones wait for `release`."""

        async def cut():
            self._is_open.clear()
            for writer in self._links:
                writer.transport.abort()

        self._run(cut())

    def release(self):
        self._loop.call_soon_threadsafe(self._is_open.set)

    def swallow(self, word, *, holds=False):
        """Silence the next link that carries this word. With `holds`, new links then wait for `release`."""
        self.swallowed.clear()
        self._word, self._holds = word, holds

    def deliver(self):
        """Give the swallowed bytes to their node, and return when it has done what it can with them."""

        async def deliver():
            self._is_late.set()
            await asyncio.gather(*self._muted, return_exceptions=True)
            self._is_late.clear()

        self._run(deliver())

    async def _copy(self, reader, writer, link):
        with closing(writer), suppress(OSError):
            while data := await reader.read(1 << 16):
                if self._word and self._word in data:
                    self._word = None
                    if self._holds:
                        self._is_open.clear()
                    self._muted.add(link)
                    self.swallowed.set()
                    await self._is_late.wait()
                    writer.write(data)
                    await asyncio.wait([link])
                    return
                writer.write(data)

    def _run(self, coroutine):
        asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    async def _serve(self, reader, writer):
        with closing(writer), suppress(OSError, asyncio.IncompleteReadError):
            greeting = await reader.readexactly(len(wire.GREETING))
            fields, body = await _frame(reader, wire.TO_NODE)
            hello = wire.decode_hello(body) if fields[0] == wire.HELLO else None
            if hello:
                await self._is_open.wait()
                self._links.add(writer)
                self.hellos.append(hello)
            port = self._ports[hello.epoch % len(self._ports) if hello else 0]
            from_node, to_node = await asyncio.open_connection(LOOPBACK, port)
            to_node.write(greeting + wire.TO_NODE.pack(*fields) + body)
            link = asyncio.create_task(
                self._link(from_node, writer, hello) if hello else _probe(from_node, writer)
            )
            copying = asyncio.create_task(self._copy(reader, to_node, link))
            try:
                await link
            finally:
                self._links.discard(writer)
                writer.close()
                await copying

    async def _link(self, reader, writer, hello):
        answered = hello.answered
        while True:
            before = answered
            (flags, size, news_size, answered, *rest), body = await _frame(reader, wire.TO_PROXY)
            if flags & wire.PONG:
                writer.write(wire.TO_PROXY.pack(flags, size, news_size, answered, *rest))
                answered = before
                continue
            output = body[: size - news_size]
            news = wire.decode_news(body[size - news_size :]) if news_size else wire.News()
            if asyncio.current_task() in self._muted:
                if output or news.cause or flags & wire.WANTS_ACK:
                    return
                continue
            is_new = answered > before
            if self.cuts == BEFORE and is_new and (hello.connection, answered) not in self.lost:
                self.lost.add((hello.connection, answered))
                return
            news.node = min(news.node, 1)  # To the proxy, all are one node.
            tail = wire.encode(news)
            writer.write(
                wire.TO_PROXY.pack(flags, len(output + tail), len(tail), answered, *rest) + output + tail
            )
            if self.cuts == AFTER and is_new:
                self.lost.add((hello.connection, answered))
                return


async def _probe(reader, writer):
    while True:
        (flags, _, *rest), body = await _frame(reader, wire.TO_PROXY)
        status = wire.encode(msgspec.structs.replace(wire.decode_status(body), node=1, members=[]))
        writer.write(wire.TO_PROXY.pack(flags, len(status), *rest) + status)


async def _frame(reader, header):
    fields = header.unpack(await reader.readexactly(header.size))
    return fields, await reader.readexactly(fields[1])
