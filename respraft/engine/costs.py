"""The work that some operations count for (`Context.spend`), in elements. They take longer than their number
of elements says.

A script or a transaction can repeat an operation until its limit for work. `python -m tests.overload.costly`
measures how long that takes.
"""

from typing import Final

from respraft.engine.context import Context
from respraft.engine.sampling import work_of_draws
from respraft.keyspace.collection import Value
from respraft.keyspace.streams import Stream

FLOAT_ELEMENTS: Final = 20
"""The work of adding to a number with a fraction, with 64 bits of mantissa."""

CHANGE_ELEMENTS: Final = 4
"""The work of changing a part of a string."""

AREA_ELEMENTS: Final = 20
"""The work of finding the parts of the earth that a search needs."""

GROUP_ELEMENTS: Final = 10
"""The work of reading for a consumer of a group."""

CODE_BYTES_PER_ELEMENT: Final = 16
"""Bytes of a script that are compiled in the time of one element."""

CODE_ELEMENTS_MAX: Final = 70_000
"""Maximum work of compiling a script. With more, a script that is too long would get the error of the limit
for work, and not the error that says how long it may be."""

LONG_CODE_BYTES: Final = 64 << 10
"""The compilation of a longer script counts at each call. A node keeps few of these scripts compiled, and
each node may keep others."""

RESTORED_ELEMENTS: Final = 3
"""The work of restoring one element, besides reading it."""

PACKED_PER_ELEMENT: Final = 5
"""Members of a small collection that are read in the time of one element. Such a collection is one value."""

RANK_ELEMENTS: Final = 14
"""The work of finding a rank, or the member with a rank, in a large sorted set."""

FIRST_DRAW_ELEMENTS: Final = 6
NEXT_DRAW_ELEMENTS: Final = 4
"""The work of drawing from a large collection, besides `work_of_draws`."""

POPPED_ELEMENTS: Final = 4
"""The work of removing a member of a large set or sorted set, besides one element."""

COUNTED_BITS_PER_ELEMENT: Final = 16 << 10
"""Bits that are counted in the time of one element."""

FRONT_ELEMENTS: Final = 13
"""The work of popping elements from the front of a large list, besides that of popping from its back."""

NODE_ELEMENTS: Final = 15
"""The work of finding a node of a stream that has several."""

STREAM_ELEMENTS: Final = 20
"""The work of reading a whole stream, besides that of its entries."""

PENDING_ELEMENTS: Final = 11
"""The work of delivering an entry again that is pending."""

SPARSE_BYTES_PER_ELEMENT: Final = 10
"""Bytes of a small HyperLogLog that are read and written in the time of one element."""


def spend_more(ctx: Context, elements: int) -> None:
    """Count work that depends on `Compat.charges_weights`.

    A single command may always do this work. Then the log entry, or the turn of a read, ends early.
    """
    if not ctx.compat.charges_weights:
        return
    if ctx.inside:
        ctx.spend(elements)
    elif ctx.revision:
        ctx.entry_work_left -= elements
    else:
        ctx.work_max += elements


def spend_on_elements(ctx: Context, found: Value, number: int) -> None:
    """Count the work for reading some elements of a collection, one behind the other."""
    is_packed = not found.collection and ctx.compat.charges_weights
    ctx.spend(number // PACKED_PER_ELEMENT if is_packed else number)


def spend_on_ranks(ctx: Context, found: Value, number: int) -> None:
    """Count the work for finding some ranks in a sorted set."""
    if found.collection:
        spend_more(ctx, number * RANK_ELEMENTS)


def spend_on_nodes(ctx: Context, stream: Stream, number: int) -> None:
    """Count the work for finding some nodes of a stream."""
    if stream.nodes > 1:
        spend_more(ctx, number * NODE_ELEMENTS)


def spend_on_pops(ctx: Context, changed: Value, count: int) -> None:
    """Count the work for removing members, besides one element for each."""
    if changed.collection:
        spend_more(ctx, count * POPPED_ELEMENTS)


def spend_on_draws(ctx: Context, found: Value, count: int, size: int) -> None:
    """Count the work for drawing `count` of `size` elements."""
    has_rows = bool(found.collection)
    ctx.spend(work_of_draws(count, size, has_rows=has_rows))
    if has_rows:
        spend_more(ctx, FIRST_DRAW_ELEMENTS + NEXT_DRAW_ELEMENTS * min(abs(count), size))


def spend_on_code(ctx: Context, code: bytes) -> None:
    """Count the work for compiling a script or a library."""
    ctx.spend(min(len(code) // CODE_BYTES_PER_ELEMENT, CODE_ELEMENTS_MAX))
