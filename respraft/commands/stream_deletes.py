"""XDELEX and XACKDEL: delete entries with regard to the consumer groups (`stream_references.py`)."""

from typing import Final

from respraft.commands.stream_ids import parse_id
from respraft.commands.stream_references import KEEPREF, POLICIES, References
from respraft.commands.streams import find_stream, parse_positive
from respraft.costs import DELETION_ELEMENTS
from respraft.engine.catalog.definition import FAST, FIRST, WRITE, Args, command
from respraft.engine.charges import spend_on_nodes
from respraft.engine.context import Context
from respraft.engine.effects import STREAM_EVENT
from respraft.keyspace.types.streams import Stream
from respraft.resp.errors import ReplyError, syntax_error

_ABSENT: Final = -1
_DELETED: Final = 1
_REFERENCED: Final = 2
"""The replies for an id."""


@command("XDELEX", arity=-5, flags=WRITE | FAST, keys=FIRST, level=3, work=6)
def xdelex(ctx: Context, args: Args) -> list[int]:
    """Delete entries. DELREF acknowledges them in all groups, and ACKED keeps those that a group needs."""
    stream = find_stream(ctx, args[1])
    policy, texts = _parse_options(ctx, args, 2)
    if stream is None:
        return [_ABSENT] * len(texts)
    references, length = References(ctx, stream, policy), stream.length
    replies = [_delete(ctx, stream, references, entry_id) for entry_id in list(map(parse_id, texts))]
    references.save()
    if stream.length < length:
        ctx.save(args[1], stream, STREAM_EVENT, "xdel")
    return replies


@command("XACKDEL", arity=-6, flags=WRITE | FAST, keys=FIRST, level=3, work=10)
def xackdel(ctx: Context, args: Args) -> list[int]:
    """Acknowledge entries in a group, and delete those that were pending as XDELEX does."""
    stream = find_stream(ctx, args[1])
    policy, texts = _parse_options(ctx, args, 3)
    if stream is None:
        return [_ABSENT] * len(texts)
    references, length = References(ctx, stream, policy), stream.length
    group = references.group(args[2])
    if group is None:
        return [_ABSENT] * len(texts)
    replies: list[int] = []
    for entry_id in list(map(parse_id, texts)):
        if not references.acknowledge(group, entry_id):
            replies.append(_ABSENT)
        else:  # An entry that was deleted before counts as deleted.
            stays = _delete(ctx, stream, references, entry_id) == _REFERENCED
            replies.append(_REFERENCED if stays else _DELETED)
    references.save()
    if stream.length < length:
        ctx.save(args[1], stream, STREAM_EVENT, "xdel")
    return replies


def _delete(ctx: Context, stream: Stream, references: References, entry_id: bytes) -> int:
    """Delete an entry if the policy allows it; return the reply for its id."""
    if not references.let_go(entry_id):
        return _REFERENCED
    ctx.budget.spend(DELETION_ELEMENTS)
    spend_on_nodes(ctx, stream, 2)
    return _DELETED if stream.delete([entry_id], passes_empty=True) else _ABSENT


def _parse_options(ctx: Context, args: Args, at: int) -> tuple[bytes, list[bytes]]:
    """Read the policy and `IDS numids id [id ...]`, in any order. Return the ids as they are."""
    ctx.budget.spend(len(args) - at)
    policy = b""
    texts: list[bytes] = []
    while at < len(args):
        option = args[at].upper()
        if option in POLICIES and not policy:
            policy = option
            at += 1
        elif option == b"IDS" and at + 1 < len(args):
            count = parse_positive(args[at + 1], "Number of IDs must be a positive integer")
            texts = args[at + 2 : at + 2 + count]
            if len(texts) < count:
                raise ReplyError("ERR", "The `numids` parameter must match the number of arguments")
            at += 2 + count
        else:
            raise syntax_error()
    assert texts, "the arity leaves no room for a policy alone"
    return policy or KEEPREF, texts
