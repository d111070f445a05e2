"""Bitmaps: strings that commands read and change bit by bit. Bit 0 is the highest bit of the first byte."""

from collections.abc import Callable, Iterator
from functools import reduce
from operator import and_, or_, xor
from typing import Final, NamedTuple

from respraft.commands.bits import parse_offset
from respraft.commands.strings import STRING_BYTES_MAX
from respraft.costs import COUNTED_BITS_PER_ELEMENT
from respraft.engine.catalog.definition import (
    DENY_OOM,
    FAST,
    FIRST,
    READONLY,
    RETURNS_DATA,
    WRITE,
    Args,
    KeyRange,
    command,
)
from respraft.engine.context import Context
from respraft.engine.effects import GENERIC_EVENT, STRING_EVENT
from respraft.engine.parsing.numbers import parse_int64
from respraft.resp.errors import ReplyError, syntax_error

_OPERATIONS: Final[dict[bytes, Callable[[int, int], int]]] = {b"AND": and_, b"OR": or_, b"XOR": xor}

_FIRST_AND_OTHERS: Final[dict[bytes, Callable[[int, int], int]]] = {
    b"DIFF": lambda first, others: first ^ first & others,
    b"DIFF1": lambda first, others: others ^ first & others,
    b"ANDOR": and_,
}
"""The operators of BITOP that combine the first source with the union of the others."""


