"""Commands that work on keys of any type, and on whole databases.

A SCAN cursor is a position in an order that all nodes share (`keyspace/rows/cursors.py`). So a client may
continue a scan on another node, and no node keeps state for a scan.
"""

import re
from collections.abc import Callable, Iterable
from typing import Any, Final

from respraft.commands.types.table import TYPES
from respraft.costs import FLUSH_STEPS, SCAN_STEPS, SEARCHED_BYTES_PER_STEP
from respraft.engine.catalog.definition import (
    ALL,
    DENY_OOM,
    DRAWS,
    FAST,
    FIRST,
    FIRST_TWO,
    READONLY,
    WRITE,
    command,
)
from respraft.engine.context import Context
from respraft.engine.effects import DATABASE_CHANGED, GENERIC_EVENT
from respraft.engine.key_scan import Select, all_keys, count_strays, matching_keys, random_key, scan_keys
from respraft.engine.parsing.arguments import parse_database
from respraft.engine.parsing.glob import compile_filter, compile_glob
from respraft.engine.parsing.numbers import parse_int64
from respraft.keyspace.rows.cursors import short_page
from respraft.keyspace.rows.record import DATABASES
from respraft.keyspace.types.hashes import Hash
from respraft.keyspace.types.sets import Set
from respraft.keyspace.types.sorted_sets import SortedSet
from respraft.rdb.primitives import as_integer
from respraft.resp.errors import ReplyError, database_out_of_range, no_such_key, syntax_error
from respraft.resp.replies import OK, SimpleString

SCAN_COUNT: Final = 10
"""Keys that SCAN looks at by default, as in Redis."""

SCAN_COUNT_MAX: Final = 10_000
"""The most keys that one SCAN visits, unless it visits all. COUNT is only a hint, as in Redis."""

SCAN_WHOLE_MAX: Final = 1_000_000
"""Up to so many keys, a SCAN whose COUNT is at least their number visits all, and may be a long command.
Applications send one SCAN with a huge COUNT in place of KEYS, and ignore the cursor."""

SCAN_KEYS_PER_COUNT: Final = 100
SCAN_MATCHES_PER_COUNT: Final = 20
"""A client's SCAN with MATCH may visit, and return, so many times its COUNT. Each call needs a read
barrier, which takes as long as visiting a few hundred keys."""

SCAN_CALLS: Final = 50
"""COUNT is taken as it is while a whole scan needs no more calls than this."""

_CURSOR: Final = re.compile(rb"([+-]?)([0-9]{0,40})")

_NAMES_ONLY: Final = {b"NOVALUES": b"HSCAN", b"NOSCORES": b"ZSCAN"}
"""The options that leave out values or scores, and the command that has each."""

_CURSORS: Final = 1 << 64


@command("DEL", arity=-2, flags=WRITE, keys=ALL)
@command("UNLINK", arity=-2, flags=WRITE | FAST, keys=ALL, differs=True)
def del_(ctx: Context, args: list[bytes]) -> int:
    """Delete keys at once; return how many there were. The size of their values does not matter."""
    ctx.budget.spend(len(args) - 1)
    deleted = [key for key in args[1:] if ctx.delete(key)]
    for key in deleted:
        ctx.notify(GENERIC_EVENT, "del", key)
    return len(deleted)


@command("EXISTS", arity=-2, flags=READONLY | FAST, keys=ALL)
@command("TOUCH", arity=-2, flags=READONLY | FAST, keys=ALL, differs=True)
def exists(ctx: Context, args: list[bytes]) -> int:
    """Return how many of the keys exist, with repetitions. Keys have no access time to update."""
    return _count(ctx, args, ctx.exists)


@command("TYPE", arity=2, flags=READONLY | FAST, keys=FIRST)
def type_(ctx: Context, args: list[bytes]) -> SimpleString:
    """Return the type of a key."""
    record = ctx.find(args[1])
    return SimpleString("none" if record is None else TYPES[record.type].name)


