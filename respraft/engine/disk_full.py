"""Nodes whose disk is nearly full: until they have room again, no node executes commands that add data.

Every node executes every write, so one full disk would end that node. A node with little room says so in the
log, again and again (`server/stats/disk.py`). Then all nodes refuse the same commands: those with the flag
DENY_OOM, as Redis does without memory. Commands that read or delete go on.

A warning lasts for some time of the log. So it ends by itself if the node has room again, or is gone.
"""

from typing import Final

from respraft.engine.context import Context
from respraft.engine.definition import (
    CALLS,
    DENY_OOM,
    NO_AUTH,
    Args,
    Definition,
    Kind,
)
from respraft.keyspace.system_tables import SystemTable
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply

LASTS_MS: Final = 60_000
"""How long a warning lasts."""


def full_node(shortages: SystemTable, log_time_ms: int) -> bytes | None:
    """Return a node that has little room now, or None."""
    for node in shortages.names():
        until_ms = shortages.get(node)
        if until_ms is not None and int(until_ms) > log_time_ms:
            return node
    return None


def adds_data(definition: Definition) -> bool:
    """Tell whether a command is refused during a shortage. Those that call others are not: the others are."""
    return definition.flags & (DENY_OOM | CALLS) == DENY_OOM


def _refuse(ctx: Context, _args: Args) -> Reply:
    node = full_node(ctx.keyspace.shortages, ctx.log_time_ms) or b"?"
    raise ReplyError(
        "OOM",
        f"command not allowed: the disk of node {node.decode()} is nearly full. Delete data, or give it more "
        "room",
    )


NO_ROOM: Final = Definition(
    name=b"SHORTAGE",
    arity=-1,
    kind=Kind.WRITE,
    flags=NO_AUTH,  # Who is not allowed to run the command gets the same reply.
    function=_refuse,
    documentation={"summary": "Refuse", "group": "raft"},
)
"""Takes the place of a command that adds data."""
