"""Deadlines of keys: the commands that set, show and remove them, and functions that SET and GETEX share.

A deadline is a time in Unix ms. A relative time is added to the command's time, which for writes is the log's
time. So every node computes the same deadline. A key has expired when the time has reached its deadline.
"""

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from respraft.engine.context import Context
from respraft.engine.definition import FAST, FIRST, READONLY, WRITE, Args, command
from respraft.engine.effects import GENERIC_EVENT
from respraft.engine.numbers import INT64_MAX, INT64_MIN, parse_int64
from respraft.keyspace.record import NO_EXPIRE_TIME
from respraft.resp.errors import ReplyError, invalid_expire_time, quoted, syntax_error

NO_KEY: Final = -2
"""Reply of TTL and similar commands if the key does not exist."""
NO_EXPIRY: Final = -1
"""Reply of TTL and similar commands if the key has no deadline."""

_SECOND_MS: Final = 1000
_HALF_SECOND_MS: Final = 500


class TimeUnit(NamedTuple):
    """The meaning of a time that a client sends."""

    scale: int  # Milliseconds in one unit.
    relative: bool  # Whether it counts from now, and not from 1970.


TIME_UNITS: Final = {
    b"EX": TimeUnit(_SECOND_MS, relative=True),
    b"PX": TimeUnit(1, relative=True),
    b"EXAT": TimeUnit(_SECOND_MS, relative=False),
    b"PXAT": TimeUnit(1, relative=False),
}
"""By the options of SET and GETEX."""


def expiry_of_option(now_ms: int, amount: bytes, unit: TimeUnit, command: str) -> int:
    """Return the deadline that an option such as EX 10 means. The error text names the command.

    Raises:
        ReplyError: `amount` is no integer or not positive, or the deadline needs more than 64 bits.
    """
    given = parse_int64(amount)
    expire_at = given * unit.scale
    if unit.relative:
        expire_at += now_ms
    if given <= 0 or expire_at > INT64_MAX:
        raise invalid_expire_time(command)
    return expire_at


@command("EXPIRE", arity=-3, flags=WRITE | FAST, keys=FIRST, work=2)
def expire(ctx: Context, args: list[bytes]) -> int:
    """Let a key expire after some seconds; return 1 if it does."""
    return _expire(ctx, args, TIME_UNITS[b"EX"], "expire")


@command("PEXPIRE", arity=-3, flags=WRITE | FAST, keys=FIRST, work=2)
def pexpire(ctx: Context, args: list[bytes]) -> int:
    """Let a key expire after some milliseconds; return 1 if it does."""
    return _expire(ctx, args, TIME_UNITS[b"PX"], "pexpire")


@command("EXPIREAT", arity=-3, flags=WRITE | FAST, keys=FIRST, work=2)
def expireat(ctx: Context, args: list[bytes]) -> int:
    """Let a key expire at a time in seconds; return 1 if it does."""
    return _expire(ctx, args, TIME_UNITS[b"EXAT"], "expireat")


@command("PEXPIREAT", arity=-3, flags=WRITE | FAST, keys=FIRST, work=2)
def pexpireat(ctx: Context, args: list[bytes]) -> int:
    """Let a key expire at a time in milliseconds; return 1 if it does."""
    return _expire(ctx, args, TIME_UNITS[b"PXAT"], "pexpireat")


@command("PERSIST", arity=2, flags=WRITE | FAST, keys=FIRST, work=1)
def persist(ctx: Context, args: list[bytes]) -> int:
    """Remove the deadline of a key; return 1 if there was one."""
    return int(remove_ttl(ctx, args[1]))


def remove_ttl(ctx: Context, key: bytes) -> bool:
    """Let a key never expire; return whether it had a deadline."""
    record = ctx.find(key)
    if record is None or record.expire_at == NO_EXPIRE_TIME:
        return False
    ctx.set_expiry(key, NO_EXPIRE_TIME)
    ctx.notify(GENERIC_EVENT, "persist", key)
    return True


def expire_key(ctx: Context, key: bytes, expire_at: int) -> None:
    """Give a key a deadline. If the deadline has passed, delete the key."""
    if expire_at <= ctx.now_ms:  # It may be 0, which would mean NO_EXPIRE_TIME, or negative.
        ctx.delete(key)
        ctx.notify(GENERIC_EVENT, "del", key)
    else:
        ctx.set_expiry(key, expire_at)
        ctx.notify(GENERIC_EVENT, "expire", key)


