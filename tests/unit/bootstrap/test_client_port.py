"""Send a command to the Redis port of another node. Something else may answer at that address."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest

from respraft.bootstrap.client_port import REPLY_BYTES_MAX, CannotConnect, NoAnswer, ask
from respraft.net.client import Replies
from respraft.resp.errors import ReplyError
from tests.integration.ports import free_ports

Answer = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


@asynccontextmanager
async def answering(answer: Answer) -> AsyncIterator[str]:
    """Run a server that handles each connection with `answer`. Yields its address."""
    busy: set[asyncio.Task[None]] = set()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        busy.add(task)
        await answer(reader, writer)

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        await asyncio.gather(*busy)


async def end(writer: asyncio.StreamWriter) -> None:
    writer.close()
    with contextlib.suppress(ConnectionError):
        await writer.wait_closed()


def asked(reply: bytes, *, timeout_s: float = 60.0) -> tuple[bytes, Any]:
    """Ask a server that sends `reply` and closes. Return what it has received, and the result."""
    seen = bytearray()

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        seen.extend(await reader.readuntil(b"LIST\r\n"))
        writer.write(reply)
        await end(writer)

    async def run() -> Any:
        async with answering(answer) as address:
            return await ask(address, "RAFT.NODE", "LIST", timeout_s=timeout_s, password="")

    outcome = asyncio.run(run())
    return bytes(seen), outcome


@pytest.mark.parametrize(
    ("reply", "value"),
    [
        (b"+OK\r\n", b"OK"),
        (b":42\r\n", 42),
        (b"$5\r\na\r\nbc\r\n", b"a\r\nbc"),
        (b"$-1\r\n", None),
        (b"*-1\r\n", None),
        (b"*2\r\n:1\r\n*2\r\n$0\r\n\r\n$-1\r\n", [1, [b"", None]]),
    ],
)
def test_each_kind_of_reply_is_read(reply: bytes, value: object) -> None:
    sent, outcome = asked(reply)
    assert sent == b"*2\r\n$9\r\nRAFT.NODE\r\n$4\r\nLIST\r\n"
    assert outcome == value


def test_an_error_is_raised_with_its_code() -> None:
    with pytest.raises(ReplyError) as error:
        asked(b"-INPROG another change\r\n")
    assert (error.value.code, error.value.text) == ("INPROG", "another change")


@pytest.mark.parametrize(
    "reply",
    [
        b"",
        b"HTTP/1.1 400 Bad Request\r\n\r\n",
        b"+no end",
        b"$10\r\nshort\r\n",
        b"$x\r\n",
        b"$-7\r\n",
        b"$%d\r\n%b\r\n" % (REPLY_BYTES_MAX, bytes(REPLY_BYTES_MAX)),
        b"*10000\r\n" + b":1\r\n" * 10_000,
        b"*1\r\n" * REPLY_BYTES_MAX + b":1\r\n",
        b"+" + b"x" * REPLY_BYTES_MAX + b"\r\n",
    ],
    ids=lambda reply: repr(reply[:20]),
)
def test_an_invalid_reply_raises_and_closes_the_connection(reply: bytes) -> None:
    with pytest.raises(NoAnswer) as error:
        asked(reply)
    assert not isinstance(error.value, CannotConnect), "the command was sent"


@pytest.mark.parametrize("cut", range(10))
def test_a_huge_array_is_refused_before_it_is_allocated(cut):
    replies, data = Replies(REPLY_BYTES_MAX), b"*1\r\n*4000000000\r\n"
    replies.feed(data[:cut])
    with pytest.raises(ValueError, match="too long"):
        replies.feed(data[cut:])


def test_nested_arrays_are_refused_before_they_are_allocated():
    with pytest.raises(ValueError, match="too long"):
        Replies(REPLY_BYTES_MAX).feed(b"*4000\r\n" * 1000)


def test_a_closed_connection_is_reported() -> None:
    with pytest.raises(NoAnswer, match="it closed the connection"):
        asked(b"")


def test_a_missing_reply_ends_in_a_timeout() -> None:
    async def silent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(ConnectionError):
            await reader.read()
        await end(writer)

    async def run() -> None:
        async with answering(silent) as address:
            with pytest.raises(NoAnswer, match=r"no answer within 0\.05 s"):
                await ask(address, "PING", timeout_s=0.05, password="")

    asyncio.run(run())


def test_without_a_connection_the_command_was_not_sent() -> None:
    (port,) = free_ports(1)

    async def run() -> None:
        for address in (f"127.0.0.1:{port}", "no address", "127.0.0.1:99999"):
            with pytest.raises(CannotConnect):
                await ask(address, "PING", timeout_s=1, password="")

    asyncio.run(run())


def asked_with_password(*replies: bytes) -> tuple[bytes, Any]:
    """Ask a server that sends these replies in order. Return what it has received, and the result."""
    seen = bytearray()

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for last_word, reply in zip((b"pa55\r\n", b"PING\r\n"), replies, strict=False):
            seen.extend(await reader.readuntil(last_word))
            writer.write(reply)
        seen.extend(await reader.read())
        await end(writer)

    async def run() -> Any:
        async with answering(answer) as address:
            return await ask(address, "PING", timeout_s=60, password="pa55")

    outcome = asyncio.run(run())
    return bytes(seen), outcome


def test_the_password_is_sent_first() -> None:
    sent, outcome = asked_with_password(b"+OK\r\n", b"+PONG\r\n")
    assert sent == b"*2\r\n$4\r\nAUTH\r\n$4\r\npa55\r\n*1\r\n$4\r\nPING\r\n"
    assert outcome == b"PONG"


@pytest.mark.parametrize(
    "reply", [b"-WRONGPASS invalid\r\n", b"-ERR AUTH <password> called without any password configured\r\n"]
)
def test_a_wrong_password_is_reported_and_no_command_is_sent(reply: bytes) -> None:
    with pytest.raises(
        CannotConnect, match=r"^client.requirepass differs from that of the node at 127.0.0.1:"
    ):
        asked_with_password(reply)


@pytest.mark.parametrize(
    ("reply", "said"),
    [
        (b"-NOAUTH Authentication required.\r\n", "^client.requirepass differs from that of the node at "),
        (b"-DENIED this node has no password\r\n", "has no password, so it serves only its own machine"),
    ],
)
def test_a_node_that_refuses_this_node_differs_from_one_that_refuses_the_command(
    reply: bytes, said: str
) -> None:
    with pytest.raises(CannotConnect, match=said):
        asked(reply)
