"""PUBSUB in a script. It knows the subscriptions that its log entry has (`subscriber_counts.py`).

A refusal is returned, not raised, so that a script can catch it.
"""

from collections.abc import Callable
from typing import Final

from respraft.engine.catalog.definition import DRAWS, REFUSES_WHOLE, Args, Definition, Kind
from respraft.engine.context import Context
from respraft.engine.parsing.arguments import channel_pattern
from respraft.engine.parsing.glob import compile_filter
from respraft.engine.scripts.subscriber_counts import Counts
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply


def _refusal(ctx: Context, args: Args, remedy: str) -> ReplyError:
    name = f"PUBSUB {args[1].decode().upper()}"
    if not ctx.is_write:
        return ReplyError("ERR", f"a read-only script cannot call {name}", refuses_whole=True)
    text = (
        f"there are too many subscriptions for this {name} in a script, or the script computes the command's "
        f"name. {remedy}"
    )
    return ReplyError("ERR", text, refuses_whole=True)


def _numsub(ctx: Context, args: Args) -> Reply:
    counts = ctx.subscriber_counts
    found = [0 if counts is None else counts.numsub(channel) for channel in args[2:]]
    if None in found or not ctx.is_write:
        return _refusal(ctx, args, "Name PUBSUB in the code, and pass the channel as a key or an argument")
    return [part for pair in zip(args[2:], found, strict=True) for part in pair]


def _of_all(reply: Callable[[Context, Counts, Args], Reply]) -> Callable[[Context, Args], Reply]:
    """Return the function of a subcommand that needs all subscriptions."""

    def function(ctx: Context, args: Args) -> Reply:
        entry = ctx.subscriber_counts
        counts = Counts({}, {}, {}) if entry is None else entry.everything()
        if counts is None or not ctx.is_write:
            return _refusal(ctx, args, "Call it before the script, and pass its reply")
        return reply(ctx, counts, args)

    return function


def _matching(ctx: Context, names: dict[bytes, int], args: Args) -> Reply:
    pattern = channel_pattern(args)
    ctx.budget.spend(len(names))
    return list(compile_filter(b"*" if pattern is None else pattern, ctx.budget.spend)(list(names)))


def _channels(ctx: Context, counts: Counts, args: Args) -> Reply:
    return _matching(ctx, counts.channels, args)


def _shardchannels(ctx: Context, counts: Counts, args: Args) -> Reply:
    return _matching(ctx, counts.shard_channels, args)


def _shardnumsub(_ctx: Context, counts: Counts, args: Args) -> Reply:
    return [part for name in args[2:] for part in (name, counts.shard_channels.get(name, 0))]


def _numpat(_ctx: Context, counts: Counts, _args: Args) -> Reply:
    return len(counts.patterns)


_SUBCOMMANDS: Final = {
    name: Definition(
        name=b"PUBSUB|" + name,
        arity=arity,
        kind=Kind.LOCAL,
        flags=DRAWS | REFUSES_WHOLE,
        function=function,
        work=1,
        work_each=1,
    )
    for name, arity, function in (
        (b"NUMSUB", -2, _numsub),
        (b"CHANNELS", -2, _of_all(_channels)),
        (b"SHARDCHANNELS", -2, _of_all(_shardchannels)),
        (b"SHARDNUMSUB", -2, _of_all(_shardnumsub)),
        (b"NUMPAT", 2, _of_all(_numpat)),
    )
}


def subcommand(args: Args) -> Definition | None:
    """Return the subcommand that a call names, if its number of arguments is right."""
    definition = _SUBCOMMANDS.get(args[1].upper()) if len(args) > 1 else None
    return definition if definition and (definition.arity < 0 or len(args) == definition.arity) else None
