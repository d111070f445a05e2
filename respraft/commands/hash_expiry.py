"""Hash field expiry: HEXPIRE, HTTL, HPERSIST and the rest. A field has expired once its time is reached.

HGETEX, HSETEX and HGETDEL, which Redis 7.4 lacks, have the replies of Valkey 9. So have the other commands
without `Compat.redis_7_4`.
"""

from collections.abc import Collection
from typing import Final

from respraft.commands.expiry import (
    NO_EXPIRY,
    NO_KEY,
    TIME_UNITS,
    TimeUnit,
    holds,
    parse_conditions,
    parse_options,
    to_seconds,
)
from respraft.engine.catalog.definition import (
    DENY_OOM,
    FAST,
    FIRST,
    READONLY,
    RETURNS_DATA,
    WRITE,
    Args,
    command,
)
from respraft.engine.context import Context
from respraft.engine.effects import HASH_EVENT
from respraft.engine.parsing.arguments import parse_from
from respraft.engine.parsing.numbers import parse_int64
from respraft.keyspace.rows.record import NO_EXPIRE_TIME
from respraft.keyspace.types.hashes import Hash
from respraft.rdb.primitives import as_integer
from respraft.resp.errors import ReplyError, invalid_expire_time, syntax_error

NO_FIELD: Final = NO_KEY
"""The reply for a field that does not exist."""
_REFUSED: Final = 0
_DONE: Final = 1
_DELETED: Final = 2
"""The expire time is not in the future, so the field is deleted."""

_LATEST_MS: Final = (1 << 46) - 1
"""The latest expire time of a field in Redis, in the year 4199."""

_CONDITIONS: Final = (b"NX", b"XX", b"GT", b"LT")
_TWO_CONDITIONS: Final = ({b"XX", b"GT"}, {b"XX", b"LT"})
"""Redis takes one condition. Valkey and the earlier feature levels take these, too."""

_SET_OPTIONS: Final = (b"NX", b"XX", b"FNX", b"FXX", b"KEEPTTL")
"""Options of HSETEX. The first four: set only if the key, or all fields, are missing or present."""


@command("HEXPIRE", arity=-6, flags=WRITE | FAST, keys=FIRST, work=14, work_each=18)
def hexpire(ctx: Context, args: Args) -> list[int]:
    """Set the TTL of fields in seconds. Return what happened to each field."""
    return _expire(ctx, args, TIME_UNITS[b"EX"], "hexpire")


@command("HPEXPIRE", arity=-6, flags=WRITE | FAST, keys=FIRST, work=14, work_each=18)
def hpexpire(ctx: Context, args: Args) -> list[int]:
    """Set the TTL of fields in milliseconds. Return what happened to each field."""
    return _expire(ctx, args, TIME_UNITS[b"PX"], "hpexpire")


@command("HEXPIREAT", arity=-6, flags=WRITE | FAST, keys=FIRST, work=14, work_each=18)
def hexpireat(ctx: Context, args: Args) -> list[int]:
    """Set the expire time of fields in Unix seconds. Return what happened to each field."""
    return _expire(ctx, args, TIME_UNITS[b"EXAT"], "hexpireat")


@command("HPEXPIREAT", arity=-6, flags=WRITE | FAST, keys=FIRST, work=14, work_each=18)
def hpexpireat(ctx: Context, args: Args) -> list[int]:
    """Set the expire time of fields in Unix milliseconds. Return what happened to each field."""
    return _expire(ctx, args, TIME_UNITS[b"PXAT"], "hpexpireat")


@command("HPERSIST", arity=-5, flags=WRITE | FAST, keys=FIRST, work=22, work_each=18)
def hpersist(ctx: Context, args: Args) -> list[int]:
    """Remove the TTL of fields. Return what happened to each field."""
    changed, fields = _open_with_fields(ctx, args)
    replies = []
    for field in fields:
        reply = _expiry(changed, field)
        if reply > 0:
            changed.set_expiry(field, NO_EXPIRE_TIME)
            reply = _DONE
        replies.append(reply)
    if _DONE in replies:
        ctx.save(args[1], changed, HASH_EVENT, "hpersist")
    return replies


