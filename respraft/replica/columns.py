"""Uniform commands, stored by columns. A uniform batch has this form in the log, and while it is applied."""

from collections.abc import Iterator, Sequence
from itertools import repeat
from typing import Final, overload

COLUMNS_MAX: Final = 8
"""Commands with more arguments are kept one by one."""

UNIFORM_MIN: Final = 4
"""Fewer commands are kept one by one, and run one by one, which is faster then."""


class Columns(Sequence[list[bytes]]):
    """Commands of one name with equally many arguments: all first arguments, all second ones, and so on.

    A thousand `SET key value` are two lists instead of a thousand. It behaves as a sequence of commands.
    """

    __slots__ = ("arguments", "name")

    def __init__(self, name: bytes, arguments: list[list[bytes]]) -> None:
        """Take ownership of the columns: at least one, and all equally long."""
        self.name = name
        self.arguments = arguments

    def __len__(self) -> int:
        return len(self.arguments[0])

    @overload
    def __getitem__(self, place: int) -> list[bytes]: ...

    @overload
    def __getitem__(self, place: slice) -> list[list[bytes]]: ...

    def __getitem__(self, place: int | slice) -> list[bytes] | list[list[bytes]]:
        if isinstance(place, slice):
            return list(Columns(self.name, [column[place] for column in self.arguments]))
        return [self.name, *[column[place] for column in self.arguments]]

    def __iter__(self) -> Iterator[list[bytes]]:
        return map(list, zip(repeat(self.name), *self.arguments, strict=False))


def columns_of(commands: Sequence[list[bytes]]) -> Columns | None:
    """Return commands by columns if there are enough, and they are uniform: same name, same length."""
    if len(commands) < UNIFORM_MIN:
        return None
    first, last = commands[0], commands[-1]
    if first[0] != last[0] or not 2 <= len(first) <= COLUMNS_MAX + 1:
        return None
    try:
        names, *arguments = zip(*commands, strict=True)
    except ValueError:  # Their lengths differ.
        return None
    return Columns(first[0], list(map(list, arguments))) if names.count(first[0]) == len(names) else None
