"""PUBLISH and SPUBLISH: messages go through the log, so all subscribers get them in one order."""

from respraft.engine.catalog.definition import FAST, FIRST, LOADING, PUBSUB, STALE, Args, Kind, command
from respraft.engine.context import Context
from respraft.engine.effects import FOR_ALL_GROUPS, MESSAGE, SHARD_MESSAGE
from respraft.resp.local_count import LocalCount


@command("PUBLISH", arity=3, flags=PUBSUB | LOADING | STALE | FAST, kind=Kind.WRITE, differs=True)
def publish(ctx: Context, args: Args) -> int:
    """Send a message through the log to the subscribers of all nodes."""
    kind = MESSAGE if ctx.keyspace.slots is None else MESSAGE | FOR_ALL_GROUPS
    return _publish(ctx, kind, args)


@command(
    "SPUBLISH", arity=3, flags=PUBSUB | LOADING | STALE | FAST, keys=FIRST, kind=Kind.WRITE, differs=True
)
def spublish(ctx: Context, args: Args) -> int:
    """Send a message through the log to the subscribers of a shard channel, as PUBLISH does."""
    return _publish(ctx, SHARD_MESSAGE, args)


def _publish(ctx: Context, kind: int, args: Args) -> int:
    count = ctx.publish(kind, args[1], args[2])
    return count if ctx.in_script or ctx.wrappers else LocalCount(count)
