"""INCREX: add to a number within bounds, and change its TTL.

A sum beyond a bound changes nothing, not even the TTL. With SATURATE, the number becomes that bound. The
default bounds are those of 64 bits, or with BYFLOAT those of a long double.
"""

import math
from fractions import Fraction
from typing import Final, NamedTuple, TypeAlias

from respraft.commands.expiry import TIME_UNITS, expire_key, expiry_of_option, remove_ttl
from respraft.costs import FLOAT_ELEMENTS
from respraft.engine.catalog.definition import DENY_OOM, FAST, FIRST, WRITE, Args, command
from respraft.engine.charges import spend_on_digits
from respraft.engine.context import Context
from respraft.engine.effects import STRING_EVENT
from respraft.engine.parsing.arguments import parse_from
from respraft.engine.parsing.numbers import (
    INT64_MAX,
    INT64_MIN,
    LONG_DOUBLE_MAX,
    add_long_doubles,
    format_long_double,
    parse_int64,
    parse_long_double,
)
from respraft.keyspace.rows.record import NO_EXPIRE_TIME
from respraft.resp.errors import ReplyError, syntax_error
from respraft.resp.replies import Decimal, Reply

Number: TypeAlias = int | Fraction | float
"""An integer, or with BYFLOAT a long double. Only an infinity is a float."""

_FLAGS: Final = (b"SATURATE", b"PERSIST", b"ENX")
_EXCLUDED: Final[dict[bytes, tuple[bytes, ...]]] = {
    **dict.fromkeys((b"BYINT", b"BYFLOAT"), (b"BYINT", b"BYFLOAT")),
    **dict.fromkeys(TIME_UNITS, (*TIME_UNITS, b"PERSIST")),
    b"PERSIST": (*TIME_UNITS, b"PERSIST", b"ENX"),
    b"ENX": (b"PERSIST", b"ENX"),
    b"LBOUND": (b"LBOUND",),
    b"UBOUND": (b"UBOUND",),
    b"SATURATE": (b"SATURATE",),
}
"""Each option, with those that must not come before it."""


class _Request(NamedTuple):
    given: set[bytes]
    """The names of its options."""
    increment: Number
    lower: Number
    upper: Number
    expire_at: int | None


@command("INCREX", arity=-2, flags=WRITE | DENY_OOM | FAST, keys=FIRST, level=3, work=8)
def increx(ctx: Context, args: Args) -> list[Reply]:
    """Add to a number; return the number, and what was added."""
    key, request = args[1], _parse(ctx, args)
    is_float = b"BYFLOAT" in request.given
    stored = ctx.get_string(key)
    spend_on_digits(ctx, stored)
    old = 0 if stored is None else _parse_stored(stored, is_float=is_float)
    total = _add(old, request.increment, is_float=is_float)
    new = min(max(total, request.lower), request.upper)
    if (new != total or _is_infinite(total)) and b"SATURATE" not in request.given:
        return _reply(old, 0, is_float=is_float)
    added = _add(new, -old, is_float=is_float)
    if _is_infinite(added):
        raise ReplyError("ERR", "applied increment would be Infinity")
    if not is_float and not INT64_MIN <= added <= INT64_MAX:
        raise ReplyError("ERR", "applied increment would overflow")
    _store(ctx, key, _text(new, is_float=is_float), request)
    return _reply(new, added, is_float=is_float)


def _store(ctx: Context, key: bytes, text: bytes, request: _Request) -> None:
    """Store the number, and change its TTL as the options say."""
    record, expire_at = ctx.find(key), request.expire_at
    if b"ENX" in request.given and record is not None and record.expire_at != NO_EXPIRE_TIME:
        expire_at = None
    if expire_at is not None and ctx.has_passed(expire_at):
        if record is not None:
            expire_key(ctx, key, expire_at)
        return
    ctx.replace_string(key, text)
    ctx.notify(STRING_EVENT, "incrbyfloat" if b"BYFLOAT" in request.given else "incrby", key)
    if expire_at is not None:
        expire_key(ctx, key, expire_at)
    elif b"PERSIST" in request.given:
        remove_ttl(ctx, key)


# Numbers.


def _is_infinite(number: Number) -> bool:
    return isinstance(number, float)


def _add(left: Number, right: Number, *, is_float: bool) -> Number:
    """Return the exact sum of integers, or the rounded sum of long doubles. `right` is finite."""
    if _is_infinite(left):
        return left
    if not is_float:
        return left + right
    total = add_long_doubles(Fraction(left), Fraction(right))
    if total is None:
        return math.inf if left > 0 else -math.inf
    return total


def _text(number: Number, *, is_float: bool) -> bytes:
    return format_long_double(Fraction(number)) if is_float else b"%d" % int(number)


def _reply(number: Number, added: Number, *, is_float: bool) -> list[Reply]:
    if is_float:
        return [Decimal(_text(each, is_float=True)) for each in (number, added)]
    return [int(number), int(added)]


# Arguments. They are checked in the order of Redis, which decides the error.


def _parse(ctx: Context, args: Args) -> _Request:
    options: dict[bytes, bytes] = {}
    increment: Number = 1
    words = iter(args[2:])
    for option in map(bytes.upper, words):
        value = b"" if option in _FLAGS else next(words, None)
        if value is None or option not in _EXCLUDED or any(each in options for each in _EXCLUDED[option]):
            raise syntax_error()
        options[option] = value
        if option == b"BYFLOAT":
            ctx.budget.spend(3 * FLOAT_ELEMENTS)  # Two sums, and two bounds.
        spend_on_digits(ctx, value)
        if option in (b"BYINT", b"BYFLOAT"):
            increment = _parse_number(value, "Increment", is_float=option == b"BYFLOAT")
            if _is_infinite(increment):
                raise ReplyError("ERR", "BYFLOAT increment cannot be Infinity")
    lower, upper = _parse_bounds(options)
    unit = next((option for option in options if option in TIME_UNITS), None)
    if unit is None and b"ENX" in options:
        raise ReplyError("ERR", "ENX flag requires an expiration")
    expire_at = None if unit is None else expiry_of_option(ctx, options[unit], TIME_UNITS[unit], "increx")
    return _Request(set(options), increment, lower, upper, expire_at)


def _parse_bounds(options: dict[bytes, bytes]) -> tuple[Number, Number]:
    is_float = b"BYFLOAT" in options
    lower: Number = -LONG_DOUBLE_MAX if is_float else INT64_MIN
    upper: Number = LONG_DOUBLE_MAX if is_float else INT64_MAX
    if b"LBOUND" in options:
        lower = _parse_number(options[b"LBOUND"], "LBOUND", is_float=is_float)
    if b"UBOUND" in options:
        upper = _parse_number(options[b"UBOUND"], "UBOUND", is_float=is_float)
    if lower > upper:
        raise ReplyError("ERR", "LBOUND can't be greater than UBOUND")
    return lower, upper


def _parse_number(text: bytes, name: str, *, is_float: bool) -> Number:
    if not is_float:
        return parse_from(text, INT64_MIN, f"{name} is not an integer or out of range")
    try:
        number = parse_long_double(text)
    except ReplyError:
        raise ReplyError("ERR", f"{name} is not a valid float") from None
    if number is None:
        return -math.inf if text.startswith(b"-") else math.inf
    return number


def _parse_stored(text: bytes, *, is_float: bool) -> Number:
    number = parse_long_double(text) if is_float else parse_int64(text)
    if number is None:
        raise ReplyError("ERR", "value cannot be Infinity")
    return number
