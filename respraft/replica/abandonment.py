"""Tells clients that an operator has given up acknowledged writes.

They may hold revisions of the abandoned history, as fencing tokens or as positions of RAFT.WATCH. So
revisions rise above all that it can have had at the time of an entry, and each node forgets its change feed
(`Machine.abandon_history`). A node that has executed a skipped entry may have executed later ones, too. So
the feed is forgotten at each entry, up to one that the abandoned history cannot have. Revisions rise only
there: the entries in between may have been acknowledged, and their WATCH and RAFT.IF name revisions.

    command            from                  up to
    recover            its ABANDON entry     the same
    RAFT.SKIP          the dropped entry     its ruling
    respraft skip      the emptied entry     an ABANDON entry that the next leader appends

`restore` begins a new log, so it raises the revisions in the state (`backup/new_cluster.py`).
`shard repair` raises them in SHARD SETTLE.
"""

from typing import Final

from respraft.compat import at_level
from respraft.raft.message import Entry, Index
from respraft.replica.state_machine import Machine

META_ABANDONS_UNTIL: Final = b"history-abandoned-until"

OPEN_END: Final[Index] = 1 << 62
"""In place of the index of an ABANDON entry that is not applied yet."""


class Abandonment:
    def __init__(self, machine: Machine, level: int) -> None:
        """Continue from the stored state."""
        self._machine = machine
        self.until: Index = int(machine.meta(META_ABANDONS_UNTIL) or 0)
        """The last entry at which the history is abandoned. 0: it is applied."""
        self.use_level(level)

    def use_level(self, level: int) -> None:
        """Below its feature level, nothing changes in the state. Nodes only forget their change feeds."""
        self._changes_state = at_level(level).skips_abandon_history

    @property
    def needs_entry(self) -> bool:
        """Whether the leader has to append an ABANDON entry."""
        return self._changes_state and self.until == OPEN_END

    def extend(self, entry: Entry, until: Index) -> None:
        """Abandon the history from this entry on, which is being applied."""
        if self._changes_state:
            self.until = max(self.until, until)
        else:
            self._machine.abandon_history(entry.time_ms, False)

    def end(self, entry: Entry) -> None:
        """Apply an ABANDON entry."""
        if self.needs_entry:
            self.until = 0
        self.extend(entry, entry.index)

    def step(self, entry: Entry) -> dict[bytes, bytes]:
        """Follow the commands of an entry, while `until` is set. Return what the state has to store."""
        if self._changes_state:
            self._machine.abandon_history(entry.time_ms, entry.index >= self.until)
            if entry.index >= self.until:
                self.until = 0
        return self.stored(self.until)

    def stored(self, until: Index) -> dict[bytes, bytes]:
        """Return the rows for a value of `until`."""
        return {META_ABANDONS_UNTIL: b"%d" % until} if self._changes_state else {}
