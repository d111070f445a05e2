"""Checks whether a value is *plain*: None, bool, int, float, str, bytes, and lists and dicts of those.

A node pauses for this at each snapshot. So the check takes one level of nesting at a time, and has no Python
loop over the values.
"""

import gc
import sys
from collections.abc import Callable
from contextvars import ContextVar
from itertools import compress
from typing import Any, Final, NamedTuple

SCALARS: Final = frozenset((type(None), bool, int, float, str, bytes))

KEEP_ALIVE: Final[ContextVar[Callable[[], None]]] = ContextVar("keep_alive", default=lambda: None)
"""Is called between the steps of a snapshot, so that the followers of this node start no election."""

STEP: Final = 512
"""So many containers are checked together. Their content stays in the processor's cache."""

_CONTAINERS: Final = frozenset((list, dict))


class Parts(NamedTuple):
    """What a plain value is made of."""

    shared: set[int]
    """The ids of the value, and of those lists and dicts in it to which there is a second reference."""
    repeats: bool
    """It contains one of them twice."""


def plain_parts(value: object) -> Parts | None:
    """Return None if a value is not plain."""
    if type(value) not in _CONTAINERS:
        return Parts(set(), False) if type(value) in SCALARS else None
    pending: list[list[Any]] = [[value]]
    shared, repeats = {id(value)}, False
    probe: list[Any] = [[]]  # Shows the reference count of a container that has one owner.
    keep_alive = KEEP_ALIVE.get()
    while pending:
        keep_alive()
        containers = gc.get_referents(*pending[-1][-STEP:])  # Elements, values, and keys that are not str.
        del pending[-1][-STEP:]
        if not pending[-1]:
            pending.pop()
        kinds = set(map(type, containers))
        if kinds <= SCALARS:
            continue
        if not kinds <= SCALARS | _CONTAINERS:
            return None
        if not kinds <= _CONTAINERS:
            containers = list(compress(containers, map(_CONTAINERS.__contains__, map(type, containers))))
        containers.append(probe[0])
        counts = list(map(sys.getrefcount, containers))
        del containers[-1]
        alone = counts.pop()
        if max(counts, default=0) > alone:
            others = list(compress(containers, map(alone.__lt__, counts)))
            new = {id(each): each for each in others if id(each) not in shared}
            repeats |= len(new) < len(others)
            shared.update(new)
            containers = [*compress(containers, map(alone.__ge__, counts)), *new.values()]
            del others, new
        pending.append(containers)
    return Parts(shared, repeats)
