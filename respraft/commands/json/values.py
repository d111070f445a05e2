"""JSON commands for values of one type: numbers, booleans, strings, arrays and objects.

With a `$` path, the reply has an item for each match, and nil for a value of another type. With a legacy
path, a read replies for the first match. A write changes all matches of its type, and replies for the last.
"""

import math
import operator
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeAlias

from respraft.commands.json.document import (
    KEY,
    OPTIONAL_PATH,
    PATH,
    VALUE,
    Document,
    json_command,
    no_path,
    number_reply,
    path_in,
    spend_on_copies,
    text_of,
    type_name,
)
from respraft.costs import JSON_BYTES_PER_ELEMENT
from respraft.engine.catalog.definition import DENY_OOM, READONLY, RETURNS_DATA, WRITE, Args
from respraft.engine.catalog.documentation import argument
from respraft.engine.context import Context
from respraft.engine.parsing.arguments import slice_of
from respraft.engine.parsing.numbers import INT64_MAX, parse_int64
from respraft.json.select import Place, are_equal
from respraft.json.text import INTEGER_MAX, INTEGER_MIN, compact, is_number, parse
from respraft.resp.errors import ReplyError, syntax_error
from respraft.resp.replies import ByProtocol, Reply

_Kinds: TypeAlias = tuple[type, ...]
_NUMBER: Final = (float, int)

_VALUES: Final = argument("json", multiple=True)
_INDEX: Final = argument("index", "integer")
_START: Final = argument("start", "integer")
_STOP: Final = argument("stop", "integer")


def _optional(first: dict[str, Any], second: dict[str, Any]) -> dict[str, Any]:
    """Describe `[first [second]]`."""
    return argument("rest", "block", optional=True, parts=[first, second | {"flags": ["optional"]}])


@json_command("NUMINCRBY", 4, WRITE | DENY_OOM, [KEY, PATH, argument("number", "double")])
def numincrby(ctx: Context, args: Args) -> Reply:
    """Add to the numbers at a path."""
    return _calculate(ctx, args, operator.add)


@json_command("NUMMULTBY", 4, WRITE | DENY_OOM, [KEY, PATH, argument("number", "double")])
def nummultby(ctx: Context, args: Args) -> Reply:
    """Multiply the numbers at a path."""
    return _calculate(ctx, args, operator.mul)


@json_command("TOGGLE", -2, WRITE, [KEY, OPTIONAL_PATH])
def toggle(ctx: Context, args: Args) -> Reply:
    """Negate the booleans at a path."""
    if len(args) > 3:
        raise syntax_error()
    reply = _change(ctx, args, args[2:], (bool,), lambda value: (not value, int(not value)))
    return reply if isinstance(reply, list) else compact(bool(reply))


@json_command("STRAPPEND", -3, WRITE | DENY_OOM, [KEY, OPTIONAL_PATH, VALUE])
def strappend(ctx: Context, args: Args) -> Reply:
    """Append to the strings at a path, and return their lengths in bytes."""
    if len(args) > 4:
        raise syntax_error()
    more = parse(args[-1], ctx.budget.spend, ctx.compat)
    if type(more) is not str:
        raise _wrong_type((str,), more)

    def append(value: str) -> tuple[str, int]:
        return value + more, _length(ctx, value + more)

    return _change(ctx, args, args[2:-1], (str,), append, args[-1:])


@json_command("STRLEN", -2, READONLY, [KEY, OPTIONAL_PATH])
def strlen(ctx: Context, args: Args) -> Reply:
    """Return the lengths of the strings at a path, in bytes."""
    return _describe(ctx, args, str, lambda value: _length(ctx, value))


@json_command("OBJLEN", -2, READONLY, [KEY, OPTIONAL_PATH])
def objlen(ctx: Context, args: Args) -> Reply:
    """Return how many members the objects at a path have."""
    return _describe(ctx, args, dict, len)


