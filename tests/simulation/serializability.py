"""Finds out whether one order explains what operations on several keys saw (strict serializability).

Each change of a key makes its next version, and the order of these versions is known. An operation says which
versions it found, and which it made. This gives rules: an operation comes after the one that made the version
that it found, and before the one that made the next version. It also comes after each operation that had
returned before it began. There is an order exactly if no operation must come before itself. This is the
method of Elle (Kingsbury and Alvaro, 2020).
"""

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from typing import TypeAlias

Versions: TypeAlias = dict[bytes, int]
"""A version of each key. Version 0: nobody has changed the key yet."""


@dataclass(slots=True, eq=False)
class Step:
    """An operation. Times are positions in the order of all events of the run."""

    invoked: int
    returned: int | None = None
    """None: the client does not know the outcome."""
    before: Step | None = None
    """The previous operation of the same pipeline."""
    found: Versions = field(default_factory=dict)
    made: Versions = field(default_factory=dict)
    replaced: Versions = field(default_factory=dict)
    """The operation was refused, because these versions had been replaced."""
    revision: int | None = None
    """If the client knows the revision of what it has made. The order of revisions is that of the changes."""
    text: str = ""
    """Describes the operation in reports."""

    def __str__(self) -> str:
        return f"{self.invoked} to {self.returned or '?'}: {self.text}, found {self.found}, made {self.made}"


def check(steps: Sequence[Step]) -> None:
    """Check that there is an order of these steps. Each version must be made by one of them."""
    places = {id(step): place for place, step in enumerate(steps)}
    makers = {change: place for place, step in enumerate(steps) for change in step.made.items()}
    ends = sorted((step.returned, place) for place, step in enumerate(steps) if step.returned is not None)
    # The node -1 - n stands for the moment when the first n + 1 of `ends` have returned.
    rules: dict[int, set[int]] = {-1 - n: {place, -n} if n else {place} for n, (_, place) in enumerate(ends)}
    for place, step in enumerate(steps):
        earlier = rules[place] = set()
        returned = bisect_left(ends, (step.invoked, 0))
        if returned:
            earlier.add(-returned)
        if step.before is not None:
            earlier.add(places[id(step.before)])
        for key, version in step.replaced.items():
            assert (key, version + 1) in makers, f"{step.text}: version {version} of {key!r} is the last one"
            earlier.add(makers[key, version + 1])
        for key, version in step.found.items():
            if version:
                earlier.add(makers[key, version])
    for place, step in enumerate(steps):
        for key, version in step.found.items():
            following = makers.get((key, version + 1), place)
            if following != place:
                rules[following].add(place)
    revisions = sorted((step.revision, place) for place, step in enumerate(steps) if step.revision)
    for (_, place), (_, following) in pairwise(revisions):
        rules[following].add(place)
    try:
        TopologicalSorter(rules).prepare()
    except CycleError as error:
        circle = [str(steps[place]) for place in error.args[1] if place >= 0]
        raise AssertionError("\n  ".join(["each must come before the next one:", *circle])) from None
