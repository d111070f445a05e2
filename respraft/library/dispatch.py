"""Finds the method of a state machine that a command calls, and decides whether it may run (`code.py`).

Each decision about a write is the same on all nodes, or else the node that cannot follow stops.
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, TypeAlias

import msgspec

from respraft.commands.registry import lookup
from respraft.engine.catalog.definition import Kind
from respraft.library.code import ARGUMENTS_MAX, CannotExecute, Logged, command_name, has_gone_back
from respraft.library.commands import OwnCommand
from respraft.library.errors import CommandError
from respraft.library.machine import Context, Machine
from respraft.library.methods import (
    CALL,
    QUERY,
    RETURNED,
    SHAPES_MAX,
    Method,
    Methods,
    has_same_core,
    hashes_in,
)
from respraft.library.plain import SCALARS
from respraft.replica.state_machine import Command
from respraft.resp.errors import ReplyError, unknown_command

NO_NAME: Final = b""
"""The name of the commands of `write` and the queries of `read`. No Redis client can send it."""

NOT_UPGRADED: Final = "NOTUPGRADED"
NOT_YET: Final = "TRYAGAIN"
"""The codes of refusals: a member lacks a name, or it may be logged in a moment."""

Run: TypeAlias = Callable[[Command, Context], tuple[Any, bytes | None]]
"""Executes a command. Returns the reply, and what the fingerprint gets of it; None: it cannot be compared."""

_encode: Final = msgspec.msgpack.encode


class Dispatch:
    def __init__(self, machine: Machine, methods: Methods) -> None:
        self._machine = machine
        self._methods = methods.by_name
        self._commands = {each.spec.name: each for each in machine.own_commands}
        self.names: Final = {name: "" for each in machine.own_commands for name in _names_of(each)} | {
            name: each for method in self._methods.values() for name, each in method.hashes.items()
        }
        self.results: Final = {
            name: each.result_hash for name, each in self._methods.items() if each.is_typed and each.is_write
        }
        self.explain: Callable[[str, str], tuple[str, str]] = lambda _name, _hash: (NOT_UPGRADED, "")
        """Returns a code, and which member keeps a name from being logged. It may differ between nodes."""
        self._logged = Logged()
        self._calls: dict[tuple[bytes, bytes, bool], Run] = {}

    def use(self, logged: Logged) -> None:
        self._logged = logged
        self._calls.clear()

    def find(self, args: Command, *, is_write: bool) -> Run:
        """Return what executes a command.

        Raises:
            ReplyError: It is refused.
            CannotExecute: It is a write, which other nodes execute.
        """
        name = args[0]
        if name == NO_NAME:
            return self._apply if is_write else self._read
        if self.is_typed(args, is_write=is_write):
            key = args[1], args[3], is_write
            if key not in self._calls:
                if len(self._calls) >= SHAPES_MAX:
                    self._calls.clear()
                self._calls[key] = self._typed(
                    *[each.decode(errors="replace") for each in key[:2]], is_write=is_write
                )
            return self._calls[key]
        general = lookup(name)
        if general is not None and general.kind is Kind.ANYWHERE and general.function is not None:
            return partial(_anywhere, general.function)
        return partial(self._command, self._own_command(args, is_write))

    def is_typed(self, args: Command, *, is_write: bool) -> bool:
        name = CALL if is_write else QUERY
        return len(args) == 4 and args[0].upper() == name and name not in self._commands

    def _apply(self, args: Command, context: Context) -> tuple[Any, bytes]:
        return self._machine.apply(args[1], context), RETURNED

    def _read(self, args: Command, context: Context) -> tuple[Any, bytes]:
        return self._machine.read(args[1], context), RETURNED

    def _command(self, own: OwnCommand, args: Command, context: Context) -> tuple[Any, bytes]:
        return own.call(self._machine, context, args), RETURNED

    def _own_command(self, args: Command, is_write: bool) -> OwnCommand:
        """The node that has received the command has checked it, but may run other code."""
        own, count = self._commands.get(args[0].upper()), len(args) - 1
        if own is not None and (own.spec.kind is Kind.WRITE) is not is_write:
            own = None
        if is_write and self._logged.number and args[0].isascii():
            name = command_name(args[0].upper(), count)
            if name in self._logged.names and name not in self.names:
                raise _cannot_execute(name)
            if name not in self._logged.names and name in self.names:
                raise self._unlogged(name, "")
        if own is None or len(args) < own.spec.args_min:
            raise unknown_command(args[0], args[1:])
        return own

    def _typed(self, name: str, signature: str, *, is_write: bool) -> Run:
        logged, called = self._logged.names, hashes_in(name, signature)
        others = [each for each in called if called[each] != self.names.get(each)]
        for each in called if is_write else others:
            if called[each] not in logged.get(each, ()):
                raise self._unlogged(each, called[each])
        older = [
            each for each in called if each in logged and has_gone_back(self.names.get(each), logged[each])
        ]
        for each in older if is_write else ():
            if each in others or not self._has_only_gained(each):
                raise _cannot_execute(each)
        if set(others).intersection(older):
            raise ReplyError(NOT_UPGRADED, f"this node has an earlier form of {older[0]} than the cluster")
        # With a type that is not logged yet, this node must do exactly what the others do.
        is_ahead = is_write and any(self.names[each] not in logged[each] for each in others)
        misfit = partial(_misfit, name, is_ahead)
        method = self._methods.get(name)
        try:
            if method is None or method.is_write is not is_write:
                raise TypeError(f"{name} is not a {'write' if is_write else 'read'}")
            decode = method.shape(tuple([each[len(name) + 1 :] for each in list(called)[1:]]))[1]
        except TypeError as error:
            raise misfit(error) from None
        return self._caller(method, partial(_whole, decode) if is_ahead else decode, misfit)

    def _has_only_gained(self, name: str) -> bool:
        """Tell whether the logged type of an argument is that of this code with more optional fields."""
        logged = self._logged.names
        fields = [each for each in self.names if each.startswith(f"{name}:")]
        has_fields = all(logged.get(each, [])[-1:] == [self.names[each]] for each in fields)
        return has_fields and has_same_core(self.names[name], logged[name][-1])

    def _caller(
        self, method: Method, decode: Callable[[bytes], Any], misfit: Callable[[Exception], Exception]
    ) -> Run:
        machine, function = self._machine, method.function
        compared = self._logged.results.get(method.name) if method.is_write else None
        is_comparable = compared == self.results.get(method.name)

        def run(args: Command, context: Context) -> tuple[Any, bytes | None]:
            try:
                values = decode(args[2])
            except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
                raise misfit(error) from None
            result = function(machine, context, **values)
            reply = method.reply(result)
            if compared is None:
                return reply, RETURNED
            if not is_comparable:
                return reply, None
            return reply, reply if type(result) in SCALARS else method.digest(result, reply)

        return run

    def _unlogged(self, name: str, called: str) -> ReplyError:
        code, reason = self.explain(name, called)
        return ReplyError(code, f"not all members have {name} in this form yet{reason}. Nothing was executed")


def _names_of(command: OwnCommand) -> list[str]:
    spec = command.spec
    most = ARGUMENTS_MAX if command.rest is not None else len(command.parsers)
    counts = range(spec.args_min - 1, max(most + 1, spec.args_min)) if spec.arity < 0 else [spec.arity - 1]
    return [command_name(spec.name, count) for count in counts] if spec.kind is Kind.WRITE else []


def _anywhere(function: Callable[..., Any], args: Command, _context: Context) -> tuple[Any, bytes]:
    try:
        return function(None, args), RETURNED
    except ReplyError as error:
        raise CommandError(error.text, error.code) from None


def _cannot_execute(name: str) -> CannotExecute:
    return CannotExecute(
        f"the log has a call of {name}, which the code of this node lacks, or has in an earlier form. Start "
        "this node with the code of the other members"
    )


def _misfit(name: str, is_ahead: bool, error: Exception) -> Exception:
    if not is_ahead:
        return CommandError(f"the arguments do not fit {name}: {error}")
    return CannotExecute(
        f"the other members execute a call of {name} that does not fit the code of this node: {error}. Let "
        f"{name} take what it took before, and add a method or an optional argument for the rest"
    )


def _whole(decode: Callable[[bytes], Any], payload: bytes) -> Any:
    values = decode(payload)
    if not _covers(msgspec.msgpack.decode(_encode(values)), msgspec.msgpack.decode(payload)):
        raise msgspec.DecodeError("an argument has a field that its type lacks")
    return values


def _covers(kept: Any, sent: Any) -> bool:
    """Tell whether decoding has dropped no field. Sequences are compared only if they contain fields."""
    if isinstance(sent, Mapping) and isinstance(kept, Mapping):
        return all(key in kept and _covers(kept[key], each) for key, each in sent.items())
    if isinstance(sent, list) and isinstance(kept, list):
        return len(kept) >= len(sent) and all(map(_covers, kept, sent, strict=False))
    return True
