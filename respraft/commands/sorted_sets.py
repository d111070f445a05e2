"""Sorted sets: ZADD, ZSCORE, ZRANK, ZPOPMIN and the rest of the command group.

Ranges are in `sorted_set_ranges.py`, and unions, intersections and differences in `sorted_set_algebra.py`.
"""

import math
from collections.abc import Sequence
from operator import itemgetter
from typing import Final, NamedTuple

from respraft.commands.keys import remove_named, scan_elements
from respraft.engine.blocking import check_seconds, waits_for
from respraft.engine.catalog.definition import (
    ALL_BUT_LAST,
    BLOCKING,
    DENY_OOM,
    DRAWS,
    FAST,
    FIRST,
    MOVABLE_KEYS,
    NO_SCRIPT,
    READONLY,
    RETURNS_DATA,
    WRITE,
    Pushes,
    command,
    counted,
)
from respraft.engine.charges import spend_on_draws, spend_on_pops, spend_on_ranks
from respraft.engine.context import Context
from respraft.engine.effects import GENERIC_EVENT, SORTED_SET_EVENT
from respraft.engine.parsing.arguments import parse_draw_options, parse_pop_count, parse_pop_options
from respraft.engine.parsing.numbers import parse_double
from respraft.engine.sampling import draw
from respraft.keyspace.rows.record import SORTED_SET
from respraft.keyspace.types.packed_scores import SCORE_BYTES, decode_score, members_of, pairs_of
from respraft.keyspace.types.sorted_sets import SortedSet
from respraft.resp.doubles import format_double
from respraft.resp.errors import ReplyError, syntax_error, wrong_arity
from respraft.resp.replies import NULL_ARRAY, NullArray, Pairs, Reply

_MEMBER: Final = itemgetter(slice(SCORE_BYTES, None))


class _AddOptions(NamedTuple):
    """The options of ZADD."""

    only_new: bool  # NX
    only_present: bool  # XX
    only_greater: bool  # GT
    only_less: bool  # LT
    counts_changes: bool  # CH
    increments: bool  # INCR


