"""The replicated RAFT.* commands: exactly-once requests, and compare-and-set by revision.

RAFT.ONCE wraps a request that may be retried on any node and is executed once. If a connection ends before
the reply, the client sends the same request again and gets the reply that it missed. A request is identified
by an id that the client chooses, and a sequence number: 1, 2, 3 and so on.

    RAFT.ONCE shop-f3a9 1 DECRBY balance 30     ->  70
    RAFT.ONCE shop-f3a9 1 DECRBY balance 30     ->  70, and the balance is still 70

An error is a reply too. The last sequence number of a client is kept permanently, but its reply may be
evicted (`OnceReplies`). A retry then gets the error EXECUTED. `engine/once.py` has the rules.

RAFT.REVISION and RAFT.IF change a key only if nobody else has changed it. Every change gives a key a new
revision, and revisions grow across all keys. So the revision of a lock can be its fencing token: a resource
that remembers the highest token refuses every older holder.

    MULTI; SET lock worker-7 NX PX 10000; RAFT.REVISION lock; EXEC     ->  OK, 8812101632
    RAFT.IF lock 8812101632 DEL lock       ->  1, or an error if the lock has changed hands
"""

from respraft.costs import ONCE_STEPS
from respraft.engine.catalog.definition import (
    CALLS,
    DENY_OOM,
    FAST,
    FIRST,
    MOVABLE_KEYS,
    NO_SCRIPT,
    READONLY,
    WRAPS,
    WRITE,
    Args,
)
from respraft.engine.catalog.documentation import argument, own_command
from respraft.engine.context import Context
from respraft.engine.executor import CallingContext
from respraft.engine.once import run_once
from respraft.engine.parsing.numbers import parse_int64
from respraft.engine.revisions import holds, revision_of
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply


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
    flags=WRITE | DENY_OOM | NO_SCRIPT | CALLS | WRAPS | MOVABLE_KEYS,
)
def once(ctx: CallingContext, args: Args) -> Reply:
    """Run a command once; the same request gets the first reply again."""
    ctx.budget.spend(ONCE_STEPS, as_steps=True)
    executor = ctx.executor
    return run_once(
        executor, executor.resolver.user, args, ctx.revision, lambda: executor.call_wrapped(args[3:])
    )


@own_command(
    "RAFT.REVISION",
    complexity="O(1)",
    arguments=[argument("key", "key")],
    arity=2,
    flags=READONLY | FAST,
    keys=FIRST,
)
def revision(ctx: Context, args: Args) -> int:
    """Get the revision of the last change of a key, or 0 if there is no such key."""
    return revision_of(ctx, args[1])


@own_command(
    "RAFT.IF",
    complexity="O(1) plus that of the command",
    arguments=[
        argument("key", "key"),
        argument("revision", "integer"),
        argument("command"),
        argument("arg", optional=True, multiple=True),
    ],
    arity=-4,
    flags=WRITE | DENY_OOM | NO_SCRIPT | CALLS | WRAPS,
    keys=FIRST,
)
def if_(ctx: CallingContext, args: Args) -> Reply:
    """Run a command if a key still has a revision; revision 0 means that the key must be absent."""
    expected, found = parse_int64(args[2]), revision_of(ctx, args[1])
    if not holds(ctx, args[1], expected, found):
        why = "fields of the key have expired" if found == expected else f"the key has revision {found}"
        raise ReplyError("CHANGED", f"{why}. The command was not executed")
    return ctx.executor.call_wrapped(args[3:])
