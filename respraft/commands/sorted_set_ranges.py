"""Ranges of sorted sets by rank, by score and by member: ZRANGE, ZCOUNT, ZREMRANGEBYSCORE and so on.

A range by score or by member becomes an interval of entries (`keyspace/types/sorted_sets.py`): low <= entry <
high. High is None if the range has no end.
"""

from collections.abc import Callable, Iterable
from functools import partial
from itertools import islice, takewhile
from operator import itemgetter
from typing import Final, TypeAlias

from respraft.commands.sorted_sets import store
from respraft.costs import COMPARED_MEMBERS_PER_STEP, SEEK_STEPS
from respraft.engine.catalog.definition import (
    DENY_OOM,
    FAST,
    FIRST,
    FIRST_TWO,
    READONLY,
    RETURNS_DATA,
    WRITE,
    command,
)
from respraft.engine.charges import spend_on_elements, spend_on_ranks
from respraft.engine.context import Context
from respraft.engine.effects import SORTED_SET_EVENT
from respraft.engine.long.sliced_reads import SLICE_ELEMENTS, read_all
from respraft.engine.parsing.arguments import slice_of
from respraft.engine.parsing.numbers import parse_int64, parse_limit
from respraft.keyspace.types.packed_scores import SCORE_BYTES, encode_score, members_of, pairs_of
from respraft.keyspace.types.sorted_sets import SortedSet
from respraft.resp.errors import ReplyError, syntax_error
from respraft.resp.large_replies import Array
from respraft.resp.replies import EncodedParts, Pairs, Reply

Interval: TypeAlias = tuple[bytes, bytes | None]

NOTHING: Final[Interval] = b"", b""

RANK: Final = b"BYRANK"  # Not an option of any command.
SCORE: Final = b"BYSCORE"
MEMBER: Final = b"BYLEX"


class _Range:
    """The parsed arguments of a range command."""

    def __init__(
        self, by: bytes, low: bytes, high: bytes, reverse: bool, offset: int, most: int, with_scores: bool
    ) -> None:
        self.by: Final = by
        """RANK, SCORE or MEMBER."""
        self.low: Final = low
        self.high: Final = high
        self.reverse: Final = reverse
        self.offset: Final = offset
        self.most: Final = most
        """Negative: no limit."""
        self.with_scores: Final = with_scores


@command("ZRANGE", arity=-4, flags=READONLY | RETURNS_DATA, keys=FIRST, work=3)
def zrange(ctx: Context, args: list[bytes]) -> Reply:
    """ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]."""
    return _reply(ctx, args, _parse_range(args[2:]))


@command("ZREVRANGE", arity=-4, flags=READONLY | RETURNS_DATA, keys=FIRST, work=3)
def zrevrange(ctx: Context, args: list[bytes]) -> Reply:
    """ZREVRANGE key start stop [WITHSCORES]."""
    return _reply(ctx, args, _parse_range(args[2:], by=RANK, reverse=True))


@command("ZRANGEBYSCORE", arity=-4, flags=READONLY | RETURNS_DATA, keys=FIRST, work=8)
def zrangebyscore(ctx: Context, args: list[bytes]) -> Reply:
    """ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]."""
    return _reply(ctx, args, _parse_range(args[2:], by=SCORE, reverse=False))


@command("ZREVRANGEBYSCORE", arity=-4, flags=READONLY | RETURNS_DATA, keys=FIRST, work=8)
def zrevrangebyscore(ctx: Context, args: list[bytes]) -> Reply:
    """ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]."""
    return _reply(ctx, args, _parse_range(args[2:], by=SCORE, reverse=True))


@command("ZRANGEBYLEX", arity=-4, flags=READONLY | RETURNS_DATA, keys=FIRST, work=14)
def zrangebylex(ctx: Context, args: list[bytes]) -> Reply:
    """ZRANGEBYLEX key min max [LIMIT offset count]."""
    return _reply(ctx, args, _parse_range(args[2:], by=MEMBER, reverse=False))


@command("ZREVRANGEBYLEX", arity=-4, flags=READONLY | RETURNS_DATA, keys=FIRST, work=14)
def zrevrangebylex(ctx: Context, args: list[bytes]) -> Reply:
    """ZREVRANGEBYLEX key max min [LIMIT offset count]."""
    return _reply(ctx, args, _parse_range(args[2:], by=MEMBER, reverse=True))


