"""Finds the keys that an import copies, but that no client can read at once.

It adds up the commands that build a key. A hash, set or stream that only passes the limit by later commands
of the source is not found, because those may overwrite or trim.
"""

from typing import Final

from respraft.engine.budget import COMMAND_BYTES_MAX
from respraft.migration.commands import Command
from respraft.rdb.primitives import as_integer

FOLLOWED_MAX: Final = 1000
"""Keys below the limit whose size is remembered. Beyond that, the smaller half is forgotten."""

FOLLOWED_BYTES_MIN: Final = 1000
"""A key is followed from its first command of this size."""

NAME_BYTES_MAX: Final = 1024
"""Only so much of a key's name is kept."""

_APPENDS: Final = frozenset({b"APPEND", b"RPUSH", b"LPUSH"})
_OFFSET_SHIFTS: Final = {b"SETRANGE": 0, b"SETBIT": 3}


class LargeKeys:
    def __init__(self) -> None:
        self.found: Final[dict[tuple[int, bytes], int]] = {}
        """The bytes of each key above the limit, by its database and name."""
        self._sizes: dict[tuple[int, bytes], int] = {}

    def see(self, database: int, command: Command, *, creates: bool) -> None:
        """Note a command. `creates`: it is one of those that build a whole value."""
        name, key = command[0], command[1] if len(command) > 1 else b""
        if not isinstance(name, bytes) or not isinstance(key, bytes):
            return
        name, place, size = name.upper(), (database, key[:NAME_BYTES_MAX]), 0
        before = self._sizes.pop(place, 0)
        if name in (b"DEL", b"UNLINK", b"SET"):
            self.found.pop(place, 0)
            before = 0
        if creates or name == b"SET" or name in _APPENDS:
            size = before + _bytes_from(command, 2)
        elif name in _OFFSET_SHIFTS and len(command) == 4:
            word = command[2]
            offset = (as_integer(word) or 0) if isinstance(word, bytes) else word
            size = max(before, (offset >> _OFFSET_SHIFTS[name]) + _bytes_from(command, 3))
        if size > COMMAND_BYTES_MAX:
            self.found[place] = size
        if size >= FOLLOWED_BYTES_MIN:
            if len(self._sizes) >= FOLLOWED_MAX:
                median = sorted(self._sizes.values())[FOLLOWED_MAX // 2]
                self._sizes = {each: known for each, known in self._sizes.items() if known > median}
            self._sizes[place] = size


def _bytes_from(command: Command, start: int) -> int:
    size = 0
    for at in range(start, len(command)):
        arg = command[at]
        if isinstance(arg, bytes):
            size += len(arg)
    return size
