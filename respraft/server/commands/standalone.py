"""The commands of a node that describes itself as one plain Redis.

It does so with `client.standalone`, to a proxy, and to some drivers (`server/clients/drivers.py`).
It knows no SENTINEL, and each subcommand of CLUSTER fails. READONLY stays, as in a standalone Valkey.
"""

from dataclasses import replace
from typing import NoReturn

from respraft.engine.catalog.definition import ADMIN, Definition, Kind
from respraft.engine.catalog.table import CommandTable
from respraft.resp.errors import ReplyError


def no_cluster(*_: object) -> NoReturn:
    """Fail with Redis's text, which drivers know."""
    raise ReplyError("ERR", "This instance has cluster support disabled")


def standalone_table(table: CommandTable) -> CommandTable:
    """Return the table of such a node, given that of the Redis server."""
    kept = [each for each in table.commands if each.name not in (b"ASKING", b"CLUSTER", b"SENTINEL")]
    failing = [table.by_name[b"ASKING"], *table.by_name[b"CLUSTER"].subcommands.values()]
    failing += [
        Definition(name=name, arity=-2, kind=Kind.LOCAL, flags=ADMIN)
        for name in table.refused
        if name.startswith(b"CLUSTER|")
    ]
    kept += [replace(each, kind=Kind.LOCAL, function=no_cluster) for each in failing]
    return CommandTable(kept, refused=table.refused, absent=table.absent)
