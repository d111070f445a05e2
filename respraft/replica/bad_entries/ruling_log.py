"""Tracks the leader's decisions to keep or drop bad entries in this node's log, committed or not."""

from collections.abc import Iterable
from typing import Final

from respraft.raft.message import KIND_NORMAL, Entry, Index
from respraft.raft.node import RaftNode
from respraft.replica.applier import Applier
from respraft.replica.bad_entries.ruling import Ruling
from respraft.replica.payload import KIND_RULING, parse_ruling

RULINGS_KEPT: Final = 16
"""Rulings that a node remembers after it has applied them, so that a late report gets no second one."""


class RulingLog:
    def __init__(self, core: RaftNode, applier: Applier) -> None:
        self.entries: list[Entry] = []
        """In the order of the log."""
        self._core = core
        self._applier = applier
        self._followed: Index = applier.index  # `follow` has returned the rulings up to here.
        self._disobeyed: Index = 0  # The last ruling for which this node has given up its state.

    def note(self, entries: Iterable[Entry]) -> bool:
        """Look for rulings in entries that the log has got. Tell whether there was one."""
        before = self.entries
        for entry in entries:
            if entry.payload and entry.payload[0] == KIND_RULING and entry.kind == KIND_NORMAL:
                self.entries = [each for each in self.entries if each.index < entry.index] + [entry]
        return self.entries is not before

    def follow(self) -> list[Entry]:
        """Forget old rulings, and those that another leader has replaced. Return the newly applied ones."""
        before, self._followed = self._followed, self._applier.index
        self.entries = [entry for entry in self.entries if self._is_in_log(entry)]
        while len(self.entries) > RULINGS_KEPT and self.entries[0].index <= before:
            del self.entries[0]
        return [entry for entry in self.entries if before < entry.index <= self._followed]

    @property
    def has_unapplied(self) -> bool:
        """Whether `follow` will return another ruling."""
        return bool(self.entries) and self.entries[-1].index > self._followed

    def first_for(self, index: Index) -> Entry | None:
        """Return the ruling that decides a suspect, if it is committed or will be."""
        for entry in self.entries:
            if parse_ruling(entry)[0] == index and self._is_in_log(entry):
                return entry
        return None

    def decision(self, index: Index) -> Ruling | None:
        """Return the committed ruling of a suspect."""
        entry = self.first_for(index)
        return parse_ruling(entry)[1] if entry is not None and self._is_committed(entry) else None

    def committed(self) -> list[Entry]:
        """Return the last rulings that are committed, applied or not."""
        return [entry for entry in self.entries if self._is_committed(entry) and self._is_in_log(entry)]

    def dropped(self) -> list[Index]:
        """Return the suspects that a ruling drops, also if that is not committed."""
        return [about for about, ruling, _ in map(parse_ruling, self.entries) if ruling != Ruling.KEEP]

    def disobeyed(self) -> Index:
        """Return, once for each state, an entry that this state has executed although it is dropped; or 0."""
        applier = self._applier
        for entry in self.entries:
            about, ruling, _ = parse_ruling(entry)
            is_new = max(applier.index, self._disobeyed) < entry.index and self._is_committed(entry)
            if is_new and ruling != Ruling.KEEP and about <= applier.index and about not in applier.dropped:
                self._disobeyed = entry.index
                return about
        return 0

    def state_switched(self) -> None:
        """Note that a snapshot has replaced the state."""
        self._disobeyed = 0

    def _is_committed(self, entry: Entry) -> bool:
        return entry.index <= min(self._core.log.commit_index, self._core.log.stable_index)

    def _is_in_log(self, entry: Entry) -> bool:
        log = self._core.log
        return entry.index >= log.base.index and log.matches(entry.index, entry.term)
