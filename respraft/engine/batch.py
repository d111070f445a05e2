"""Commands that are ready to run, and which neighbours among them can run together."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from operator import itemgetter
from typing import Any, Final

from respraft.commands.list_handoff import POPS, PUSHES, may_pass, pass_on
from respraft.engine.context import Context
from respraft.engine.definition import FIRST, Args, Definition, Kind, keys_of
from respraft.keyspace.database import Database
from respraft.keyspace.keyspace import Keyspace
from respraft.replica.columns import UNIFORM_MIN, Columns, columns_of
from respraft.resp.errors import ReplyError, unknown_command, wrong_arity
from respraft.resp.replies import Reply

PREFETCH_MIN: Final = 3
"""Fewer commands read their records from the store themselves."""

PREFETCH_KEYS_MAX: Final = 20_000
"""Maximum number of keys that are read ahead. Later commands read their own records. A transaction can name
millions of keys, and is often refused before it uses most of them."""


@dataclass(slots=True)
class Calls:
    """Commands that are ready to run."""

    commands: Sequence[Args]
    databases: Sequence[int]
    """One for each command. Empty: all run in database 0."""
    definitions: list[Definition]
    ends: list[int]
    """For each command: the position behind those neighbours that can run together with it, or 0. PUSHES and
    POPS stand for two commands that can pass an element on."""
    users: Sequence[Any] = ()
    """Who runs each command (`Context.user`). Empty: users who may do everything."""

    def columns(self, start: int, end: int) -> list[list[bytes]]:
        """Return the first arguments of some commands, their second arguments, and so on."""
        commands = self.commands
        if isinstance(commands, Columns):
            return [column[start:end] for column in commands.arguments]
        rows = commands[start:end]
        return [list(map(itemgetter(place), rows)) for place in range(1, len(rows[0]))]

    def run_together(self, context: Context, start: int, end: int) -> list[Reply]:
        """Run neighbours that call the same command; return the replies of those that have run."""
        together = self.definitions[start].together
        assert together is not None, "`ends` names such commands only"
        return together(context, self.columns(start, end))

    def pass_on(self, context: Context, keyspace: Keyspace, position: int) -> list[Reply]:
        """Run a push and the pop behind it if nothing has to be stored in between
        (`commands/list_handoff.py`)."""
        context.use(self.databases[position] if self.databases else 0)
        commands, definitions, following = self.commands, self.definitions, position + 1
        return pass_on(
            context,
            keyspace,
            definitions[position],
            commands[position],
            definitions[following],
            commands[following],
        )

    def run_alike(self, context: Context) -> list[Reply]:
        """Run the commands of a transaction together if all are the same writing command, or else run none.

        They cannot be undone, so the caller knows that no limit will be reached.
        """
        databases, number = self.databases, len(self.databases)
        if (
            not isinstance(self.commands, Columns)
            or self.definitions[0].together is None
            or self.definitions[0].kind is not Kind.WRITE
            or databases.count(databases[0]) != number
        ):
            return []
        context.use(databases[0])
        context.user = None
        context.step = 0
        try:
            return self.run_together(context, 0, number)
        finally:
            context.step = 1

    def prefetch(self, databases: Sequence[Database]) -> None:
        """Read the records of many commands from the store at once. Those that run together do this
        themselves."""
        commands = self.commands
        if len(commands) < PREFETCH_MIN or 0 not in self.ends:
            return
        if isinstance(commands, Columns) and self.definitions[0].keys is FIRST and not self.databases:
            databases[0].prefetch(commands.arguments[0])
            return
        for database, keys in self.wanted().items():
            databases[database].prefetch(keys)

    def wanted(self) -> dict[int, list[bytes]]:
        """Return the keys of the commands that run one by one, by database."""
        wanted: dict[int, list[bytes]] = {0: []}
        keys = wanted[0]
        for position, args in enumerate(self.commands):
            if self.ends[position]:
                continue
            if self.databases:
                keys = wanted.setdefault(self.databases[position], [])
            definition = self.definitions[position]
            if definition.keys is FIRST:
                keys.append(args[1])
            else:
                keys.extend(keys_of(definition, args))
            if len(keys) > PREFETCH_KEYS_MAX:
                break
        return wanted


def by_columns(commands: list[Args]) -> Sequence[Args]:
    """Return commands by columns if many are alike, or else as they are."""
    return columns_of(commands) or commands


def ends_of(definitions: list[Definition], commands: Sequence[Args], databases: Sequence[int]) -> list[int]:
    """Find neighbours that can run together: the same command, with as many words, in the same database.

    Returns:
        For each command the position behind these neighbours, or 0.
    """
    number = len(commands)
    if isinstance(commands, Columns) and (not databases or databases.count(databases[0]) == number):
        return [number if definitions[0].together is not None else 0] * number
    ends = [0] * number
    start = 0
    for position in range(1, number + 1):
        if (
            position < number
            and definitions[position] is definitions[start]
            and len(commands[position]) == len(commands[start])
            and (not databases or databases[position] == databases[start])
        ):
            continue
        if definitions[start].together is not None and position - start >= UNIFORM_MIN:
            ends[start:position] = [position] * (position - start)
        elif (
            position < number
            and definitions[position].waits is not None
            and (not databases or databases[position] == databases[position - 1])
            and may_pass(
                definitions[position - 1], commands[position - 1], definitions[position], commands[position]
            )
        ):
            ends[position - 1 : position + 1] = [PUSHES, POPS]
        start = position
    return ends


def with_first_subcommand(
    commands: Sequence[Args], lookup: Callable[[bytes], Definition | None]
) -> Sequence[Args]:
    """Return the writes of an entry as they run without `Compat.batches_keep_subcommands`."""
    if not isinstance(commands, Columns):
        return commands
    definition = lookup(commands.name)
    if definition is None or not definition.subcommands:
        return commands
    first, *others = commands.arguments
    return Columns(commands.name, [first[:1] * len(first), *others])


def _unknown(_context: Context, args: Args) -> Reply:
    raise unknown_command(args[0], args[1:])


def _malformed(_context: Context, args: Args) -> Reply:
    raise wrong_arity(args[0].decode("utf-8", "surrogateescape").lower())


UNKNOWN: Final = Definition(name=b"", arity=-1, kind=Kind.WRITE, function=_unknown)
"""For a command that is not in the table."""

MALFORMED: Final = Definition(name=b"", arity=-1, kind=Kind.WRITE, function=_malformed)
"""For a command with a wrong number of words."""


def refusal_of(error: Exception) -> ReplyError:
    """Return the reply for a command that raised an exception: the same text on every node."""
    if isinstance(error, ReplyError):
        return error.caught()
    return ReplyError("ERR", f"internal error ({type(error).__name__}); nothing was changed")
