"""What a search charges to the budget of its command.

Its weights are those of short names, keys and values. All that depends on their length is charged here, with
`Compat.charges_search_lengths`.
"""

from collections.abc import Callable, Collection, Iterable
from typing import Final, Protocol

from respraft.costs import (
    COMPARISONS_PER_ELEMENT,
    NAME_BYTES_PER_ELEMENT,
    NUMBER_BYTES_PER_ELEMENT,
    TEXT_BYTES_PER_ELEMENT,
)
from respraft.search.arguments import NUMBER_BYTES_MAX
from respraft.search.values import BYTES_PER_ELEMENT, Value, size_of

_SHORT_PART_BYTES: Final = 16
"""The usual weights cover the search for a part up to this length."""


class Budget(Protocol):
    def spend(self, count: int, /) -> None: ...

    def hold(self, size: int, /, *, multiplied: bool = False) -> None: ...


class Work:
    """For one command."""

    def __init__(self, budget: Budget, *, charges_lengths: bool) -> None:
        self.spend: Callable[[int], None] = budget.spend
        """Charges operations, each of which may compare, copy or hash a name or a key. It is replaced when
        long ones turn up."""
        self.hold: Final = budget.hold
        self._budget: Final = budget
        self._charges_lengths: Final = charges_lengths
        self._factor = 1

    def weigh_names(self, names: Iterable[bytes]) -> None:
        """Note names that are looked up for each row or document."""
        self._weigh(max(map(len, names), default=0))

    def weigh_keys(self, keys: Collection[bytes]) -> None:
        """Note keys on which the command works alike, so that their mean length counts."""
        self._weigh(sum(map(len, keys)) // (len(keys) or 1))

    def spend_on_length(self, elements: int) -> None:
        """Charge what the weights leave out."""
        if self._charges_lengths:
            self._budget.spend(elements)

    def spend_on_case(self, text: bytes) -> None:
        """Charge changing the case of a text, which is slow unless all of it is ASCII."""
        if not text.isascii():
            self.spend_on_length(len(text) // TEXT_BYTES_PER_ELEMENT)

    def spend_on_finding(self, part: bytes, size: int) -> None:
        """Charge finding a part in so many bytes.

        Python compares the whole part at each place, unless the places are many.
        """
        if _SHORT_PART_BYTES < len(part) < size:
            places = min(size - len(part), 30_000 if len(part) < 100 else 2500)
            self.spend_on_length(places * len(part) // COMPARISONS_PER_ELEMENT)

    def operand(self, value: Value) -> Value:
        """Charge and return a value that a step takes. It may walk a list, or parse a string as a number."""
        if isinstance(value, bytes):
            if NUMBER_BYTES_PER_ELEMENT <= len(value) <= NUMBER_BYTES_MAX and value[0] in b"+-.0123456789":
                self.spend_on_length(len(value) // NUMBER_BYTES_PER_ELEMENT)
        elif isinstance(value, list) and self._charges_lengths:
            self.spend_on_length(size_of(value) // BYTES_PER_ELEMENT)
        return value

    def _weigh(self, size: int) -> None:
        factor, spend = 1 + size // NAME_BYTES_PER_ELEMENT, self._budget.spend
        if factor > self._factor and self._charges_lengths:
            self._factor = factor
            self.spend = lambda count: spend(count * factor)
