"""Turns a method of a state machine into a Redis command, which any Redis client can call.

    class Leaderboard(respraft.Machine):
        @respraft.command("BOARD.ADD", arity=4, kind="write", keys=1)
        def add(self, context, board: str, player: str, points: int) -> int:
            \"\"\"Give a player points. Return the new total.\"\"\"

The command gets an entry in the server's command table (`engine/catalog/definition.py`). So COMMAND, COMMAND
DOCS and the check of the number of arguments work as forevery other command.
"""

import inspect
from annotationlib import Format, ForwardRef
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from math import isfinite
from types import UnionType
from typing import Any, Final, TypeVar

from respraft.engine.catalog.definition import NO_KEYS, READONLY, Definition, KeyRange, Kind
from respraft.engine.catalog.definition import WRITE as WRITE_FLAG
from respraft.engine.catalog.documentation import argument
from respraft.engine.parsing.numbers import INT64_MAX, INT64_MIN, parse_int64
from respraft.library.errors import CommandError
from respraft.resp.errors import ReplyError, not_a_float, wrong_arity
from respraft.resp.replies import NULL_ARRAY, Reply, SetReply, SimpleString

DECLARED: Final = "respraft_command"
"""The attribute of a method that holds its `OwnCommand`."""

READ: Final = "read"
WRITE: Final = "write"

_AS_IT_IS: Final = (bytes, SimpleString, SetReply, type(NULL_ARRAY))

Function = TypeVar("Function", bound=Callable[..., Any])
Parser = Callable[[bytes], Any]


@dataclass(frozen=True, slots=True)
class OwnCommand:
    """A command of a state machine: its description for clients, and its method."""

    spec: Definition
    function: Callable[..., Any]
    parsers: tuple[Parser, ...]
    """One for each named argument of the method."""
    rest: Parser | None
    """For all further arguments. None: there are none."""

    def call(self, machine: object, context: object, args: Sequence[bytes]) -> Reply:
        """Execute the command on a state machine.

        Args:
            machine: An object of the class with the method.
            context: The first argument of the method.
            args: The arguments of the command, beginning with its name. Their number fits the arity.

        Raises:
            CommandError: An argument has the wrong type, or the method refuses the command.
            Exception: The method raised it, or Redis clients cannot receive its return value.
        """
        given = args[1:]
        parsers = self.parsers
        if len(given) > len(parsers):
            if self.rest is None:
                raise _refusal(wrong_arity(self.spec.full_name))
            parsers += (self.rest,) * (len(given) - len(parsers))
        try:
            values = [parse(arg) for parse, arg in zip(parsers, given, strict=False)]
        except ReplyError as error:
            raise _refusal(error) from None
        return to_reply(self.function(machine, context, *values))


def command(
    name: str, *, arity: int, kind: str = WRITE, keys: int | tuple[int, int, int] | None = None
) -> Callable[[Function], Function]:
    """Turn a method of a state machine into a Redis command.

    The method takes the context and the arguments of the command. An argument is `bytes`, or has the type of
    its annotation: `str`, `int` or `float`. Clients get an error for other values. The method returns None,
    bool, int, float, bytes, str, or lists, tuples and dicts of those. COMMAND DOCS shows the first line of
    its docstring.

    Args:
        name: The name of the command. Clients may write it in upper or lower case. It is one word, usually
            with a dot.
        arity: The number of arguments, including the name. A negative number is a minimum. Redis uses the
            same numbers.
        kind: "write": the command is logged, and executed on every node. "read": the command is executed on
            one node, and changes nothing. It is linearizable as well.
        keys: Which arguments are keys, for clients that ask: the position of the only key, or (first, last,
            step) as in COMMAND INFO. respraft itself does not use it.

    Raises:
        ValueError: The arguments contradict each other or the method.
    """
    if not name or not name.isascii() or not name.isprintable() or " " in name or "|" in name:
        raise ValueError(
            f"{name!r} is not a valid command name: use one word of printable ASCII characters without '|'"
        )
    if kind not in (READ, WRITE):
        raise ValueError(f"the kind of command {name} is {kind!r}: use {READ!r} or {WRITE!r}")
    if not arity:
        raise ValueError(f"the arity of command {name} is 0: count the name as well")

    def declare(function: Function) -> Function:
        positional, rest = _parameters(name, arity, function)
        arguments = [argument(each.name, optional=each.default is not each.empty) for each in positional]
        if rest is not None:
            arguments.append(argument(rest.name, optional=True, multiple=True))
        spec = Definition(
            name=name.upper().encode("ascii"),
            arity=arity,
            kind=Kind.WRITE if kind == WRITE else Kind.READ,
            flags=WRITE_FLAG if kind == WRITE else READONLY,
            keys=_key_range(keys),
            documentation={
                "summary": (inspect.getdoc(function) or "").partition("\n")[0].rstrip("."),
                "since": "1.0.0",
                "group": "module",
                "complexity": "",
                "arguments": arguments,
            },
        )
        parsers = tuple(_parser(name, each) for each in positional)
        declared = OwnCommand(spec, function, parsers, None if rest is None else _parser(name, rest))
        setattr(function, DECLARED, declared)
        return function

    return declare


