"""The applied part of the log, as the archive reads it (`services/backups/archiver.py`)."""

from respraft.raft.message import Entry, Index
from respraft.raft.node import RaftNode
from respraft.replica.applier import Applier


class AppliedLog:
    def __init__(self, core: RaftNode, applier: Applier) -> None:
        self._core = core
        self._applier = applier

    @property
    def base_index(self) -> Index:
        """The last entry that was compacted."""
        return self._core.log.base.index

    @property
    def last_index(self) -> Index:
        """The last applied entry that a replay can reach. A long entry counts when its verdict is applied."""
        waiting = self._applier.long_index
        return waiting - 1 if waiting else self._applier.index

    def entry(self, index: Index) -> Entry | None:
        """Return an entry, applied or not, if the log has it."""
        log = self._core.log
        return log.entries(index, index + 1, 0)[0] if log.first_index <= index <= log.last_index else None

    def time_and_index(self, index: Index) -> tuple[int, Index]:
        """Return those of an applied entry, or else of the last one that was compacted."""
        entry, base = self.entry(index), self._core.log.base
        return (base.time_ms, base.index) if entry is None else (entry.time_ms, index)

    def continues(self, time_ms: int, index: Index) -> bool:
        """Tell whether such an entry is a part of this log, and all later ones are still there."""
        base, entry = self._core.log.base, self.entry(index)
        return (base.time_ms, base.index) == (time_ms, index) if entry is None else entry.time_ms == time_ms

    def entries(self, after: Index, last: Index, bytes_max: int) -> list[Entry]:
        """Return some entries behind `after`. There are none if they were compacted."""
        is_there = self.base_index <= after < last
        return self._core.log.entries(after + 1, last + 1, bytes_max) if is_there else []
