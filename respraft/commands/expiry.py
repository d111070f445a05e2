"""Key expiry: EXPIRE, TTL, PERSIST and their variants, and the options that SET and GETEX share.

An expire time is a log time in milliseconds, so every node computes the same one. A TTL is added to the
command's time, and a Unix time is converted. A key has expired once its expire time is reached.
"""

from collections.abc import Collection
from typing import Final

from respraft.engine.catalog.definition import FAST, FIRST, READONLY, WRITE, Args, command
from respraft.engine.context import Context
from respraft.engine.effects import GENERIC_EVENT
from respraft.engine.parsing.numbers import parse_int64
from respraft.keyspace.rows.record import NO_EXPIRE_TIME
from respraft.keyspace.types.intset import is_int64
from respraft.keyspace.unix_time import Moment
from respraft.resp.errors import ReplyError, invalid_expire_time, quoted, syntax_error

NO_KEY: Final = -2
"""Reply of TTL and similar commands if the key does not exist."""
NO_EXPIRY: Final = -1
"""Reply of TTL and similar commands if the key has no TTL."""

_SECOND_MS: Final = 1000
_HALF_SECOND_MS: Final = 500


class TimeUnit:
    """The meaning of a time that a client sends."""

    def __init__(self, scale: int, *, relative: bool) -> None:
        self.scale: Final = scale
        """Milliseconds in one unit."""
        self.relative: Final = relative
        """Whether it counts from now, and not from 1970."""

    def expire_at(self, moment: Moment, given: int, command: str) -> int:
        """Return the expire time that a number in this unit means. Raise ReplyError beyond 64 bits."""
        given_ms = given * self.scale
        expire_at = given_ms + moment.now_ms if self.relative else moment.unix_time.to_log(given_ms)
        if not is_int64(given_ms if given < 0 else expire_at):
            raise invalid_expire_time(command)
        return expire_at


TIME_UNITS: Final = {
    b"EX": TimeUnit(_SECOND_MS, relative=True),
    b"PX": TimeUnit(1, relative=True),
    b"EXAT": TimeUnit(_SECOND_MS, relative=False),
    b"PXAT": TimeUnit(1, relative=False),
}
"""The unit of each expiry option of SET and GETEX."""


class Options:
    """The options of a SET or GETEX."""

    __slots__ = ("amount", "condition", "flags", "unit")

    def __init__(
        self, flags: set[bytes], unit: TimeUnit | None, amount: bytes, condition: tuple[bytes, bytes] | None
    ) -> None:
        self.flags: Final = flags
        """The options without a value, such as NX, in upper case."""
        self.unit: Final = unit
        """The unit of `amount`; None if there is no expiry option."""
        self.amount: Final = amount
        """The time itself, as the client sent it."""
        self.condition: Final = condition
        """An option such as IFEQ, in upper case, and its operand."""

    def expire_at(self, moment: Moment, command: str) -> int:
        """Return the expire time that the options give. Raise ReplyError if Redis refuses it."""
        assert self.unit is not None, "the caller has looked"
        return expiry_of_option(moment, self.amount, self.unit, command)


def parse_options(
    args: Args, start: int, flags: Collection[bytes], conditions: Collection[bytes] = ()
) -> Options:
    """Parse the options from position `start` on. Options may repeat; the last value wins.

    Args:
        args: The arguments of the command.
        start: Position of the first option.
        flags: The options that the command has besides EX, PX, EXAT and PXAT.
        conditions: Its options with an operand. They exclude each other, and NX and XX.

    Raises:
        ReplyError: There is an unknown option, or two options that exclude each other.
    """
    given: set[bytes] = set()
    unit: TimeUnit | None = None
    condition: tuple[bytes, bytes] | None = None
    amount = b""
    position = start
    while position < len(args):
        option = args[position].upper()
        position += 1
        if option in flags:
            given.add(option)
        elif option in TIME_UNITS and (unit is None or unit is TIME_UNITS[option]) and position < len(args):
            unit, amount = TIME_UNITS[option], args[position]
            position += 1
        elif option in conditions and (condition is None or condition[0] == option) and position < len(args):
            condition = option, args[position]
            position += 1
        else:
            raise syntax_error()
    if (b"NX" in given) + (b"XX" in given) + (condition is not None) > 1:
        raise syntax_error()
    if unit is not None and (b"KEEPTTL" in given or b"PERSIST" in given):
        raise syntax_error()
    return Options(given, unit, amount, condition)


def expiry_of_option(moment: Moment, amount: bytes, unit: TimeUnit, command: str) -> int:
    """Return the expire time that an option such as EX 10 means. The error text names the command.

    Raises:
        ReplyError: `amount` is no integer or not positive, or the expire time needs more than 64 bits.
    """
    given = parse_int64(amount)
    if given <= 0:
        raise invalid_expire_time(command)
    return unit.expire_at(moment, given, command)


@command("EXPIRE", arity=-3, flags=WRITE | FAST, keys=FIRST, work=2)
def expire(ctx: Context, args: list[bytes]) -> int:
    """Set the TTL of a key in seconds; return 1 if it was set."""
    return _expire(ctx, args, TIME_UNITS[b"EX"], "expire")


@command("PEXPIRE", arity=-3, flags=WRITE | FAST, keys=FIRST, work=2)
def pexpire(ctx: Context, args: list[bytes]) -> int:
    """Set the TTL of a key in milliseconds; return 1 if it was set."""
    return _expire(ctx, args, TIME_UNITS[b"PX"], "pexpire")


