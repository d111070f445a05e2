"""Send one command to another node's Redis port and return the reply.

Nodes ask each other this way if the peer port cannot be used (`inquiry.py`). An operator types the address,
so the program that answers may not be respraft. Therefore the size of a reply is limited.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from itertools import product
from typing import Any, Final

import msgspec

from respraft.config import ConfigError
from respraft.config import parse_address as parse
from respraft.net.resolver import RESOLVER, LookupFailed
from respraft.net.tls import Outgoing
from respraft.node.node import ConsensusNode
from respraft.proxy import wire
from respraft.resp.errors import ReplyError

CONNECT_S: Final = 2.0
"""How long to wait for the connection to one address, after the DNS lookup."""
LINE_BYTES_MAX: Final = 64 << 10
BULK_BYTES_MAX: Final = 1 << 20
ELEMENTS_MAX: Final = 4096
DEPTH_MAX: Final = 8

_OTHER_PASSWORD: Final = (
    "client.requirepass differs from that of the node at {address}; all nodes of a cluster need the same one"
)
_NOT_SERVED: Final = {
    "NOAUTH": _OTHER_PASSWORD,
    "WRONGPASS": _OTHER_PASSWORD,
    "DENIED": "the node at {address} has no password, so it serves only its own machine; set "
    "client.requirepass on all nodes",
}
"""Errors that mean that the other node refuses this one, by their code."""


class NoAnswer(Exception):
    """There was no usable reply. The command may have been executed."""


class CannotConnect(NoAnswer):
    """The other node cannot be reached, or it refuses this node. The command was not executed."""


class LoginRefused(CannotConnect):
    """The other node runs, and does not accept the password."""


async def ask(
    address: str,
    *args: str,
    timeout_s: float,
    password: str,
    raw_password: str = "",
    tls: Outgoing | None = None,
) -> Any:
    """Send a command and return the reply: bytes, int, list or None. A simple string is returned as bytes.

    Args:
        address: The address for clients of the other node, host:port.
        args: The command.
        timeout_s: How long to wait for the reply.
        password: `client.requirepass`, which is the same on all nodes of a cluster.
        raw_password: `Config.raw_password`. A node of 0.2.0 with the same file accepts only this one.
        tls: How to connect; None: without TLS.

    Raises:
        CannotConnect: The command was not executed.
        NoAnswer: There was no usable reply within `timeout_s`. The command may have been executed.
        ReplyError: The reply is an error.
    """
    async with sent(
        address, *args, timeout_s=timeout_s, password=password, raw_password=raw_password, tls=tls
    ) as (reader, _):
        return await _read(reader, DEPTH_MAX)


@contextlib.asynccontextmanager
async def sent(
    address: str, *args: str, timeout_s: float | None, password: str, raw_password: str, tls: Outgoing | None
) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    """Send a command, and yield its connection. Arguments and errors are those of `ask`."""
    reader, writer = await _connect(address, tls or Outgoing())
    try:
        async with replying(address, timeout_s):
            if password:
                await _authenticate(address, reader, writer, password, raw_password)
            writer.write(_encode(args))
            yield reader, writer
    finally:
        await _end(writer)


async def probe(address: str, tls: Outgoing, timeout_s: float) -> wire.Status | None:
    """Return what a node tells a proxy, which needs no login. None: it tells nothing. Raises NoAnswer."""
    reader, writer = await _connect(address, tls)
    try:
        async with replying(address, timeout_s):
            writer.write(wire.GREETING + wire.probe_of(bytes(16)))
            with contextlib.suppress(EOFError, ConnectionError, msgspec.DecodeError):
                if (first := await reader.readexactly(1))[0] & wire.FRAME:
                    size = wire.TO_PROXY.unpack(first + await reader.readexactly(wire.TO_PROXY.size - 1))[1]
                    return wire.decode_status(await reader.readexactly(min(size, BULK_BYTES_MAX)))
            return None
    finally:
        await _end(writer)


async def parse_reply(data: bytes) -> Any:
    """Return the reply in some bytes, as `ask` does. Call it within `replying`."""
    reader = asyncio.StreamReader(LINE_BYTES_MAX)
    reader.feed_data(data)
    reader.feed_eof()
    return await _read(reader, DEPTH_MAX)


@contextlib.asynccontextmanager
async def replying(address: str, timeout_s: float | None) -> AsyncIterator[None]:
    """Limit the wait for a reply, and turn failures into the errors of `ask`."""
    try:
        async with asyncio.timeout(timeout_s):
            yield
    except ReplyError as error:
        if error.code not in _NOT_SERVED:
            raise
        raise LoginRefused(_NOT_SERVED[error.code].format(address=address)) from error
    # TimeoutError is an OSError.
    except (OSError, EOFError, ValueError, asyncio.LimitOverrunError) as error:
        reason = "" if isinstance(error, EOFError) else str(error)
        if isinstance(error, TimeoutError) and timeout_s is not None:
            reason = f"no answer within {timeout_s:g} s"
        raise NoAnswer(f"{address}: {reason or 'it closed the connection'}") from error


def fields_of(reply: Any) -> dict[bytes, Any]:
    """Return a map that has come as a RESP2 list. Raises TypeError or ValueError for other replies."""
    return dict(zip(reply[::2], reply[1::2], strict=True))


def login_of(node: ConsensusNode[Any]) -> dict[str, Any]:
    """Return the arguments of `ask` with which a node asks other nodes of its cluster."""
    client = node.config.client
    return {
        "password": client.requirepass,
        "raw_password": node.config.raw_password,
        "tls": Outgoing(client.tls, node.certificates),
    }


async def _authenticate(
    address: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, password: str, raw_password: str
) -> None:
    if raw_password:
        with contextlib.suppress(CannotConnect):
            await _authenticate(address, reader, writer, raw_password, "")
            return
    writer.write(_encode(("AUTH", password)))
    try:
        await _read(reader, DEPTH_MAX)
    except ReplyError as error:
        # A node without a password answers AUTH with ERR.
        code = error.code if error.code in _NOT_SERVED else "WRONGPASS"
        raise LoginRefused(_NOT_SERVED[code].format(address=address)) from error


async def _end(writer: asyncio.StreamWriter) -> None:
    """Close the connection at once."""
    writer.transport.abort()
    with contextlib.suppress(OSError):
        await writer.wait_closed()


async def _connect(address: str, tls: Outgoing) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    try:
        host, port = parse(address)
        addresses = await RESOLVER.resolve(host)
    except ConfigError as error:
        raise CannotConnect(str(error)) from error
    except LookupFailed as error:
        raise CannotConnect(f"cannot connect to {address}: {error}") from error
    reason, cause = "", None
    for numeric, context in product(addresses, tls.ways()):
        name = None if context is None else ""
        try:
            async with asyncio.timeout(CONNECT_S):
                return await asyncio.open_connection(
                    numeric, port, limit=LINE_BYTES_MAX, ssl=context, server_hostname=name
                )
        except OSError as error:
            reason = "no answer" if isinstance(error, TimeoutError) else error.strerror or str(error)
            cause = error
    raise CannotConnect(f"cannot connect to {address}: {reason}") from cause


def _encode(args: tuple[str, ...]) -> bytes:
    parts = [b"*%d\r\n" % len(args)]
    for arg in args:
        data = arg.encode()
        parts.append(b"$%d\r\n%s\r\n" % (len(data), data))
    return b"".join(parts)


async def _read(reader: asyncio.StreamReader, depth: int) -> Any:
    """Read one RESP2 reply. Raises ReplyError for an error reply, and ValueError for invalid data."""
    line = await reader.readuntil(b"\r\n")
    kind, rest = line[:1], line[1:-2]
    if kind == b"+":
        return rest
    if kind == b"-":
        code, _, text = rest.decode("utf-8", "replace").partition(" ")
        raise ReplyError(code, text)
    if kind == b":":
        return int(rest)
    if kind == b"$":
        size = int(rest)
        if not -1 <= size <= BULK_BYTES_MAX:
            raise ValueError("the reply is too long")
        return None if size < 0 else (await reader.readexactly(size + 2))[:-2]
    if kind == b"*":
        count = int(rest)
        if not -1 <= count <= ELEMENTS_MAX or not depth:
            raise ValueError("the reply is too long")
        return None if count < 0 else [await _read(reader, depth - 1) for _ in range(count)]
    raise ValueError("this is not a Redis server")
