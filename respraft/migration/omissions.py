"""What an import has left out. Without omissions, the copy equals the source."""

from collections import Counter
from collections.abc import Callable
from typing import Final

from respraft.engine.budget import COMMAND_BYTES_MAX
from respraft.logs import printable
from respraft.migration.commands import Command, name_of
from respraft.migration.large_keys import LargeKeys

LISTED_MAX: Final = 100
"""Omissions of each kind that are named. All are counted."""

NAME_BYTES_MAX: Final = 200

_TOO_LARGE: Final = (
    f"key that is too large for one reply ({COMMAND_BYTES_MAX >> 20} MiB). GET, DUMP and other commands that "
    "return all of it are refused. Read it in parts, as with GETRANGE, LRANGE or HSCAN"
)


class Omissions:
    def __init__(self, verb: str = "Left out") -> None:
        """Begin an empty list. The heading of each kind begins with `verb`."""
        self._verb = verb
        self.tell: Callable[[str], object] | None = None
        """Gets a line for each omission at once, however many there are."""
        self.counts: Counter[str] = Counter()
        """By their kind."""
        self._listed: dict[str, list[str]] = {}
        self._skipped: Omissions | None = None
        self.large_keys: Final = LargeKeys()

    def add(self, kind: str, database: int | None = 0, key: bytes | None = None, reason: str = "") -> None:
        """Note an omission, with its key if it has one."""
        self.counts[kind] += 1
        listed = self._listed.setdefault(kind, [])
        line = ""
        if key is not None:
            name = repr(key[:NAME_BYTES_MAX])[1:]
            place = "" if database is None else f" in database {database}"
            line = name + place + (f": {reason}" if reason else "")
            if len(listed) < LISTED_MAX:
                listed.append(line)
        if self.tell is not None:
            self.tell(f"{self._verb}: {kind}" + (f": {line}" if line else ""))

    def add_refused(self, database: int, command: Command, reason: str) -> None:
        """Note a command that was not executed."""
        name = name_of(command)
        key = command[2 if name in ("XGROUP", "BITOP", "MSETEX") else 1 :][:1]
        shown = key[0] if key and isinstance(key[0], bytes) else b""
        self.add(f"{name}, which the cluster has refused", database, shown, reason)

    def skip_empty(self, database: int, key: bytes) -> None:
        """Note a collection without elements. That is no omission, because Redis skips it too."""
        self._skipped = self._skipped or Omissions("Skipped")
        self._skipped.add("empty collection, as in Redis", database, key)

    def remarks(self) -> list[str]:
        """Return what the operator should know even of a complete copy."""
        large = Omissions("Copied")
        for (database, key), size in self.large_keys.found.items():
            large.add(_TOO_LARGE, database, key, f"{size >> 20} MiB")
        return [*(self._skipped.lines() if self._skipped else ()), *large.lines()]

    def lines(self) -> list[str]:
        """Return the list for the operator."""
        lines = []
        for kind, listed in self._listed.items():
            lines.append(f"{self._verb} {self.counts[kind]}: {kind}")
            lines += [f"  {line}" for line in listed]
            if 0 < len(listed) < self.counts[kind]:
                lines.append(f"  and {self.counts[kind] - len(listed)} more")
        return [printable(line) for line in lines]
