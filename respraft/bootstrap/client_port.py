"""Asks another node on its client port, and tells whether a command that failed may have been executed.

Nodes ask each other this way if the peer port cannot be used (`inquiry.py`). An operator types the address,
so the program that answers may not be respraft. Therefore the size of a reply is limited.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any, Final

import msgspec

from respraft.config import ConfigError
from respraft.config import parse_address as parse
from respraft.net.client import Replies, Server, ServerError, reason_of
from respraft.net.resolver import LookupFailed
from respraft.net.stream import Stream
from respraft.net.tls import Outgoing
from respraft.node.node import ConsensusNode
from respraft.proxy import wire
from respraft.resp.errors import ReplyError

CONNECT_S: Final = 2.0
"""How long to wait for the connection to one address, after the DNS lookup."""
REPLY_BYTES_MAX: Final = 1 << 20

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


async def ask(address: str, *args: str, timeout_s: float, password: str, tls: Outgoing | None = None) -> Any:
    """Send a command and return the reply: bytes, int, list or None. A simple string is returned as bytes.

    Args:
        address: The address for clients of the other node, host:port.
        args: The command.
        timeout_s: How long to wait for the reply.
        password: `client.requirepass`, which is the same on all nodes of a cluster.
        tls: How to connect; None: without TLS.

    Raises:
        CannotConnect: The command was not executed.
        NoAnswer: There was no usable reply within `timeout_s`. The command may have been executed.
        ReplyError: The reply is an error.
    """
    async with _sent(address, *args, timeout_s=timeout_s, password=password, tls=tls) as stream:
        return _value_of(await stream.reply())


@contextlib.asynccontextmanager
async def _sent(
    address: str, *args: str, timeout_s: float, password: str, tls: Outgoing | None
) -> AsyncIterator[Stream]:
    """Send a command, if any, and yield its connection. Arguments and errors are those of `ask`."""
    try:
        host, port = parse(address)
        server = Server(host=host, port=port, password=password)
        stream = await Stream.open(server, tls or Outgoing(), CONNECT_S, REPLY_BYTES_MAX)
    except ConfigError as error:
        raise CannotConnect(str(error)) from error
    except (LookupFailed, OSError) as error:
        raise CannotConnect(f"cannot connect to {address}: {reason_of(error)}") from error
    try:
        async with replying(address, timeout_s):
            if password and (refusal := await stream.log_in(server)):
                # A node without a password answers AUTH with ERR.
                text = _NOT_SERVED.get(str(refusal).partition(" ")[0], _OTHER_PASSWORD)
                raise LoginRefused(text.format(address=address)) from refusal
            if args:
                stream.send(args)
            yield stream
    finally:
        await stream.close()


async def probe(address: str, tls: Outgoing, timeout_s: float) -> wire.Status | None:
    """Return what a node tells a proxy, which needs no login. None: it tells nothing. Raises NoAnswer."""
    async with _sent(address, timeout_s=timeout_s, password="", tls=tls) as stream:
        stream.writer.write(wire.GREETING + wire.probe_of(bytes(16)))
        read = stream.reader.readexactly
        with contextlib.suppress(EOFError, ConnectionError, msgspec.DecodeError):
            if (first := await read(1))[0] & wire.FRAME:
                size = wire.TO_PROXY.unpack(first + await read(wire.TO_PROXY.size - 1))[1]
                return wire.decode_status(await read(min(size, REPLY_BYTES_MAX)))
        return None


def parse_reply(data: bytes) -> Any:
    """Return the reply in some bytes, as `ask` does. Call it within `replying`."""
    replies = Replies(REPLY_BYTES_MAX)
    replies.feed(data)
    if (reply := replies.next()) is False:
        raise EOFError
    return _value_of(reply)


@contextlib.asynccontextmanager
async def replying(address: str, timeout_s: float) -> AsyncIterator[None]:
    """Limit the wait for a reply, and turn failures into the errors of `ask`."""
    try:
        async with asyncio.timeout(timeout_s):
            yield
    except ReplyError as error:
        if error.code not in _NOT_SERVED:
            raise
        raise LoginRefused(_NOT_SERVED[error.code].format(address=address)) from error
    # TimeoutError is an OSError.
    except (OSError, EOFError, ValueError) as error:
        reason = "" if isinstance(error, EOFError) else str(error)
        if isinstance(error, TimeoutError):
            reason = f"no answer within {timeout_s:g} s"
        raise NoAnswer(f"{address}: {reason or 'it closed the connection'}") from error


def login_of(node: ConsensusNode[Any]) -> dict[str, Any]:
    """Return the arguments of `ask` with which a node asks other nodes of its cluster."""
    client = node.config.client
    return {
        "password": client.requirepass,
        "tls": Outgoing(client.tls, node.certificates),
    }


def _value_of(reply: Any) -> Any:
    if isinstance(reply, ServerError):
        code, _, text = str(reply).partition(" ")
        raise ReplyError(code, text)
    return reply