@command("HTTL", arity=-5, flags=READONLY | FAST, keys=FIRST)
def httl(ctx: Context, args: Args) -> list[int]:
    """Return the TTL of each field in seconds, rounded up."""
    return _in_seconds(ctx, hpttl(ctx, args))


@command("HPTTL", arity=-5, flags=READONLY | FAST, keys=FIRST)
def hpttl(ctx: Context, args: Args) -> list[int]:
    """Return the TTL of each field in milliseconds."""
    return [expire_at if expire_at < 0 else expire_at - ctx.now_ms for expire_at in _expiries(ctx, args)]


@command("HEXPIRETIME", arity=-5, flags=READONLY | FAST, keys=FIRST)
def hexpiretime(ctx: Context, args: Args) -> list[int]:
    """Return the expire time of each field, in seconds, rounded up."""
    return _in_seconds(ctx, hpexpiretime(ctx, args))


@command("HPEXPIRETIME", arity=-5, flags=READONLY | FAST, keys=FIRST)
def hpexpiretime(ctx: Context, args: Args) -> list[int]:
    """Return the expire time of each field, in milliseconds."""
    return list(map(ctx.unix_time.from_log, _expiries(ctx, args)))


def _expiries(ctx: Context, args: Args) -> list[int]:
    found, fields = _open_with_fields(ctx, args, syntax_error())
    return [_expiry(found, field) for field in fields]