_NO_OPTIONS: Final = _AddOptions(*[False] * 6)
_INCREMENT: Final = _NO_OPTIONS._replace(increments=True)
_ADD_OPTIONS: Final = (b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR")


@command("ZADD", arity=-4, flags=WRITE | DENY_OOM | FAST, keys=FIRST, pushes=Pushes(1, SORTED_SET), work=4)
def zadd(ctx: Context, args: list[bytes]) -> int | float | None:
    """ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]."""
    first = 2
    while first < len(args) and args[first].upper() in _ADD_OPTIONS:
        first += 1
    options = _NO_OPTIONS if first == 2 else _parse_add_options(args[2:first])
    pairs = (len(args) - first) // 2
    if not pairs or (len(args) - first) % 2:
        raise syntax_error()
    if options is not _NO_OPTIONS:
        _check_add_options(options, pairs)
    scores = [parse_double(args[at]) for at in range(first, len(args), 2)]
    changed = ctx.open(SortedSet, args[1])
    if options.increments:
        return _increment(ctx, args[1], changed, scores[0], args[-1], options)
    before = len(changed)
    members = [args[at] for at in range(first + 1, len(args), 2)]
    if pairs > 1:
        changed.expect(pairs)
    if options is _NO_OPTIONS:
        updated = changed.put_all(members, scores)
    else:
        updated = 0
        for score, member in zip(scores, members, strict=True):
            if _accepts(options, changed.score(member), score):
                updated += changed.put_all([member], [score])
    added = len(changed) - before
    if added or updated:
        ctx.save(args[1], changed, SORTED_SET_EVENT, "zadd")
    return added + updated if options.counts_changes else added


@command("ZINCRBY", arity=4, flags=WRITE | DENY_OOM | FAST, keys=FIRST, work=5)
def zincrby(ctx: Context, args: list[bytes]) -> float | None:
    """ZINCRBY key increment member."""
    increment = parse_double(args[2])
    return _increment(ctx, args[1], ctx.open(SortedSet, args[1]), increment, args[3], _INCREMENT)


@command("ZREM", arity=-3, flags=WRITE | FAST, keys=FIRST, work=6, work_each=6)
def zrem(ctx: Context, args: list[bytes]) -> int:
    """ZREM key member [member ...]."""
    return remove_named(ctx, args, SortedSet, "zrem")


@command("ZCARD", arity=2, flags=READONLY | FAST, keys=FIRST)
def zcard(ctx: Context, args: list[bytes]) -> int:
    """ZCARD key."""
    return len(ctx.open(SortedSet, args[1]))


@command("ZSCORE", arity=3, flags=READONLY | FAST, keys=FIRST)
def zscore(ctx: Context, args: list[bytes]) -> float | None:
    """ZSCORE key member."""
    return ctx.open(SortedSet, args[1]).score(args[2])


@command("ZMSCORE", arity=-3, flags=READONLY | FAST, keys=FIRST)
def zmscore(ctx: Context, args: list[bytes]) -> list[float | None]:
    """ZMSCORE key member [member ...]."""
    ctx.budget.spend(len(args) - 2)
    return ctx.open(SortedSet, args[1]).scores(args[2:])


@command("ZRANK", arity=-3, flags=READONLY | FAST, keys=FIRST, level=3, earlier_arity=3, work=2)
def zrank(ctx: Context, args: list[bytes]) -> Reply:
    """ZRANK key member [WITHSCORE]."""
    return _rank(ctx, args, reverse=False)


@command("ZREVRANK", arity=-3, flags=READONLY | FAST, keys=FIRST, level=3, earlier_arity=3, work=2)
def zrevrank(ctx: Context, args: list[bytes]) -> Reply:
    """ZREVRANK key member [WITHSCORE]."""
    return _rank(ctx, args, reverse=True)


def _rank(ctx: Context, args: list[bytes], *, reverse: bool) -> Reply:
    with_score = len(args) > 3
    if with_score:
        if len(args) > 4:
            raise wrong_arity(args[0].decode("ascii").lower())
        if args[3].upper() != b"WITHSCORE":
            raise syntax_error()
    found = ctx.open(SortedSet, args[1])
    spend_on_ranks(ctx, found, 1)
    rank = found.rank(args[2])
    if rank is None:
        return NULL_ARRAY if with_score else None
    if reverse:
        rank = len(found) - 1 - rank
    return [rank, found.score(args[2])] if with_score else rank


@command("ZPOPMIN", arity=-2, flags=WRITE | FAST | RETURNS_DATA, keys=FIRST)
def zpopmin(ctx: Context, args: list[bytes]) -> list[bytes | float] | Pairs:
    """ZPOPMIN key [count]."""
    return _pop(ctx, args, lowest=True)


@command("ZPOPMAX", arity=-2, flags=WRITE | FAST | RETURNS_DATA, keys=FIRST)
def zpopmax(ctx: Context, args: list[bytes]) -> list[bytes | float] | Pairs:
    """ZPOPMAX key [count]."""
    return _pop(ctx, args, lowest=False)


@command("ZMPOP", arity=-4, flags=WRITE | MOVABLE_KEYS | RETURNS_DATA, more_keys=counted(1))
def zmpop(ctx: Context, args: list[bytes]) -> list[bytes | list[tuple[bytes, float]]] | NullArray:
    """ZMPOP numkeys key [key ...] MIN | MAX [COUNT count]."""
    keys, lowest, count = parse_pop_options(args, (b"MIN", b"MAX"))
    ctx.budget.spend(len(keys))
    for key in keys:
        changed = ctx.open(SortedSet, key)
        if not changed.empty:
            return [key, _take(ctx, key, changed, count, lowest=lowest)]
    return NULL_ARRAY


@command(
    "BZPOPMIN",
    arity=-3,
    flags=WRITE | NO_SCRIPT | BLOCKING | FAST,
    keys=ALL_BUT_LAST,
    waits=waits_for(SORTED_SET, -1),
)
def bzpopmin(ctx: Context, args: list[bytes]) -> list[bytes | float] | NullArray:
    """BZPOPMIN key [key ...] timeout."""
    return _pop_first(ctx, args, lowest=True)


@command(
    "BZPOPMAX",
    arity=-3,
    flags=WRITE | NO_SCRIPT | BLOCKING | FAST,
    keys=ALL_BUT_LAST,
    waits=waits_for(SORTED_SET, -1),
)
def bzpopmax(ctx: Context, args: list[bytes]) -> list[bytes | float] | NullArray:
    """BZPOPMAX key [key ...] timeout."""
    return _pop_first(ctx, args, lowest=False)


@command(
    "BZMPOP",
    arity=-5,
    flags=WRITE | BLOCKING | MOVABLE_KEYS | RETURNS_DATA,
    more_keys=counted(2),
    waits=waits_for(SORTED_SET, 1),
)
def bzmpop(ctx: Context, args: list[bytes]) -> list[bytes | list[tuple[bytes, float]]] | NullArray:
    """BZMPOP timeout numkeys key [key ...] MIN | MAX [COUNT count]."""
    check_seconds(ctx, args[1])
    return zmpop(ctx, args[1:])


@command("ZRANDMEMBER", arity=-2, flags=READONLY | RETURNS_DATA | DRAWS, keys=FIRST, work=2)
def zrandmember(ctx: Context, args: list[bytes]) -> bytes | list[bytes] | Pairs | None:
    """ZRANDMEMBER key [count [WITHSCORES]]."""
    if len(args) == 2:
        found = ctx.open(SortedSet, args[1])
        return None if found.empty else _drawn(ctx, found, 1)[0][SCORE_BYTES:]
    count, with_scores = parse_draw_options(args, b"WITHSCORES")
    found = ctx.open(SortedSet, args[1])
    return members(_drawn(ctx, found, count), with_scores=with_scores)


@command("ZSCAN", arity=-3, flags=READONLY, keys=FIRST)
def zscan(ctx: Context, args: list[bytes]) -> list[bytes | list[bytes]]:
    """ZSCAN key cursor [MATCH pattern] [COUNT count] [NOSCORES]."""
    cursor, entries, names_only, found = scan_elements(ctx, args, SortedSet, _MEMBER)
    if names_only:
        return [cursor, members_of(entries)]
    # Scores are bulk strings here, whatever the client's protocol. Only a listpack has their shortest form.
    digits = format_double if ctx.compat.redis_7_4 and found.encoding == b"listpack" else b"%.17g".__mod__
    return [
        cursor,
        [part for entry in entries for part in (entry[SCORE_BYTES:], digits(decode_score(entry)))],
    ]


def members(entries: Sequence[bytes], *, with_scores: bool) -> list[bytes] | Pairs:
    """Return the reply that lists these entries."""
    return Pairs(pairs_of(entries)) if with_scores else members_of(entries)


def store(ctx: Context, key: bytes, entries: list[bytes], event: str) -> int:
    """Replace the value of a key with a sorted set of these entries; return their number."""
    replaced = ctx.delete(key)
    if entries:
        new = ctx.open(SortedSet, key)
        new.fill(entries)
        ctx.save(key, new, SORTED_SET_EVENT, event)
    elif replaced:
        ctx.notify(GENERIC_EVENT, "del", key)
    return len(entries)


def _parse_add_options(args: list[bytes]) -> _AddOptions:
    given = {arg.upper() for arg in args}
    return _AddOptions(*[option in given for option in _ADD_OPTIONS])


def _check_add_options(options: _AddOptions, pairs: int) -> None:
    if options.only_new and options.only_present:
        raise ReplyError("ERR", "XX and NX options at the same time are not compatible")
    if options.only_new + options.only_greater + options.only_less > 1:
        raise ReplyError("ERR", "GT, LT, and/or NX options at the same time are not compatible")
    if options.increments and pairs > 1:
        raise ReplyError("ERR", "INCR option supports a single increment-element pair")


def _accepts(options: _AddOptions, old: float | None, new: float) -> bool:
    """Tell whether the options let a member have a new score. `old` is None for a new member."""
    if old is None:
        return not options.only_present
    if options.only_new or (options.only_greater and new <= old):
        return False
    return not (options.only_less and new >= old)


def _increment(
    ctx: Context, key: bytes, changed: SortedSet, increment: float, member: bytes, options: _AddOptions
) -> float | None:
    """Add to the score of a member, 0 for a new one. Return the sum, or None if the options forbid it."""
    old = changed.score(member)
    score = increment if old is None else old + increment
    if math.isnan(score):
        raise ReplyError("ERR", "resulting score is not a number (NaN)")
    if not _accepts(options, old, score):
        return None
    if old != score:
        changed.put(member, score)
        ctx.save(key, changed, SORTED_SET_EVENT, "zincr")
    return score


def _pop(ctx: Context, args: list[bytes], *, lowest: bool) -> list[bytes | float] | Pairs:
    if len(args) > 3:
        raise syntax_error()
    count = 1 if len(args) == 2 else parse_pop_count(args[2])
    changed = ctx.open(SortedSet, args[1])
    popped = _take(ctx, args[1], changed, count, lowest=lowest) if count and not changed.empty else []
    return Pairs(popped) if len(args) == 3 else [part for pair in popped for part in pair]


def _pop_first(ctx: Context, args: list[bytes], *, lowest: bool) -> list[bytes | float] | NullArray:
    """Pop a member of the first sorted set that has one; return its key, the member and its score."""
    check_seconds(ctx, args[-1])
    ctx.budget.spend(len(args))
    for key in args[1:-1]:
        changed = ctx.open(SortedSet, key)
        if not changed.empty:
            return [key, *_take(ctx, key, changed, 1, lowest=lowest)[0]]
    return NULL_ARRAY


def _take(
    ctx: Context, key: bytes, changed: SortedSet, count: int, *, lowest: bool
) -> list[tuple[bytes, float]]:
    """Pop members with their scores, and store what is left."""
    count = min(count, len(changed))
    ctx.budget.spend(count)
    spend_on_ranks(ctx, changed, 4)
    spend_on_pops(ctx, changed, count)
    popped = changed.pop(count, lowest=lowest, bulk=ctx.compat.changes_in_bulk)
    ctx.save(key, changed, SORTED_SET_EVENT, "zpopmin" if lowest else "zpopmax")
    return pairs_of(popped)


def _drawn(ctx: Context, found: SortedSet, count: int) -> list[bytes]:
    """Sample up to `count` distinct entries, or -`count` entries that may repeat."""
    size = len(found)
    spend_on_draws(ctx, found, count, size)
    if found.empty or not count:
        return []
    if count >= size and ctx.compat.listpacks:
        return list(found.entries(reverse=True))
    entries = draw(ctx.random, size, count, found.entries_at)
    if count < 0:
        ctx.budget.hold(sum(map(len, entries)))  # The reply has a copy of each one that repeats.
    return entries
