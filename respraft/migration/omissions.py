"""What an import has left out. Without omissions, the copy equals the source."""

from collections import Counter
from typing import Final

from respraft.logs import printable
from respraft.migration.commands import Command, name_of

LISTED_MAX: Final = 100
"""Omissions of each kind that are named. All are counted."""

NAME_BYTES_MAX: Final = 200


class Omissions:
    def __init__(self, verb: str = "Left out") -> None:
        """Begin an empty list. The heading of each kind begins with `verb`."""
        self._verb = verb
        self.counts: Counter[str] = Counter()
        """By their kind."""
        self._listed: dict[str, list[str]] = {}

    def add(self, kind: str, database: int | None = 0, key: bytes | None = None, reason: str = "") -> None:
        """Note an omission, with its key if it has one."""
        self.counts[kind] += 1
        listed = self._listed.setdefault(kind, [])
        if key is not None and len(listed) < LISTED_MAX:
            name = repr(key[:NAME_BYTES_MAX])[1:]
            place = "" if database is None else f" in database {database}"
            listed.append(name + place + (f": {reason}" if reason else ""))

    def add_refused(self, database: int, command: Command, reason: str) -> None:
        """Note a command that was not executed."""
        name = name_of(command)
        key = command[2 if name in ("XGROUP", "BITOP", "MSETEX") else 1 :][:1]
        shown = key[0] if key and isinstance(key[0], bytes) else b""
        self.add(f"{name}, which the cluster has refused", database, shown, reason)

    def lines(self) -> list[str]:
        """Return the list for the operator."""
        lines = []
        for kind, listed in self._listed.items():
            lines.append(f"{self._verb} {self.counts[kind]}: {kind}")
            lines += [f"  {line}" for line in listed]
            if 0 < len(listed) < self.counts[kind]:
                lines.append(f"  and {self.counts[kind] - len(listed)} more")
        return [printable(line) for line in lines]
