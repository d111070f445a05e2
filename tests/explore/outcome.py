"""How a search ends."""

from collections.abc import Callable
from typing import NamedTuple, TypeAlias

Limit: TypeAlias = Callable[[int], bool]
"""Gets the number of visited states, and returns whether the search must stop."""


class Outcome(NamedTuple):
    """A search has found no fault."""

    states: int
    is_complete: bool  # False: its limit has cut it off.


class Fault(Exception):
    """A search has found a fault. The text says what is wrong, and how to get there."""
