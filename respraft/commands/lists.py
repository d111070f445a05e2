"""Lists: LPUSH, LPOP, LRANGE and the rest of the command group."""

from typing import Final

from respraft.costs import FRONT_ELEMENTS, SEEK_STEPS
from respraft.engine.blocking import check_seconds, waits_for
from respraft.engine.catalog.definition import (
    ALL_BUT_LAST,
    BLOCKING,
    DENY_OOM,
    FAST,
    FIRST,
    FIRST_TWO,
    MOVABLE_KEYS,
    NO_SCRIPT,
    READONLY,
    RETURNS_DATA,
    WRITE,
    Pushes,
    command,
    counted,
)
from respraft.engine.context import Context
from respraft.engine.effects import LIST_EVENT
from respraft.engine.long.sliced_reads import read_all
from respraft.engine.parsing.arguments import parse_from, parse_pop_count, parse_pop_options, slice_of
from respraft.engine.parsing.numbers import INT64_MAX, parse_int64, parse_int64_within
from respraft.keyspace.rows.record import LIST
from respraft.keyspace.types.lists import CHUNK_ELEMENTS_MAX, List
from respraft.rdb.primitives import Spend, spend_nothing
from respraft.resp.errors import ReplyError, no_such_key, syntax_error, wrong_arity
from respraft.resp.replies import NULL_ARRAY, OK, NullArray, Reply, SimpleString

ELEMENTS_AT_ONCE: Final = 32
"""A search looks at whole chunks in C. This many elements are charged as one."""

_RANK_ZERO: Final = (
    "RANK can't be zero: use 1 to start from the first match, 2 from the second ... "
    "or use negative to start from the end of the list"
)


@command("LPUSH", arity=-3, flags=WRITE | DENY_OOM | FAST, keys=FIRST, pushes=Pushes(1, LIST), work=4)
def lpush(ctx: Context, args: list[bytes]) -> int:
    """LPUSH key element [element ...]."""
    return _push(ctx, args[1], args[2:], front=True)


@command("RPUSH", arity=-3, flags=WRITE | DENY_OOM | FAST, keys=FIRST, pushes=Pushes(1, LIST), work=4)
def rpush(ctx: Context, args: list[bytes]) -> int:
    """RPUSH key element [element ...]."""
    return _push(ctx, args[1], args[2:], front=False)


@command("LPUSHX", arity=-3, flags=WRITE | DENY_OOM | FAST, keys=FIRST, work=4)
def lpushx(ctx: Context, args: list[bytes]) -> int:
    """LPUSHX key element [element ...]: only if the list exists."""
    return _push(ctx, args[1], args[2:], front=True) if ctx.exists(args[1]) else 0


@command("RPUSHX", arity=-3, flags=WRITE | DENY_OOM | FAST, keys=FIRST, work=4)
def rpushx(ctx: Context, args: list[bytes]) -> int:
    """RPUSHX key element [element ...]: only if the list exists."""
    return _push(ctx, args[1], args[2:], front=False) if ctx.exists(args[1]) else 0


@command("LPOP", arity=-2, flags=WRITE | FAST | RETURNS_DATA, keys=FIRST, work=5)
def lpop(ctx: Context, args: list[bytes]) -> bytes | list[bytes] | NullArray | None:
    """LPOP key [count]."""
    return _pop(ctx, args, front=True)


@command("RPOP", arity=-2, flags=WRITE | FAST | RETURNS_DATA, keys=FIRST, work=5)
def rpop(ctx: Context, args: list[bytes]) -> bytes | list[bytes] | NullArray | None:
    """RPOP key [count]."""
    return _pop(ctx, args, front=False)


@command("LMPOP", arity=-4, flags=WRITE | MOVABLE_KEYS | RETURNS_DATA, more_keys=counted(1), work=5)
def lmpop(ctx: Context, args: list[bytes]) -> list[bytes | list[bytes]] | NullArray:
    """LMPOP numkeys key [key ...] LEFT | RIGHT [COUNT count]."""
    keys, front, count = parse_pop_options(args, (b"LEFT", b"RIGHT"))
    ctx.budget.spend(len(keys))
    for key in keys:
        found = ctx.open(List, key)
        if not found.empty:
            return [key, _take(ctx, key, found, count, front=front)]
    return NULL_ARRAY


