"""A sample of commands, which shows cheaply whether many of their rows are on the disk (`lookahead.py`)."""

from collections.abc import Sequence
from typing import Final

from respraft.replica.bundle import Bundle
from respraft.replica.columns import Columns
from respraft.replica.state_machine import Command, DatabaseCommand

STRIDE: Final = 101
"""One in so many rows is tried. Fewer rows are read on the event loop. It is a prime, so that it does not
fall in with a pattern of the commands."""

WORD_BYTES_MIN: Final = 3
"""Of an argument in a batch, with its header."""

SMALL_READ_BYTES: Final = 96
"""Reads of this average size count as one row each, and are not looked at."""

KEY_BYTES: Final = 64
ENCODED_ROW_BYTES: Final = 16
"""A single argument that is longer than a usual key may be a transaction, with a row in so many bytes."""


def _weight_of(command: Command) -> int:
    """Return about how many rows a command can name."""
    return _weight_of_single(command[1]) if len(command) == 2 else max(1, len(command) - 2)


def _weight_of_single(argument: bytes) -> int:
    return len(argument) // ENCODED_ROW_BYTES if len(argument) > KEY_BYTES else 1


class Sample:
    """Takes a command whenever `stride` rows have passed. So it has each large one."""

    def __init__(self, stride: int = 0) -> None:
        """Without `stride`, it is `STRIDE`. With 1, it takes all commands."""
        self.commands: Final[list[DatabaseCommand]] = []
        self._stride: Final = stride or STRIDE
        self._left = self._stride

    def passes_over(self, size: int) -> bool:
        """Tell whether a batch of so many bytes is too small to give this sample a command."""
        return size < WORD_BYTES_MIN * self._left

    def add(self, database: int, command: Command) -> None:
        if self._passes(_weight_of(command)):
            self.commands.append((database, command))

    def add_reads(self, bundles: list[Bundle]) -> None:
        for bundle in bundles:
            reads = bundle.reads
            count = len(reads)
            if not 0 < bundle.request_bytes <= SMALL_READ_BYTES * count:
                for _, command in reads:
                    self.add(bundle.database, command)
            elif count < self._left:
                self._left -= count
            else:
                for place in self._places(count, 1):
                    self.commands.append((bundle.database, reads[place][1]))

    def add_batch(self, commands: Sequence[Command], databases: Sequence[int]) -> None:
        """Add commands in the form that `Machine.apply` takes."""
        if type(commands) is not Columns:
            for place, command in enumerate(commands):
                self.add(databases[place] if databases else 0, command)
            return
        width, firsts = len(commands.arguments), commands.arguments[0]
        if width > 1:
            places = self._places(len(firsts), width - 1)
        else:
            places = [place for place, first in enumerate(firsts) if self._passes(_weight_of_single(first))]
        for place in places:  # Only the chosen commands are built.
            self.commands.append((databases[place] if databases else 0, commands[place]))

    def _places(self, count: int, rows: int) -> list[int]:
        """Return which of `count` commands with so many rows each are taken."""
        places: list[int] = []
        passed = 0
        while passed < count:
            step = min((self._left + rows - 1) // rows, count - passed)
            passed += step
            if self._passes(step * rows):
                places.append(passed - 1)
        return places

    def _passes(self, rows: int) -> bool:
        self._left -= rows
        if self._left > 0:
            return False
        self._left = self._left % self._stride or self._stride
        return True
