"""COMMAND INFO in a script, which asks whether it may use a newer command.

The reply is part of the replicated behaviour. So it describes the cluster's feature level, not this node's
release, and a change needs a switch in `compat.py`.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any, Final, TypeAlias

from respraft.compat import Compat
from respraft.costs import DESCRIPTION_ELEMENTS
from respraft.engine.catalog.definition import INTERNAL, Args, Definition, Kind
from respraft.engine.catalog.documentation import command_info, published_info
from respraft.engine.context import Context
from respraft.resp.replies import Reply, SetReply

_NAME_BYTES_MAX: Final = 64
"""No command has a longer name."""

Lookup: TypeAlias = Callable[[bytes], Definition | None]


def subcommand(args: Args, lookup: Lookup) -> Definition | None:
    """Return COMMAND INFO, if a call of COMMAND names commands to describe.

    `lookup` has the commands that Redis does not publish, such as JSON.GET.
    """
    if len(args) < 3 or args[1].upper() != b"INFO":
        return None
    function = partial(_command_info, lookup)
    return Definition(name=b"COMMAND|INFO", arity=-3, kind=Kind.LOCAL, function=function, work=2, work_each=1)


def _command_info(lookup: Lookup, ctx: Context, args: Args) -> Reply:
    reply: list[Reply] = []
    for name in args[2:]:
        info = None
        if len(name) <= _NAME_BYTES_MAX and not ctx.keyspace.settings.is_disabled(name.partition(b"|")[0]):
            info = published_info(name.lower().decode("latin-1"), ctx.compat) or _own(
                lookup, name, ctx.compat
            )
        if info is not None:
            info = _without_sets(info)
            ctx.budget.spend(DESCRIPTION_ELEMENTS * (1 + len(info[-1])))
        reply.append(info)
    return reply


def _without_sets(value: Any) -> Any:
    """In RESP3, members of a set become keys in Lua. Flags are tables, and such keys have no fixed order."""
    if isinstance(value, dict):
        return {name: _without_sets(each) for name, each in value.items()}
    if isinstance(value, list | SetReply):
        return list(map(_without_sets, value if isinstance(value, list) else value.items))
    return value


def _own(lookup: Lookup, full_name: bytes, compat: Compat) -> list[Any] | None:
    name, separator, subcommand = full_name.upper().partition(b"|")
    definition = lookup(name) if b"." in name else None
    if definition is not None and separator:
        definition = definition.subcommands.get(subcommand)
    if definition is None or not _is_offered(definition, compat):
        return None
    offered = {name: each for name, each in definition.subcommands.items() if _is_offered(each, compat)}
    return command_info(replace(definition, subcommands=offered), compat)


def _is_offered(definition: Definition, compat: Compat) -> bool:
    return compat.has_commands_of(definition.level) and not definition.flags & INTERNAL
