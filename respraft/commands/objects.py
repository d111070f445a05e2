"""Commands that inspect and move values: OBJECT, MEMORY USAGE, DUMP, RESTORE, MOVE and SWAPDB."""

import logging
from functools import cache
from typing import Any, Final

from respraft.commands.types.data_type import DataType
from respraft.commands.types.table import TYPES, type_of_payload
from respraft.costs import RESTORE_STEPS, RESTORED_ELEMENTS
from respraft.engine.catalog.definition import (
    ASKING,
    DENY_OOM,
    FAST,
    FIRST,
    LOADING,
    READONLY,
    RETURNS_DATA,
    SECOND,
    STALE,
    WRITE,
    Args,
    Kind,
    command,
)
from respraft.engine.charges import charged_help
from respraft.engine.context import Context
from respraft.engine.effects import DATABASE_CHANGED, GENERIC_EVENT
from respraft.engine.parsing.arguments import parse_database
from respraft.engine.parsing.numbers import parse_int32, parse_int64
from respraft.engine.slot_check import not_in_cluster
from respraft.keyspace.rows.ordered_map import ROW_OVERHEAD_BYTES
from respraft.keyspace.rows.record import DATABASES, NO_EXPIRE_TIME
from respraft.rdb.dump import seal, unseal, version_of
from respraft.rdb.primitives import BadValue, ForeignValue
from respraft.rdb.values import version_for
from respraft.rdb.versions import REDIS_7_0, REDIS_8_8, is_known
from respraft.resp.errors import ReplyError, syntax_error
from respraft.resp.replies import OK, Reply, SimpleString

_WRONG_FOOTER: Final = "DUMP payload version or checksum are wrong"

_SAMPLES: Final = 5
"""The default of MEMORY USAGE, as in Redis."""

_HELP: Final = (
    "ENCODING <key>",
    "    Return the kind of internal representation used in order to store the value",
    "    associated with a <key>.",
    "FREQ <key>",
    "    Return the access frequency index of the <key>. The returned integer is",
    "    proportional to the logarithm of the recent access frequency of the key.",
    "IDLETIME <key>",
    "    Return the idle time of the <key>, that is the approximated number of",
    "    seconds elapsed since the last access to the key.",
    "REFCOUNT <key>",
    "    Return the number of references of the value associated with the specified",
    "    <key>.",
)


@command("OBJECT|ENCODING", arity=3, flags=READONLY, keys=SECOND, differs=True)
def encoding(ctx: Context, args: Args) -> bytes | None:
    """Return the encoding that Redis would use. For a string it depends on the value alone."""
    record = ctx.find(args[2])
    return None if record is None else TYPES[record.type].encoding(ctx, args[2], record)


@command("OBJECT|REFCOUNT", arity=3, flags=READONLY, keys=SECOND, differs=True)
def refcount(ctx: Context, args: Args) -> int | None:
    """Return 1 for every existing key."""
    return 1 if ctx.exists(args[2]) else None


@command("OBJECT|IDLETIME", arity=3, flags=READONLY, keys=SECOND, differs=True)
def idletime(ctx: Context, args: Args) -> int | None:
    """Return 0 for every existing key, because keys have no access time."""
    warn_of_idle_time()
    return 0 if ctx.exists(args[2]) else None


@cache
def warn_of_idle_time() -> None:
    """Log the consequence, once in each process."""
    logging.getLogger("respraft.clients").warning(
        "a client uses OBJECT IDLETIME, which is always 0, because keys have no access time. A program that "
        "looks for idle keys with it, such as abandoned jobs or locks, never finds one. Let it use a TTL, or "
        "store a timestamp"
    )


@command("OBJECT|FREQ", arity=3, flags=READONLY, keys=SECOND, differs=True)
def freq(ctx: Context, args: Args) -> None:
    """Fail for every existing key, as in Redis without an LFU policy."""
    if ctx.exists(args[2]):
        raise ReplyError(
            "ERR",
            "An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when "
            "switching between policies at runtime LRU and LFU data will take some time to adjust.",
        )


@command("OBJECT|HELP", arity=2, flags=LOADING | STALE, kind=Kind.READ)
def object_help(ctx: Context, _args: Args) -> Reply:
    """Return help."""
    return charged_help(ctx, "OBJECT", _HELP)


@command("MEMORY|USAGE", arity=-3, flags=READONLY, keys=SECOND, differs=True)
def usage(ctx: Context, args: Args) -> int | None:
    """Estimate the memory that a key would take if all of it were cached. Only streams need SAMPLES."""
    if len(args) not in (3, 5) or (len(args) == 5 and args[3].upper() != b"SAMPLES"):
        raise syntax_error()
    samples = parse_int64(args[4]) if len(args) == 5 else _SAMPLES
    if samples < 0:
        raise syntax_error()
    record = ctx.find(args[2])
    if record is None:
        return None
    return ROW_OVERHEAD_BYTES + len(args[2]) + TYPES[record.type].size(ctx, args[2], record, samples)