@command("ZRANGESTORE", arity=-5, flags=WRITE | DENY_OOM, keys=FIRST_TWO)
def zrangestore(ctx: Context, args: list[bytes]) -> int:
    """ZRANGESTORE dst src min max [BYSCORE | BYLEX] [REV] [LIMIT offset count]."""
    wanted = _parse_range(args[3:], stores=True)
    ctx.budget.spend(SEEK_STEPS, as_steps=True)
    entries: list[bytes] | EncodedParts = _find(ctx, args, args[2], wanted, list)
    assert isinstance(entries, list), "a write is not sliced"
    return store(ctx, args[1], entries, "zrangestore")


@command("ZCOUNT", arity=4, flags=READONLY | FAST, keys=FIRST, work=5)
def zcount(ctx: Context, args: list[bytes]) -> int:
    """ZCOUNT key min max."""
    interval = _by_score(args[2], args[3])
    return _count(ctx, ctx.open(SortedSet, args[1]), interval)


@command("ZLEXCOUNT", arity=4, flags=READONLY | FAST, keys=FIRST, work=17)
def zlexcount(ctx: Context, args: list[bytes]) -> int:
    """ZLEXCOUNT key min max."""
    limits = _parse_member_range(args[2], args[3])
    found = ctx.open(SortedSet, args[1])
    if _scores_differ(found):
        return len(_by_any_member(ctx, found, limits))
    return _count(ctx, found, _by_member(found, limits))


@command("ZREMRANGEBYRANK", arity=4, flags=WRITE, keys=FIRST)
def zremrangebyrank(ctx: Context, args: list[bytes]) -> int:
    """ZREMRANGEBYRANK key start stop."""
    start, stop = parse_int64(args[2]), parse_int64(args[3])
    changed = ctx.open(SortedSet, args[1])
    start, stop = slice_of(start, stop, len(changed))
    return _remove(ctx, args[1], changed, start, stop, "zremrangebyrank")


@command("ZREMRANGEBYSCORE", arity=4, flags=WRITE, keys=FIRST)
def zremrangebyscore(ctx: Context, args: list[bytes]) -> int:
    """ZREMRANGEBYSCORE key min max."""
    interval = _by_score(args[2], args[3])
    changed = ctx.open(SortedSet, args[1])
    return _remove(ctx, args[1], changed, *_positions(ctx, changed, interval), "zremrangebyscore")


@command("ZREMRANGEBYLEX", arity=4, flags=WRITE, keys=FIRST, work=17)
def zremrangebylex(ctx: Context, args: list[bytes]) -> int:
    """ZREMRANGEBYLEX key min max."""
    limits = _parse_member_range(args[2], args[3])
    changed = ctx.open(SortedSet, args[1])
    if _scores_differ(changed):
        entries = _by_any_member(ctx, changed, limits)
        start = changed.position(entries[0]) if entries else 0
        return _remove(ctx, args[1], changed, start, start + len(entries), "zremrangebylex")
    interval = _by_member(changed, limits)
    return _remove(ctx, args[1], changed, *_positions(ctx, changed, interval), "zremrangebylex")


def _parse_range(
    args: list[bytes], *, by: bytes | None = None, reverse: bool | None = None, stores: bool = False
) -> _Range:
    """Parse the arguments after the key.

    Args:
        args: First limit, second limit, and options.
        by: RANK, SCORE or MEMBER for a command that has only one of them; then BYSCORE and BYLEX are unknown.
        reverse: The direction of a command that has only one; then REV is unknown.
        stores: WITHSCORES is unknown.
    """
    may_reverse = reverse is None
    kind, with_scores, limited = by, False, False
    offset, count = 0, -1
    at = 2
    while at < len(args):
        option = args[at].upper()
        if option == b"WITHSCORES" and not stores:
            with_scores = True
        elif option == b"LIMIT" and at + 2 < len(args):
            offset, count = parse_int64(args[at + 1]), parse_int64(args[at + 2])
            limited = count != -1
            at += 2
        elif option == b"REV" and may_reverse and not reverse:
            reverse = True
        elif option in (SCORE, MEMBER) and kind is None:
            kind = option
        else:
            raise syntax_error()
        at += 1
    kind = kind or RANK
    if limited and kind == RANK:
        raise ReplyError(
            "ERR", "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"
        )
    if with_scores and kind == MEMBER:
        raise ReplyError("ERR", "syntax error, WITHSCORES not supported in combination with BYLEX")
    low, high = args[0], args[1]
    if reverse and kind != RANK:
        low, high = high, low
    return _Range(kind, low, high, bool(reverse), offset, count, with_scores)


