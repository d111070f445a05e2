"""PUBLISH and SPUBLISH: messages go through the log, so all subscribers get them in one order."""

from respraft.engine.context import Context
from respraft.engine.definition import FAST, FIRST, LOADING, PUBSUB, STALE, Args, Kind, command
from respraft.engine.effects import MESSAGE, SHARD_MESSAGE
from respraft.resp.local_count import LocalCount


@command("PUBLISH", arity=3, flags=PUBSUB | LOADING | STALE | FAST, kind=Kind.WRITE)
def publish(ctx: Context, args: Args) -> int:
    """Send a message to the subscribers of a channel; return how many they are."""
    return LocalCount(ctx.publish(MESSAGE, args[1], args[2]))


@command("SPUBLISH", arity=3, flags=PUBSUB | LOADING | STALE | FAST, keys=FIRST, kind=Kind.WRITE)
def spublish(ctx: Context, args: Args) -> int:
    """Send a message to the subscribers of a shard channel; return how many they are."""
    return LocalCount(ctx.publish(SHARD_MESSAGE, args[1], args[2]))
