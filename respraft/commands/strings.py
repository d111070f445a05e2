"""The string commands.

A command checks offsets, numbers and lengths before it writes anything or allocates much memory.
`engine/parsing/numbers.py` reads and prints numbers as Redis does.
"""

from fractions import Fraction
from typing import Final

from respraft.commands.expiry import TIME_UNITS, expire_key, expiry_of_option, parse_options, remove_ttl
from respraft.commands.string_conditions import meets
from respraft.commands.string_series import get_many, incr_many, increment, psetex_many, set_many, setex_many
from respraft.costs import CHANGE_ELEMENTS, FLOAT_ELEMENTS, REPEATED_BYTES
from respraft.engine.catalog.definition import (
    ALL,
    DENY_OOM,
    EVERY_OTHER,
    FAST,
    FIRST,
    FIRST_TWO,
    READONLY,
    RETURNS_DATA,
    WRITE,
    Args,
    command,
    counted,
)
from respraft.engine.catalog.key_specs import VALUE_CONDITIONS
from respraft.engine.charges import spend_on_digits
from respraft.engine.context import Context
from respraft.engine.effects import EXPIRED_EVENT, GENERIC_EVENT, STRING_EVENT
from respraft.engine.parsing.arguments import parse_from
from respraft.engine.parsing.numbers import (
    INT64_MIN,
    add_long_doubles,
    format_long_double,
    parse_int64,
    parse_long_double,
)
from respraft.keyspace.rows.record import NO_EXPIRE_TIME
from respraft.resp.errors import ReplyError, syntax_error, wrong_arity, wrong_type
from respraft.resp.replies import OK, Reply, SimpleString

STRING_BYTES_MAX: Final = 512 << 20
"""Longest value that a command may build: Redis's default for proto-max-bulk-len. It is a constant, because
all nodes must refuse the same commands."""

LCS_BITS: Final = 1024
"""LCS is charged one element for comparing one byte with this many bytes."""


@command("GET", arity=2, flags=READONLY | FAST | RETURNS_DATA, keys=FIRST, series=get_many)
def get(ctx: Context, args: Args) -> bytes | None:
    """Return a string."""
    return ctx.get_string(args[1])


@command("SET", arity=-3, flags=WRITE | DENY_OOM, keys=FIRST, series=set_many)
def set_(ctx: Context, args: Args) -> SimpleString | bytes | None:
    """Set a string. With GET, return the old one."""
    key, value = args[1], args[2]
    if len(args) == 3:
        _set(ctx, key, value)
        return OK
    conditions = VALUE_CONDITIONS if ctx.compat.set_conditions else ()
    options = parse_options(args, 3, (b"NX", b"XX", b"GET", b"KEEPTTL"), conditions)
    flags = options.flags
    expire_at = options.expire_at(ctx, "set") if options.unit is not None else NO_EXPIRE_TIME
    old = ctx.get_string(key) if b"GET" in flags else None
    if (b"NX" in flags and ctx.exists(key)) or (b"XX" in flags and not ctx.exists(key)):
        return old
    if options.condition is not None and not meets(ctx, key, *options.condition):
        return old
    if b"KEEPTTL" in flags:
        ctx.replace_string(key, value)
        ctx.notify(STRING_EVENT, "set", key)
    else:
        _set(ctx, key, value, expire_at)
    return old if b"GET" in flags else OK


@command("SETNX", arity=3, flags=WRITE | DENY_OOM | FAST, keys=FIRST)
def setnx(ctx: Context, args: Args) -> int:
    """Set a string if there is no such key; return 1 if so."""
    if ctx.exists(args[1]):
        return 0
    _set(ctx, args[1], args[2])
    return 1


@command("SETEX", arity=4, flags=WRITE | DENY_OOM, keys=FIRST, series=setex_many)
def setex(ctx: Context, args: Args) -> SimpleString:
    """Set a string that expires after some seconds."""
    _set(ctx, args[1], args[3], expiry_of_option(ctx, args[2], TIME_UNITS[b"EX"], "setex"))
    return OK


@command("PSETEX", arity=4, flags=WRITE | DENY_OOM, keys=FIRST, series=psetex_many)
def psetex(ctx: Context, args: Args) -> SimpleString:
    """Set a string that expires after some milliseconds."""
    _set(ctx, args[1], args[3], expiry_of_option(ctx, args[2], TIME_UNITS[b"PX"], "psetex"))
    return OK