def to_reply(value: object) -> Reply:
    """Return a copy of `value` as a reply for Redis clients.

    It must be a copy: later commands may change the original before the reply is sent.

    Raises:
        TypeError: The Redis protocol cannot represent the value.
        OverflowError: An integer has more than 64 bits.
    """
    kind = type(value)
    if kind is int and not INT64_MIN <= value <= INT64_MAX:  # type: ignore[operator]
        raise OverflowError(
            "the command returned an integer of more than 64 bits, which Redis clients cannot read: return "
            "a string instead"
        )
    if value is None or kind in (bool, int, float) or isinstance(value, _AS_IT_IS):
        return value  # type: ignore[return-value]
    if isinstance(value, str):
        return value.encode("utf-8", "surrogateescape")
    if isinstance(value, list | tuple):
        return [to_reply(element) for element in value]
    if isinstance(value, Mapping):
        return {to_reply(key): to_reply(element) for key, element in value.items()}
    raise TypeError(
        f"the command returned a {kind.__name__}, which Redis clients cannot read: return None, bool, int, "
        "float, bytes, str, or lists, tuples and dicts of those"
    )


def signature_of(function: Callable[..., Any]) -> inspect.Signature:
    """Return a signature whose annotations may name what is not defined yet, or only for type checkers."""
    return inspect.signature(function, annotation_format=Format.FORWARDREF)


def _key_range(keys: int | tuple[int, int, int] | None) -> KeyRange:
    if keys is None:
        return NO_KEYS
    return KeyRange(keys, keys, 1) if isinstance(keys, int) else KeyRange(*keys)


def _parameters(
    name: str, arity: int, function: Callable[..., Any]
) -> tuple[list[inspect.Parameter], inspect.Parameter | None]:
    """Return the method's parameters for arguments, and its parameter for all further arguments."""
    signature = signature_of(function)
    least = abs(arity) - 1
    for count in (least,) if arity > 0 else (least, least + 1):
        try:
            signature.bind(None, None, *([b""] * count))
        except TypeError as error:
            raise ValueError(
                f"the arity of command {name} is {arity}, so its method must accept self, the context and "
                f"{count} arguments: {error}"
            ) from None
    positional = [each for each in signature.parameters.values() if each.kind <= each.POSITIONAL_OR_KEYWORD]
    rest = [each for each in signature.parameters.values() if each.kind is each.VAR_POSITIONAL]
    return positional[2:], rest[0] if rest else None


def _parser(name: str, parameter: inspect.Parameter) -> Parser:
    annotation = parameter.annotation
    if isinstance(annotation, ForwardRef):
        annotation = annotation.__forward_arg__
    is_text = isinstance(annotation, str | UnionType)  # A str with `from __future__ import annotations`.
    text = str(annotation) if is_text else getattr(annotation, "__name__", "")
    if annotation is parameter.empty:
        return bytes
    try:
        return _PARSERS[text.partition(" |")[0]]
    except KeyError:
        raise ValueError(
            f"argument {parameter.name} of command {name} has the type {text}: use bytes, str, int or float"
        ) from None


def _float(arg: bytes) -> float:
    try:
        value = float(arg) if b"_" not in arg else float("nan")
    except ValueError:
        raise not_a_float() from None
    if not isfinite(value):
        raise not_a_float()
    return value


def _str(arg: bytes) -> str:
    try:
        return arg.decode("utf-8")
    except UnicodeDecodeError:
        raise ReplyError("ERR", "value is not valid UTF-8") from None


def _refusal(error: ReplyError) -> CommandError:
    return CommandError(error.text, error.code)


_PARSERS: Final[dict[str, Parser]] = {"bytes": bytes, "str": _str, "int": parse_int64, "float": _float}
