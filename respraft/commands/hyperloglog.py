"""HyperLogLog: an estimate of how many different elements were added, in at most 12 KB.

The value is a string in Redis's format: a header, then 16,384 registers of 6 bits. While few registers are
set, they are run-length encoded (*sparse*), otherwise they form a bit array (*dense*).

    header = "HYLL" | encoding (1) | unused (3) | cached estimate (8); the highest bit of the last byte
    means: not valid

The cached estimate is never written here, because PFCOUNT is a read.
"""

import math
import re
import struct
from bisect import bisect_right
from collections.abc import Sequence
from functools import cache, lru_cache
from itertools import accumulate
from typing import Final

from respraft.commands.strings import STRING_BYTES_MAX
from respraft.costs import HASHED_BYTES_PER_STEP, SPARSE_BYTES_PER_ELEMENT
from respraft.engine.catalog.definition import (
    ADMIN,
    ALL,
    DENY_OOM,
    FAST,
    FIRST,
    READONLY,
    SECOND,
    WRITE,
    Args,
    Kind,
    command,
)
from respraft.engine.context import Context
from respraft.engine.effects import STRING_EVENT
from respraft.resp.errors import ReplyError, quoted
from respraft.resp.replies import OK, Reply, SimpleString

REGISTERS: Final = 1 << 14
SPARSE_VALUE_MAX: Final = 32
"""The highest register that the sparse encoding can express."""
_SPARSE_VALUES: Final = bytes(range(SPARSE_VALUE_MAX + 1))

STANDARD_ERROR: Final = 1.04 / 128
"""The standard error of an estimate. 128 is the square root of the number of registers."""

SELFTEST_ELEMENTS: Final = 1000
"""Elements that PFSELFTEST adds. Redis adds 10 million, which would block the event loop."""

FEW: Final = 8
"""Up to this many registers of a sparse value are changed one by one."""

_HEADER_BYTES: Final = 16
_EMPTY_BYTES: Final = 18
"""Length of a sparse value without elements."""
_DENSE_BYTES: Final = _HEADER_BYTES + REGISTERS * 6 // 8
_DENSE: Final = 0
_SPARSE: Final = 1
_NOT_VALID: Final = b"\0\0\0" + b"\0" * 7 + b"\x80"
_HASH_BITS: Final = 64 - 14
"""Bits of a hash that are left when 14 have chosen the register. A register has this value plus one at
most."""
_ALPHA: Final = 0.721347520444481703680

# Opcodes of the sparse encoding: 00xxxxxx is a run of zeros, 01xxxxxx yyyyyyyy a long one, 1vvvvvxx a value
# that comes up to four times.
_OPCODES: Final = re.compile(rb"[\x40-\x7f].|[\x00-\x3f\x80-\xff]", re.DOTALL)
_RUNS: Final = re.compile(rb"\x00+|([^\x00])\1{0,3}", re.DOTALL)


