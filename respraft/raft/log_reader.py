"""The interface through which `log.py` reads the durable log. `storage/` implements it."""

from collections.abc import Iterator
from typing import Final, Protocol

from respraft.raft.message import Entry, Index, SnapshotPoint, Term

_WALK_BYTES: Final = 1 << 20


class LogReader(Protocol):
    """Read access to the durable log. It is used on the event loop while another thread writes.

    When a write is handed out that removes or replaces entries, these entries are no longer read.
    """

    def first_index(self) -> Index:
        """The lowest index in the log. In an empty log, the index of the next entry."""
        ...

    def last_index(self) -> Index:
        """The highest durable index. In an empty log, `first_index() - 1`."""
        ...

    def base(self) -> SnapshotPoint:
        """The last entry that was removed, at `first_index() - 1`. All zero if none was removed."""
        ...

    def term(self, index: Index) -> Term:
        """The term of the entry at `index`. `index` is in the log, or is the base."""
        ...

    def entries(self, low: Index, high: Index, bytes_max: int) -> list[Entry]:
        """The entries from `low` up to, but not including, `high`. All of them are in the log.

        Stops before the payloads exceed `bytes_max`, but returns at least one entry.
        """
        ...


def walk(log: LogReader, *, after: Index = 0, last: Index | None = None) -> Iterator[Entry]:
    """Yield the entries that the log has after an index, up to `last` or to its end."""
    index, end = max(after + 1, log.first_index()), (log.last_index() if last is None else last) + 1
    while index < end:
        entries = log.entries(index, end, _WALK_BYTES)
        yield from entries
        index += len(entries)
