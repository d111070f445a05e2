"""The series functions of GET, SET, SETEX, PSETEX and INCR.

Most traffic consists of these commands. A uniform series runs by columns, which is faster than one call for
each command. Commands run here only if nothing can go wrong and no unusual option is given; otherwise the
command's own function runs.
"""

from respraft.commands.expiry import TIME_UNITS, TimeUnit, expiry_of_option
from respraft.engine.context import Context
from respraft.engine.effects import EXPIRED_EVENT, GENERIC_EVENT, NEW_EVENT, STRING_EVENT
from respraft.engine.parsing.numbers import parse_int64
from respraft.keyspace.database import PREFETCH_KEYS
from respraft.keyspace.rows.record import (
    HAS_TTL,
    IMPORTED,
    STRING,
    VALUE_AT,
    encode_record,
    expiry_of,
    reference_of,
    type_of,
    value_start,
)
from respraft.keyspace.types.intset import is_int64
from respraft.resp.errors import ReplyError, would_overflow, wrong_type
from respraft.resp.replies import OK, Reply


def get_many(context: Context, columns: list[list[bytes]]) -> list[Reply]:
    """GET key. Stop in front of a large value or another type, and when the turn's budget is used up."""
    replies: list[Reply] = []
    missing = _get_strings(context, columns[0], replies)
    context.lookups.missing += missing
    context.lookups.found += len(replies) - missing
    return replies


def _get_strings(context: Context, keys: list[bytes], replies: list[Reply]) -> int:
    """Do the work of `get_many`. Return the number of missing keys."""
    missing = 0
    for start in range(0, len(keys), PREFETCH_KEYS):
        for stored in context.data.records.get_many(keys[start : start + PREFETCH_KEYS]):
            if stored is None:
                missing += 1
                replies.append(None)
            elif stored[0] == STRING:  # Neither an expire time nor a reference.
                replies.append(stored[VALUE_AT:])
            elif stored[0] | IMPORTED != STRING | HAS_TTL | IMPORTED:
                return missing
            elif context.is_live(stored):
                replies.append(stored[value_start(stored) :])
            else:
                missing += 1
                replies.append(None)
            if not context.budget.shared.charge_read_of_series(0 if stored is None else len(stored)):
                return missing
    return missing


def set_many(context: Context, columns: list[list[bytes]]) -> list[Reply]:
    """SET key value [EX seconds | PX milliseconds]. NX may come first or last, if all keys are new."""
    for at in (2, -1):
        if len(columns) in (3, 5) and {option.upper() for option in set(columns[at])} == {b"NX"}:
            if not _are_new(context, columns[0]):
                return []  # Not even the first calls: a later one may make their transaction fail.
            columns = columns.copy()
            del columns[at]
    if len(columns) == 2:
        return _set_strings(context, columns[0], columns[1], None)
    units = {TIME_UNITS.get(option.upper()) for option in set(columns[2])} if len(columns) == 4 else set()
    unit = units.pop() if len(units) == 1 else None
    return [] if unit is None else _set_with_expiries(context, columns[0], columns[1], columns[3], unit)


def setex_many(context: Context, columns: list[list[bytes]]) -> list[Reply]:
    """SETEX key seconds value."""
    return _set_with_expiries(context, columns[0], columns[2], columns[1], TIME_UNITS[b"EX"])


def psetex_many(context: Context, columns: list[list[bytes]]) -> list[Reply]:
    """PSETEX key milliseconds value."""
    return _set_with_expiries(context, columns[0], columns[2], columns[1], TIME_UNITS[b"PX"])


def incr_many(context: Context, columns: list[list[bytes]]) -> list[Reply]:
    """INCR key."""
    context.data.prefetch(columns[0])
    replies: list[Reply] = []
    for key in columns[0]:
        try:
            replies.append(increment(context, key, 1))
        except ReplyError as error:  # `increment` has changed nothing.
            replies.append(error.caught())
        context.revision += context.revision_step
    return replies


def increment(context: Context, key: bytes, amount: int) -> int:
    """Add to the number that a string holds, 0 for a missing key, and return the sum. Its TTL stays.

    Raises:
        ReplyError: The key is of another type, the string is no number, or the sum needs more than 64
        bits.
    """
    stored = context.data.get(key)
    if stored is None or not context.is_live(stored):
        context.set_string(key, b"%d" % amount)
        context.notify(STRING_EVENT, "incrby", key)
        return amount
    if type_of(stored) != STRING:
        raise wrong_type()
    digits = stored[value_start(stored) :] if not reference_of(stored) else b"x"
    total = parse_int64(digits) + amount
    if not is_int64(total):
        raise would_overflow()
    record = encode_record(STRING, expiry_of(stored), context.revision, b"%d" % total)
    context.data.put(key, record, stored)
    context.notify(STRING_EVENT, "incrby", key)
    return total


def _are_new(context: Context, keys: list[bytes]) -> bool:
    """Tell whether no key comes twice, and none has a record. An expired one would be charged."""
    for start in range(0, len(keys), PREFETCH_KEYS):
        if any(context.data.records.get_many(keys[start : start + PREFETCH_KEYS])):
            return False
    return len(set(keys)) == len(keys)


def _set_with_expiries(
    context: Context, keys: list[bytes], values: list[bytes], amounts: list[bytes], unit: TimeUnit
) -> list[Reply]:
    """Set strings that expire. Run nothing if an amount is refused, or may be a time in the past."""
    if not unit.relative:
        return []
    try:
        expiries = {amount: expiry_of_option(context, amount, unit, "set") for amount in set(amounts)}
    except ReplyError:
        return []
    return _set_strings(context, keys, values, list(map(expiries.__getitem__, amounts)))


def _set_strings(
    context: Context, keys: list[bytes], values: list[bytes], expiries: list[int] | None
) -> list[Reply]:
    """Set strings, and report the effects that single commands would have."""
    wanted = context.effects.wanted & (STRING_EVENT | GENERIC_EVENT | EXPIRED_EVENT | NEW_EVENT)
    if wanted and (context.data.first_expiry <= context.now_ms or context.effects.wanted & NEW_EVENT):
        return []  # Notifications of expired and of new keys come between those of the commands.
    context.data.set_strings(keys, values, expiries, context.next_revisions(len(keys)))
    if wanted:
        for key in keys:
            context.notify(STRING_EVENT, "set", key)
            if expiries is not None:
                context.notify(GENERIC_EVENT, "expire", key)
            context.revision += context.revision_step
    return [OK] * len(keys)
