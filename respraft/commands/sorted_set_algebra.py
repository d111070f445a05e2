"""Unions, intersections and differences of sorted sets.

A plain set counts as a sorted set whose scores are all 1. Scores are added in the order of the sources'
sizes, as in Redis, because the order decides the last digits.
"""

import math
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple, TypeAlias

from respraft.commands.sorted_sets import members, store
from respraft.costs import SEEK_STEPS
from respraft.engine.catalog.definition import (
    DENY_OOM,
    FIRST,
    MOVABLE_KEYS,
    READONLY,
    WRITE,
    command,
    counted,
)
from respraft.engine.context import Context
from respraft.engine.parsing.arguments import parse_limit
from respraft.engine.parsing.numbers import parse_double, parse_int64
from respraft.keyspace.rows.record import SET
from respraft.keyspace.types.packed_scores import SCORE_BYTES, decode_score, encode_score
from respraft.keyspace.types.sets import Set
from respraft.keyspace.types.sorted_sets import SortedSet
from respraft.resp.errors import ReplyError, syntax_error
from respraft.resp.replies import Pairs

Source: TypeAlias = Set | SortedSet
Aggregate: TypeAlias = Callable[[float, float], float]


class _Operation(NamedTuple):
    """The parsed arguments of a command."""

    sources: list[tuple[Source, float]]
    """Each with its weight."""
    aggregate: Aggregate
    with_scores: bool
    counts: bool = False
    """AGGREGATE COUNT: every score counts as 1, and the weights are added."""


@command("ZUNION", arity=-3, flags=READONLY | MOVABLE_KEYS, more_keys=counted(1))
def zunion(ctx: Context, args: list[bytes]) -> list[bytes] | Pairs:
    """ZUNION numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM|MIN|MAX|COUNT] [WITHSCORES]."""
    operation = _parse(ctx, args, 1)
    return members(sorted(_union(ctx, operation)), with_scores=operation.with_scores)


@command("ZINTER", arity=-3, flags=READONLY | MOVABLE_KEYS, more_keys=counted(1))
def zinter(ctx: Context, args: list[bytes]) -> list[bytes] | Pairs:
    """ZINTER numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM|MIN|MAX|COUNT] [WITHSCORES]."""
    operation = _parse(ctx, args, 1)
    return members(sorted(_intersection(ctx, operation)), with_scores=operation.with_scores)


@command("ZDIFF", arity=-3, flags=READONLY | MOVABLE_KEYS, more_keys=counted(1))
def zdiff(ctx: Context, args: list[bytes]) -> list[bytes] | Pairs:
    """ZDIFF numkeys key [key ...] [WITHSCORES]."""
    operation = _parse(ctx, args, 1, weighs=False)
    return members(sorted(_difference(ctx, operation)), with_scores=operation.with_scores)


@command("ZUNIONSTORE", arity=-4, flags=WRITE | DENY_OOM | MOVABLE_KEYS, keys=FIRST, more_keys=counted(2))
def zunionstore(ctx: Context, args: list[bytes]) -> int:
    """ZUNIONSTORE destination numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM|MIN|MAX|COUNT]."""
    return store(ctx, args[1], _union(ctx, _parse(ctx, args, 2)), "zunionstore")


@command("ZINTERSTORE", arity=-4, flags=WRITE | DENY_OOM | MOVABLE_KEYS, keys=FIRST, more_keys=counted(2))
def zinterstore(ctx: Context, args: list[bytes]) -> int:
    """ZINTERSTORE destination numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM|MIN|MAX|COUNT]."""
    return store(ctx, args[1], _intersection(ctx, _parse(ctx, args, 2)), "zinterstore")


@command("ZDIFFSTORE", arity=-4, flags=WRITE | DENY_OOM | MOVABLE_KEYS, keys=FIRST, more_keys=counted(2))
def zdiffstore(ctx: Context, args: list[bytes]) -> int:
    """ZDIFFSTORE destination numkeys key [key ...]."""
    return store(ctx, args[1], _difference(ctx, _parse(ctx, args, 2, weighs=False)), "zdiffstore")


@command("ZINTERCARD", arity=-3, flags=READONLY | MOVABLE_KEYS, more_keys=counted(1))
def zintercard(ctx: Context, args: list[bytes]) -> int:
    """ZINTERCARD numkeys key [key ...] [LIMIT limit]."""
    sources, options = _open_sources(ctx, args, 1)
    limit = parse_limit(options)
    found = len(_intersection(ctx, _Operation([(source, 1.0) for source in sources], max, False)))
    return min(found, limit) if limit else found


def _union(ctx: Context, operation: _Operation) -> list[bytes]:
    """Return the entries of the union."""
    scores: dict[bytes, float] = {}
    counts, aggregate = operation.counts, operation.aggregate
    for source, weight in sorted(operation.sources, key=_size):
        ctx.budget.spend(len(source))
        for member, score in _scores(source):
            new = weight if counts else score if weight == 1 else _number(weight * score)
            old = scores.get(member)
            scores[member] = new if old is None else aggregate(old, new)
    return [encode_score(score) + member for member, score in scores.items()]


