"""Counts how often a log entry or a read has crashed this node or its workers, to end a crash loop.

    work                                 who asks
    a long or suspect entry in a worker  `replica/supervisor.py`
    a read, in a worker or not           `engine/read_quarantine.py`

A worker is no shield if the OOM killer ends a whole container. But an operator sends the same signal, so one
kill proves nothing. A crash or a hang on the event loop does. An entry on the event loop needs no count: it
runs in a worker after the first death (`suspects.py`).
"""

from typing import Final

from respraft.raft.message import Entry
from respraft.replica.bad_entries.ruling import Death, MarkStore
from respraft.watchdog.underway import Underway

DEATHS_KEPT: Final = 64


class Deaths:
    def __init__(self, underway: Underway) -> None:
        """Begin without deaths. `underway` is the record of this process."""
        self.underway: Final = underway
        self._deaths: list[Death] = []

    def resume(self, store: MarkStore, left: Underway, unix_ms: int, *, is_crash: bool) -> None:
        """Count the end of the previous process, before the first turn.

        Args:
            store: Has the earlier deaths.
            left: Its record.
            unix_ms: The present time.
            is_crash: It has crashed, or its watchdog has ended it. So its workers are not at fault.
        """
        stored = list(store.load_deaths())
        new = [
            Death(unix_ms, kind=kind, key=key, in_worker=in_worker, is_crash=is_crash)
            for in_worker in ([False] if is_crash else [False, True])
            for kind, key in left.reads(in_worker=in_worker).items()
        ]
        # A busy node is often in some read. So kills in reads count only as long as they come in a row.
        kept = [each for each in stored if new or each.entry or each.is_crash]
        index, term = left.entry()
        is_suspect = any(mark.index == index for mark in store.load())
        if index and not is_crash and (not is_suspect or store.trace.read() is not None):
            new.append(Death(unix_ms, entry=index, term=term, in_worker=True))
        self._deaths = [*kept, *new][-DEATHS_KEPT:]
        if self._deaths != stored:
            store.save_deaths(self._deaths)

    def in_entry(self, entry: Entry) -> int:
        """Return how often this node has died together with a worker of an entry."""
        return sum((each.entry, each.term) == (entry.index, entry.term) for each in self._deaths)

    def in_reads(self) -> list[Death]:
        """Return the deaths in reads, the oldest first."""
        return [each for each in self._deaths if each.kind]
