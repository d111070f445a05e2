"""Conditions on the value of a string: the options IFEQ, IFNE, IFDEQ and IFDNE, DIGEST, DELEX and DELIFEQ.

The digest of a string is its XXH3 hash of 64 bits, as 16 hex digits. Clients may compute it themselves.
"""

from itertools import chain
from typing import Final

from xxhash import xxh3_64

from respraft.engine.catalog.definition import FAST, FIRST, READONLY, WRITE, Args, command
from respraft.engine.catalog.key_specs import VALUE_CONDITIONS
from respraft.engine.context import Context
from respraft.engine.effects import GENERIC_EVENT
from respraft.keyspace.rows.record import STRING
from respraft.keyspace.types.strings import length_of
from respraft.resp.errors import ReplyError, wrong_arity

_DIGEST_DIGITS: Final = 16
_ZEROS: Final = memoryview(bytes(64 << 10))


@command("DIGEST", arity=2, flags=READONLY | FAST, keys=FIRST, level=3, work=2)
def digest(ctx: Context, args: Args) -> bytes | None:
    """Return the digest of a string."""
    record = ctx.find_string(args[1])
    return None if record is None else _digest(ctx, args[1])


@command("DELEX", arity=-2, flags=WRITE | FAST, keys=FIRST, level=3, work=5)
def delex(ctx: Context, args: Args) -> int:
    """Delete a key of any type, or a string that meets a condition; return 1 if so."""
    if len(args) not in (2, 4):
        raise wrong_arity("delex")
    key = args[1]
    record = ctx.find(key)
    if record is None:  # Redis does not check the condition then.
        return 0
    if len(args) == 2:
        return _delete(ctx, key)
    if record.type != STRING:
        raise ReplyError("ERR", "Key should be of string type if conditions are specified")
    condition = args[2].upper()
    if condition not in VALUE_CONDITIONS:
        raise ReplyError("ERR", "Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")
    return _delete(ctx, key) if meets(ctx, key, condition, args[3]) else 0


@command("DELIFEQ", arity=3, flags=WRITE | FAST, keys=FIRST, level=3, work=4)
def delifeq(ctx: Context, args: Args) -> int:
    """Delete a string that has this value; return 1 if so."""
    return _delete(ctx, args[1]) if meets(ctx, args[1], b"IFEQ", args[2]) else 0


def meets(ctx: Context, key: bytes, condition: bytes, operand: bytes) -> bool:
    """Tell whether a string meets one of `VALUE_CONDITIONS`. A missing key equals nothing.

    Raises:
        ReplyError: The key is of another type, or the operand cannot be a digest.
    """
    record = ctx.find_string(key)
    if record is None:
        is_equal = False
    elif condition in (b"IFEQ", b"IFNE"):
        is_equal = length_of(record) == len(operand) and ctx.get_string(key) == operand
    elif len(operand) == _DIGEST_DIGITS:
        is_equal = _digest(ctx, key) == operand.lower()
    else:
        raise ReplyError("ERR", f"must be exactly {_DIGEST_DIGITS} hexadecimal characters")
    return is_equal == condition.endswith(b"EQ")


def _delete(ctx: Context, key: bytes) -> int:
    ctx.delete(key)
    ctx.notify(GENERIC_EVENT, "del", key)
    return 1


def _digest(ctx: Context, key: bytes) -> bytes:
    """Hash a string in parts, so that a long bitmap is never in memory as a whole."""
    length = ctx.string_length(key)
    state, done = xxh3_64(), 0
    for offset, part in chain(ctx.string_parts(key, 0, length), [(length, b"")]):
        ctx.budget.touch(offset - done)
        for start in range(done, offset, len(_ZEROS)):  # Runs of zero bytes are not stored.
            state.update(_ZEROS[: offset - start])
        state.update(part)
        done = offset + len(part)
    return state.hexdigest().encode()