@command("BITCOUNT", arity=-2, flags=READONLY, keys=FIRST)
def bitcount(ctx: Context, args: Args) -> int:
    """Return how many bits are set."""
    # Redis 7.0 looks at the key before the range, and at the unit last.
    parsed = _parse_counted(args) if ctx.compat.redis_7_4 else None
    if not ctx.exists(args[1]):
        return 0
    length = ctx.string_length(args[1])
    first, last, in_bits = parsed or _parse_counted(args, checks_unit=False)
    if last < first < 0:
        return 0
    start, end = _range(first, last, length, in_bits=in_bits)
    ctx.budget.spend(max(0, end - start) // COUNTED_BITS_PER_ELEMENT, as_weight=True)
    parts = ctx.string_parts(args[1], start >> 3, (end + 7) >> 3)
    return sum(_masked(offset, part, start, end).bit_count() for offset, part in parts)


@command("BITPOS", arity=-3, flags=READONLY, keys=FIRST)
def bitpos(ctx: Context, args: Args) -> int:
    """Return the position of the first bit that is set, or clear."""
    wanted = parse_int64(args[2])
    if wanted not in (0, 1):
        raise ReplyError("ERR", "The bit argument must be 1 or 0.")
    key = args[1]
    parsed = _parse_searched(args) if ctx.compat.redis_7_4 else None  # Redis 7.0 looks at the key first.
    if not ctx.exists(key):
        return -wanted
    length = ctx.string_length(key)
    first, last, in_bits = parsed or _parse_searched(args)
    start, end = _range(first, last, length, in_bits=in_bits)
    if start >= end or (not length and ctx.compat.redis_7_4):
        return -1
    found = _first_set(ctx, key, start, end) if wanted else _first_clear(ctx, key, start, end)
    if found is not None:
        return found
    # Without an end, the string counts as if zero bytes followed it.
    return end if not wanted and len(args) <= 4 else -1


@command("BITOP", arity=-4, flags=WRITE | DENY_OOM | RETURNS_DATA, keys=KeyRange(2, -1, 1))
def bitop(ctx: Context, args: Args) -> int:
    """Combine strings bit by bit, and store the result; return its length."""
    name, target, sources = args[1].upper(), args[2], args[3:]
    is_newer = (name in _FIRST_AND_OTHERS or name == b"ONE") and ctx.compat.more_bit_operators
    if name not in _OPERATIONS and name != b"NOT" and not is_newer:
        raise syntax_error()
    if name in _FIRST_AND_OTHERS and len(sources) < 2:
        raise ReplyError("ERR", f"BITOP {name.decode()} must be called with at least two source keys.")
    if name == b"NOT" and len(sources) != 1:
        raise ReplyError("ERR", "BITOP NOT must be called with a single source key.")
    ctx.budget.spend(len(sources))
    values = [ctx.get_string(key) or b"" for key in sources]
    length = max(map(len, values))
    ctx.budget.touch(length)  # Building the result from integers costs more than reading the strings.
    if not length:
        if ctx.delete(target):
            ctx.notify(GENERIC_EVENT, "del", target)
        return 0
    ctx.budget.touch(length * len(values), briefly=True)
    numbers = (int.from_bytes(value, "big") << 8 * (length - len(value)) for value in values)
    ctx.set_string(target, _combined(name, numbers, length).to_bytes(length, "big"))
    ctx.notify(STRING_EVENT, "set", target)
    return length


def _combined(name: bytes, numbers: Iterator[int], length: int) -> int:
    """Apply an operator of BITOP to numbers of `length` bytes."""
    if name in _OPERATIONS:
        return reduce(_OPERATIONS[name], numbers)
    if name in _FIRST_AND_OTHERS:
        return _FIRST_AND_OTHERS[name](next(numbers), reduce(or_, numbers))
    if name == b"NOT":
        return next(numbers) ^ ((1 << 8 * length) - 1)
    seen = repeated = 0  # ONE: the bits that exactly one source has.
    for number in numbers:
        repeated |= seen & number
        seen |= number
    return seen ^ repeated


class Field(NamedTuple):
    """One operation of BITFIELD."""

    name: bytes  # GET, SET or INCRBY
    signed: bool
    bits: int
    offset: int
    operand: int
    overflow: bytes  # WRAP, SAT or FAIL


@command("BITFIELD", arity=-2, flags=WRITE | DENY_OOM, keys=FIRST, work=4)
def bitfield(ctx: Context, args: Args) -> list[int | None]:
    """Read, set and increment integers of any width and position."""
    key, fields = args[1], _parse_fields(args)
    writes = [field for field in fields if field.name != b"GET"]
    length = ctx.string_length(key)
    changed = False
    if writes:
        # As in Redis, the string grows even if all writes fail because of an overflow.
        last_byte = max(field.offset + field.bits - 1 for field in writes) >> 3
        if last_byte >= length:
            ctx.write_string(key, last_byte, b"\0", STRING_BYTES_MAX)
            changed = True
    replies: list[int | None] = []
    for field in fields:
        before = _read_field(ctx, key, field)
        if field.name == b"GET":
            replies.append(before)
            continue
        after = _new_value(field, before)
        if after is None:
            replies.append(None)
            continue
        replies.append(before if field.name == b"SET" else after)
        if after != before:
            _write_field(ctx, key, field, after)
            changed = True
    if changed:
        ctx.notify(STRING_EVENT, "setbit", key)
    return replies


@command("BITFIELD_RO", arity=-2, flags=READONLY | FAST, keys=FIRST)
def bitfield_ro(ctx: Context, args: Args) -> list[int | None]:
    """Read integers of any width and position."""
    fields = _parse_fields(args)
    if any(field.name != b"GET" for field in fields):
        raise ReplyError("ERR", "BITFIELD_RO only supports the GET subcommand")
    ctx.string_length(args[1])  # Raises WRONGTYPE even if no field is read.
    return [_read_field(ctx, args[1], field) for field in fields]


def _parse_counted(args: Args, *, checks_unit: bool = True) -> tuple[int, int, bool]:
    """Return the range of BITCOUNT, and whether it counts bits. `checks_unit`: also if it is empty."""
    if len(args) == 2:
        return 0, -1, False
    if len(args) not in (4, 5):
        raise syntax_error()
    first, last = parse_int64(args[2]), parse_int64(args[3])
    return first, last, len(args) == 5 and (checks_unit or not last < first < 0) and _counts_bits(args[4])


def _parse_searched(args: Args) -> tuple[int, int, bool]:
    """Return the range of BITPOS, and whether it counts bits."""
    if len(args) > 6:
        raise syntax_error()
    first = parse_int64(args[3]) if len(args) > 3 else 0
    in_bits = len(args) == 6 and _counts_bits(args[5])
    return first, parse_int64(args[4]) if len(args) > 4 else -1, in_bits


def _counts_bits(unit: bytes) -> bool:
    """Tell whether a range counts bits instead of bytes."""
    if unit.upper() not in (b"BIT", b"BYTE"):
        raise syntax_error()
    return unit.upper() == b"BIT"


def _range(first: int, last: int, length: int, *, in_bits: bool) -> tuple[int, int]:
    """Return a range as bits, its end excluded. Negative positions count from the end."""
    total = 8 * length if in_bits else length
    first = max(first + total, 0) if first < 0 else first
    last = max(last + total, 0) if last < 0 else min(last, total - 1)
    return (first, last + 1) if in_bits else (8 * first, 8 * (last + 1))


def _masked(offset: int, part: bytes, start: int, end: int) -> int:
    """Return a part as a number, without its bits outside of a range."""
    number = int.from_bytes(part, "big")
    before = start - 8 * offset
    if before > 0:
        number &= (1 << (8 * len(part) - before)) - 1
    behind = 8 * (offset + len(part)) - end
    return number >> behind << behind if behind > 0 else number


def _first_set(ctx: Context, key: bytes, start: int, end: int) -> int | None:
    for offset, part in ctx.string_parts(key, start >> 3, (end + 7) >> 3):
        number = _masked(offset, part, start, end)
        if number:
            return 8 * (offset + len(part)) - number.bit_length()
    return None


def _first_clear(ctx: Context, key: bytes, start: int, end: int) -> int | None:
    position = start  # All bits from the start to here are set.
    for offset, part in ctx.string_parts(key, start >> 3, (end + 7) >> 3):
        if 8 * offset > position:
            return position
        bits = 8 * len(part)
        ones = (1 << bits) - 1
        clear = _masked(offset, (int.from_bytes(part, "big") ^ ones).to_bytes(len(part), "big"), start, end)
        if clear:
            return 8 * offset + bits - clear.bit_length()
        position = min(8 * offset + bits, end)
    return position if position < end else None


def _parse_fields(args: Args) -> list[Field]:
    fields: list[Field] = []
    overflow = b"WRAP"
    at = 2
    while at < len(args):
        name, left = args[at].upper(), len(args) - at - 1
        if name == b"OVERFLOW" and left >= 1:
            overflow = args[at + 1].upper()
            if overflow not in (b"WRAP", b"SAT", b"FAIL"):
                raise ReplyError("ERR", "Invalid OVERFLOW type specified")
            at += 2
            continue
        if not ((name == b"GET" and left >= 2) or (name in (b"SET", b"INCRBY") and left >= 3)):
            raise syntax_error()
        signed, bits = _parse_type(args[at + 1])
        offset = parse_offset(args[at + 2], bits)
        operand = 0 if name == b"GET" else parse_int64(args[at + 3])
        fields.append(Field(name, signed, bits, offset, operand, overflow))
        at += 3 if name == b"GET" else 4
    return fields


def _parse_type(text: bytes) -> tuple[bool, int]:
    signed = text[:1] == b"i"
    try:
        bits = parse_int64(text[1:]) if text[:1] in (b"i", b"u") else 0
    except ReplyError:
        bits = 0
    if not 1 <= bits <= (64 if signed else 63):
        raise ReplyError(
            "ERR",
            "Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
        )
    return signed, bits


def _read_field(ctx: Context, key: bytes, field: Field) -> int:
    first, last = field.offset >> 3, (field.offset + field.bits - 1) >> 3
    data = ctx.string_part(key, first, last + 1).ljust(last + 1 - first, b"\0")
    behind = 8 * (last + 1) - field.offset - field.bits
    value = int.from_bytes(data, "big") >> behind & ((1 << field.bits) - 1)
    return value - (1 << field.bits) if field.signed and value >> (field.bits - 1) else value


def _write_field(ctx: Context, key: bytes, field: Field, value: int) -> None:
    first, last = field.offset >> 3, (field.offset + field.bits - 1) >> 3
    data = ctx.string_part(key, first, last + 1).ljust(last + 1 - first, b"\0")
    behind = 8 * (last + 1) - field.offset - field.bits
    mask = (1 << field.bits) - 1
    number = int.from_bytes(data, "big") & ~(mask << behind) | (value & mask) << behind
    ctx.write_string(key, first, number.to_bytes(len(data), "big"), STRING_BYTES_MAX)


def _new_value(field: Field, before: int) -> int | None:
    """Return what SET or INCRBY writes; None if it overflows and must fail."""
    if field.signed:
        low, high = -(1 << (field.bits - 1)), (1 << (field.bits - 1)) - 1
    else:
        low, high = 0, (1 << field.bits) - 1
    value = before + field.operand if field.name == b"INCRBY" else field.operand
    if not field.signed and field.name == b"SET":
        value %= 1 << 64  # Redis reads a negative operand as an unsigned number.
    if low <= value <= high:
        return value
    if field.overflow == b"FAIL":
        return None
    if field.overflow == b"SAT":
        return high if value > high else low
    return (value - low) % (1 << field.bits) + low