def _reply(ctx: Context, args: list[bytes], wanted: _Range) -> Reply:
    if wanted.with_scores:
        return _find(ctx, args, args[1], wanted, lambda entries: Pairs(pairs_of(entries)))
    if wanted.by != RANK:
        return _find(ctx, args, args[1], wanted, members_of)
    start, stop = parse_int64(wanted.low), parse_int64(wanted.high)
    found = ctx.open(SortedSet, args[1])
    spend_on_ranks(ctx, found, 1)
    start, stop = slice_of(start, stop, len(found))

    def part(first: int, last: int) -> list[bytes]:
        return found.members_between(start + first, start + last, reverse=wanted.reverse)

    return read_all(ctx, args, found, stop - start, part) if start < stop else []


def _find[A: Array](
    ctx: Context,
    args: list[bytes],
    key: bytes,
    wanted: _Range,
    shape: Callable[[Iterable[bytes]], A],
) -> A | EncodedParts:
    """Return what `shape` makes of the entries of a range."""
    if wanted.by == RANK:
        start, stop = parse_int64(wanted.low), parse_int64(wanted.high)
        found = ctx.open(SortedSet, key)
        start, stop = slice_of(start, stop, len(found))
    else:
        if wanted.by == SCORE:
            interval = _by_score(wanted.low, wanted.high)
            found = ctx.open(SortedSet, key)
        else:
            limits = _parse_member_range(wanted.low, wanted.high)
            found = ctx.open(SortedSet, key)
            if _scores_differ(found):
                return shape(_by_any_member(ctx, found, limits, wanted))
            interval = _by_member(found, limits)
        if wanted.offset < 0:
            return shape(())
        most = len(found) if wanted.most < 0 else min(wanted.most, len(found))
        if most <= SLICE_ELEMENTS:
            spend_on_ranks(ctx, found, 1)
            low, high = interval
            entries = found.entries(low, high, reverse=wanted.reverse, skipped=wanted.offset)
            taken = list(islice(entries, most))
            spend_on_elements(ctx, found, len(taken))
            return shape(taken)
        first, last = _positions(ctx, found, interval)
        start = min(wanted.offset, last - first)
        stop = min(start + most, last - first)
        # Count from the end at which the range begins.
        ahead = len(found) - last if wanted.reverse else first
        start, stop = ahead + start, ahead + stop
    if start == stop:
        return shape(())
    spend_on_ranks(ctx, found, 2)

    def part(first: int, last: int) -> A:
        position = len(found) - 1 - start - first if wanted.reverse else start + first
        return shape(islice(found.entries_from(position, reverse=wanted.reverse), last - first))

    return read_all(ctx, args, found, stop - start, part)


def _positions(ctx: Context, found: SortedSet, interval: Interval) -> tuple[int, int]:
    """Return the positions of an interval's first entry, and of the first one after it."""
    spend_on_ranks(ctx, found, 3)
    low, high = interval
    start = found.position(low) if low else 0
    return start, len(found) if high is None else max(start, found.position(high))


def _count(ctx: Context, found: SortedSet, interval: Interval) -> int:
    if found.empty:
        return 0
    start, stop = _positions(ctx, found, interval)
    return stop - start


def _remove(ctx: Context, key: bytes, changed: SortedSet, start: int, stop: int, event: str) -> int:
    """Remove the members between two positions; return how many they are."""
    if start == stop:
        return 0
    if stop - start == len(changed):
        changed.clear()
    elif ctx.compat.changes_in_bulk:
        spend_on_ranks(ctx, changed, 3)
        changed.cut(start, stop, partial(_spend_on_removal, ctx))
    else:
        ctx.budget.spend(stop - start)
        spend_on_ranks(ctx, changed, 3)
        ctx.budget.spend(2 * (stop - start), as_weight=True)
        for entry in list(islice(changed.entries_from(start), stop - start)):
            changed.remove_entry(entry)
    ctx.save(key, changed, SORTED_SET_EVENT, event)
    return stop - start