def _set(ctx: Context, key: bytes, value: bytes, expire_at: int = NO_EXPIRE_TIME) -> None:
    ctx.set_string(key, value, expire_at=expire_at)
    ctx.notify(STRING_EVENT, "set", key)
    if expire_at:
        ctx.notify(GENERIC_EVENT, "expire", key)
        if ctx.has_passed(expire_at):
            ctx.notify(EXPIRED_EVENT, "expired", key)


@command("GETSET", arity=3, flags=WRITE | DENY_OOM | FAST | RETURNS_DATA, keys=FIRST)
def getset(ctx: Context, args: Args) -> bytes | None:
    """Set a string; return the old one."""
    old = ctx.get_string(args[1])
    _set(ctx, args[1], args[2])
    return old


@command("GETDEL", arity=2, flags=WRITE | FAST | RETURNS_DATA, keys=FIRST, work=1)
def getdel(ctx: Context, args: Args) -> bytes | None:
    """Return a string, and delete it."""
    old = ctx.get_string(args[1])
    if old is not None:
        ctx.delete(args[1])
        ctx.notify(GENERIC_EVENT, "del", args[1])
    return old


@command("GETEX", arity=-2, flags=WRITE | FAST | RETURNS_DATA, keys=FIRST, work=2)
def getex(ctx: Context, args: Args) -> bytes | None:
    """Return a string, and change its TTL."""
    options = parse_options(args, 2, (b"PERSIST",))
    key = args[1]
    value = ctx.get_string(key)
    if value is None:  # Redis does not check the time then.
        return None
    if options.unit is not None:
        expire_key(ctx, key, options.expire_at(ctx, "getex"))
    elif options.flags:
        remove_ttl(ctx, key)
    return value


@command("MGET", arity=-2, flags=READONLY | FAST | RETURNS_DATA, keys=ALL)
def mget(ctx: Context, args: Args) -> list[bytes | None]:
    """Return many strings. Keys of other types count as missing."""
    ctx.budget.spend(len(args) - 1)
    return [_string_or_none(ctx, key) for key in args[1:]]


def _string_or_none(ctx: Context, key: bytes) -> bytes | None:
    try:
        return ctx.get_string(key)
    except ReplyError as error:
        if error != wrong_type():
            raise
        return None


@command("MSET", arity=-3, flags=WRITE | DENY_OOM, keys=EVERY_OTHER)
def mset(ctx: Context, args: Args) -> SimpleString:
    """Set many strings."""
    _check_pairs(ctx, args, "mset")
    _set_pairs(ctx, args)
    return OK


@command("MSETNX", arity=-3, flags=WRITE | DENY_OOM, keys=EVERY_OTHER)
def msetnx(ctx: Context, args: Args) -> int:
    """Set many strings if none of the keys exists; return 1 if so."""
    _check_pairs(ctx, args, "msetnx")
    if any(ctx.exists(key) for key in args[1::2]):
        return 0
    _set_pairs(ctx, args)
    return 1


@command("MSETEX", arity=-4, flags=WRITE | DENY_OOM, more_keys=counted(1, 2), level=3, work=2)
def msetex(ctx: Context, args: Args) -> int:
    """Set many strings with one TTL, if all keys meet NX or XX; return 1 if so."""
    count = parse_from(args[1], 1, "invalid numkeys value")
    if count >= 1 << 31:
        raise ReplyError("ERR", "invalid numkeys value")
    end = 2 + 2 * count
    if end > len(args):
        raise ReplyError("ERR", "wrong number of key-value pairs")
    options = parse_options(args, end, (b"NX", b"XX", b"KEEPTTL"))
    expire_at = options.expire_at(ctx, "msetex") if options.unit is not None else NO_EXPIRE_TIME
    ctx.budget.spend(2 * count)
    keys, flags = args[2:end:2], options.flags
    if (b"NX" in flags and any(map(ctx.exists, keys))) or (b"XX" in flags and not all(map(ctx.exists, keys))):
        return 0
    for key, value in zip(keys, args[3:end:2], strict=True):
        if b"KEEPTTL" in flags:
            ctx.replace_string(key, value)
        else:
            ctx.set_string(key, value, expire_at=expire_at)
        if expire_at:  # Unlike SET, Redis reports the TTL first.
            ctx.notify(GENERIC_EVENT, "expire", key)
        ctx.notify(STRING_EVENT, "set", key)
        if expire_at and ctx.has_passed(expire_at):
            ctx.notify(EXPIRED_EVENT, "expired", key)
    return 1


