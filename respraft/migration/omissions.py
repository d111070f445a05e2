"""What an import has left out. Without omissions, the copy equals the source."""

from collections import Counter
from typing import Final

LISTED_MAX: Final = 100
"""Omissions of each kind that are named. All are counted."""

NAME_BYTES_MAX: Final = 200


class Omissions:
    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        """By their kind."""
        self._listed: dict[str, list[str]] = {}

    def add(self, kind: str, database: int = 0, key: bytes | None = None, reason: str = "") -> None:
        """Note an omission, with its key if it has one."""
        self.counts[kind] += 1
        listed = self._listed.setdefault(kind, [])
        if key is not None and len(listed) < LISTED_MAX:
            name = repr(key[:NAME_BYTES_MAX])[1:]
            listed.append(f"{name} in database {database}" + (f": {reason}" if reason else ""))

    def lines(self) -> list[str]:
        """Return the list for the operator."""
        lines = []
        for kind, listed in self._listed.items():
            lines.append(f"Left out {self.counts[kind]}: {kind}")
            lines += [f"  {line}" for line in listed]
            if 0 < len(listed) < self.counts[kind]:
                lines.append(f"  and {self.counts[kind] - len(listed)} more")
        return lines
