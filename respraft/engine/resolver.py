"""Finds the definition and the user of each command that the executor gets.

A command that cannot run gets a definition whose function raises the error. So it takes the same route as any
other command.
"""

from collections.abc import Callable, Sequence
from typing import Final

from respraft.engine.acl.rules import User
from respraft.engine.acl.users import AS, DEFAULT, Users, needs_check
from respraft.engine.calls import Calls
from respraft.engine.catalog.definition import Args, Definition, Kind
from respraft.engine.catalog.earlier_keys import earlier_definition
from respraft.engine.context import Context
from respraft.engine.disk_full import NO_ROOM, adds_data
from respraft.engine.long.sliced_reads import ResumedAs
from respraft.keyspace.system_tables import SystemTable
from respraft.replica.columns import Columns
from respraft.resp.errors import ReplyError, unknown_command, wrong_arity
from respraft.resp.replies import Reply


class CommandResolver:
    def __init__(
        self, lookup: Callable[[bytes], Definition | None], users: SystemTable, transaction: Definition
    ) -> None:
        """Find the commands of a table, and transactions.

        Args:
            lookup: Returns the definition of a command. Names come as clients spelled them.
            users: The stored ACL rules.
            transaction: The definition of transactions, which are not in the table.
        """
        self.lookup: Final = lookup
        self._transaction: Final = transaction
        self.users: Final = Users(users)
        self.user: User | None = None
        """Whose ACL rules hold for the running command. None: there are none to check."""
        self.is_disk_full = False
        """The disk of a node is nearly full, so commands that add data are refused."""
        self.is_disk_critical = False
        """Its shortage is critical, so no script may add data either."""

    def resolve(
        self, commands: Sequence[Args], databases: Sequence[int], *, in_transaction: bool = False
    ) -> Calls:
        """Return commands ready to run, without their `AS user`. The users keep the rules that they have
        now."""
        if type(commands) is Columns and commands.name == AS:
            unlimited = self._without_unlimited_user(commands)
            if unlimited is not None:
                return Calls(unlimited, databases, self._definitions(unlimited), [])
        definitions = self._definitions(commands)
        default = self.users.limited_default
        if default is None and not _has_attributed(definitions):
            return Calls(commands, databases, definitions, [])
        # The rules may have changed since the client's node checked the reads of a transaction.
        checks_all = in_transaction and self.users.compat.acl_checks_reads_in_multi
        checks_reads = default is not None and default.denies_long
        rows = list(commands)
        users: list[User | None] = []
        for position, definition in enumerate(definitions):
            if definition is not _ATTRIBUTED:
                is_checked = checks_all or needs_check(definition)
                users.append(
                    default if is_checked or (checks_reads and definition.kind is Kind.READ) else None
                )
                continue
            row = rows[position]
            name, rows[position] = row[1], row.resumed if isinstance(row, ResumedAs) else row[2:]
            user = self.users[name]
            is_deleted = user is None and name != DEFAULT
            definitions[position] = _OF_DELETED_USER if is_deleted else self.definition(rows[position])
            users.append(None if user is None or user.may_do_all else user)
        return Calls(rows, databases, definitions, users)

    def sender_of(self, args: Args) -> User | None:
        """Return the user of a command in a transaction. None: it has no rules to check."""
        return self.users[args[1]] if len(args) > 2 and args[0] == AS else self.users.limited_default

    def definition(self, args: Args) -> Definition:
        """Return the definition of a command or subcommand. It has no name if the command cannot run."""
        definition = self.lookup(args[0])
        if definition is None:
            if args[0] == self._transaction.name:
                return self._transaction
            return _ATTRIBUTED if args[0] == AS and len(args) > 2 else _UNKNOWN
        if definition.subcommands and len(args) > 1:
            definition = definition.subcommands.get(args[1].upper())
        if definition is None or definition.function is None:
            return _UNKNOWN
        # Scripts and RAFT.IF can name a command of a higher level. It is unknown at the level of the entry.
        if definition.level > 1 and not self.users.compat.has_commands_of(definition.level_for(args)):
            return _MALFORMED if definition.earlier_arity else _UNKNOWN
        # The node that wrote the entry has checked this. If it made a mistake, the others must not stop.
        if len(args) < definition.args_min or (
            len(args) > definition.args_max
            and not (definition.may_exceed and self.users.compat.long_commands)
        ):
            return _MALFORMED
        if self.is_disk_full and adds_data(definition):
            return NO_ROOM
        return definition if self.users.compat.parses_keys else earlier_definition(definition)

    def named(self, args: Args) -> Definition:
        """Return the command or subcommand whose place NO_ROOM has taken."""
        definition = self.lookup(args[0]) or NO_ROOM
        if definition.subcommands and len(args) > 1:
            return definition.subcommands.get(args[1].upper(), definition)
        return definition if self.users.compat.parses_keys else earlier_definition(definition)

    def for_keys(self, args: Args) -> Definition:
        """Do what `definition` does, also if the disk is full."""
        definition = self.definition(args)
        return self.named(args) if definition is NO_ROOM else definition

    def find(self, args: Args) -> Definition | None:
        """Do what `definition` does, but return None for an unknown command."""
        definition = self.definition(args)
        return None if definition is _UNKNOWN or definition is _ATTRIBUTED else definition

    def _definitions(self, commands: Sequence[Args]) -> list[Definition]:
        if type(commands) is Columns:
            definition = self.lookup(commands.name)
            if definition is None or not definition.subcommands:
                return [self.definition(commands[0])] * len(commands)
        return [self.definition(args) for args in commands]

    def _without_unlimited_user(self, commands: Columns) -> Columns | None:
        """Return the commands after `AS user` if they are uniform, and that one user may do everything."""
        if len(commands.arguments) < 3:
            return None
        users, names, *arguments = commands.arguments
        user = self.users[users[0]]
        if user is None or not user.may_do_all or len(set(users)) > 1 or len(set(names)) > 1:
            return None
        return Columns(names[0], arguments)


def _has_attributed(definitions: list[Definition]) -> bool:
    return any(definition is _ATTRIBUTED for definition in definitions)


def refusing(definition: Definition, error: ReplyError) -> Definition:
    """Return a definition with the same name that only fails. It has no weight and no series function."""

    def function(_context: Context, _args: Args) -> Reply:
        raise error

    return Definition(name=definition.name, arity=-1, kind=definition.kind, function=function)


def _unknown(_context: Context, args: Args) -> Reply:
    raise unknown_command(args[0], args[1:])


def _malformed(_context: Context, args: Args) -> Reply:
    raise wrong_arity(args[0].decode("utf-8", "surrogateescape").lower())


def _deleted(_context: Context, _args: Args) -> Reply:
    raise ReplyError("NOPERM", "the user of this connection was deleted. Log in again")


def _attributed(context: Context, args: Args) -> Reply:
    """Refuse `RAFT.IF key revision AS ...`. Only the server puts AS in front of a command."""
    if not context.compat.refuses_wrapped_as:
        raise AssertionError("AS is no command")
    return _unknown(context, args)


_UNKNOWN: Final = Definition(name=b"", arity=-1, kind=Kind.WRITE, function=_unknown)
_MALFORMED: Final = Definition(name=b"", arity=-1, kind=Kind.WRITE, function=_malformed)
_OF_DELETED_USER: Final = Definition(name=b"", arity=-1, kind=Kind.WRITE, function=_deleted)
_ATTRIBUTED: Final = Definition(name=b"", arity=-1, kind=Kind.WRITE, function=_attributed)