@json_command("OBJKEYS", -2, READONLY | RETURNS_DATA, [KEY, OPTIONAL_PATH])
def objkeys(ctx: Context, args: Args) -> Reply:
    """Return the names in the objects at a path."""

    def names(value: dict[str, Any]) -> list[bytes]:
        ctx.budget.spend(len(value) // 4)
        ctx.budget.touch(sum(map(len, value)))
        return [name.encode() for name in value]

    return _describe(ctx, args, dict, names)


@json_command("ARRLEN", -2, READONLY, [KEY, OPTIONAL_PATH])
def arrlen(ctx: Context, args: Args) -> Reply:
    """Return the lengths of the arrays at a path."""
    return _describe(ctx, args, list, len)


@json_command("ARRINDEX", -4, READONLY, [KEY, PATH, VALUE, _optional(_START, _STOP)])
def arrindex(ctx: Context, args: Args) -> Reply:
    """Return the first index of a value in the arrays at a path, or -1."""
    if len(args) > 6:
        raise syntax_error()
    wanted = parse(args[3], ctx.budget.spend, ctx.compat)
    start, stop, *_ = *map(parse_int64, args[4:]), 0, 0

    def find(array: list[Any]) -> int:
        indexes = range(len(array))[start : stop or None]
        ctx.budget.spend(len(indexes) // 4)
        return next(
            (at for at in indexes if are_equal(array[at], wanted, ctx.budget.spend, strictly=True)), -1
        )

    return _read(ctx, Document(ctx, args[1]), args[2:3], list, find)


@json_command("ARRAPPEND", -3, WRITE | DENY_OOM, [KEY, PATH, _VALUES])
def arrappend(ctx: Context, args: Args) -> Reply:
    """Append values to the arrays at a path, and return their lengths."""
    return _insert(ctx, args, args[2:-1][:1], None, args[3:] or args[2:])


@json_command("ARRINSERT", -5, WRITE | DENY_OOM, [KEY, PATH, _INDEX, _VALUES])
def arrinsert(ctx: Context, args: Args) -> Reply:
    """Insert values before an index of the arrays at a path, and return their lengths."""
    return _insert(ctx, args, args[2:3], parse_int64(args[3]), args[4:])


@json_command("ARRPOP", -2, WRITE | RETURNS_DATA, [KEY, _optional(PATH, _INDEX)])
def arrpop(ctx: Context, args: Args) -> Reply:
    """Remove and return an element of the arrays at a path, by default the last."""
    if len(args) > 4:
        raise syntax_error()
    index = parse_int64(args[3]) if len(args) == 4 else -1

    def pop(array: list[Any]) -> tuple[list[Any], bytes | None]:
        at = max(-len(array), min(index, len(array) - 1))
        return array, text_of(ctx, array.pop(at)) if array else None

    return _change(ctx, args, args[2:3], (list,), pop)


@json_command("ARRTRIM", 5, WRITE, [KEY, PATH, _START, _STOP])
def arrtrim(ctx: Context, args: Args) -> Reply:
    """Keep a range of the arrays at a path, and return their lengths."""
    start, stop = parse_int64(args[3]), parse_int64(args[4])

    def trim(array: list[Any]) -> tuple[list[Any], int]:
        first, end = slice_of(start, stop, len(array))
        return array[first:end], end - first

    return _change(ctx, args, args[2:3], (list,), trim)


def _calculate(ctx: Context, args: Args, function: Callable[[Any, Any], Any]) -> Reply:
    operand = parse(args[3], ctx.budget.spend, ctx.compat)
    if not is_number(operand):
        raise ReplyError("ERR", "bad input number")

    def calculate(value: int | float) -> tuple[int | float, int | float]:
        result = function(value, operand)
        if not math.isfinite(result):
            raise ReplyError("ERR", "result is not a number")
        is_signed = type(result) is int and max(value, operand) <= INT64_MAX
        if is_signed and ctx.compat.json_of_redis_8_8 and not INTEGER_MIN <= result <= INT64_MAX:
            raise ReplyError("ERR", "numeric overflow")
        result = result if INTEGER_MIN <= result <= INTEGER_MAX else float(result)
        return result, result

    reply = _change(ctx, args, args[2:3], _NUMBER, calculate)
    numbers: list[Any] = reply if isinstance(reply, list) else [reply]
    return ByProtocol(compact(reply), [None if each is None else number_reply(each) for each in numbers])


def _insert(ctx: Context, args: Args, path: Args, index: int | None, texts: Args) -> Reply:
    ctx.budget.spend(2 * len(texts))
    values = [parse(text, ctx.budget.spend, ctx.compat) for text in texts]

    def insert(array: list[Any]) -> tuple[list[Any], int]:
        at = len(array) if index is None else index
        if abs(at) > len(array):
            raise ReplyError("ERR", "index out of bounds")
        array[at:at] = values
        return array, len(array)

    return _change(ctx, args, path, (list,), insert, texts)


def _length(ctx: Context, text: str) -> int:
    ctx.budget.spend(len(text) // JSON_BYTES_PER_ELEMENT)
    return len(text.encode())


def _describe(ctx: Context, args: Args, kind: type, describe: Callable[[Any], Reply]) -> Reply:
    """Run a read with the arguments `key [path]`. With a legacy path, a missing key or object is nil."""
    if len(args) > 3:
        raise syntax_error()
    document, path = Document(ctx, args[1]), path_in(ctx, args[2:])
    if path.is_legacy and (not document.exists or (kind is dict and not document.select(path))):
        return None
    return _read(ctx, document, args[2:], kind, describe)


def _read(
    ctx: Context, document: Document, text: Args, kind: type, describe: Callable[[Any], Reply]
) -> Reply:
    path = path_in(ctx, text)
    values = document.values(path)
    if not path.is_legacy:
        ctx.budget.spend(len(values))
        return [describe(value) if type(value) is kind else None for value in values]
    if not values:
        raise no_path(text[0])
    if type(values[0]) is not kind:
        raise _wrong_type((kind,), values[0])
    return describe(values[0])


def _change(
    ctx: Context,
    args: Args,
    text: Args,
    kinds: _Kinds,
    change: Callable[[Any], tuple[Any, Any]],
    added: Sequence[bytes] = (),
) -> Reply:
    """Change the values of some types at a path.

    Args:
        ctx: The command's.
        args: The command.
        text: The path, if there is one.
        kinds: The types.
        change: Returns the new value and the reply for an old value.
        added: What it adds to each.
    """
    document, path = Document(ctx, args[1]), path_in(ctx, text)
    places = document.select(path)
    ctx.budget.spend(2 * len(places))
    spend_on_copies(ctx, added, len(places))
    # A value changes once, however often it is selected. Inner values come first, while their indexes hold.
    replies: dict[tuple[int, Any], Reply] = {}
    for parent, name in _inner_first(places):
        if type(parent[name]) in kinds:
            parent[name], replies[id(parent), name] = change(parent[name])
    # Only JSON.ARRPOP of an empty array has no reply.
    if any(reply is not None for reply in replies.values()) or (replies and not ctx.compat.json_of_redis_8_8):
        document.save(args[0].decode().lower())
    if not path.is_legacy:
        return [replies.get((id(parent), name)) for parent, name in places]
    if not places:
        raise no_path(text[0])
    if not replies:
        raise _wrong_type(kinds, places[0][0][places[0][1]])
    return [replies[id(parent), name] for parent, name in places if (id(parent), name) in replies][-1]


def _inner_first(places: list[Place]) -> list[Place]:
    """Return each place once, and those in an array before the place of that array."""
    inside: dict[int, list[Place]] = {}
    for place in {(id(parent), name): (parent, name) for parent, name in places}.values():
        inside.setdefault(id(place[0]), []).append(place)
    ordered: list[Place] = []

    def add(container: int) -> None:
        for parent, name in inside.pop(container, ()):
            add(id(parent[name]))
            ordered.append((parent, name))

    for container in list(inside):
        add(container)
    return ordered


def _wrong_type(kinds: _Kinds, found: Any) -> ReplyError:
    expected, name = type_name(kinds[0]()).decode(), type_name(found).decode()
    return ReplyError("WRONGTYPE", f"wrong type of path value - expected {expected} but found {name}")