@command("PFADD", arity=-2, flags=WRITE | DENY_OOM | FAST, keys=FIRST)
def pfadd(ctx: Context, args: Args) -> int:
    """Add elements; return 1 if the estimate may have changed."""
    key = args[1]
    ctx.budget.spend(len(args))
    ctx.budget.spend(sum(map(len, args)) // HASHED_BYTES_PER_STEP, as_steps=True)
    wanted: dict[int, int] = {}
    for element in args[2:]:
        register, count = _hashed(element)
        wanted[register] = max(count, wanted.get(register, 0))
    value = _string(ctx, key)
    if value is None:
        _store(ctx, key, _EMPTY_BYTES, wanted, bytearray(REGISTERS), dense=False)
    elif value[4] == _DENSE:
        if not _set_dense(ctx, key, value, wanted):
            return 0
    elif len(wanted) <= FEW:
        ctx.budget.spend(len(value) // SPARSE_BYTES_PER_ELEMENT, as_weight=True)
        changed = _set_sparse(value, wanted)
        if changed == value:
            return 0
        if changed is None or len(changed) > max(len(value), ctx.data.settings.hll_sparse_max_bytes):
            _store(ctx, key, len(value), wanted, _registers(value), dense=False)
        else:
            ctx.replace_string(key, changed[:5] + _NOT_VALID + changed[_HEADER_BYTES:])
    else:
        registers = _registers(value)
        wanted = {register: count for register, count in wanted.items() if registers[register] < count}
        if not wanted:
            return 0
        _store(ctx, key, len(value), wanted, registers, dense=False)
    ctx.notify(STRING_EVENT, "pfadd", key)
    return 1


@command("PFCOUNT", arity=-2, flags=READONLY, keys=ALL, differs=True)
def pfcount(ctx: Context, args: Args) -> int:
    """Estimate the cardinality of the union of HyperLogLogs. It does not cache the result in the key."""
    ctx.budget.spend(len(args) * REGISTERS // 100)
    return _estimate(_union(_present(ctx, args[1:])))


@command("PFMERGE", arity=-2, flags=WRITE | DENY_OOM, keys=ALL)
def pfmerge(ctx: Context, args: Args) -> SimpleString:
    """Store the union of several keys, the target included."""
    ctx.budget.spend(len(args) * REGISTERS // 100)
    values = _present(ctx, args[1:])
    dense = any(value[4] == _DENSE for value in values)
    if dense:
        ctx.budget.spend(REGISTERS // 50, as_weight=True)
    _store(ctx, args[1], ctx.string_length(args[1]) or _EMPTY_BYTES, {}, _union(values), dense=dense)
    ctx.notify(STRING_EVENT, "pfadd", args[1])
    return OK


@command("PFDEBUG", arity=3, flags=WRITE | DENY_OOM | ADMIN, keys=SECOND)
def pfdebug(ctx: Context, args: Args) -> Reply:
    """Show how a HyperLogLog is stored."""
    ctx.budget.spend(REGISTERS // 100)
    arg, key = args[1].upper(), args[2]
    value = _string(ctx, key)
    if value is None:
        raise ReplyError("ERR", "The specified key does not exist")
    is_dense = value[4] == _DENSE
    if arg == b"ENCODING":
        return SimpleString("dense" if is_dense else "sparse")
    if arg == b"DECODE":
        if is_dense:
            raise ReplyError("ERR", "HLL encoding is not sparse")
        return b" ".join(map(_shown, _opcodes(value)))
    if arg not in (b"GETREG", b"TODENSE"):
        raise ReplyError("ERR", f"Unknown PFDEBUG subcommand '{quoted(args[1])}'")
    registers = _registers(value)
    if not is_dense:
        ctx.replace_string(key, b"HYLL" + bytes((_DENSE,)) + value[5:_HEADER_BYTES] + _packed(registers))
    return list(registers) if arg == b"GETREG" else int(not is_dense)


@command("PFSELFTEST", arity=1, flags=ADMIN, kind=Kind.READ, work=4000)
def pfselftest(ctx: Context, _args: Args) -> SimpleString:
    """Check on generated elements that registers keep their values, and that estimates are good."""
    ctx.budget.spend(SELFTEST_ELEMENTS)
    registers = bytearray([place * 7 & 63 for place in range(REGISTERS)])
    if _unpacked(_packed(registers)) != registers:
        raise ReplyError("TESTFAILED", "registers do not keep their values")
    registers = bytearray(REGISTERS)
    for count in range(1, SELFTEST_ELEMENTS + 1):
        register, value = _hashed(count.to_bytes(8, "little"))
        registers[register] = max(value, registers[register])
        if count % 100 == 0:
            if _registers(_sparse(registers)) != registers:
                raise ReplyError("TESTFAILED", "dense/sparse disagree")
            error = abs(_estimate(registers) - count)
            if error > math.ceil(6 * STANDARD_ERROR * count):
                raise ReplyError("TESTFAILED", f"Too big error. card:{count} abserr:{error}")
    return OK


def _present(ctx: Context, keys: list[bytes]) -> list[bytes]:
    return [value for value in (_string(ctx, key) for key in keys) if value is not None]


def _string(ctx: Context, key: bytes) -> bytes | None:
    """Return the string of a key, None for a missing key; raise WRONGTYPE if it is no HyperLogLog."""
    value = ctx.get_string(key)
    if value is None:
        return None
    valid = len(value) >= _HEADER_BYTES and value.startswith(b"HYLL") and value[4] in (_DENSE, _SPARSE)
    if not valid or (value[4] == _DENSE and len(value) != _DENSE_BYTES):
        raise ReplyError("WRONGTYPE", "Key is not a valid HyperLogLog string value.")
    return value


def _store(
    ctx: Context, key: bytes, length: int, wanted: dict[int, int], registers: bytearray, *, dense: bool
) -> None:
    """Set registers and store the result, in the sparse encoding if that is possible and allowed.

    `length` is that of the present value. A sparse value that does not grow stays sparse.
    """
    for register, count in wanted.items():
        registers[register] = max(count, registers[register])
    value = b"" if dense or registers.translate(None, _SPARSE_VALUES) else _sparse(registers)
    if not value or len(value) > max(length, ctx.data.settings.hll_sparse_max_bytes):
        value = b"HYLL" + bytes((_DENSE,)) + _NOT_VALID + _packed(registers)
    ctx.replace_string(key, value)


def _set_sparse(value: bytes, wanted: dict[int, int]) -> bytes | None:
    """Return a sparse value with some registers set, or None if it must become dense.

    Only the runs around a register are encoded again. Encoding all of them is much slower.
    """
    opcodes = _opcodes(value)
    for register, count in wanted.items():
        ends = list(accumulate(map(_length_of, opcodes)))
        if not ends or ends[-1] != REGISTERS:
            raise _corrupted()
        place = bisect_right(ends, register)
        if _value_of(opcodes[place]) >= count:
            continue
        if count > SPARSE_VALUE_MAX:
            return None
        first = _other_run(opcodes, place, -1) + 1
        last = _other_run(opcodes, place, 1)
        registers = bytearray().join(map(_expanded, opcodes[first:last]))
        registers[register - (ends[first - 1] if first else 0)] = count
        opcodes[first:last] = _opcodes_of(registers)
    return value[:_HEADER_BYTES] + b"".join(opcodes)


def _other_run(opcodes: list[bytes], place: int, step: int) -> int:
    """Return the first position past the run at `place` and the next run, in the direction `step`.

    A run may have several opcodes.
    """
    for _ in range(2):
        if not 0 <= place < len(opcodes):
            break
        value = _value_of(opcodes[place])
        while 0 <= place < len(opcodes) and _value_of(opcodes[place]) == value:
            place += step
    return place


def _set_dense(ctx: Context, key: bytes, value: bytes, wanted: dict[int, int]) -> bool:
    """Set registers in place; tell whether one has changed."""
    changed: dict[int, int] = {}
    for register, count in wanted.items():
        at, shift = _HEADER_BYTES + register * 6 // 8, register * 6 % 8
        pair = changed.get(at, value[at]) | changed.get(at + 1, (value + b"\0")[at + 1]) << 8
        if pair >> shift & 63 < count:
            pair = pair & ~(63 << shift) | count << shift
            changed[at] = pair & 255
            if at + 1 < _DENSE_BYTES:
                changed[at + 1] = pair >> 8
    for at, byte in changed.items():
        ctx.write_string(key, at, bytes((byte,)), STRING_BYTES_MAX)
    if changed:
        ctx.write_string(key, 5, _NOT_VALID, STRING_BYTES_MAX)
    return bool(changed)


def _union(values: Sequence[bytes]) -> bytearray:
    """Return the registers of a union: the largest of each."""
    if len(values) == 1:
        return _registers(values[0])
    union = 0
    for value in values:
        union = _larger(union, int.from_bytes(_registers(value), "little"))
    return bytearray(union.to_bytes(REGISTERS, "little"))


def _larger(left: int, right: int) -> int:
    """Return the larger byte of each pair of registers, all at once. No register uses its highest bit."""
    left_is_larger = ((left | _HIGHEST_BITS) - right & _HIGHEST_BITS) >> 7
    from_left = (left_is_larger << 8) - left_is_larger
    return right ^ (left ^ right) & from_left


def _registers(value: bytes) -> bytearray:
    """Return the registers of a valid string, one in each byte."""
    if value[4] == _DENSE:
        return _unpacked(value[_HEADER_BYTES:])
    opcodes = _opcodes(value)
    if sum(map(_length_of, opcodes)) != REGISTERS:  # Check before expanding, which could take gigabytes.
        raise _corrupted()
    return bytearray().join(map(_expanded, opcodes))


def _opcodes(value: bytes) -> list[bytes]:
    """Return the opcodes of a sparse value. Each has at most two bytes, for at least one register."""
    if len(value) > _HEADER_BYTES + 2 * REGISTERS:
        raise _corrupted()
    return _OPCODES.findall(value, _HEADER_BYTES)


def _corrupted() -> ReplyError:
    return ReplyError("INVALIDOBJ", "Corrupted HLL object detected")


def _value_of(opcode: bytes) -> int:
    """Return the value of the registers that an opcode stands for."""
    return (opcode[0] >> 2 & 31) + 1 if opcode[0] & 0x80 else 0


@cache  # There are 16,576 opcodes.
def _length_of(opcode: bytes) -> int:
    """Return how many registers an opcode stands for."""
    return len(_expanded(opcode))


@lru_cache(maxsize=1024)
def _expanded(opcode: bytes) -> bytes:
    first = opcode[0]
    if first & 0x80:
        return bytes(((first >> 2 & 31) + 1,)) * ((first & 3) + 1)
    return bytes((first & 63) + 1) if first < 0x40 else bytes(((first & 63) << 8 | opcode[1]) + 1)


def _shown(opcode: bytes) -> bytes:
    """Return an opcode as PFDEBUG DECODE shows it: `z` and `Z` are runs of zeros, `v` are values."""
    run = _expanded(opcode)
    if run[0]:
        return b"v:%d,%d" % (run[0], len(run))
    return b"%b:%d" % (b"z" if opcode[0] < 0x40 else b"Z", len(run))


def _sparse(registers: bytearray) -> bytes:
    return b"HYLL" + bytes((_SPARSE,)) + _NOT_VALID + b"".join(_opcodes_of(registers))


def _opcodes_of(registers: bytearray) -> list[bytes]:
    return [_opcode(run[0], len(run)) for run in (match.group() for match in _RUNS.finditer(registers))]


@lru_cache(maxsize=1024)
def _opcode(value: int, length: int) -> bytes:
    if value:
        return bytes((0x80 | (value - 1) << 2 | length - 1,))
    return bytes((length - 1,)) if length <= 64 else bytes((0x40 | length - 1 >> 8, length - 1 & 255))


# Three bytes hold four registers, the lowest bits first. All first bytes are handled at once, and so on:
# each line is one loop in C.

_HIGHEST_BITS: Final = int.from_bytes(b"\x80" * REGISTERS, "little")
_LOW_6: Final = bytes(byte & 63 for byte in range(256))
_HIGH_2: Final = bytes(byte >> 6 for byte in range(256))
_LOW_4: Final = bytes((byte & 15) << 2 for byte in range(256))
_HIGH_4: Final = bytes(byte >> 4 for byte in range(256))
_LOW_2: Final = bytes((byte & 3) << 4 for byte in range(256))
_HIGH_6: Final = bytes(byte >> 2 for byte in range(256))


def _unpacked(body: bytes) -> bytearray:
    first, second, third = body[0::3], body[1::3], body[2::3]
    registers = bytearray(REGISTERS)
    registers[0::4] = first.translate(_LOW_6)
    registers[1::4] = _either(first.translate(_HIGH_2), second.translate(_LOW_4))
    registers[2::4] = _either(second.translate(_HIGH_4), third.translate(_LOW_2))
    registers[3::4] = third.translate(_HIGH_6)
    return registers


def _packed(registers: bytearray) -> bytes:
    packed = bytearray(REGISTERS * 6 // 8)
    for place, value in enumerate(zip(*[iter(registers)] * 4, strict=True)):
        bits = value[0] | value[1] << 6 | value[2] << 12 | value[3] << 18
        packed[3 * place : 3 * place + 3] = bits.to_bytes(3, "little")
    return bytes(packed)


def _either(left: bytes, right: bytes) -> bytes:
    return (int.from_bytes(left, "big") | int.from_bytes(right, "big")).to_bytes(len(left), "big")


def _hashed(element: bytes) -> tuple[int, int]:
    """Return the register of an element, and the value that it gives the register."""
    digest = _murmur(element)
    rest = digest >> 14 | 1 << _HASH_BITS
    return digest & REGISTERS - 1, (rest & -rest).bit_length()


def _murmur(data: bytes, seed: int = 0xADC83B19) -> int:
    """Return the 64-bit MurmurHash2 (variant A) of some bytes."""
    factor, mask = 0xC6A4A7935BD1E995, (1 << 64) - 1
    digest = seed ^ len(data) * factor & mask
    whole = len(data) & ~7
    for (block,) in struct.iter_unpack("<Q", data[:whole]):
        mixed = block * factor & mask
        digest = (digest ^ (mixed ^ mixed >> 47) * factor & mask) * factor & mask
    if whole < len(data):
        digest = (digest ^ int.from_bytes(data[whole:], "little")) * factor & mask
    digest = (digest ^ digest >> 47) * factor & mask
    return digest ^ digest >> 47


def _estimate(registers: bytearray) -> int:
    """Estimate the number of elements.

    The algorithm is from Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches".
    """
    counts = [0] * (_HASH_BITS + 2)
    left = REGISTERS
    for value in range(len(counts)):
        counts[value] = registers.count(value)
        left -= counts[value]
        if not left:  # Most values are small.
            break
    total = REGISTERS * _tau((REGISTERS - counts[_HASH_BITS + 1]) / REGISTERS)
    for count in reversed(counts[1 : _HASH_BITS + 1]):
        total = (total + count) * 0.5
    total += REGISTERS * _sigma(counts[0] / REGISTERS)
    return int(_ALPHA * REGISTERS * REGISTERS / total + 0.5)


def _sigma(x: float) -> float:
    if x == 1.0:
        return math.inf
    y, z, before = 1.0, x, -1.0
    while z != before:
        x *= x
        before = z
        z += x * y
        y += y
    return z


def _tau(x: float) -> float:
    if x in (0.0, 1.0):
        return 0.0
    y, z, before = 1.0, 1 - x, -1.0
    while z != before:
        x = math.sqrt(x)
        before = z
        y *= 0.5
        z -= (1 - x) ** 2 * y
    return z / 3
