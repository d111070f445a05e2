"""The compiled part of the list commands: push and pop.

This is the hot path of queues. `lists.py` is not compiled, like all modules that define commands.
"""

from collections.abc import Sequence

from respraft.engine.context import Context
from respraft.engine.costs import FRONT_ELEMENTS
from respraft.engine.effects import LIST_EVENT
from respraft.keyspace.lists import List


def push(ctx: Context, key: bytes, elements: list[bytes], *, front: bool) -> int:
    """Push elements to the list of a key. Return its new length."""
    changed = ctx.open(List, key)
    changed.push(elements, front=front)
    ctx.save(key, changed, LIST_EVENT, "lpush" if front else "rpush")
    return len(changed)


def pop_first(ctx: Context, keys: Sequence[bytes], *, front: bool) -> list[bytes] | None:
    """Pop an element of the first list that has one. Return its key and the element."""
    for key in keys:
        changed = ctx.open(List, key)
        if not changed.empty:
            return [key, *take(ctx, key, changed, 1, front=front)]
    return None


def take(ctx: Context, key: bytes, changed: List, count: int, *, front: bool) -> list[bytes]:
    """Pop elements of a list that is open, and store what is left."""
    ctx.spend(min(count, len(changed)))
    if front and changed.collection:
        ctx.budget.spend_more(FRONT_ELEMENTS)
    popped = changed.pop(count, front=front)
    ctx.save(key, changed, LIST_EVENT, "lpop" if front else "rpop")
    return popped
