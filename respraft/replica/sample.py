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
            for _, command in bundle.reads:
                self.add(bundle.database, command)

    def add_batch(self, commands: Sequence[Command], databases: Sequence[int]) -> None:
        """Add commands in the form that `Machine.apply` takes."""
        if type(commands) is not Columns:
            for place, command in enumerate(commands):
                self.add(databases[place] if databases else 0, command)
            return
        width = len(commands.arguments)
        for place, first in enumerate(commands.arguments[0]):  # Only the chosen commands are built.
            if self._passes(_weight_of_single(first) if width == 1 else width - 1):
                self.commands.append((databases[place] if databases else 0, commands[place]))

    def _passes(self, rows: int) -> bool:
        self._left -= rows
        if self._left > 0:
            return False
        self._left = self._left % self._stride or self._stride
        return True
