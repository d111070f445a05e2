"""The HTTP port, with real sockets."""

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest
import uvloop

from respraft.config import HttpConfig
from respraft.config.open_files import shares
from respraft.monitoring.http import (
    HEAD_BYTES_MAX,
    METRICS_PER_SECOND_MAX,
    REQUEST_SECONDS_MAX,
    HttpServer,
)
from tests.integration.ports import free_ports

Read = tuple[int, dict[str, str], bytes]


class Node:
    """What the server returns. A test may change it."""

    def __init__(self) -> None:
        self.live = (True, "the event loop turns")
        self.ready = (True, "leader is node 1")
        self.exposition = b"respraft_term 3.0\n"
        self.now_s = 0.0

    def html(self) -> tuple[bytes, str]:
        return b"<!doctype html>", "default-src 'none'"

    def figures(self, *, everything: bool) -> bytes:
        return b'{"all": 1}' if everything else b"{}"

    def admits(self, host: str, site: str, authorization: str) -> bool:
        return (host, site, authorization) == ("127.0.0.1", "node", "Basic eDp5")


def run(scenario: Callable[[Client], Awaitable[None]], **options: float) -> None:
    """Run a scenario with a new server."""

    async def main() -> None:
        async with served(Node(), **options) as client:
            await asyncio.wait_for(scenario(client), timeout=30)

    # Nodes use uvloop. The module should work with the event loop of asyncio as well.
    uvloop.run(main())
    asyncio.run(main())


@asynccontextmanager
async def served(node: Node, request_seconds_max: float = REQUEST_SECONDS_MAX) -> AsyncIterator[Client]:
    server = HttpServer(
        live=lambda: node.live,
        ready=lambda: node.ready,
        metrics=lambda: node.exposition,
        page=node,
        request_seconds_max=request_seconds_max,
        monotonic_s=lambda: node.now_s,
    )
    [port] = free_ports(1)
    await server.start(HttpConfig(listen=f"127.0.0.1:{port}"))
    try:
        yield Client(node, server, port)
    finally:
        await server.close()


