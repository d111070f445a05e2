"""Lists of commands that are ready to run, and the series among them.

A series consists of consecutive calls of one command that has a `SeriesFunction`, with equally many
arguments and in one database. Series carry the throughput of pipelines. The records of all other commands
are read from the store in advance, in one call for each database. Scripts read their own, because they name
many keys that they do not use.
"""

from collections.abc import Callable, Sequence
from typing import Final

from respraft.engine.acl.rules import User
from respraft.engine.catalog.definition import CALLS, FIRST, Args, Definition, Kind, keys_of
from respraft.keyspace.database import Database
from respraft.replica.columns import UNIFORM_MIN, Columns, columns_of

PREFETCH_MIN: Final = 3
"""Fewer commands read their records from the store themselves."""

PREFETCH_KEYS_MAX: Final = 20_000
"""Maximum number of keys that are read ahead at a time. A transaction can name millions of keys, and is often
refused before it uses most of them."""


class Calls:
    """The writes of an entry, some reads, or the commands of a transaction. `Resolver` makes them."""

    def __init__(
        self,
        commands: Sequence[Args],
        databases: Sequence[int],
        definitions: list[Definition],
        users: list[User | None],
    ) -> None:
        self.databases: Final = databases
        """One for each command. Empty: all run in database 0."""
        self.definitions: Final = definitions
        self.users: Final = users
        """Whose ACL rules hold for each command; None if there are none to check. Empty: None for all."""
        self._commands: Final = commands
        self._rows: list[Args] = commands if isinstance(commands, list) else []
        self._ends = [0 for _definition in definitions]  # For each: the position after its series, or 0.
        self._single_until = 0
        self.fetched = len(definitions)
        """The position of the first command that the last `prefetch` has left out."""

    def rows(self) -> list[Args]:
        """Return the commands one by one. If they came by columns, the first call builds them."""
        if not self._rows:
            self._rows = list(self._commands)
        return self._rows

    def columns(self, start: int, end: int) -> list[list[bytes]]:
        """Return the first arguments of a series, its second arguments, and so on."""
        commands = self._commands
        if type(commands) is Columns:
            return [column[start:end] for column in commands.arguments]
        rows = commands[start:end]
        return [[args[place] for args in rows] for place in range(1, len(rows[0]))]

    def form_series(self) -> None:
        """Find the series. Without this call, all commands run one by one."""
        definitions, databases, number = self.definitions, self.databases, len(self.definitions)
        if number < UNIFORM_MIN:
            return
        if self._is_uniform():
            if definitions[0].series is not None:
                self._ends = [number] * number
            return
        rows, start = self.rows(), 0
        for position in range(1, number + 1):
            if (
                position == number
                or definitions[position] is not definitions[start]
                or len(rows[position]) != len(rows[start])
                or (databases and databases[position] != databases[start])
            ):
                if position - start >= UNIFORM_MIN and definitions[start].series is not None:
                    self._ends[start:position] = [position] * (position - start)
                start = position

    def series_end(self, position: int, end: int) -> int:
        """Return the position after the series of a command, but at most `end`. 0: it is in none."""
        return 0 if position < self._single_until else min(self._ends[position], end)

    def dissolve_series(self, end: int) -> None:
        """Let the commands up to this position run one by one."""
        self._single_until = end

    def is_uniform_write(self) -> bool:
        """Tell whether all are calls of one write, in one database, without ACL rules to check."""
        return self._is_uniform() and self.definitions[0].kind is Kind.WRITE and not self.users

    def prefetch(self, databases: Sequence[Database], start: int = 0) -> None:
        """Read the records of the commands from a position on. A series function reads its own."""
        commands = self._commands
        if len(self._ends) < PREFETCH_MIN or 0 not in self._ends:
            return
        if type(commands) is Columns and self.definitions[0].keys is FIRST and not self.databases:
            databases[0].prefetch(commands.arguments[0])
            return
        for database, keys in self.keys_by_database(start, of_scripts=False).items():
            databases[database].prefetch(keys)

    def _is_uniform(self) -> bool:
        databases = self.databases
        # isinstance() would accept a list: a compiled `Columns` shares the registry of `Sequence`.
        return type(self._commands) is Columns and (
            not databases or databases.count(databases[0]) == len(databases)
        )

    def keys_by_database(self, start: int = 0, *, of_scripts: bool = True) -> dict[int, list[bytes]]:
        """Return the keys of the commands that are in no series."""
        wanted: dict[int, list[bytes]] = {0: []}
        keys = wanted[0]
        rows, count = self.rows(), 0
        self.fetched = len(rows)
        for position in range(start, len(rows)):
            if self._ends[position]:
                continue
            if count > PREFETCH_KEYS_MAX:
                self.fetched = position
                break
            args = rows[position]
            if self.databases:
                keys = wanted.setdefault(self.databases[position], [])
            definition = self.definitions[position]
            if definition.keys is FIRST:
                keys.append(args[1])
                count += 1
            elif of_scripts or not definition.flags & CALLS:
                named = keys_of(definition, args)[:PREFETCH_KEYS_MAX]
                keys += named
                count += len(named)
        return wanted


def by_columns(commands: list[Args]) -> Sequence[Args]:
    """Return commands by columns if they are uniform, or else as they are."""
    return columns_of(commands) or commands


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