@command("EXPIREAT", arity=-3, flags=WRITE | FAST, keys=FIRST, work=2)
def expireat(ctx: Context, args: list[bytes]) -> int:
    """Set the expire time of a key in Unix seconds; return 1 if it was set."""
    return _expire(ctx, args, TIME_UNITS[b"EXAT"], "expireat")


@command("PEXPIREAT", arity=-3, flags=WRITE | FAST, keys=FIRST, work=2)
def pexpireat(ctx: Context, args: list[bytes]) -> int:
    """Set the expire time of a key in Unix milliseconds; return 1 if it was set."""
    return _expire(ctx, args, TIME_UNITS[b"PXAT"], "pexpireat")


@command("PERSIST", arity=2, flags=WRITE | FAST, keys=FIRST, work=1)
def persist(ctx: Context, args: list[bytes]) -> int:
    """Remove the TTL of a key; return 1 if there was one."""
    return int(remove_ttl(ctx, args[1]))


@command("TTL", arity=2, flags=READONLY | FAST, keys=FIRST)
def ttl(ctx: Context, args: list[bytes]) -> int:
    """Return the TTL of a key in seconds, rounded to the nearest."""
    return to_seconds(pttl(ctx, args))


@command("PTTL", arity=2, flags=READONLY | FAST, keys=FIRST)
def pttl(ctx: Context, args: list[bytes]) -> int:
    """Return the TTL of a key in milliseconds."""
    expire_at = _expiry(ctx, args[1])
    return expire_at if expire_at < 0 else expire_at - ctx.now_ms


@command("EXPIRETIME", arity=2, flags=READONLY | FAST, keys=FIRST)
def expiretime(ctx: Context, args: list[bytes]) -> int:
    """Return the expire time of a key, in seconds, rounded to the nearest."""
    return to_seconds(pexpiretime(ctx, args))


@command("PEXPIRETIME", arity=2, flags=READONLY | FAST, keys=FIRST)
def pexpiretime(ctx: Context, args: list[bytes]) -> int:
    """Return the expire time of a key, in milliseconds."""
    return ctx.unix_time.from_log(_expiry(ctx, args[1]))


def _expiry(ctx: Context, key: bytes) -> int:
    """Return the expire time of a key, NO_EXPIRY or NO_KEY."""
    record = ctx.find(key)
    if record is None:
        return NO_KEY
    return record.expire_at or NO_EXPIRY


def remove_ttl(ctx: Context, key: bytes) -> bool:
    """Remove the TTL of a key and notify; return whether it had one."""
    record = ctx.find(key)
    if record is None or record.expire_at == NO_EXPIRE_TIME:
        return False
    ctx.set_expiry(key, NO_EXPIRE_TIME)
    ctx.notify(GENERIC_EVENT, "persist", key)
    return True


def expire_key(ctx: Context, key: bytes, expire_at: int) -> None:
    """Set the expire time of a key, or delete the key if that time has passed."""
    if ctx.has_passed(expire_at):  # It may be 0, which would mean NO_EXPIRE_TIME, or negative.
        ctx.delete(key)
        ctx.notify(GENERIC_EVENT, "del", key)
    else:
        ctx.set_expiry(key, expire_at)
        ctx.notify(GENERIC_EVENT, "expire", key)


def _expire(ctx: Context, args: list[bytes], unit: TimeUnit, command: str) -> int:
    """Give a key an expire time if the conditions allow it; return 1 if so."""
    conditions = parse_conditions(args[3:])
    expire_at = unit.expire_at(ctx, parse_int64(args[2]), command)
    key = args[1]
    record = ctx.find(key)
    if record is None or not holds(conditions, record.expire_at, expire_at):
        return 0
    expire_key(ctx, key, expire_at)
    return 1


def to_seconds(time_ms: int) -> int:
    """Return milliseconds in seconds, rounded as Redis rounds. Negative numbers, such as NO_KEY, stay."""
    return time_ms if time_ms < 0 else (time_ms + _HALF_SECOND_MS) // _SECOND_MS


def parse_conditions(options: list[bytes]) -> set[bytes]:
    """Return the options NX, XX, GT and LT of EXPIRE, which must be compatible."""
    conditions: set[bytes] = set()
    for option in options:
        condition = option.upper()
        if condition not in (b"NX", b"XX", b"GT", b"LT"):
            raise ReplyError("ERR", f"Unsupported option {quoted(option)}")
        conditions.add(condition)
    if b"NX" in conditions and len(conditions) > 1:
        raise ReplyError("ERR", "NX and XX, GT or LT options at the same time are not compatible")
    if b"GT" in conditions and b"LT" in conditions:
        raise ReplyError("ERR", "GT and LT options at the same time are not compatible")
    return conditions


def holds(conditions: set[bytes], current: int, wanted: int) -> bool:
    """Tell whether every condition allows `wanted` in place of `current`. No TTL counts as infinite."""
    if not conditions:
        return True
    has_ttl = current != NO_EXPIRE_TIME
    if b"NX" in conditions and has_ttl:
        return False
    if b"XX" in conditions and not has_ttl:
        return False
    if b"GT" in conditions and (not has_ttl or wanted <= current):
        return False
    return not (b"LT" in conditions and has_ttl and wanted >= current)