@command("MOVE", arity=3, flags=WRITE | FAST, keys=FIRST)
def move(ctx: Context, args: Args) -> int:
    """Move a key to another database, unless it has a key of that name."""
    if ctx.keyspace.slots is not None:
        raise not_in_cluster("MOVE")
    key, database = args[1], parse_database(args[2])
    if database == ctx.database:
        raise ReplyError("ERR", "source and destination objects are the same")
    if not ctx.exists(key) or ctx.exists_in(database, key):
        return 0
    ctx.copy(key, key, target_database=database)
    ctx.delete(key)
    ctx.notify(GENERIC_EVENT, "move_from", key)
    ctx.notify(GENERIC_EVENT, "move_to", key, database=database)
    return 1


@command("SWAPDB", arity=3, flags=WRITE | FAST)
def swapdb(ctx: Context, args: Args) -> SimpleString:
    """Exchange two databases."""
    if ctx.keyspace.slots is not None:
        raise not_in_cluster("SWAPDB")
    numbers = []
    for arg, place in zip(args[1:], ("first", "second"), strict=True):
        try:
            numbers.append(parse_int32(arg))
        except ReplyError:
            raise ReplyError("ERR", f"invalid {place} DB index") from None
    if not all(0 <= number < DATABASES for number in numbers):
        raise ReplyError("ERR", "DB index is out of range")
    ctx.swap(*numbers)
    for number in numbers:
        ctx.notify(DATABASE_CHANGED, "swapdb", b"", database=number)
    return OK


@command("DUMP", arity=2, flags=READONLY | RETURNS_DATA, keys=FIRST, differs=True)
def dump(ctx: Context, args: Args) -> bytes | None:
    """Return the value for RESTORE, in the oldest format of Redis that holds it: 7.0 for most values."""
    record = ctx.find(args[1])
    if record is None:
        return None
    value = TYPES[record.type].dump(ctx, args[1], REDIS_8_8 if ctx.compat.newer_payloads else REDIS_7_0)
    return seal(value, version_for(value))


@command("RESTORE", arity=-4, flags=WRITE | DENY_OOM | RETURNS_DATA, keys=FIRST, differs=True)
@command("RESTORE-ASKING", arity=-4, flags=WRITE | DENY_OOM | ASKING | RETURNS_DATA, keys=FIRST, differs=True)
def restore(ctx: Context, args: Args) -> SimpleString:
    """Create a key from the reply of DUMP, of Redis up to 8.8 or Valkey up to 9.1. IDLETIME and FREQ are
    ignored."""
    key = args[1]
    replaces, absolute = _parse_restore_options(args[4:])
    if not replaces and ctx.exists(key):
        raise ReplyError("BUSYKEY", "Target key name already exists.")
    expire_at = parse_int64(args[2])
    if expire_at < 0:
        raise ReplyError("ERR", "Invalid TTL value, must be >= 0")
    ctx.budget.spend(RESTORE_STEPS, as_steps=True)
    work_before = ctx.budget.work_used
    kind, value = _decode_payload(ctx, args[3])
    deleted = ctx.delete(key)
    if expire_at:
        expire_at = ctx.unix_time.to_log(expire_at) if absolute else expire_at + ctx.now_ms
    if (expire_at and ctx.has_passed(expire_at)) or kind.has_expired(ctx, value):
        if deleted:
            ctx.notify(GENERIC_EVENT, "del", key)
        return OK
    kind.restore(ctx, key, value, args[3][0])
    if expire_at != NO_EXPIRE_TIME:
        ctx.set_expiry(key, expire_at)
    # An element costs more than in other commands. A large value can be restored nevertheless, but a script
    # or a transaction can do little more then.
    ctx.budget.spend(RESTORED_ELEMENTS * (ctx.budget.work_used - work_before), done=True)
    ctx.notify(GENERIC_EVENT, "restore", key)
    return OK


def _decode_payload(ctx: Context, payload: bytes) -> tuple[DataType, Any]:
    try:
        data = unseal(payload, any_version=ctx.compat.newer_payloads)
    except BadValue:
        raise ReplyError("ERR", _WRONG_FOOTER) from None
    version, kind = version_of(payload), type_of_payload(data)
    try:
        return kind, kind.decode(ctx, data, version)
    except ForeignValue as error:
        raise ReplyError("ERR", f"Bad data format: respraft cannot store this {error}") from None
    except BadValue:
        raise ReplyError("ERR", "Bad data format" if is_known(version) else _WRONG_FOOTER) from None


def _parse_restore_options(args: list[bytes]) -> tuple[bool, bool]:
    """Return whether REPLACE and ABSTTL are given."""
    replaces = absolute = False
    at = 0
    while at < len(args):
        arg = args[at].upper()
        if arg == b"REPLACE":
            replaces = True
        elif arg == b"ABSTTL":
            absolute = True
        elif arg in (b"IDLETIME", b"FREQ") and at + 1 < len(args):
            at += 1
            most = 255 if arg == b"FREQ" else None
            number = parse_int64(args[at])
            if number < 0 or (most is not None and number > most):
                name = (
                    "IDLETIME value, must be >= 0" if most is None else "FREQ value, must be >= 0 and <= 255"
                )
                raise ReplyError("ERR", f"Invalid {name}")
        else:
            raise syntax_error()
        at += 1
    return replaces, absolute
