"""RAFT.IMPORT: lets only the source of an import expire its keys (`keyspace/imports.py`).

RAFT.IMPORT BEGIN                                 ->  8388608
RAFT.IMPORT RUN 8388608 SET k v PXAT 1000         ->  OK. The key is stored, and no client sees it
RAFT.IMPORT RUN 8388608 PERSIST k                 ->  1
RAFT.IMPORT END 8388608                           ->  OK
"""

from collections.abc import Callable
from typing import Any, Final

from respraft.engine.catalog.definition import (
    ADMIN,
    CALLS,
    LOADING,
    NO_SCRIPT,
    STALE,
    WRAPS,
    Args,
    Function,
    Kind,
)
from respraft.engine.catalog.documentation import argument, own_command
from respraft.engine.charges import charged_help
from respraft.engine.context import Context
from respraft.engine.executor import CallingContext
from respraft.engine.parsing.numbers import parse_int64
from respraft.keyspace.imports import LEASE_MS
from respraft.resp.errors import ReplyError, over_limit
from respraft.resp.replies import OK, Reply, SimpleString

IMPORTS_MAX: Final = 100

_ID: Final = argument("id", "integer")

_HELP: Final = (
    "BEGIN",
    "    Begin an import, and return its id.",
    "END <id>",
    "    End an import. Its keys expire by their TTLs.",
    "RENEW <id>",
    "    Let an import last for another minute.",
    "RUN <id> <command> [<arg> ...]",
    "    Run a command for which nothing expires.",
)


def _subcommand(
    name: str, arity: int, *arguments: dict[str, Any], flags: int = 0
) -> Callable[[Function], Function]:
    """Define a write without the flag WRITE, so that the ACL rule `+@write` does not allow it."""
    return own_command(
        f"RAFT.IMPORT|{name}",
        complexity="O(1) plus that of the command" if flags & CALLS else "O(1)",
        arguments=arguments,
        arity=arity,
        flags=ADMIN | NO_SCRIPT | flags,
        kind=Kind.WRITE,
        level=3,
    )


@_subcommand("BEGIN", 2)
def begin(ctx: Context, _args: Args) -> int:
    """Begin an import, and return its id."""
    if len(ctx.imports.leases) >= IMPORTS_MAX:
        raise over_limit(f"{IMPORTS_MAX} imports are running. Wait until one of them has ended")
    ctx.imports.renew(ctx.revision, ctx.now_ms)
    return ctx.revision


@_subcommand("RENEW", 3, _ID)
def renew(ctx: Context, args: Args) -> SimpleString:
    """Let an import last for another minute."""
    ctx.imports.renew(_running(ctx, args[2]), ctx.now_ms)
    return OK


@_subcommand(
    "RUN", -4, _ID, argument("command"), argument("arg", optional=True, multiple=True), flags=CALLS | WRAPS
)
def run(ctx: CallingContext, args: Args) -> Reply:
    """Run a command for which nothing expires. The keys that it writes stay until the import ends."""
    _running(ctx, args[2])
    imports, before = ctx.imports, ctx.imports.is_writing
    imports.is_writing = True
    try:
        return ctx.executor.call_wrapped(args[3:])
    finally:
        imports.is_writing = before


@_subcommand("END", 3, _ID)
def end(ctx: Context, args: Args) -> SimpleString:
    """End an import. Its keys expire by their TTLs."""
    ctx.imports.end(_running(ctx, args[2]))
    return OK


@own_command("RAFT.IMPORT|HELP", complexity="O(1)", arity=2, flags=LOADING | STALE, kind=Kind.READ, level=3)
def help_(ctx: Context, _args: Args) -> Reply:
    """Explain the subcommands."""
    return charged_help(ctx, "RAFT.IMPORT", _HELP)


def _running(ctx: Context, arg: bytes) -> int:
    import_id = parse_int64(arg)
    if import_id not in ctx.imports.leases:
        raise ReplyError(
            "NOIMPORT",
            f"the import has ended, or was not renewed for {LEASE_MS // 1000} s. Its keys may have expired",
        )
    return import_id
