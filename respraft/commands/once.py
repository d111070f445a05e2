"""RAFT.ONCE: a request that may be sent again, to any node, and is executed once.

If a connection ends before the reply comes, a client cannot know whether its command was executed. With
RAFT.ONCE it sends the same request again, and gets the reply that it has missed. Requests are known by an id
that the client has chosen for itself, and by their sequence: 1, 2, 3 and so on.

    RAFT.ONCE shop-f3a9 1 DECRBY balance 30     ->  70
    RAFT.ONCE shop-f3a9 1 DECRBY balance 30     ->  70, and the balance is still 70

An error of the command is a reply as well. The last sequence of a client is never forgotten, but its reply
may be (`Executed`). Then the request gets the error EXECUTED.
"""

from typing import Final

import msgspec

from respraft.commands.arguments import parse_from
from respraft.commands.context import Context
from respraft.commands.definition import CALLS, DENY_OOM, NO_SCRIPT, WRITE, Args
from respraft.commands.documentation import argument, own_command
from respraft.resp.errors import ReplyError
from respraft.resp.replies import RESP2, RESP3, Encoded, Reply, encode_short

CLIENT_ID_BYTES_MAX: Final = 128
"""An id stays on disk for ever. This is enough for the name of a machine, a process and a random number."""

REPLY_BYTES_MAX: Final = 64 << 10
"""A longer reply is not kept, because it would take the place of hundreds of others."""

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(list[bytes]).decode


@own_command(
    "RAFT.ONCE",
    complexity="O(1) plus that of the command",
    arguments=[
        argument("client-id"),
        argument("sequence", "integer"),
        argument("command"),
        argument("arg", optional=True, multiple=True),
    ],
    arity=-4,
    flags=WRITE | DENY_OOM | NO_SCRIPT | CALLS,
)
def once(ctx: Context, args: Args) -> Reply:
    """Run a command once; the same request gets the first reply again."""
    client, sequence = args[1], parse_from(args[2], 1, "sequence must be an integer from 1 on")
    if not 1 <= len(client) <= CLIENT_ID_BYTES_MAX:
        raise ReplyError("ERR", f"client id must have 1 to {CLIENT_ID_BYTES_MAX} bytes")
    last = ctx.executed.last(client)
    if sequence <= last:
        return _first_reply(ctx, client, sequence)
    if sequence > last + 1:
        raise ReplyError("GAP", f"sequence {last + 1} of this client id comes first. Nothing was executed")
    try:
        reply: Reply = ctx.call_any(args[3:])
    except ReplyError as limit:
        reply = limit.caught()
    ctx.executed.add(client, sequence, _stored(reply), ctx.revision)
    return reply


def _first_reply(ctx: Context, client: bytes, sequence: int) -> Encoded:
    stored = ctx.executed.reply(client, sequence)
    if stored is None:
        text = "this request was executed once, earlier. Its reply is not kept any more"
        raise ReplyError("EXECUTED", text)
    forms = _decode(stored)
    return Encoded(forms[0], forms[-1])


def _stored(reply: Reply) -> bytes | None:
    """Return a reply as it is sent in RESP2 and RESP3, once if both are equal; None if it is too long."""
    forms = [encode_short(reply, protocol, REPLY_BYTES_MAX) for protocol in (RESP2, RESP3)]
    return None if None in forms else _encode(forms[: len(set(forms))])
