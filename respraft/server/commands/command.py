"""COMMAND: descriptions of the commands, for clients and for the hints of redis-cli."""

from collections.abc import Callable, Iterator
from typing import Final

from respraft.compat import Compat
from respraft.engine.catalog.definition import (
    LOADING,
    NAMES_MAX,
    NO_MANDATORY_KEYS,
    STALE,
    WRAPPER_ARGUMENTS,
    WRAPS,
    Definition,
    command,
    keys_of,
)
from respraft.engine.catalog.documentation import (
    categories,
    command_docs,
    command_info,
    help_reply,
    key_specifications,
)
from respraft.engine.catalog.key_specs import KeyUse, counted_keys, key_uses
from respraft.engine.catalog.table import CommandTable
from respraft.engine.parsing.glob import compile_glob
from respraft.engine.slot_check import with_wrapped
from respraft.resp.errors import ReplyError, syntax_error
from respraft.resp.replies import RESP2, RESP3, Encoded, Reply, SetReply, SimpleString, encode
from respraft.runtime.deferred import Deferred
from respraft.server.commands.portions import array_of
from respraft.server.commands.views import ClientView, ServerView

_HELP: Final = (
    "(no subcommand)",
    "    Return details about all Redis commands.",
    "COUNT",
    "    Return the total number of commands in this Redis server.",
    "LIST",
    "    Return a list of all commands in this Redis server.",
    "INFO [<command-name> ...]",
    "    Return details about multiple Redis commands.",
    "    If no command names are given, documentation details for all",
    "    commands are returned.",
    "DOCS [<command-name> ...]",
    "    Return documentation details about multiple Redis commands.",
    "    If no command names are given, documentation details for all",
    "    commands are returned.",
    "GETKEYS <full-command>",
    "    Return the keys from a full Redis command.",
    "GETKEYSANDFLAGS <full-command>",
    "    Return the keys and the access flags from a full Redis command.",
)


@command("COMMAND", arity=-1, flags=LOADING | STALE)
def command_(server: ServerView, _client: ClientView, _args: list[bytes]) -> Reply:
    """Describe all commands."""
    return [_described(server, definition) for definition in _table(server).commands]


@command("COMMAND|COUNT", arity=2, flags=LOADING | STALE)
def count(server: ServerView, _client: ClientView, _args: list[bytes]) -> Reply:
    """Return the number of commands."""
    return len(_table(server).commands)


@command("COMMAND|INFO", arity=-2, flags=LOADING | STALE)
def info(server: ServerView, _client: ClientView, args: list[bytes]) -> Reply:
    """Describe some commands, or all. The reply has nil for an unknown command."""
    if len(args) == 2:
        return [_described(server, definition) for definition in _table(server).commands]
    definitions = map(_table(server).named, args[2:])
    return [None if definition is None else _described(server, definition) for definition in definitions]


@command("COMMAND|DOCS", arity=-2, flags=LOADING | STALE)
def docs(server: ServerView, _client: ClientView, args: list[bytes]) -> Reply:
    """Return the documentation of some commands, or all. Unknown commands are left out."""
    table = _table(server)
    named = (table.named(name) for name in args[2:])
    definitions = (
        table.commands if len(args) == 2 else [definition for definition in named if definition is not None]
    )
    return {
        definition.full_name.encode("ascii"): _described(server, definition, as_docs=True)
        for definition in definitions
    }


@command("COMMAND|LIST", arity=-2, flags=LOADING | STALE)
def list_(server: ServerView, _client: ClientView, args: list[bytes]) -> Reply:
    """Return the names of the commands, subcommands included, that pass the filter."""
    matches = _filter(args, server.compat)
    return [
        definition.full_name.encode("ascii")
        for definition in _with_subcommands(_table(server))
        if matches(definition)
    ]


@command(
    "COMMAND|GETKEYS", arity=-3, flags=LOADING | STALE, elements_max=NAMES_MAX, level=3, earlier_arity=-4
)
def getkeys(server: ServerView, client: ClientView, args: list[bytes]) -> Reply | Deferred:
    """Return the keys among the arguments of a command."""
    return array_of(server, client, _uses(_table(server), args[2:]), lambda use: [use.key])


@command(
    "COMMAND|GETKEYSANDFLAGS",
    arity=-3,
    flags=LOADING | STALE,
    elements_max=NAMES_MAX,
    level=3,
    earlier_arity=-4,
)
def getkeysandflags(server: ServerView, client: ClientView, args: list[bytes]) -> Reply | Deferred:
    """Return the keys among the arguments of a command, and what the command does with each of them."""
    uses = _uses(_table(server), args[2:])
    return array_of(
        server, client, uses, lambda use: [[use.key, SetReply(list(map(SimpleString, use.flags)))]]
    )


@command("COMMAND|HELP", arity=2, flags=LOADING | STALE)
def help_(server: ServerView, _client: ClientView, _args: list[bytes]) -> Reply:
    """Explain the subcommands."""
    return help_reply("COMMAND", _HELP, server.compat)


def _table(server: ServerView) -> CommandTable:
    """Drivers keep the reply, so it must not lack the scripts that a starting node refuses."""
    return server.table if server.disabled.is_pending else server.disabled.usable(server.table)


def _described(server: ServerView, definition: Definition, *, as_docs: bool = False) -> Encoded:
    """Return an element of COMMAND INFO or DOCS. It is built once: many drivers ask for all at a start."""
    compat = server.compat
    key = definition.name, None if as_docs else compat
    if (found := server.descriptions.get(key)) is None:
        reply: Reply = command_docs(definition) if as_docs else command_info(definition, compat)
        found = server.descriptions[key] = Encoded(encode(reply, RESP2), encode(reply, RESP3))
    return found


def _uses(table: CommandTable, args: list[bytes]) -> list[KeyUse]:
    """Return the keys of a command, as Redis finds them for COMMAND."""
    definition = table.find(args)
    if definition is None:
        raise ReplyError("ERR", "Invalid command specified")
    if definition.flags & WRAPS and len(args) > WRAPPER_ARGUMENTS:
        calls = with_wrapped(definition, args, table.check)
        uses = [use for each, call in calls for use in key_uses(each, call)]
        if uses:
            return uses
    if not definition.keys.step and definition.more_keys is None:
        raise ReplyError("ERR", "The command has no key arguments")
    if not definition.args_min <= len(args) <= definition.args_max:
        raise ReplyError("ERR", "Invalid number of arguments specified for command")
    position, find = counted_keys(key_specifications(definition))
    if keys_of(definition, args) and (find is None or 0 < len(find(args)) == int(args[position])):
        return key_uses(definition, args)
    if definition.flags & NO_MANDATORY_KEYS:
        return []
    raise ReplyError("ERR", "Invalid arguments specified for command")


def _with_subcommands(table: CommandTable) -> Iterator[Definition]:
    for definition in table.commands:
        yield definition
        yield from definition.subcommands.values()


def _filter(args: list[bytes], compat: Compat) -> Callable[[Definition], bool]:
    if len(args) == 2:
        return lambda _definition: True
    if len(args) != 5 or args[2].lower() != b"filterby":
        raise syntax_error()
    kind, value = args[3].lower(), args[4].lower()
    if kind == b"module":
        return lambda _definition: False  # There are no modules.
    if kind == b"aclcat":
        return lambda definition: value.decode("latin-1") in categories(definition, compat)
    if kind == b"pattern":
        matches = compile_glob(value)
        return lambda definition: matches(definition.full_name.encode("ascii"))
    raise syntax_error()