class Client:
    """Opens connections, and reads complete responses."""

    def __init__(self, node: Node, server: HttpServer, port: int) -> None:
        self.node = node
        self.server = server
        self.port = port

    async def open(self, host: str = "127.0.0.1") -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect from `host`, an address of this machine."""
        return await asyncio.open_connection("127.0.0.1", self.port, local_addr=(host, 0))

    async def ask(self, request: str) -> Read:
        """Send a request on a new connection, and return the response."""
        reader, writer = await self.open()
        writer.write(request.encode())
        response = await read_response(reader, with_body=not request.startswith("HEAD"))
        await end(writer)
        return response


async def read_response(reader: asyncio.StreamReader, *, with_body: bool = True) -> Read:
    head = (await reader.readuntil(b"\r\n\r\n")).decode().removesuffix("\r\n\r\n").split("\r\n")
    fields = dict(line.split(": ", 1) for line in head[1:])
    body = await reader.readexactly(int(fields["Content-Length"])) if with_body else b""
    return int(head[0].split(" ")[1]), fields, body


async def end(writer: asyncio.StreamWriter) -> None:
    writer.close()
    with contextlib.suppress(ConnectionError):  # The server may have closed it first.
        await writer.wait_closed()


def request(path: str, method: str = "GET", *fields: str) -> str:
    return "\r\n".join([f"{method} {path} HTTP/1.1", "Host: node", *fields]) + "\r\n\r\n"


def test_metrics_are_served_as_prometheus_text() -> None:
    async def scenario(client: Client) -> None:
        status, fields, body = await client.ask(request("/metrics"))
        assert (status, body) == (200, b"respraft_term 3.0\n")
        assert fields["Content-Type"] == "text/plain; version=0.0.4; charset=utf-8"

    run(scenario)


def test_a_flood_of_requests_gets_the_same_metrics_again() -> None:
    async def scenario(client: Client) -> None:
        for number in range(METRICS_PER_SECOND_MAX + 1):
            client.node.exposition = b"%d" % number
            _, _, body = await client.ask(request("/metrics"))
        assert body == b"%d" % (METRICS_PER_SECOND_MAX - 1)
        client.node.now_s += 1
        assert (await client.ask(request("/metrics")))[2] == b"%d" % METRICS_PER_SECOND_MAX

    run(scenario)


@pytest.mark.parametrize("path", ["/livez", "/readyz"])
def test_health_checks_return_a_status_and_a_reason(path: str) -> None:
    async def scenario(client: Client) -> None:
        client.node.live = client.node.ready = (True, "all is well")
        assert (await client.ask(request(path)))[::2] == (200, b"all is well\n")
        client.node.live = client.node.ready = (False, "no leader is known")
        assert (await client.ask(request(path)))[::2] == (503, b"no leader is known\n")

    run(scenario)


def test_a_node_can_be_live_and_not_ready() -> None:
    async def scenario(client: Client) -> None:
        client.node.ready = (False, "no leader is known")
        assert (await client.ask(request("/livez")))[0] == 200
        assert (await client.ask(request("/readyz")))[0] == 503

    run(scenario)


def test_the_status_page_may_only_run_what_its_policy_names() -> None:
    async def scenario(client: Client) -> None:
        status, fields, body = await client.ask(request("/"))
        assert (status, body) == (200, b"<!doctype html>")
        assert fields["Content-Type"] == "text/html; charset=utf-8"
        assert fields["Content-Security-Policy"] == "default-src 'none'"
        assert fields["X-Content-Type-Options"] == "nosniff"

    run(scenario)


def test_the_figures_of_the_page_depend_on_the_login() -> None:
    async def scenario(client: Client) -> None:
        login = "Authorization: Basic eDp5"
        assert (await client.ask(request("/status.json")))[::2] == (200, b"{}")
        assert (await client.ask(request("/status.json", "GET", login)))[::2] == (200, b'{"all": 1}')
        status, fields, _ = await client.ask(request("/login"))
        assert (status, fields["WWW-Authenticate"][:5]) == (401, "Basic")
        status, fields, _ = await client.ask(request("/login", "GET", login))
        assert (status, fields["Location"]) == (303, "/")

    run(scenario)


@pytest.mark.parametrize("path", ["/status.json", "/login"])
def test_a_wrong_password_ends_the_connection(path: str) -> None:
    async def scenario(client: Client) -> None:
        _, fields, _ = await client.ask(request(path, "GET", "Authorization: Basic eDp6"))
        assert fields["Connection"] == "close"
        _, fields, _ = await client.ask(request(path))
        assert fields["Connection"] == "keep-alive"

    run(scenario)


def test_the_status_page_can_be_turned_off() -> None:
    async def scenario() -> None:
        node = Node()
        server = HttpServer(
            live=lambda: node.live, ready=lambda: node.ready, metrics=lambda: node.exposition, page=None
        )
        [port] = free_ports(1)
        await server.start(HttpConfig(listen=f"127.0.0.1:{port}"))
        client = Client(node, server, port)
        assert [(await client.ask(request(path)))[0] for path in ("/", "/status.json", "/login")] == [404] * 3
        await server.close()

    asyncio.run(scenario())


def test_head_has_the_length_but_no_body() -> None:
    async def scenario(client: Client) -> None:
        reader, writer = await client.open()
        writer.write(request("/metrics", "HEAD", "Connection: close").encode())
        status, fields, _ = await read_response(reader, with_body=False)
        assert (status, fields["Content-Length"]) == (200, "18")
        assert await reader.read() == b""
        await end(writer)

    run(scenario)


def test_a_query_does_not_change_the_path() -> None:
    async def scenario(client: Client) -> None:
        assert (await client.ask(request("/metrics?name=up")))[0] == 200

    run(scenario)


def test_a_connection_is_kept_and_a_head_may_come_byte_by_byte() -> None:
    async def scenario(client: Client) -> None:
        reader, writer = await client.open()
        writer.transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for _ in range(3):
            for byte in request("/livez").encode():
                writer.write(bytes([byte]))
                await writer.drain()
            status, fields, _ = await read_response(reader)
            assert (status, fields["Connection"]) == (200, "keep-alive")
        await end(writer)

    run(scenario)


@pytest.mark.parametrize(
    ("sent", "kept"),
    [
        ("GET /livez HTTP/1.1\r\nHost: n\r\n\r\n", True),
        ("GET /livez HTTP/1.1\r\nHost: n\r\nConnection: TE, keep-alive\r\n\r\n", True),
        ("GET /livez HTTP/1.1\r\nHost: n\r\nConnection: TE, Close\r\n\r\n", False),
        ("GET /livez HTTP/1.0\r\n\r\n", False),
        ("GET /livez HTTP/1.0\r\nConnection: keep-alive\r\n\r\n", True),
        ("GET /livez HTTP/1.1\r\nHost: n\r\n\r\nGET /livez HTTP/1.1\r\n", False),  # Pipelined.
    ],
)
def test_when_a_connection_is_kept(sent: str, kept: bool) -> None:
    async def scenario(client: Client) -> None:
        reader, writer = await client.open()
        writer.write(sent.encode())
        status, fields, _ = await read_response(reader)
        assert status == 200
        assert fields["Connection"] == ("keep-alive" if kept else "close")
        if not kept:
            assert await reader.read() == b""
        await end(writer)

    run(scenario)


@pytest.mark.parametrize(
    ("sent", "status", "said"),
    [
        (request("/favicon.ico"), 404, b"not found; use /metrics, /livez, /readyz or /servez\n"),
        (request("/metrics", "DELETE"), 405, b"use GET or HEAD\n"),
        ("hello\r\n\r\n", 400, b"this is not an HTTP request line\n"),
        ("GET  /livez HTTP/1.1\r\n\r\n", 400, b"this is not an HTTP request line\n"),
        ("GET http://x/livez HTTP/1.1\r\n\r\n", 400, b"this is not an HTTP request line\n"),
        ("GET /livez HTTP/2.0\r\n\r\n", 505, b"use HTTP/1.1\n"),
        ("GET /livez HTTP/1.1\r\n\r\n", 400, b"the Host field is missing\n"),
        (request("/livez", "GET", "no colon"), 400, b"this is not an HTTP header field\n"),
        (request("/livez", "GET", " folded: yes"), 400, b"this is not an HTTP header field\n"),
        (request("/livez", "POST", "Content-Length: 3"), 400, b"requests with a body are not supported\n"),
        (
            request("/livez", "GET", "Transfer-Encoding: chunked"),
            400,
            b"requests with a body are not supported\n",
        ),
    ],
)
def test_errors_are_plain_text(sent: str, status: int, said: bytes) -> None:
    async def scenario(client: Client) -> None:
        found, fields, body = await client.ask(sent)
        assert (found, body) == (status, said)
        assert fields["Content-Type"].startswith("text/plain")
        assert ("Allow" in fields) == (status == 405)

    run(scenario)


def test_an_invalid_request_closes_the_connection() -> None:
    async def scenario(client: Client) -> None:
        reader, writer = await client.open()
        writer.write(b"*1\r\n$4\r\nPING\r\n\r\n")
        assert (await read_response(reader))[0] == 400
        assert await reader.read() == b""
        await end(writer)

    run(scenario)


@pytest.mark.parametrize("ended", [b"", b"\r\n\r\n"])
def test_a_long_head_is_refused_even_if_it_is_not_complete(ended: bytes) -> None:
    async def scenario(client: Client) -> None:
        reader, writer = await client.open()
        writer.write(b"GET /livez HTTP/1.1\r\nX: " + b"x" * HEAD_BYTES_MAX + ended)
        assert (await read_response(reader))[0] == 431
        await end(writer)

    run(scenario)


def test_a_connection_without_requests_is_closed() -> None:
    async def scenario(client: Client) -> None:
        reader, writer = await client.open()
        writer.write(b"GET /livez HTTP/1.1\r\n")
        assert await reader.read() == b""
        await end(writer)

    run(scenario, request_seconds_max=0.02)


def test_idle_connections_do_not_prevent_a_health_check() -> None:
    async def scenario(client: Client) -> None:
        silent = [await client.open() for _ in range(shares().strangers)]
        assert (await client.ask(request("/livez")))[0] == 200
        reader, _ = silent[0]
        assert await reader.read() == b""
        for _, writer in silent:
            await end(writer)

    run(scenario)


def test_a_host_with_many_connections_loses_only_its_own() -> None:
    async def scenario(client: Client) -> None:
        scraper, scraping = await client.open(host="127.0.0.2")
        silent = [await client.open() for _ in range(2 * shares().strangers)]
        scraping.write(request("/metrics").encode())
        assert (await read_response(scraper))[0] == 200
        for _, writer in [*silent, (scraper, scraping)]:
            await end(writer)

    run(scenario)


def test_a_connection_with_requests_is_kept_longer_than_an_idle_one() -> None:
    async def scenario(client: Client) -> None:
        first, asking = await client.open()
        others = [await client.open() for _ in range(shares().strangers - 1)]
        for _ in range(2):
            asking.write(request("/livez").encode())
            assert (await read_response(first))[0] == 200
            others.append(await client.open())
        reader, _ = others[1]
        assert await reader.read() == b""
        for _, writer in [*others, (first, asking)]:
            await end(writer)

    run(scenario)


def test_a_reply_that_exceeds_the_socket_buffers_arrives_completely() -> None:
    async def scenario(client: Client) -> None:
        client.node.exposition = b"x" * (16 << 20)
        reader, writer = await client.open()
        writer.write(request("/metrics").encode())
        status, _, body = await read_response(reader)
        assert (status, len(body)) == (200, 16 << 20)
        writer.write(request("/livez").encode())
        assert (await read_response(reader))[0] == 200
        await end(writer)

    run(scenario)


def test_closing_the_server_closes_connections_and_frees_the_port() -> None:
    async def main() -> None:
        async with served(Node()) as client:
            reader, writer = await client.open()
            writer.write(request("/livez").encode())
            await read_response(reader)
            await client.server.close()
            assert await reader.read() == b""
            await end(writer)
            with pytest.raises(ConnectionRefusedError):
                await client.open()

    uvloop.run(main())
    asyncio.run(main())