@command("RENAME", arity=3, flags=WRITE, keys=FIRST_TWO, work=3)
def rename(ctx: Context, args: list[bytes]) -> SimpleString:
    """Rename a key. A key that has the new name is overwritten."""
    source, target = args[1], args[2]
    if not ctx.exists(source):
        raise no_such_key()
    if source != target:
        _rename(ctx, source, target)
    return OK


@command("RENAMENX", arity=3, flags=WRITE | FAST, keys=FIRST_TWO, work=3)
def renamenx(ctx: Context, args: list[bytes]) -> int:
    """Rename a key if no key has the new name; return 1 if so."""
    source, target = args[1], args[2]
    if not ctx.exists(source):
        raise no_such_key()
    if ctx.exists(target):
        return 0
    _rename(ctx, source, target)
    return 1


@command("COPY", arity=-3, flags=WRITE | DENY_OOM, keys=FIRST_TWO)
def copy(ctx: Context, args: list[bytes]) -> int:
    """Copy a key; return 1 if that was possible."""
    source, target = args[1], args[2]
    database, replaces = _parse_copy_options(ctx, args)
    if source == target and database == ctx.database:
        raise ReplyError("ERR", "source and destination objects are the same")
    if not ctx.exists(source):
        return 0
    if not replaces and ctx.exists_in(database, target):
        return 0
    ctx.copy(source, target, target_database=database)
    ctx.notify(GENERIC_EVENT, "copy_to", target, database=database)
    return 1


@command("RANDOMKEY", arity=1, flags=READONLY | DRAWS, work=8)
def randomkey(ctx: Context, _args: list[bytes]) -> bytes | None:
    """Return a random key; nil if there is none."""
    return random_key(ctx)


@command("DBSIZE", arity=1, flags=READONLY | FAST)
def dbsize(ctx: Context, _args: list[bytes]) -> int:
    """Return the number of keys."""
    return ctx.count() - count_strays(ctx)


@command("FLUSHDB", arity=-1, flags=WRITE, work=5, differs=True)
def flushdb(ctx: Context, args: list[bytes]) -> SimpleString:
    """Delete the keys of the database. ASYNC and SYNC do the same."""
    _check_flush_option(args)
    ctx.budget.spend(FLUSH_STEPS, as_steps=True)
    ctx.clear(ctx.database)
    ctx.notify(DATABASE_CHANGED, "flushdb", b"")
    return OK


@command("FLUSHALL", arity=-1, flags=WRITE, work=5, differs=True)
def flushall(ctx: Context, args: list[bytes]) -> SimpleString:
    """Delete the keys of all databases. ASYNC and SYNC do the same."""
    _check_flush_option(args)
    ctx.budget.spend(FLUSH_STEPS, as_steps=True)
    ctx.clear(None)
    for database in range(DATABASES):
        ctx.notify(DATABASE_CHANGED, "flushdb", b"", database=database)
    return OK


@command("KEYS", arity=2, flags=READONLY)
def keys(ctx: Context, args: list[bytes]) -> list[bytes]:
    """Return the keys that match a pattern."""
    if not ctx.compat.scans_in_bulk:
        return list(filter(compile_glob(args[1], ctx.budget.spend), all_keys(ctx)))
    if ctx.budget.is_first_try and ctx.budget.work_used + ctx.data.count > ctx.budget.work_max:
        raise ctx.budget.give_up()  # Even its first key needs all buffered keys to be sorted.
    return matching_keys(ctx, _charged_filter(ctx, args[1]))[1]


