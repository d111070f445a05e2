"""PING and ECHO: their replies depend on nothing but the command.

A node without a leader answers them, like local commands. They do not use the connection, so they can also
run between the reads and writes of a pipeline without splitting it.
"""

from respraft.engine.catalog.definition import FAST, LOADING, STALE, Kind, command
from respraft.engine.context import Context
from respraft.resp.errors import wrong_arity
from respraft.resp.replies import PONG, Reply


@command("PING", arity=-1, flags=FAST, kind=Kind.ANYWHERE)
def ping(_ctx: Context | None, args: list[bytes]) -> Reply:
    """Return PONG or the message."""
    if len(args) == 1:
        return PONG
    if len(args) == 2:
        return args[1]
    raise wrong_arity("ping")  # Redis's arity has no upper limit.


@command("ECHO", arity=2, flags=LOADING | STALE | FAST, kind=Kind.ANYWHERE)
def echo(_ctx: Context | None, args: list[bytes]) -> Reply:
    """Return the message."""
    return args[1]