def _spend_on_removal(ctx: Context, members: int) -> None:
    ctx.budget.spend(members)
    ctx.budget.spend(2 * members, as_weight=True)


# Ranges by score.


def _by_score(low: bytes, high: bytes) -> Interval:
    """Return the interval between two scores. An open parenthesis in front of a score leaves it out."""
    try:
        first, last = parse_limit(low.removeprefix(b"(")), parse_limit(high.removeprefix(b"("))
    except ReplyError:
        raise ReplyError("ERR", "min or max is not a float") from None
    start, end = encode_score(first), encode_score(last)
    return _next_score(start) if low[:1] == b"(" else start, end if high[:1] == b"(" else _next_score(end)


def _next_score(score: bytes) -> bytes:
    """Return 8 bytes that are greater than all entries with a score."""
    return (int.from_bytes(score, "big") + 1).to_bytes(SCORE_BYTES, "big")


# Ranges by member.


def _parse_member_range(low: bytes, high: bytes) -> tuple[bytes, bytes | None] | None:
    """Return limits so that low <= member < high for each member of the range; None for an empty one."""
    first, last = _parse_member_limit(low, behind=b"("), _parse_member_limit(high, behind=b"[")
    return None if first is None else (first, last)


def _parse_member_limit(text: bytes, *, behind: bytes) -> bytes | None:
    """Return where a limit cuts the order of all members; None if that is after all of them.

    Args:
        text: Is - or +, or begins with ( or [.
        behind: Which of these two puts the member that follows before the cut.
    """
    if text == b"-":
        return b""
    if text == b"+":
        return None
    if text[:1] not in (b"(", b"["):
        raise ReplyError("ERR", "min or max not valid string range item")
    return text[1:] + b"\0" if text[:1] == behind else text[1:]


def _by_member(found: SortedSet, limits: tuple[bytes, bytes | None] | None) -> Interval:
    """Return the interval of members between limits.

    All members must have the same score. If the scores of a large sorted set differ, the answer means
    nothing, as in Redis.
    """
    first = next(found.entries(), None)
    if limits is None or first is None:
        return NOTHING
    low, high = limits
    score = first[:SCORE_BYTES]
    return score + low if low else b"", None if high is None else score + high


def _scores_differ(found: SortedSet) -> bool:
    """Return whether a range by member of a small sorted set needs `_by_any_member`."""
    if found.collection or found.empty:
        return False
    first, last = next(found.entries()), next(found.entries(reverse=True))
    return first[:SCORE_BYTES] != last[:SCORE_BYTES]


def _by_any_member(
    ctx: Context, found: SortedSet, limits: tuple[bytes, bytes | None] | None, wanted: _Range | None = None
) -> list[bytes]:
    """Return the entries of a range by member, although scores differ.

    Redis walks in the order of scores, from the first member in the range to the next one that is not. It
    skips the offset of LIMIT without a look at the members. Tests of clients rely on this.

    Args:
        ctx: The context.
        found: A small sorted set that is not empty.
        limits: From `_parse_member_range`.
        wanted: Direction, offset and number of members. None: all of them.
    """
    reverse, offset, most = (wanted.reverse, wanted.offset, wanted.most) if wanted else (False, 0, -1)
    if limits is None or offset < 0:
        return []
    low, high = limits
    ctx.budget.spend(len(found) // COMPARED_MEMBERS_PER_STEP, as_steps=True)
    entries = list(found.entries(reverse=reverse))
    above = [entry[SCORE_BYTES:] >= low for entry in entries]
    below = [high is None or entry[SCORE_BYTES:] < high for entry in entries]
    begins, goes_on = (below, above) if reverse else (above, below)
    if not (begins[-1] and goes_on[0] and goes_on[begins.index(True)]):
        return []
    start = begins.index(True) + offset
    inside = [
        entry for entry, _ in takewhile(itemgetter(1), zip(entries[start:], goes_on[start:], strict=True))
    ]
    return inside if most < 0 else inside[:most]