@command("SCAN", arity=-2, flags=READONLY, work=4)
def scan(ctx: Context, args: list[bytes]) -> list[bytes | list[bytes]]:
    """Return the next cursor and some keys."""
    cursor = _parse_cursor(ctx, args[1])
    pattern, count, type_name, _ = _parse_scan_options(ctx, args, 2)
    if count > SCAN_COUNT_MAX:
        count = _huge_count(ctx, count)
    if ctx.compat.short_cursors:
        select = _charged_filter(ctx, pattern)
        count, enough = (count, count) if pattern == b"*" or ctx.budget.is_nested else _widened(ctx, count)
        following, found = short_page(
            ctx.data.records,
            cursor,
            count,
            lambda place, keys_max, bucket: matching_keys(ctx, select, place, keys_max, enough, bucket),
        )
    else:
        matches = compile_glob(pattern, ctx.budget.spend)
        following, found = scan_keys(ctx, cursor, count)
        found = list(filter(matches, found))
    if type_name is not None:
        found = [key for key in found if _has_type(ctx, key, type_name)]
    return [b"%d" % following, found]


def scan_elements[E: (Hash, Set, SortedSet)](
    ctx: Context, args: list[bytes], kind: type[E], name: Callable[[Any], bytes]
) -> tuple[bytes, list[Any], bool, E]:
    """The common part of HSCAN, SSCAN and ZSCAN.

    Args:
        ctx: The context.
        args: command key cursor [MATCH pattern] [COUNT count] [NOVALUES | NOSCORES].
        kind: The type of the collection.
        name: Returns what the pattern must match in an element.

    Returns:
        The next cursor, some elements as `kind.scan` returns them, whether only their names are wanted, and
        the collection.
    """
    cursor = _parse_cursor(ctx, args[2])
    found = ctx.open(kind, args[1])
    if found.empty:  # Redis does not look at the options.
        return b"0", [], False, found
    pattern, count, type_name, names_only = _parse_scan_options(ctx, args, 3)
    if type_name is not None:
        raise syntax_error()
    matches = compile_glob(pattern, ctx.budget.spend, has_limit=not ctx.budget.may_be_long)
    ctx.budget.spend(SCAN_STEPS, as_steps=True)
    following, elements = found.scan(cursor, min(count, SCAN_COUNT_MAX), short=ctx.compat.short_cursors)
    ctx.budget.spend(len(elements))
    _spend_on_search(ctx, pattern, map(name, elements))
    matching = [element for element in elements if matches(name(element))]
    return b"%d" % following, matching, names_only, found


def remove_named[E: (Hash, Set, SortedSet)](
    ctx: Context, args: list[bytes], kind: type[E], event: str
) -> int:
    """HDEL, SREM and ZREM."""
    changed = ctx.open(kind, args[1])
    removed = remove_all(ctx, changed, args[2:])
    if removed:
        ctx.save(args[1], changed, TYPES[kind.TYPE].event, event)
    return removed


def remove_all(ctx: Context, changed: Hash | Set | SortedSet, names: list[bytes]) -> int:
    """Return how many of the elements were there."""
    if len(names) > 1 and ctx.compat.changes_in_bulk:
        return changed.remove_many(names)
    return sum(map(changed.remove, names))


def _charged_filter(ctx: Context, pattern: bytes) -> Select:
    """Return a function that returns the keys of a list that match."""
    select = compile_filter(pattern, ctx.budget.spend)

    def charged(names: list[bytes]) -> list[bytes]:
        _spend_on_search(ctx, pattern, names)
        return select(names)

    return charged


