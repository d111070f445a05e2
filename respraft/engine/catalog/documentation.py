"""What COMMAND INFO, COMMAND DOCS and the HELP subcommands say of a command, and its syntax.

`redis_commands.json` has what Redis 7.4 publishes about all of its commands: COMMAND DOCS, flags, categories,
tips and the use of keys. The field `earlier` has what differs below feature level 3.
`make generate` writes it, so a command that Redis has needs no documentation in its
definition. Other commands bring theirs: a dictionary with the fields of COMMAND DOCS
(`Definition.documentation`).
"""

import inspect
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any, Final

import msgspec

from respraft.compat import CURRENT, Compat
from respraft.engine.catalog.definition import (
    ADMIN,
    FAST,
    FLAG_NAMES,
    NO_KEYS,
    READONLY,
    WRITE,
    Definition,
    Function,
    KeyRange,
    Kind,
    command,
)
from respraft.resp.replies import Reply, SetReply, SimpleString

PUBLISHED_PATH: Final = Path(__file__).with_name("redis_commands.json")

OF_MODULES: Final = ("json", "search")
"""The groups of commands that Redis has in modules. Each is an ACL category, too."""

_STATUSES: Final = ("flags", "doc_flags")
"""Fields whose elements go out as simple strings."""


@cache
def published() -> dict[str, Any]:
    """Return what Redis publishes about its commands, by full name. Loaded when it is first needed."""
    commands: dict[str, Any] = msgspec.json.decode(PUBLISHED_PATH.read_bytes())
    return commands


@cache
def published_at(compat: Compat) -> dict[str, Any]:
    """Return the same for the version of Redis that a feature level reports."""
    if compat.redis_7_4:
        return published()
    return {name: facts | facts.get("earlier", {}) for name, facts in published().items()}


def own_command(
    name: str,
    *,
    complexity: str,
    arguments: Sequence[Mapping[str, Any]] = (),
    group: str = "raft",
    arity: int,
    flags: int,
    keys: KeyRange = NO_KEYS,
    kind: Kind | None = None,
    level: int = 1,
    work: int = 0,
) -> Callable[[Function], Function]:
    """Define a command that Redis does not have. The first line of its docstring is its summary.

    Args:
        name: As in `command`. So are the arguments after `group`.
        complexity: The field of COMMAND DOCS.
        arguments: Descriptions for COMMAND DOCS (`argument`).
        group: The field of COMMAND DOCS.
    """

    def define(function: Function) -> Function:
        documentation: dict[str, Any] = {
            "summary": (inspect.getdoc(function) or "").partition("\n")[0].rstrip("."),
            "since": f"0.{level}.0",
            "group": group,
            "complexity": complexity,
        }
        if arguments:
            documentation["arguments"] = list(arguments)
        return command(
            name,
            arity=arity,
            flags=flags,
            keys=keys,
            kind=kind,
            level=level,
            work=work,
            documentation=documentation,
        )(function)

    return define


def argument(
    name: str,
    kind: str = "string",
    *,
    token: str | None = None,
    optional: bool = False,
    multiple: bool = False,
    parts: Iterable[Mapping[str, Any]] = (),
) -> dict[str, Any]:
    """Return the description of an argument, for commands that Redis does not have.

    Args:
        name: What the argument is.
        kind: string, integer, pure-token (only the token), oneof or block.
        token: The keyword before the argument.
        optional: Whether it may be left out.
        multiple: Whether there may be several.
        parts: The arguments that `oneof` and `block` consist of.
    """
    flags = [flag for flag, is_set in (("optional", optional), ("multiple", multiple)) if is_set]
    description: dict[str, Any] = {"name": name, "type": kind}
    for field, value in (("token", token), ("flags", flags), ("arguments", list(parts))):
        if value:
            description[field] = value
    return description


def command_info(definition: Definition, compat: Compat = CURRENT) -> list[Any]:
    """Return the element of COMMAND INFO's reply for one command."""
    subcommands = [command_info(subcommand, compat) for subcommand in definition.subcommands.values()]
    return _info(definition.full_name, _facts(definition, compat), definition.keys, subcommands)


def published_info(name: str, compat: Compat) -> list[Any] | None:
    """Do the same for a command that Redis publishes, by its full name. None: the feature level lacks it."""
    commands = published_at(compat)
    facts = commands.get(name)
    if facts is None or not compat.has_commands_of(facts.get("level", 1)):
        return None
    names = [each for each in commands if each.startswith(f"{name}|")] if f"{name}|help" in commands else []
    subcommands = [published_info(each, compat) for each in names]
    return _info(name, facts, facts["keys"], [each for each in subcommands if each])


