"""Finds what the words of a command mean: its definition, and who runs it."""

from collections.abc import Callable, Sequence
from typing import Any

from respraft.engine.acl_users import AS, Access, Users
from respraft.engine.batch import MALFORMED, UNKNOWN
from respraft.engine.definition import Args, Definition
from respraft.engine.disk_full import NO_ROOM, adds_data
from respraft.keyspace.system_tables import SystemTable
from respraft.replica.columns import Columns


class Resolver:
    def __init__(
        self, lookup: Callable[[bytes], Definition | None], texts: SystemTable, transaction: Definition
    ) -> None:
        """Find commands of the table, and transactions.

        Args:
            lookup: Returns the definition of a command. Names come as clients spelled them.
            texts: The users of the state, with their rules.
            transaction: The definition of transactions, which are not in the table.
        """
        self._lookup = lookup
        self._transaction = transaction
        self.users = Users(texts)
        """The users of the state."""
        self.short = False
        """The disk of a node is nearly full, so commands that add data are refused."""
        self._access = Access(self.users, self.definition, self._definitions)
        self._some_attributed = False  # Some of the commands that were just looked up name their user.

    def look_up(
        self, commands: Sequence[Args], *, inside: bool = False
    ) -> tuple[Sequence[Args], list[Definition], list[Any]]:
        """Return the commands as their functions want them, their definitions, and their users (`Calls`).

        `inside`: they are the commands of a transaction.
        """
        definitions = self._definitions(commands)
        if not self._some_attributed and self.users.limited_default is None:
            return commands, definitions, []
        self._some_attributed = False
        return self._access.check(commands, definitions, inside=inside)

    def _definitions(self, commands: Sequence[Args]) -> list[Definition]:
        if isinstance(commands, Columns) and not self._has_subcommands(commands.name):
            return [self.definition(commands[0])] * len(commands)
        return [self.definition(args) for args in commands]

    def _has_subcommands(self, name: bytes) -> bool:
        definition = self._lookup(name)
        return definition is not None and len(definition.subcommands) > 0

    def find(self, args: Args) -> Definition | None:
        """Return the definition of a command, or None. It has no name if the number of words is wrong."""
        definition = self.definition(args)
        return None if definition is UNKNOWN or definition is self._access.attributed else definition

    def definition(self, args: Args) -> Definition:
        """Return the definition of a command. An unknown command gets one that replies with an error."""
        definition = self._lookup(args[0])
        if definition is None and args[0] == self._transaction.name:
            return self._transaction
        if definition is None and args[0] == AS and len(args) > 2:
            self._some_attributed = True
            return self._access.attributed
        if definition is not None and definition.subcommands and len(args) > 1:
            definition = definition.subcommands.get(args[1].upper())
        if definition is None or definition.function is None:
            return UNKNOWN
        # The node that wrote the entry has checked this. If it made a mistake, the others must not stop.
        if not definition.args_min <= len(args) <= definition.args_max:
            return MALFORMED
        return NO_ROOM if self.short and adds_data(definition) else definition