def _intersection(ctx: Context, operation: _Operation) -> list[bytes]:
    """Return the entries of the intersection."""
    (smallest, first_weight), *others = sorted(operation.sources, key=_size)
    ctx.budget.spend(len(smallest) * len(operation.sources))
    counts = operation.counts
    scores = {
        member: first_weight if counts else _number(first_weight * score)
        for member, score in _scores(smallest)
    }
    for source, weight in others:
        found = _scores_of(source, list(scores))
        scores = {
            member: operation.aggregate(total, weight if counts else score * weight)
            for (member, total), score in zip(scores.items(), found, strict=True)
            if score is not None
        }
    return [encode_score(total) + member for member, total in scores.items()]


def _difference(ctx: Context, operation: _Operation) -> list[bytes]:
    """Return the entries of the first source whose members are in no other one."""
    (first, _), *others = operation.sources
    ctx.budget.spend(len(first) * len(operation.sources))
    scores = dict(_scores(first))
    for source, _ in others:
        found = _scores_of(source, list(scores))
        scores = {
            member: score
            for (member, score), other in zip(scores.items(), found, strict=True)
            if other is None
        }
    return [encode_score(score) + member for member, score in scores.items()]


# Sources.


def _size(source: tuple[Source, float]) -> int:
    return len(source[0])


def _scores(source: Source) -> Iterator[tuple[bytes, float]]:
    """Yield all members with their scores."""
    if isinstance(source, Set):
        return ((member, 1.0) for member in source.members())
    return ((entry[SCORE_BYTES:], decode_score(entry)) for entry in source.entries())


def _scores_of(source: Source, sought: list[bytes]) -> list[float | None]:
    """Return the score of each member; None if it is not there."""
    if isinstance(source, Set):
        return [1.0 if there else None for there in source.contains_each(sought)]
    return source.scores(sought)


# Scores. As in Redis, NaN becomes 0.


def _number(score: float) -> float:
    return 0.0 if math.isnan(score) else score


def _sum(total: float, score: float) -> float:
    return _number(total + score)


def _least(total: float, score: float) -> float:
    return score if score < total else total


def _greatest(total: float, score: float) -> float:
    return score if score > total else total


_AGGREGATES: Final[dict[bytes, Aggregate]] = {b"SUM": _sum, b"MIN": _least, b"MAX": _greatest, b"COUNT": _sum}


# Arguments.


def _open_sources(ctx: Context, args: list[bytes], position: int) -> tuple[list[Source], list[bytes]]:
    """Return the sources, and the arguments after them. `numkeys` is at `position`."""
    number = parse_int64(args[position])
    if number < 1:
        name = args[0].decode("ascii").lower()
        raise ReplyError("ERR", f"at least 1 input key is needed for '{name}' command")
    first = position + 1
    if number > len(args) - first:
        raise syntax_error()
    ctx.budget.spend(number * SEEK_STEPS, as_steps=True)
    return [_open(ctx, key) for key in args[first : first + number]], args[first + number :]


def _open(ctx: Context, key: bytes) -> Source:
    record = ctx.find(key)
    if record is not None and record.type == SET:
        return ctx.open(Set, key)
    return ctx.open(SortedSet, key)


def _parse(ctx: Context, args: list[bytes], position: int, *, weighs: bool = True) -> _Operation:
    """Parse a command whose `numkeys` is at `position`.

    Args:
        ctx: The context.
        args: The command.
        position: 1, or 2 if a destination is in front; then WITHSCORES is unknown.
        weighs: False: WEIGHTS and AGGREGATE are unknown.
    """
    sources, options = _open_sources(ctx, args, position)
    weights = [1.0] * len(sources)
    aggregate: Aggregate = _sum
    with_scores = counts = False
    at = 0
    while at < len(options):
        option, left = options[at].upper(), len(options) - at - 1
        taken = 1
        if option == b"WEIGHTS" and weighs and left >= len(sources):
            taken += len(sources)
            weights = [_parse_weight(text) for text in options[at + 1 : at + taken]]
        elif option == b"AGGREGATE" and weighs and left and options[at + 1].upper() in _AGGREGATES:
            taken += 1
            name = options[at + 1].upper()
            aggregate, counts = _AGGREGATES[name], name == b"COUNT"
            if counts and not ctx.compat.aggregates_count:
                raise syntax_error()
        elif option == b"WITHSCORES" and position == 1:
            with_scores = True
        else:
            raise syntax_error()
        at += taken
    return _Operation(list(zip(sources, weights, strict=True)), aggregate, with_scores, counts)


def _parse_weight(text: bytes) -> float:
    try:
        return parse_double(text)
    except ReplyError:
        raise ReplyError("ERR", "weight value is not a float") from None