def _info(
    name: str, facts: Mapping[str, Any], keys: Iterable[int], subcommands: list[list[Any]]
) -> list[Any]:
    return [
        name.encode(),
        facts["arity"],
        _statuses(facts["flags"]),
        *keys,
        _statuses(f"@{category}" for category in facts["categories"]),
        SetReply([tip.encode() for tip in facts["tips"]]),
        SetReply([_reply(specification) for specification in facts["key_specifications"]]),
        subcommands or SetReply(()),  # Redis itself sends a set here if there are none.
    ]


def command_docs(definition: Definition) -> dict[bytes, Any]:
    """Return the value of COMMAND DOCS's reply for one command."""
    docs: dict[bytes, Any] = _reply(docs_of(definition))
    if definition.subcommands:
        docs[b"subcommands"] = {
            subcommand.full_name.encode(): command_docs(subcommand)
            for subcommand in definition.subcommands.values()
        }
    return docs


def docs_of(definition: Definition) -> dict[str, Any]:
    """Return the summary, the group and the arguments of a command, as Redis publishes them."""
    docs: dict[str, Any] = _facts(definition)["docs"]
    return docs


def group(definition: Definition) -> str:
    """Return the group of the command: string, generic, connection ..."""
    return str(docs_of(definition)["group"])


def categories(definition: Definition, compat: Compat = CURRENT) -> list[str]:
    """Return the command's ACL categories."""
    names: list[str] = _facts(definition, compat)["categories"]
    return names


def key_specifications(definition: Definition) -> list[dict[str, Any]]:
    """Return where the keys of the command are, and what it does with them (`catalog/key_specs.py`)."""
    specifications: list[dict[str, Any]] = _facts(definition)["key_specifications"]
    return specifications


def _facts(definition: Definition, compat: Compat = CURRENT) -> dict[str, Any]:
    """Return the entry of `redis_commands.json`, or one like it for a command that Redis does not have."""
    if definition.documentation is None and definition.full_name in published():
        facts: dict[str, Any] = published_at(compat)[definition.full_name]
        return facts
    flags, docs = definition.flags, definition.documentation or _container_docs(definition)
    of_flags = {
        "read": flags & READONLY,
        "write": flags & WRITE,
        "admin": flags & ADMIN,
        "fast": flags & FAST,
        "slow": not flags & FAST,
        "dangerous": flags & ADMIN,
        **{name: docs["group"] == name for name in OF_MODULES},
    }
    return {
        "arity": definition.arity,
        "flags": [name for flag, name in FLAG_NAMES.items() if flags & flag],
        "categories": [category for category, is_set in of_flags.items() if is_set],
        "tips": [],
        "key_specifications": _key_specifications(definition, docs["group"] in OF_MODULES),
        "docs": docs,
    }


def _container_docs(definition: Definition) -> dict[str, Any]:
    """Return the documentation of a command that consists of subcommands."""
    first = next(iter(definition.subcommands.values()))
    docs = {"summary": f"A container for {definition.name.decode()} commands", "group": group(first)}
    return docs | {"complexity": "Depends on subcommand."}


def _key_specifications(definition: Definition, writes_read: bool) -> list[dict[str, Any]]:
    """`writes_read`: a write can tell what its key contains."""
    first, last, step = definition.keys
    if not step:
        return []
    # Redis counts the last key from the first one here, and from the end if it is negative.
    distance = last if last < 0 else last - first
    return [
        {
            "flags": ["RW", *["access"] * writes_read, "update"]
            if definition.flags & WRITE
            else ["RO", "access"],
            "begin_search": {"type": "index", "spec": {"index": first}},
            "find_keys": {"type": "range", "spec": {"lastkey": distance, "keystep": step, "limit": 0}},
        }
    ]


def _reply(value: Any) -> Any:
    """Return published data in the form in which Redis sends it."""
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, list):
        return [_reply(each) for each in value]
    if isinstance(value, Mapping):
        return {name.encode(): _field(name, each) for name, each in value.items()}
    return value


def _field(name: str, value: Any) -> Any:
    if name in _STATUSES:
        return _statuses(value)
    return SetReply(_reply(value)) if name == "history" else _reply(value)


def _statuses(flags: Iterable[str]) -> SetReply:
    return SetReply([SimpleString(flag) for flag in flags])


def help_reply(command: str, lines: Sequence[str], compat: Compat) -> Reply:
    """Return a help text in Redis's form: simple strings, which redis-cli shows as plain lines.

    Args:
        command: The command that has the subcommands, upper-case.
        lines: The syntax of each subcommand, followed by its explanation, which is indented by four.
        compat: The switches of the cluster.
    """
    return [
        SimpleString(line)
        for line in (
            f"{command} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
            *lines,
            "HELP",
            "    Print this help." if compat.redis_7_4 else "    Prints this help.",
        )
    ]
