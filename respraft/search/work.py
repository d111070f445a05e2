"""What a search charges to the budget of its command.

Its weights are those of short names, keys and values. All that depends on their length is charged here, with
`Compat.charges_search_lengths`.

What a first try has done is lost when it moves to a worker. So with `Compat.searches_in_bulk` it ends as soon
as its limit can be foreseen. That depends only on charges, so all nodes agree, and it refuses no command.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import chain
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

SAMPLED_SHARE: Final = 8
SAMPLED_PARTS: Final = 4
"""A loop is judged by its pace when it has used this share of the limit, for at least so many parts."""

PARTS: Final = 64
"""Of a loop over small items."""

LISTED_SHARE: Final = 4
"""Only the end of some rows tells their number. After this share of the limit, a query estimates it."""


class Budget(Protocol):
    is_first_try: bool
    work_max: int

    @property
    def work_used(self) -> int: ...

    @property
    def work_of_steps(self) -> int: ...

    def give_up(self) -> Exception: ...

    def spend(self, count: int, /) -> None: ...

    def hold(self, size: int, /, *, multiplied: bool = False) -> None: ...


class Work:
    """For one command."""

    def __init__(self, budget: Budget, *, charges_lengths: bool, foresees: bool) -> None:
        self.spend: Callable[[int], None] = budget.spend
        """Charges operations, each of which may compare, copy or hash a name or a key. It is replaced when
        long ones turn up."""
        self.hold: Final = budget.hold
        self._budget: Final = budget
        self._charges_lengths: Final = charges_lengths
        self._foresees: Final = foresees and budget.is_first_try
        self._factor = 1
        self.has_vectors = False
        """A worker lacks the cached vectors, so such a query never goes there for what it might need."""

    @property
    def used(self) -> int:
        """Elements so far."""
        return max(self._budget.work_used, self._budget.work_of_steps)

    def expect(self, elements: int) -> None:
        """End a first try if so much further work is beyond its limit."""
        if self._foresees and self.used + elements > self._budget.work_max:
            raise self._budget.give_up()

    def are_many(self, rows: int) -> bool:
        """Tell whether a first try should estimate the rest, after so many rows of a range."""
        return self._foresees and not self.has_vectors and rows * LISTED_SHARE > self._budget.work_max

    def paced[Item](self, items: Sequence[Item]) -> Iterable[Item]:
        """Return items that each cost about the same. A loop over them expects the work of the rest."""
        is_judged = self._foresees and len(items) > SAMPLED_PARTS
        return chain.from_iterable(self._parts(items)) if is_judged else items

    def _parts[Item](self, items: Sequence[Item]) -> Iterator[Sequence[Item]]:
        size, marks = 1 + len(items) // PARTS, []
        for done, start in enumerate(range(0, len(items), size)):
            marks.append(self.used)
            if done >= SAMPLED_PARTS and (marks[-1] - marks[0]) * SAMPLED_SHARE > self._budget.work_max:
                later = done // 2  # The first parts also fill groups and caches.
                self.expect((marks[-1] - marks[-1 - later]) * (len(items) - start) // (later * size))
            yield items[start : start + size]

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
