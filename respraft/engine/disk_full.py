"""While the disk of a voter is nearly full, no node executes commands that add data.

Every node executes every write, so one full disk would stop that node. A node with little free space reports
this through the log, repeatedly (`services/disk.py`). Then all nodes refuse the same commands: those with
the flag DENY_OOM, as Redis does at `maxmemory`. Reads and deletions go on.

A transaction or script runs whole, or is refused whole (`Compat.refuses_whole`):

    transaction                it is refused if any part of it is
    script without flags       as in Redis, it may add data once it has called a write, such as LPOP.
                               Before that, it gets an error that it can catch
    script with `allow-oom`    it may add data
    any other script           it is undone when it adds data. Redis would not even begin it

So scripts can still fill the disk. Therefore a node with less than half of its reserve reports that its
shortage is *critical*. Then each script that would go on to add data is undone.

If that node is gone, the leader ends its report. Besides, a report expires by the log's time. That time
can jump when a majority restarts (`raft/clock.py`), so a node repeats its report if it has expired early.
"""

from collections.abc import Sequence
from typing import Final

from respraft.engine.catalog.definition import CALLS, DENY_OOM, NO_AUTH, Args, Definition, Kind
from respraft.engine.context import Context
from respraft.keyspace.system_tables import SystemTable
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply

LASTS_MS: Final = 60_000
"""How long a report lasts."""

_CRITICAL: Final = b" critical"


def report(now_ms: int, *, is_critical: bool) -> bytes:
    """Return what the table of shortages has for a node."""
    return b"%d%b" % (now_ms + LASTS_MS, _CRITICAL if is_critical else b"")


def has_expired(stored: bytes, log_time_ms: int) -> bool:
    """Tell whether a `report` no longer counts."""
    return int(stored.removesuffix(_CRITICAL)) <= log_time_ms


def full_node(shortages: SystemTable, log_time_ms: int, *, critical: bool = False) -> bytes | None:
    """Return a node whose disk is nearly full, or None. `critical`: only one that has reported that."""
    if not len(shortages):  # Each log entry asks, and an iteration would seek in RocksDB.
        return None
    for node in shortages.names():
        stored = shortages.get(node)
        if stored is None or (critical and not stored.endswith(_CRITICAL)):
            continue
        if not has_expired(stored, log_time_ms):
            return node
    return None


def without_reports(commands: Sequence[Args]) -> Sequence[Args]:
    """Return a learner's batch with each report turned into its end.

    A demoted voter reports until it learns of its demotion, and its full disk may not take that entry.
    """
    reports = ([b"SHORTAGE", b"BEGIN"], [b"SHORTAGE", b"CRITICAL"])
    if not any(each[:2] in reports for each in commands):
        return commands
    return [[b"SHORTAGE", b"END", *each[2:]] if each[:2] in reports else each for each in commands]


def adds_data(definition: Definition) -> bool:
    """Tell whether a full disk refuses a command. Scripts and wrappers run; their commands are refused."""
    return definition.flags & (DENY_OOM | CALLS) == DENY_OOM


def no_room(ctx: Context) -> ReplyError:
    """Return the error for a command that adds data."""
    node = full_node(ctx.keyspace.shortages, ctx.log_time_ms) or b"?"
    return ReplyError(
        "OOM",
        f"command not allowed: the disk of node {node.decode()} is nearly full. Delete data, or give it more "
        "room",
        refuses_whole=True,
    )


def _refuse(ctx: Context, _args: Args) -> Reply:
    raise no_room(ctx)


NO_ROOM: Final = Definition(
    name=b"SHORTAGE",
    arity=-1,
    kind=Kind.WRITE,
    flags=NO_AUTH,  # A user who may not run the command gets the same reply.
    function=_refuse,
    documentation={"summary": "Refuse", "group": "raft"},
)
"""Takes the place of a command that adds data."""
