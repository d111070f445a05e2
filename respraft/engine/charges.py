"""Charges that several commands share. `costs.py` has their weights."""

import re
from collections.abc import Sequence
from typing import Final

from respraft.costs import (
    CODE_BYTES_PER_ELEMENT,
    CODE_ELEMENTS_MAX,
    DIGITS_PER_STEP,
    DRAW_ELEMENTS,
    DRAW_STEPS,
    FEW_DRAWS,
    FIRST_DRAW_ELEMENTS,
    NEXT_DRAW_ELEMENTS,
    NODE_ELEMENTS,
    PACKED_PER_ELEMENT,
    POPPED_ELEMENTS,
    RANK_ELEMENTS,
    REPEATED_BYTES,
    TIME_INDEX_ELEMENTS,
)
from respraft.engine.catalog.documentation import help_reply
from respraft.engine.context import Context
from respraft.keyspace.types.collection import Value
from respraft.keyspace.types.stream_groups import Group
from respraft.keyspace.types.streams import Stream
from respraft.resp.replies import Reply

_EXPONENT: Final = re.compile(rb"[eEpP][+-]?0*+([0-9]{1,5})")
_DIGITS_MAX: Final = 5120
"""A longer number is refused, and so is one with a larger decimal exponent."""


def spend_on_elements(ctx: Context, found: Value, number: int) -> None:
    """Charge the work for reading some elements of a collection, in order."""
    is_packed = not found.collection and ctx.compat.charges_weights
    ctx.budget.spend(number // PACKED_PER_ELEMENT if is_packed else number)


def spend_on_ranks(ctx: Context, found: Value, number: int) -> None:
    """Charge the work for finding some ranks in a sorted set."""
    if found.collection:
        ctx.budget.spend(number * RANK_ELEMENTS, as_weight=True)


def spend_on_nodes(ctx: Context, stream: Stream, number: int) -> None:
    """Charge the work for finding some nodes of a stream."""
    if stream.nodes > 1:
        ctx.budget.spend(number * NODE_ELEMENTS, as_weight=True)


def spend_on_time_index(ctx: Context, group: Group) -> None:
    """Charge the work for making the time index of a consumer group, unless it has one."""
    if not group.has_time_index:
        ctx.budget.spend(group.pending * TIME_INDEX_ELEMENTS)


def spend_on_pops(ctx: Context, changed: Value, count: int) -> None:
    """Charge the work for removing members, besides one element for each."""
    if changed.collection:
        ctx.budget.spend(count * POPPED_ELEMENTS, as_weight=True)


def spend_on_draws(ctx: Context, found: Value, count: int, size: int) -> None:
    """Charge the work for drawing `count` of `size` elements."""
    has_rows = bool(found.collection)
    if count < 0 < size:
        ctx.budget.hold(-count * REPEATED_BYTES, multiplied=True)
    ctx.budget.spend(work_of_draws(count, size, has_rows=has_rows))
    if has_rows:
        ctx.budget.spend(FIRST_DRAW_ELEMENTS + NEXT_DRAW_ELEMENTS * min(abs(count), size), as_weight=True)
        ctx.budget.spend(DRAW_STEPS * min(abs(count), FEW_DRAWS), as_steps=True)


def spend_on_digits(ctx: Context, text: bytes | None) -> None:
    """Charge the work for computing with a number, which grows with its digits and its exponent."""
    if text is not None and len(text) <= _DIGITS_MAX:
        exponent = _EXPONENT.search(text)
        digits = len(text) + (int(exponent[1]) if exponent else 0)
        ctx.budget.spend(min(digits, _DIGITS_MAX) // DIGITS_PER_STEP, as_steps=True)


def spend_on_code(ctx: Context, code: bytes) -> None:
    """Charge the work for compiling a script or a library."""
    ctx.budget.spend(min(len(code) // CODE_BYTES_PER_ELEMENT, CODE_ELEMENTS_MAX))


def touch_payload(ctx: Context, size: int) -> None:
    """Charge bytes that are compressed or expanded."""
    if ctx.budget.counts_rows:
        ctx.budget.touch(size)


def charged_help(ctx: Context, command: str, lines: Sequence[str]) -> Reply:
    """Return the reply of a HELP subcommand, and charge its lines."""
    ctx.budget.spend(2 * len(lines), as_steps=True)
    return help_reply(command, lines, ctx.compat)


def work_of_draws(count: int, size: int, *, has_rows: bool) -> int:
    """Return how many elements a command counts for that draws `count` of `size` elements."""
    if count < 0 or not has_rows:
        return -count * (DRAW_ELEMENTS if has_rows else 1) if count < 0 else min(count, size)
    return min(count * DRAW_ELEMENTS, size)