def _spend_on_search(ctx: Context, pattern: bytes, names: Iterable[bytes]) -> None:
    """Charge the bytes of some names if a pattern has text behind a star, which may match anywhere."""
    if b"*" in pattern.rstrip(b"*"):
        ctx.budget.spend(sum(map(len, names)) // SEARCHED_BYTES_PER_STEP, as_steps=True)


def _huge_count(ctx: Context, count: int) -> int:
    """Return how many keys a SCAN visits whose COUNT is above SCAN_COUNT_MAX."""
    budget = ctx.budget
    if not (ctx.compat.scans_whole_database and budget.may_be_long):
        return SCAN_COUNT_MAX
    total = ctx.data.count
    if not SCAN_COUNT_MAX < total <= min(count, SCAN_WHOLE_MAX):
        return SCAN_COUNT_MAX
    if budget.is_first_try and budget.work_used + total > budget.work_max:
        raise budget.give_up()
    return total


def _widened(ctx: Context, count: int) -> tuple[int, int]:
    """Return how many keys a SCAN with MATCH visits, and after how many matches it ends."""
    wanted = min(ctx.data.count // SCAN_CALLS, count * SCAN_KEYS_PER_COUNT, SCAN_COUNT_MAX)
    return max(count, wanted), count * SCAN_MATCHES_PER_COUNT


def _rename(ctx: Context, source: bytes, target: bytes) -> None:
    ctx.rename(source, target)
    ctx.notify(GENERIC_EVENT, "rename_from", source)
    ctx.notify(GENERIC_EVENT, "rename_to", target)


def _count(ctx: Context, args: list[bytes], test: Callable[[bytes], bool]) -> int:
    ctx.budget.spend(len(args) - 1)
    return sum(1 for key in args[1:] if test(key))


def _parse_copy_options(ctx: Context, args: list[bytes]) -> tuple[int, bool]:
    """Return the target's database, and whether the target may exist."""
    database = ctx.database
    replaces = False
    at = 3
    while at < len(args):
        option = args[at].upper()
        if option == b"REPLACE":
            replaces = True
        elif option == b"DB" and at + 1 < len(args):
            at += 1
            database = parse_database(args[at])
            if database and ctx.keyspace.slots is not None:
                raise database_out_of_range()
        else:
            raise syntax_error()
        at += 1
    return database, replaces


def _check_flush_option(args: list[bytes]) -> None:
    if len(args) > 2 or (len(args) == 2 and args[1].upper() not in (b"ASYNC", b"SYNC")):
        raise syntax_error()


def _parse_cursor(ctx: Context, text: bytes) -> int:
    """Return the cursor as C's strtoul reads it: 64 bits, unsigned, up to a NUL. A minus wraps around.

    Redis 7.4 refuses an empty cursor and a negative integer, and skips white space in front.
    """
    text = text.partition(b"\0")[0]
    if ctx.compat.redis_7_4:
        if not text.strip() or (text[:1] == b"-" and as_integer(text) is not None):
            raise ReplyError("ERR", "invalid cursor")
        text = text.lstrip()
    match = _CURSOR.fullmatch(text)
    if match is None or (match[1] and not match[2]):
        raise ReplyError("ERR", "invalid cursor")
    value = int(match[2] or b"0")
    if value >= _CURSORS:
        raise ReplyError("ERR", "invalid cursor")
    return -value % _CURSORS if match[1] == b"-" else value


def _parse_scan_options(ctx: Context, args: list[bytes], start: int) -> tuple[bytes, int, str | None, bool]:
    """Return pattern, count, the name of a type or None, and whether NOVALUES or NOSCORES is given."""
    pattern, count, type_name, names_only = b"*", SCAN_COUNT, None, False
    words = iter(args[start:])
    for option in map(bytes.upper, words):
        if option in _NAMES_ONLY and ctx.compat.scans_names_only:
            owner = _NAMES_ONLY[option]
            if args[0].upper() != owner:
                raise ReplyError("ERR", f"{option.decode()} option can only be used in {owner.decode()}")
            names_only = True
        elif (value := next(words, None)) is None:
            raise syntax_error()
        elif option == b"COUNT":
            count = parse_int64(value)
            if count < 1:
                raise syntax_error()
        elif option == b"MATCH":
            pattern = value
        elif option == b"TYPE":
            type_name = value.decode("latin-1").lower()
        else:
            raise syntax_error()
    return pattern, count, type_name, names_only


def _has_type(ctx: Context, key: bytes, name: str) -> bool:
    record = ctx.find(key)
    return record is not None and TYPES[record.type].name.lower() == name