def _check_pairs(ctx: Context, args: Args, command: str) -> None:
    if len(args) % 2 == 0:
        raise wrong_arity(command)
    ctx.budget.spend(len(args) // 2)


def _set_pairs(ctx: Context, args: Args) -> None:
    for position in range(1, len(args), 2):
        _set(ctx, args[position], args[position + 1])


@command("APPEND", arity=3, flags=WRITE | DENY_OOM | FAST, keys=FIRST)
def append(ctx: Context, args: Args) -> int:
    """Append to a string; return its length."""
    key, addition = args[1], args[2]
    if addition:
        ctx.budget.spend(CHANGE_ELEMENTS)
        length = ctx.write_string(key, None, addition, STRING_BYTES_MAX)
    else:
        length = ctx.string_length(key)
        record = ctx.find(key)
        if record is None:
            ctx.set_string(key, b"")
        elif ctx.compat.exact_revisions:
            ctx.set_expiry(key, record.expire_at)  # For a new revision: WATCH sees a change, as in Redis.
    ctx.notify(STRING_EVENT, "append", key)
    return length


@command("STRLEN", arity=2, flags=READONLY | FAST, keys=FIRST)
def strlen(ctx: Context, args: Args) -> int:
    """Return the length of a string."""
    return ctx.string_length(args[1])


@command("GETRANGE", arity=4, flags=READONLY | RETURNS_DATA, keys=FIRST)
@command("SUBSTR", arity=4, flags=READONLY | RETURNS_DATA, keys=FIRST)
def getrange(ctx: Context, args: Args) -> bytes:
    """Return a part of a string. Start and end are inclusive. Negative ones count from the end."""
    start, end = parse_int64(args[2]), parse_int64(args[3])
    length = ctx.string_length(args[1])
    if start < 0 and end < 0 and start > end:
        return b""
    if start < 0:
        start = max(start + length, 0)
    if end < 0:
        end = max(end + length, 0)
    return ctx.string_part(args[1], start, end + 1)


@command("SETRANGE", arity=4, flags=WRITE | DENY_OOM, keys=FIRST)
def setrange(ctx: Context, args: Args) -> int:
    """Overwrite a part of a string; return its length. Zero bytes fill a gap after the old end."""
    key, part = args[1], args[3]
    offset = parse_int64(args[2])
    if offset < 0:
        raise ReplyError("ERR", "offset is out of range")
    if not part:
        return ctx.string_length(key)
    ctx.budget.spend(CHANGE_ELEMENTS)
    length = ctx.write_string(key, offset, part, STRING_BYTES_MAX)
    ctx.notify(STRING_EVENT, "setrange", key)
    return length


@command("INCR", arity=2, flags=WRITE | DENY_OOM | FAST, keys=FIRST, series=incr_many)
def incr(ctx: Context, args: Args) -> int:
    """Add 1 to a number; return the sum."""
    return increment(ctx, args[1], 1)


@command("DECR", arity=2, flags=WRITE | DENY_OOM | FAST, keys=FIRST)
def decr(ctx: Context, args: Args) -> int:
    """Subtract 1 from a number; return the difference."""
    return increment(ctx, args[1], -1)


@command("INCRBY", arity=3, flags=WRITE | DENY_OOM | FAST, keys=FIRST)
def incrby(ctx: Context, args: Args) -> int:
    """Add to a number; return the sum."""
    return increment(ctx, args[1], parse_int64(args[2]))


@command("DECRBY", arity=3, flags=WRITE | DENY_OOM | FAST, keys=FIRST)
def decrby(ctx: Context, args: Args) -> int:
    """Subtract from a number; return the difference."""
    decrement = parse_int64(args[2])
    if decrement == INT64_MIN:  # -INT64_MIN does not fit into 64 bits.
        raise ReplyError("ERR", "decrement would overflow")
    return increment(ctx, args[1], -decrement)


@command("INCRBYFLOAT", arity=3, flags=WRITE | DENY_OOM | FAST, keys=FIRST, work=9)
def incrbyfloat(ctx: Context, args: Args) -> bytes:
    """Add to a number with a fraction; return the sum."""
    ctx.budget.spend(FLOAT_ELEMENTS)
    stored = ctx.get_string(args[1])
    spend_on_digits(ctx, stored)
    spend_on_digits(ctx, args[2])
    value = Fraction(0) if stored is None else parse_long_double(stored)
    total = add_long_doubles(value, parse_long_double(args[2]))
    if total is None:
        raise ReplyError("ERR", "increment would produce NaN or Infinity")
    text = format_long_double(total)
    ctx.replace_string(args[1], text)
    ctx.notify(STRING_EVENT, "incrbyfloat", args[1])
    return text


@command("LCS", arity=-3, flags=READONLY | RETURNS_DATA, keys=FIRST_TWO)
def lcs(ctx: Context, args: Args) -> Reply:
    """Return the longest common subsequence of two strings: its bytes, its length, or where it is."""
    first, second = _lcs_string(ctx, args[1]), _lcs_string(ctx, args[2])
    flags, shortest = _parse_lcs_options(args)
    rows = _lcs_rows(ctx, first, second)
    length = len(second) - rows[-1].bit_count() if rows else 0
    if b"LEN" in flags:
        return length
    ranges = _lcs_ranges(first, second, rows)
    if b"IDX" not in flags:
        return b"".join([first[start : start + size] for start, _, size in reversed(ranges)])
    matches = [
        [[start, start + size - 1], [other, other + size - 1], *([size] if b"WITHMATCHLEN" in flags else [])]
        for start, other, size in ranges
        if size >= shortest
    ]
    return {b"matches": matches, b"len": length}


def _lcs_string(ctx: Context, key: bytes) -> bytes:
    try:
        return ctx.get_string(key) or b""
    except ReplyError as error:
        if error != wrong_type():
            raise
        raise ReplyError("ERR", "The specified keys must contain string values") from None


def _parse_lcs_options(args: Args) -> tuple[set[bytes], int]:
    """Return the options without a value, and that of MINMATCHLEN."""
    flags: set[bytes] = set()
    shortest = 0
    options = iter(args[3:])
    for option in map(bytes.upper, options):
        if option in (b"LEN", b"IDX", b"WITHMATCHLEN"):
            flags.add(option)
        elif option == b"MINMATCHLEN" and (value := next(options, None)) is not None:
            shortest = parse_int64(value)
        else:
            raise syntax_error()
    if flags >= {b"LEN", b"IDX"}:
        raise ReplyError("ERR", "If you want both the length and indexes, please just use IDX.")
    return flags, shortest


def _lcs_rows(ctx: Context, first: bytes, second: bytes) -> list[int]:
    """Compute the table of the lengths of common subsequences, by the algorithm of Hyyrö (2004).

    A row is for the beginning of `first` up to a byte. Its bit j is 0 if the subsequence becomes longer when
    byte j of `second` is added. One operation on integers computes the whole row.
    """
    common = set(first) & set(second)
    ctx.budget.hold((len(first) + len(common)) * (REPEATED_BYTES + len(second) // 8), multiplied=True)
    # To find the positions of a byte takes as long as 10 rows.
    ctx.budget.spend((len(first) + 10 * len(common)) * (1 + len(second) // LCS_BITS))
    positions = dict.fromkeys(first, 0)
    for byte in common:
        is_byte = b"0" * byte + b"1" + b"0" * (255 - byte)
        positions[byte] = int(second[::-1].translate(is_byte), 2)
    row = every = (1 << len(second)) - 1
    rows = []
    for byte in first:
        longer = row & positions[byte]
        row = (row + longer | row - longer) & every
        rows.append(row)
    return rows


def _lcs_ranges(first: bytes, second: bytes, rows: list[int]) -> list[tuple[int, int, int]]:
    """Return the parts of the subsequence, last one first: start in `first`, start in `second`, length.

    If there are several longest subsequences, this finds the same one as Redis: walk back from the end of
    both strings. Equal bytes belong to the subsequence. Otherwise go back in `second` as long as no length is
    lost.
    """
    ranges: list[tuple[int, int, int]] = []
    j = len(second)
    for i in range(len(first), 0, -1):
        equal = second.rfind(first[i - 1], 0, j) + 1
        longer = (~rows[i - 1] & (1 << j) - 1).bit_length()
        j = max(equal, longer)
        if not j:
            break
        if j == equal:
            start, other, size = ranges.pop() if ranges and ranges[-1][:2] == (i, j) else (i, j, 0)
            j -= 1
            ranges.append((start - 1, other - 1, size + 1))
    return ranges