@command("LLEN", arity=2, flags=READONLY | FAST, keys=FIRST)
def llen(ctx: Context, args: list[bytes]) -> int:
    """LLEN key."""
    return len(ctx.open(List, args[1]))


@command("LINDEX", arity=3, flags=READONLY, keys=FIRST, work=5)
def lindex(ctx: Context, args: list[bytes]) -> bytes | None:
    """LINDEX key index."""
    found = ctx.open(List, args[1])
    if found.empty:  # As in Redis, the index is not validated then.
        return None
    index = _index(found, args[2])
    return None if index is None else found.get(index)


@command("LRANGE", arity=4, flags=READONLY | RETURNS_DATA, keys=FIRST)
def lrange(ctx: Context, args: list[bytes]) -> Reply:
    """LRANGE key start stop."""
    start, stop = parse_int64(args[2]), parse_int64(args[3])
    found = ctx.open(List, args[1])
    first, last = slice_of(start, stop, len(found))
    if first < last:
        ctx.budget.touch(found.size * (last - first) // len(found))
    return read_all(
        ctx, args, found, last - first, lambda start, stop: list(found.elements(first + start, first + stop))
    )


@command("LPOS", arity=-3, flags=READONLY, keys=FIRST)
def lpos(ctx: Context, args: list[bytes]) -> int | list[int] | None:
    """LPOS key element [RANK rank] [COUNT matches] [MAXLEN length]."""
    rank, count, most = _parse_lpos_options(ctx, args)
    found = ctx.open(List, args[1])
    most = min(most or len(found), len(found))
    ctx.budget.spend(SEEK_STEPS, as_steps=True)
    spend = _begin_search(ctx, most)
    matches: list[int] = []
    skipped = abs(rank) - 1
    for index in found.find(args[2], reverse=rank < 0, most=most, spend=spend):
        if skipped:
            skipped -= 1
            continue
        if count is None:
            return index
        ctx.budget.spend(1)
        matches.append(index)
        if len(matches) == count:
            break
    return None if count is None else matches


@command("LSET", arity=4, flags=WRITE | DENY_OOM, keys=FIRST, work=9)
def lset(ctx: Context, args: list[bytes]) -> SimpleString:
    """LSET key index element."""
    changed = ctx.open(List, args[1])
    if changed.empty:
        raise no_such_key()
    index = _index(changed, args[2])
    if index is None:
        raise ReplyError("ERR", "index out of range")
    changed.set(index, args[3])
    ctx.save(args[1], changed, LIST_EVENT, "lset")
    return OK


@command("LINSERT", arity=5, flags=WRITE | DENY_OOM, keys=FIRST)
def linsert(ctx: Context, args: list[bytes]) -> int:
    """LINSERT key BEFORE | AFTER pivot element."""
    _, key, where, pivot, element = args
    if where.upper() not in (b"BEFORE", b"AFTER"):
        raise syntax_error()
    changed = ctx.open(List, key)
    if changed.empty:
        return 0
    index = next(changed.find(pivot, spend=_begin_search(ctx, len(changed))), None)
    if index is None:
        return -1
    changed.insert(index + (where.upper() == b"AFTER"), element)
    ctx.save(key, changed, LIST_EVENT, "linsert")
    return len(changed)


@command("LREM", arity=4, flags=WRITE, keys=FIRST, work=5)
def lrem(ctx: Context, args: list[bytes]) -> int:
    """LREM key count element."""
    count = _parse_directed(ctx, args[2])
    changed = ctx.open(List, args[1])
    spend = _begin_search(ctx, len(changed))
    most = min(abs(count), len(changed)) if count else len(changed)
    removed = changed.remove(args[3], most, reverse=count < 0, spend=spend)
    if removed:
        ctx.budget.spend(removed)
        ctx.save(args[1], changed, LIST_EVENT, "lrem")
    return removed


@command("LTRIM", arity=4, flags=WRITE, keys=FIRST, work=5)
def ltrim(ctx: Context, args: list[bytes]) -> SimpleString:
    """LTRIM key start stop."""
    start, stop = parse_int64(args[2]), parse_int64(args[3])
    changed = ctx.open(List, args[1])
    if not changed.empty:
        start, stop = slice_of(start, stop, len(changed))
        if ctx.compat.trims_unread:
            changed.cut(start, stop, ctx.budget.spend)
        else:
            ctx.budget.spend(min(stop - start, len(changed) - (stop - start)))
            changed.trim(start, stop)
        ctx.save(args[1], changed, LIST_EVENT, "ltrim")
    return OK


@command("RPOPLPUSH", arity=3, flags=WRITE | DENY_OOM, keys=FIRST_TWO, work=8)
def rpoplpush(ctx: Context, args: list[bytes]) -> bytes | None:
    """RPOPLPUSH source destination."""
    return _move(ctx, args[1], args[2], from_front=False, to_front=True)


@command("LMOVE", arity=5, flags=WRITE | DENY_OOM, keys=FIRST_TWO, work=8)
def lmove(ctx: Context, args: list[bytes]) -> bytes | None:
    """LMOVE source destination LEFT | RIGHT LEFT | RIGHT."""
    return _move(ctx, args[1], args[2], from_front=_is_front(args[3]), to_front=_is_front(args[4]))


@command(
    "BLPOP",
    arity=-3,
    flags=WRITE | NO_SCRIPT | BLOCKING,
    keys=ALL_BUT_LAST,
    waits=waits_for(LIST, -1),
    work=5,
)
def blpop(ctx: Context, args: list[bytes]) -> list[bytes] | NullArray:
    """BLPOP key [key ...] timeout."""
    return _pop_first(ctx, args, front=True)


@command(
    "BRPOP",
    arity=-3,
    flags=WRITE | NO_SCRIPT | BLOCKING,
    keys=ALL_BUT_LAST,
    waits=waits_for(LIST, -1),
    work=5,
)
def brpop(ctx: Context, args: list[bytes]) -> list[bytes] | NullArray:
    """BRPOP key [key ...] timeout."""
    return _pop_first(ctx, args, front=False)


@command(
    "BLMPOP",
    arity=-5,
    flags=WRITE | BLOCKING | MOVABLE_KEYS | RETURNS_DATA,
    more_keys=counted(2),
    waits=waits_for(LIST, 1),
    work=5,
)
def blmpop(ctx: Context, args: list[bytes]) -> list[bytes | list[bytes]] | NullArray:
    """BLMPOP timeout numkeys key [key ...] LEFT | RIGHT [COUNT count]."""
    check_seconds(ctx, args[1])
    return lmpop(ctx, args[1:])


@command(
    "BRPOPLPUSH",
    arity=4,
    flags=WRITE | DENY_OOM | NO_SCRIPT | BLOCKING,
    keys=FIRST_TWO,
    waits=waits_for(LIST, 3),
    pushes=Pushes(2, LIST),
    work=8,
)
def brpoplpush(ctx: Context, args: list[bytes]) -> bytes | None:
    """BRPOPLPUSH source destination timeout."""
    check_seconds(ctx, args[3])
    return rpoplpush(ctx, args)


@command(
    "BLMOVE",
    arity=6,
    flags=WRITE | DENY_OOM | NO_SCRIPT | BLOCKING,
    keys=FIRST_TWO,
    waits=waits_for(LIST, 5),
    pushes=Pushes(2, LIST),
    work=8,
)
def blmove(ctx: Context, args: list[bytes]) -> bytes | None:
    """BLMOVE source destination LEFT | RIGHT LEFT | RIGHT timeout."""
    sides = [_is_front(arg) for arg in args[3:5]]
    check_seconds(ctx, args[5])
    return _move(ctx, args[1], args[2], from_front=sides[0], to_front=sides[1])


def _push(ctx: Context, key: bytes, elements: list[bytes], *, front: bool) -> int:
    """Push elements to the list of a key. Return its new length."""
    changed = ctx.open(List, key)
    changed.push(elements, front=front)
    ctx.save(key, changed, LIST_EVENT, "lpush" if front else "rpush")
    return len(changed)


def _take(ctx: Context, key: bytes, changed: List, count: int, *, front: bool) -> list[bytes]:
    """Pop elements of a list that is open, and store what is left."""
    ctx.budget.spend(min(count, len(changed)))
    if front and changed.collection:
        ctx.budget.spend(FRONT_ELEMENTS, as_weight=True)
    popped = changed.pop(count, front=front)
    ctx.save(key, changed, LIST_EVENT, "lpop" if front else "rpop")
    return popped


def _pop_first(ctx: Context, args: list[bytes], *, front: bool) -> list[bytes] | NullArray:
    """Pop an element of the first list that has one; return its key and the element."""
    check_seconds(ctx, args[-1])
    ctx.budget.spend(len(args))
    for key in args[1:-1]:
        changed = ctx.open(List, key)
        if not changed.empty:
            return [key, *_take(ctx, key, changed, 1, front=front)]
    return NULL_ARRAY


def _pop(ctx: Context, args: list[bytes], *, front: bool) -> bytes | list[bytes] | NullArray | None:
    if len(args) > 3:
        raise wrong_arity("lpop" if front else "rpop")
    count = None if len(args) == 2 else parse_pop_count(args[2])
    changed = ctx.open(List, args[1])
    if changed.empty:
        return None if count is None else NULL_ARRAY
    if count is None:
        return _take(ctx, args[1], changed, 1, front=front)[0]
    return _take(ctx, args[1], changed, count, front=front) if count else []


def _move(
    ctx: Context, source: bytes, destination: bytes, *, from_front: bool, to_front: bool
) -> bytes | None:
    origin = ctx.open(List, source)
    if origin.empty:  # The destination may be of any type then, as in Redis.
        return None
    target = origin if source == destination else ctx.open(List, destination)
    (element,) = origin.pop(1, front=from_front)
    target.push([element], front=to_front)
    ctx.save(destination, target, LIST_EVENT, "lpush" if to_front else "rpush")
    popped = "lpop" if from_front else "rpop"
    if target is origin:
        ctx.notify(LIST_EVENT, popped, source)
    else:
        ctx.save(source, origin, LIST_EVENT, popped)
    return element


def _begin_search(ctx: Context, elements: int) -> Spend:
    """Charge a search of so many elements, or return the function that charges each of its steps."""
    if ctx.compat.charges_searched_chunks and elements > CHUNK_ELEMENTS_MAX:
        return ctx.budget.spend
    ctx.budget.spend(elements // ELEMENTS_AT_ONCE)
    return spend_nothing


def _index(found: List, text: bytes) -> int | None:
    """Return which element an index means; None if there is none."""
    index = parse_int64(text)
    if index < 0:
        index += len(found)
    return index if 0 <= index < len(found) else None


def _is_front(arg: bytes) -> bool:
    side = arg.upper()
    if side not in (b"LEFT", b"RIGHT"):
        raise syntax_error()
    return side == b"LEFT"


def _parse_directed(ctx: Context, text: bytes) -> int:
    """Return a number whose sign says from which end to search."""
    return parse_int64_within(text, -INT64_MAX, INT64_MAX) if ctx.compat.redis_7_4 else parse_int64(text)


def _parse_lpos_options(ctx: Context, args: list[bytes]) -> tuple[int, int | None, int]:
    """Return rank, count and length: how many elements are compared.

    The count is 0 for all matches, and None if the command asks for one match. The length is 0 for all
    elements.
    """
    rank, count, most = 1, None, 0
    for at in range(3, len(args), 2):
        option = args[at].upper()
        if at + 1 == len(args) or option not in (b"RANK", b"COUNT", b"MAXLEN"):
            raise syntax_error()
        if option == b"RANK":
            rank = _parse_directed(ctx, args[at + 1])
            if rank == 0:
                raise ReplyError("ERR", _RANK_ZERO)
        elif option == b"COUNT":
            count = parse_from(args[at + 1], 0, "COUNT can't be negative")
        else:
            most = parse_from(args[at + 1], 0, "MAXLEN can't be negative")
    return rank, count, most
