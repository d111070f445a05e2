"""Tables of commands: they find a command by its name, and refuse unknown ones.

`check` runs for each command that a client sends. The usual case is one dictionary lookup and two
comparisons. For that the table holds each name in both usual spellings, upper-case and lower-case.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from pkgutil import resolve_name
from typing import Any, Final

from respraft.compat import HOW_TO_RAISE, LIVE_LEVEL_MIN
from respraft.engine.catalog.definition import Args, Definition, Kind
from respraft.resp.errors import ReplyError, quoted, unknown_command, unknown_subcommand


class CommandTable:
    """The commands of a server. Immutable."""

    def __init__(
        self,
        definitions: Iterable[Definition],
        allows: Callable[[int], bool] = lambda _level: True,
        *,
        refused: Mapping[bytes, str] | None = None,
        absent: Mapping[bytes, str] | None = None,
        home: str = "",
    ) -> None:
        """Take definitions of commands and of subcommands, in any order.

        Args:
            definitions: The commands.
            allows: Tells whether commands of a feature level may be used now (`Replica.allows`). Those up to
                `LIVE_LEVEL_MIN` always may, because they wait for that level.
            refused: Other commands that clients may send, and why they are refused.
            absent: Why commands are unknown, by their name or by its beginning up to a dot: `JSON.`.
            home: The global variable with this table, as `module:name`. A worker finds its own table there.

        Raises:
            ValueError: A name is defined twice.
        """
        self._allows = allows
        self._home = home
        self.refused: Final[Mapping[bytes, str]] = refused or {}
        self.absent: Final[Mapping[bytes, str]] = absent or {}
        commands: dict[bytes, Definition] = {}
        subcommands: dict[bytes, dict[bytes, Definition]] = {}
        for definition in definitions:
            name, _, subcommand_name = definition.name.partition(b"|")
            siblings = subcommands.setdefault(name, {}) if subcommand_name else commands
            if siblings.setdefault(subcommand_name or name, definition) is not definition:
                raise ValueError(f"the command {definition.full_name} is defined twice")
        for name, siblings in subcommands.items():
            container = commands.get(name) or Definition(name=name, arity=-2, kind=Kind.LOCAL)
            commands[name] = replace(container, subcommands=siblings)
        self.commands: Final = tuple(commands.values())
        """All commands. Subcommands are in the definition of their command."""
        self.by_name: Final[dict[bytes, Definition]] = {
            spelling: definition for name, definition in commands.items() for spelling in (name, name.lower())
        }
        """Each command under two spellings of its name."""

    def __reduce__(self) -> tuple[Any, ...]:
        assert self._home, "only a table with a home can be sent to a worker"
        return resolve_name, (self._home,)

    def lookup(self, name: bytes) -> Definition | None:
        """Return the command of that name, in any mix of upper and lower case."""
        return self.by_name.get(name) or self.by_name.get(name.upper())

    def named(self, full_name: bytes) -> Definition | None:
        """Return the command or the subcommand (`client|kill`) of that name."""
        name, separator, subcommand_name = full_name.partition(b"|")
        definition = self.lookup(name)
        if definition is None or not separator:
            return definition
        return definition.subcommands.get(subcommand_name.upper())

    def find(self, args: Args) -> Definition | None:
        """Return the command or the subcommand that a call names, whatever its other arguments are."""
        definition = self.lookup(args[0])
        if definition is None or not definition.subcommands or len(args) == 1:
            return definition
        return definition.subcommands.get(args[1].upper())

    def check(self, args: Args) -> Definition | ReplyError:
        """Return the definition of what a client sent, or the error that refuses it.

        For `CLIENT KILL ...` this is the definition of `CLIENT|KILL`. The number of arguments is right then,
        but their values are not checked. `args` has one item at least.
        """
        name = args[0]
        definition = self.by_name.get(name) or self.by_name.get(name.upper())
        if definition is None:
            return self._refusal(name.upper()) or self._unknown(args)
        if definition.subcommands and len(args) > 1:
            subcommand = definition.subcommands.get(args[1].upper())
            if subcommand is None:
                refusal = self._refusal(b"%b|%b" % (definition.name, args[1].upper()))
                return refusal or unknown_subcommand(definition.name.decode("ascii"), args[1])
            definition = subcommand
        if definition.args_min <= len(args) and (len(args) <= definition.args_max or definition.may_exceed):
            is_known = definition.level <= LIVE_LEVEL_MIN or self._allows(definition.level_for(args))
            return definition if is_known else _not_yet(definition)
        return definition.refuse_length(len(args))

    def _unknown(self, args: Args) -> ReplyError:
        family, dot, _ = args[0].upper().partition(b".")
        reason = self.absent.get(family + dot)
        if reason is None:
            return unknown_command(args[0], args[1:])
        return ReplyError("ERR", f"unknown command '{quoted(args[0])}': {reason}")

    def _refusal(self, name: bytes) -> ReplyError | None:
        reason = self.refused.get(name)
        if reason is None:
            return None
        return ReplyError("ERR", f"{name.decode('ascii').replace('|', ' ')} is refused: {reason}")


def _not_yet(definition: Definition) -> ReplyError:
    form = " with these arguments" if definition.earlier_arity else ""
    return ReplyError(
        "ERR",
        f"command '{definition.full_name}'{form} needs feature level {definition.level}. {HOW_TO_RAISE}",
    )