def _in_seconds(ctx: Context, times_ms: list[int]) -> list[int]:
    if not ctx.compat.redis_7_4:
        return list(map(to_seconds, times_ms))
    return [each if each < 0 else (each + 999) // 1000 for each in times_ms]


def _open_with_fields(
    ctx: Context, args: Args, refusal: ReplyError | None = None
) -> tuple[Hash, list[bytes]]:
    """Return hash and fields of a command that has no other arguments. `refusal`: see `_parse_fields`."""
    if ctx.compat.redis_7_4:
        found = ctx.open(Hash, args[1])
        return found, _counted_fields(ctx, args, 2, "Number of fields must be a positive integer")
    fields = _parse_fields(args, 2, refusal=refusal)
    ctx.budget.spend(len(fields))
    return ctx.open(Hash, args[1]), fields


@command("HGETEX", arity=-5, flags=WRITE | FAST | RETURNS_DATA, keys=FIRST, work=14, work_each=14)
def hgetex(ctx: Context, args: Args) -> list[bytes | None]:
    """Return the values of fields, and change their TTL."""
    args = _options_first(ctx, args, 2, (*TIME_UNITS, b"PERSIST"))
    at = _find_fields(args, 2)
    options = parse_options(args[2:at], 0, (b"PERSIST",))
    fields = _parse_fields(args, at)
    ctx.budget.spend(len(fields))
    changed = ctx.open(Hash, args[1])
    expire_at = NO_EXPIRE_TIME
    if options.unit is not None:
        expire_at = _parse_expiry(ctx, options.amount, options.unit, "hgetex")
    values = changed.get_many(fields)
    there = [field for field, value in zip(fields, values, strict=True) if value is not None]
    if options.unit is not None:
        for field in there:
            _set_expiry(ctx, changed, field, expire_at)
        if there:
            ctx.save(args[1], changed, HASH_EVENT, _event(ctx, expire_at))
    elif options.flags and any(changed.expire_at(field) for field in there):
        for field in there:
            changed.set_expiry(field, NO_EXPIRE_TIME)
        ctx.save(args[1], changed, HASH_EVENT, "hpersist")
    return values


@command("HSETEX", arity=-6, flags=WRITE | DENY_OOM | FAST, keys=FIRST, work=60, work_each=30)
def hsetex(ctx: Context, args: Args) -> int:
    """Set fields with one TTL, if the conditions allow it; return 1 if so."""
    args = _options_first(ctx, args, 2, (*TIME_UNITS, *_SET_OPTIONS), args_each=2)
    at = _find_fields(args, 2)
    options = parse_options(args[2:at], 0, _SET_OPTIONS)
    if options.flags >= {b"FNX", b"FXX"}:
        raise syntax_error()
    pairs = _parse_fields(args, at, args_each=2)
    expire_at = NO_EXPIRE_TIME
    if options.unit is not None:
        expire_at = _parse_expiry(ctx, options.amount, options.unit, "hsetex")
    fields = pairs[::2]
    ctx.budget.spend(len(fields))
    changed = ctx.open(Hash, args[1])
    if not _allows(options.flags, changed, fields):
        return 0
    for field, value in zip(fields, pairs[1::2], strict=True):
        changed.put(field, value, keep_ttl=b"KEEPTTL" in options.flags)
    ctx.save(args[1], changed, HASH_EVENT, "hset")
    if options.unit is not None:
        for field in fields:
            _set_expiry(ctx, changed, field, expire_at)
        if ctx.has_passed(expire_at):
            ctx.notify(HASH_EVENT, "hexpire", args[1])
        ctx.save(args[1], changed, HASH_EVENT, _event(ctx, expire_at))
    return 1


@command("HGETDEL", arity=-5, flags=WRITE | FAST | RETURNS_DATA, keys=FIRST, work=5, work_each=5)
def hgetdel(ctx: Context, args: Args) -> list[bytes | None]:
    """Return the values of fields, and delete the fields."""
    fields = _parse_fields(args, 2)
    ctx.budget.spend(len(fields))
    changed = ctx.open(Hash, args[1])
    values = []
    for field in fields:
        values.append(changed.hold(field))
        changed.remove(field)
    if any(value is not None for value in values):
        ctx.save(args[1], changed, HASH_EVENT, "hdel")
    return values


def _expire(ctx: Context, args: Args, unit: TimeUnit, command: str) -> list[int]:
    """Do what HEXPIRE does, with a time in any unit."""
    args = _options_first(ctx, args, 3, _CONDITIONS)
    if ctx.compat.redis_7_4 and not ctx.imports.is_writing:  # Valkey takes more conditions, and later times.
        changed = ctx.open(Hash, args[1])
        expire_at = _parse_limited_expiry(ctx, args[2], unit, command)
        at = 4 if args[3].upper() in _CONDITIONS else 3
        if len(args) > 7 and {args[3].upper(), args[4].upper()} in _TWO_CONDITIONS:
            at = 5
        conditions = parse_conditions(args[3:at])
        fields = _counted_fields(ctx, args, at, "Parameter `numFields` should be greater than 0")
    else:
        at = _find_fields(args, 3)
        conditions = parse_conditions(args[3:at])
        fields = _parse_fields(args, at)
        expire_at = _parse_expiry(ctx, args[2], unit, command)
        ctx.budget.spend(len(fields))
        changed = ctx.open(Hash, args[1])
    changed.expect_ttls()
    replies = []
    for field in fields:
        current = _expiry(changed, field)
        if current == NO_FIELD:
            replies.append(NO_FIELD)
        elif not holds(conditions, max(current, NO_EXPIRE_TIME), expire_at):
            replies.append(_REFUSED)
        else:
            replies.append(_set_expiry(ctx, changed, field, expire_at))
    if max(replies) > _REFUSED:
        is_deletion = ctx.compat.redis_7_4 and _DELETED in replies
        ctx.save(args[1], changed, HASH_EVENT, "hdel" if is_deletion else _event(ctx, expire_at))
    return replies


def _set_expiry(ctx: Context, changed: Hash, field: bytes, expire_at: int) -> int:
    """Set the expire time of an existing field, or delete the field if that time has passed."""
    if ctx.has_passed(expire_at):
        changed.remove(field)
        return _DELETED
    changed.set_expiry(field, expire_at)
    return _DONE


def _event(ctx: Context, expire_at: int) -> str:
    """Return the name of the keyspace notification for fields that got an expire time."""
    return "hexpired" if ctx.has_passed(expire_at) else "hexpire"


def _expiry(found: Hash, field: bytes) -> int:
    """Return the expire time of a field, NO_EXPIRY or NO_FIELD."""
    if found.get(field) is None:
        return NO_FIELD
    return found.expire_at(field) or NO_EXPIRY


def _allows(flags: set[bytes], changed: Hash, fields: list[bytes]) -> bool:
    """Tell whether the conditions of HSETEX hold."""
    if (b"NX" in flags and not changed.empty) or (b"XX" in flags and changed.empty):
        return False
    there = [changed.get(field) is not None for field in fields]
    return not (b"FNX" in flags and any(there)) and not (b"FXX" in flags and not all(there))


def _counted_fields(ctx: Context, args: Args, at: int, if_not_positive: str) -> list[bytes]:
    """Return and charge what follows FIELDS numfields at a position, with the errors of Redis 7.4."""
    if args[at].upper() != b"FIELDS":
        raise ReplyError("ERR", "Mandatory argument FIELDS is missing or not at the right position")
    fields = args[at + 2 :]
    if parse_from(args[at + 1], 1, if_not_positive) != len(fields):
        raise ReplyError("ERR", "The `numfields` parameter must match the number of arguments")
    ctx.budget.spend(len(fields))
    return fields


def _parse_limited_expiry(ctx: Context, amount: bytes, unit: TimeUnit, command: str) -> int:
    """Do what `_parse_expiry` does, with the limit and the errors of Redis 7.4."""
    given = parse_int64(amount)
    if given < 0:
        raise ReplyError("ERR", "invalid expire time, must be >= 0")
    if given * unit.scale + (ctx.unix_time.from_log(ctx.now_ms) if unit.relative else 0) > _LATEST_MS:
        raise invalid_expire_time(command)
    return unit.expire_at(ctx, given, command)


def _parse_fields(
    args: Args, at: int, *, args_each: int = 1, refusal: ReplyError | None = None
) -> list[bytes]:
    """Return the arguments that follow FIELDS numfields.

    Args:
        args: The command.
        at: Where FIELDS must be.
        args_each: 2 if each field is followed by its value.
        refusal: The error for a wrong number of fields, if it is not the usual one.
    """
    if args[at].upper() != b"FIELDS":
        raise syntax_error()
    rest = args[at + 2 :]
    if not rest:
        raise refusal or _wrong_number()
    number = parse_int64(args[at + 1])
    if number < 1 or number * args_each != len(rest):
        raise refusal or _wrong_number()
    return rest


def _options_first(
    ctx: Context, args: Args, start: int, options: Collection[bytes], args_each: int = 1
) -> Args:
    """Return a command with all options in front of FIELDS. Redis 8.8 takes them behind the fields, too."""
    if ctx.compat.options_follow_fields:
        for at in range(start, len(args) - 2):
            if args[at].upper() == b"FIELDS":
                count = as_integer(args[at + 1]) or 0
                end = at + 2 + count * args_each
                if count > 0 and end < len(args) and args[end].upper() in options:
                    return [*args[:at], *args[end:], *args[at:end]]
                break
    return args


def _find_fields(args: Args, start: int) -> int:
    """Return the position of the argument FIELDS."""
    for at in range(start, len(args)):
        if args[at].upper() == b"FIELDS":
            return at
    raise _wrong_number()


def _parse_expiry(ctx: Context, amount: bytes, unit: TimeUnit, command: str) -> int:
    """Return the expire time that a command asks for. It may be in the past."""
    given = parse_int64(amount)
    if given < 0:
        raise invalid_expire_time(command)
    return unit.expire_at(ctx, given, command)


def _wrong_number() -> ReplyError:
    return ReplyError("ERR", "numfields should be greater than 0 and match the provided number of fields")
