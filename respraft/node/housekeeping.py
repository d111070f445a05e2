"""Flushes the state and compacts the log when time has passed, however little was written.

`replica/compaction.py` does both when enough was written. But until a flush, the files keep what was deleted,
and reads pass over the deletions in the write buffer. And the log keeps the values until it is compacted.
"""

from typing import Final, Protocol, runtime_checkable

from respraft.raft.message import Index

QUIET_S: Final = 2.0
FLUSH_GAP_S: Final = 5.0
"""A node that has applied nothing for a while flushes its state, but leaves a gap between such flushes."""

UNFLUSHED_S_MAX: Final = 20.0
"""A busy node flushes its state at least this often."""

KEPT_S: Final = 10.0
"""Log entries stay for at least this long."""

IDLE_ENTRIES: Final = 4
"""An idle cluster applies at most so many entries in `KEPT_S`: the stamps of `replica/wall_offset.py`."""

AGING_S: Final = 10.0
"""How often caches drop some of their old content."""

LOG_BYTES_MIN: Final = 1 << 20
"""A smaller log is not worth a compaction."""


@runtime_checkable
class Buffered(Protocol):
    """A state machine with a write buffer and caches. It flushes only its changes, so a flush is cheap."""

    def wants_flush(self) -> bool:
        """Tell whether it is about to flush by itself."""
        ...

    def age_cache(self) -> None:
        """Drop some old content of the caches."""
        ...


def as_buffered(machine: object) -> Buffered | None:
    """Return the keyspace. None for a state machine of the library, which writes its whole state."""
    return machine if isinstance(machine, Buffered) else None


class Housekeeping:
    """Decides. It gets the monotonic time, and is asked several times a second."""

    def __init__(self, keep_bytes: int, now_s: float) -> None:
        """`keep_bytes` is the margin of the log for nodes that are away."""
        self._keep_bytes = keep_bytes
        self._applied: Index = 0
        self._durable: Index = 0
        self._applied_s = self._flushed_s = self._clean_s = self._aged_s = now_s
        self._old: Index = 0  # What was applied at `_old_s`.
        self._old_s = now_s
        self._all_there = False  # Since then.

    def flush_is_due(self, applied: Index, durable: Index, now_s: float) -> bool:
        """Return whether to flush a state that has the entries up to `applied`, and `durable` on disk."""
        if applied != self._applied:
            self._applied, self._applied_s = applied, now_s
        if durable != self._durable:
            self._durable, self._clean_s = durable, now_s
        if applied <= durable:
            self._clean_s = now_s
            return False
        is_early = self.is_quiet(now_s) and now_s >= self._flushed_s + FLUSH_GAP_S
        if not is_early and now_s < self._clean_s + UNFLUSHED_S_MAX:
            return False
        self._flushed_s = self._clean_s = now_s
        return True

    def is_quiet(self, now_s: float) -> bool:
        """Return whether `flush_is_due` has seen no new entry for a while."""
        return now_s >= self._applied_s + QUIET_S

    def aging_is_due(self, now_s: float) -> bool:
        """Return whether caches should drop some of their old content."""
        if now_s < self._aged_s + AGING_S:
            return False
        self._aged_s = now_s
        return True

    def unneeded_index(self, applied: Index, log_bytes: int, now_s: float, *, all_there: bool) -> Index:
        """Return the last entry that the log need not keep as a margin any more; 0: nothing new.

        While all members are there, they have the old entries. Otherwise the margin stays, unless it ends
        with entries that make it far too large.
        """
        self._all_there &= all_there
        if now_s < self._old_s + KEPT_S:
            return 0
        old, were_there = self._old, self._all_there
        self._old, self._old_s, self._all_there = applied, now_s, all_there
        is_too_large = applied - old <= IDLE_ENTRIES and log_bytes > 2 * self._keep_bytes
        return old if log_bytes >= LOG_BYTES_MIN and (were_there or is_too_large) else 0
