"""Hands a pushed element directly to a blocked client.

The retry of a blocked pop follows the push in the same log entry (`server/clients/blocking.py`). If the list
was empty before both commands, it is empty after them, so nothing has to be stored.

Replies and charges must be the same as when the two commands run separately, because each node decides for
itself how it runs an entry.
"""

from typing import Final

from respraft.commands.lists import blpop, brpop, lpush, rpush
from respraft.engine.budget import ENTRY_BYTES_MAX
from respraft.engine.context import Context
from respraft.engine.definition import Args, Definition
from respraft.engine.effects import PASSED_ON
from respraft.keyspace.budget import TOUCHED_PER_HELD
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.list_chunks import LENGTH_BYTES
from respraft.keyspace.lists import CHUNK_BYTES_MAX
from respraft.keyspace.record import VALUE_AT
from respraft.resp.replies import Reply

PUSHES: Final = -2
"""Stands in `Calls.ends` for a push if `may_pass` is true for it and the next command."""

POPS: Final = -1
"""Stands in `Calls.ends` for the pop that follows such a push."""

# Compare functions, because a forbidden command keeps its name but gets a different function.
_PUSHES: Final = frozenset([lpush, rpush])
_POPS: Final = frozenset([blpop, brpop])

_LIST_BYTES: Final = 1 + LENGTH_BYTES
"""A list with one element takes that much besides the element."""


def may_pass(push: Definition, args: Args, pop: Definition, pop_args: Args) -> bool:
    """Tell whether a command pushes a small element, and the next one pops an element of the same list."""
    return (
        pop.function in _POPS
        and push.function in _PUSHES
        and len(args) == len(pop_args) == 3
        and args[1] == pop_args[1]
        and pop_args[2] == b"0"  # The timeout of a retry.
        and _LIST_BYTES + len(args[2]) <= CHUNK_BYTES_MAX
    )


def pass_on(
    ctx: Context, keyspace: Keyspace, push: Definition, args: Args, pop: Definition, pop_args: Args
) -> list[Reply]:
    """Run a push and a pop that `may_pass` accepts. If the list exists, run neither command. Return
    their replies."""
    key, element = args[1], args[2]
    record_bytes = VALUE_AT + _LIST_BYTES + len(element)
    written_bytes = keyspace.written_bytes + record_bytes
    push_work, pop_work = 0, len(pop_args) + 1
    if ctx.compat.charges_weights:
        push_work, pop_work = push.work_of(args), pop_work + pop.work_of(pop_args)
    if (
        ctx.effects.wanted & PASSED_ON
        or ctx.data.get(key) is not None
        or ctx.entry_work_left < push_work  # The entry ends between the commands.
        or written_bytes > ENTRY_BYTES_MAX
    ):
        return []
    keyspace.removals.note(ctx.data.number, key, ctx.revision)
    keyspace.journal.clear()
    keyspace.written_bytes = written_bytes
    ctx.entry_work_left -= push_work + pop_work
    ctx.entry_bytes_left -= record_bytes
    if ctx.compat.charges_rows:
        ctx.entry_bytes_left -= len(key) + len(element) + len(element) // TOUCHED_PER_HELD  # The pop.
    return [1, [key, element]]