@command("TTL", arity=2, flags=READONLY | FAST, keys=FIRST)
def ttl(ctx: Context, args: list[bytes]) -> int:
    """Return the time until a key expires, in seconds, rounded to the nearest."""
    return to_seconds(pttl(ctx, args))


@command("PTTL", arity=2, flags=READONLY | FAST, keys=FIRST)
def pttl(ctx: Context, args: list[bytes]) -> int:
    """Return the time until a key expires, in milliseconds."""
    expire_at = pexpiretime(ctx, args)
    return expire_at if expire_at < 0 else expire_at - ctx.now_ms


@command("EXPIRETIME", arity=2, flags=READONLY | FAST, keys=FIRST)
def expiretime(ctx: Context, args: list[bytes]) -> int:
    """Return the deadline of a key, in seconds, rounded to the nearest."""
    return to_seconds(pexpiretime(ctx, args))


@command("PEXPIRETIME", arity=2, flags=READONLY | FAST, keys=FIRST)
def pexpiretime(ctx: Context, args: list[bytes]) -> int:
    """Return the deadline of a key, in milliseconds."""
    record = ctx.find(args[1])
    if record is None:
        return NO_KEY
    return record.expire_at or NO_EXPIRY


def _expire(ctx: Context, args: list[bytes], unit: TimeUnit, command: str) -> int:
    """Give a key a deadline if the conditions allow it; return 1 if so."""
    conditions = parse_conditions(args[3:])
    expire_at = parse_int64(args[2]) * unit.scale
    if not INT64_MIN <= expire_at <= INT64_MAX:
        raise invalid_expire_time(command)
    if unit.relative:
        expire_at += ctx.now_ms
        if expire_at > INT64_MAX:
            raise invalid_expire_time(command)
    key = args[1]
    record = ctx.find(key)
    if record is None or not holds(conditions, record.expire_at, expire_at):
        return 0
    expire_key(ctx, key, expire_at)
    return 1


def to_seconds(time_ms: int) -> int:
    """Return milliseconds in seconds, rounded as Redis rounds. Negative numbers, such as NO_KEY, stay."""
    return time_ms if time_ms < 0 else (time_ms + _HALF_SECOND_MS) // _SECOND_MS


def parse_conditions(options: Sequence[bytes]) -> frozenset[bytes]:
    """Return the options NX, XX, GT and LT of EXPIRE, which must fit together."""
    conditions = frozenset(option.upper() for option in options)
    if not conditions:
        return conditions
    for option in options:
        if option.upper() not in (b"NX", b"XX", b"GT", b"LT"):
            raise ReplyError("ERR", f"Unsupported option {quoted(option)}")
    if b"NX" in conditions and len(conditions) > 1:
        raise ReplyError("ERR", "NX and XX, GT or LT options at the same time are not compatible")
    if b"GT" in conditions and b"LT" in conditions:
        raise ReplyError("ERR", "GT and LT options at the same time are not compatible")
    return conditions


def holds(conditions: frozenset[bytes], current: int, wanted: int) -> bool:
    """Tell whether every condition allows `wanted` in place of `current`. No deadline is the latest one."""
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


# The options of SET and GETEX: words such as NX, and a time at which the key expires.


class Options(NamedTuple):
    """The options of one command."""

    words: set[bytes]
    """Upper-case."""
    unit: TimeUnit | None
    """Of the time; None if no time is given."""
    amount: bytes
    """The time itself, as the client sent it."""

    def expire_at(self, now_ms: int, command: str) -> int:
        """Return the deadline that the time means. Raise ReplyError if Redis refuses the time."""
        assert self.unit is not None, "the caller has looked"
        return expiry_of_option(now_ms, self.amount, self.unit, command)


def parse_options(args: Args, start: int, words: Collection[bytes]) -> Options:
    """Parse the options from position `start` on. Options may repeat; the last time counts.

    Args:
        args: The words of the command.
        start: Position of the first option.
        words: The options that the command has besides EX, PX, EXAT and PXAT.

    Raises:
        ReplyError: There is an unknown option, or two options that exclude each other.
    """
    given: set[bytes] = set()
    unit: TimeUnit | None = None
    amount = b""
    position = start
    while position < len(args):
        option = args[position].upper()
        position += 1
        if option in words:
            given.add(option)
        elif unit in (None, TIME_UNITS.get(option)) and option in TIME_UNITS and position < len(args):
            unit, amount = TIME_UNITS[option], args[position]
            position += 1
        else:
            raise syntax_error()
    if given >= {b"NX", b"XX"} or (unit is not None and given & {b"KEEPTTL", b"PERSIST"}):
        raise syntax_error()
    return Options(given, unit, amount)
