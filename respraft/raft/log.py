"""The Raft log of one node: a base, the entries on disk, and an unstable tail that is not on disk yet.

    1 ........ base | first_index ........ stable_index ........ last_index
      in the state  |<----- in storage ------>|<---- unstable ---->|
                               |<------- cached in memory -------->|
                                   ^ commit_index may lie on either side

Invariants (`tests/unit/raft/invariants.py` checks them after every step of a test):

* Indexes are contiguous. From the base on, terms and times never decrease.
* base <= applied_index <= handed_index <= commit_index <= last_index, and handed_index <= stable_index.
* An entry at or below commit_index is never replaced.
* All of the unstable tail is cached. The cache also holds the newest stable entries, up to a number of bytes.

**The base** is the last entry that was removed. The log keeps its index, term and time, because an append
that starts after the base needs them. The state machine's state contains everything up to the base. The base
moves in two ways:

* `compact_to()` removes entries that the state on disk contains. A restart does not need them.
* `restore()` replaces the whole log by a snapshot from another node that reaches further. The new base is the
  end of the snapshot, and the log after it is empty. Until a write has named the snapshot, nothing in this
  log is durable. So `stable_index` is 0 meanwhile, and the node hands out and confirms nothing.

This module does no I/O. `take_unstable()` returns the entries to write, and `write_done()` says that they are
durable. While the write is in flight, a new leader may replace some of these entries. The replaced entries do
not count as durable when the write completes. They are on disk until the next write removes them. A node that
crashes in between finds them again as entries that it never confirmed, which is harmless.

Raft paper: section 5.3 (log matching), section 7 (compaction).
"""

from collections.abc import Callable, Iterator
from typing import Final

from respraft.raft.log_reader import LogReader
from respraft.raft.message import Entry, Index, SnapshotPoint, Term

ENTRY_OVERHEAD_BYTES: Final = 160
"""Approximate memory of a cached entry without its payload. It limits a cache of many small entries."""

TERMS_MAX: Final = 256
"""How many terms of entries below the cache are remembered."""

ITERATE_BYTES: Final = 1 << 20
"""How many bytes `iterate()` reads at a time."""


class RaftLog:
    """The log of one node. Read the indexes freely, but change them only through the methods."""

    def __init__(
        self,
        reader: LogReader,
        *,
        applied_index: Index,
        commit_index: Index,
        cache_bytes_max: int,
        size_of: Callable[[bytes], int] = len,
    ) -> None:
        """Open the durable log when a node starts.

        Args:
            reader: The durable log. It is asked for stable entries only.
            applied_index: The last index that the state machine has applied. `take_committed()` continues
                after it.
            commit_index: From the hard state. It may be lower than `applied_index`, because it is written
                rarely.
            cache_bytes_max: How many bytes of stable entries are kept in memory.
            size_of: Returns how large a payload is for the state machine. A compressed payload is larger than
                its bytes.
        """
        self.size_of = size_of
        self._reader = reader
        self._cache: list[Entry] = []
        self._cache_bytes = 0
        self._terms: dict[Index, Term] = {}  # Terms of entries below the cache.
        self._cache_bytes_max = cache_bytes_max
        self.base = reader.base()
        self.first_index = self.base.index + 1
        self.durable_first_index = self.first_index  # First index on disk after the write in flight.
        self.last_index = reader.last_index()
        self.stable_index = self.last_index
        # Up to here, entries were in the log when the process started.
        self.inherited_index = self.last_index
        self._cache_low = self.last_index + 1  # Index of _cache[0]. If the cache is empty: of the next entry.
        self._write_high: Index | None = None  # Last entry of the write in flight that was not replaced.
        self.commit_index = max(commit_index, applied_index)
        self.handed_index = applied_index
        self.applied_index = applied_index
        self.last_term: Term = self.base.term
        self.last_time_ms = self.base.time_ms
        if self.last_index >= self.first_index:
            last = reader.entries(self.last_index, self.last_index + 1, 0)[0]
            self.last_term, self.last_time_ms = last.term, last.time_ms
        assert self.commit_index <= self.last_index, (
            f"entries up to {self.commit_index} are committed, but the log ends at {self.last_index}"
        )
        assert applied_index >= self.base.index, (
            f"the state ends at entry {applied_index}, but the log starts after entry {self.base.index}"
        )

    # Reading

    def term(self, index: Index) -> Term:
        """The term of the entry at `index`, which must be the base or a later entry. 0 for index 0."""
        if index == self.last_index:
            return self.last_term
        if index >= self._cache_low:
            return self._cache[index - self._cache_low].term
        if index <= self.base.index:
            assert index == self.base.index, (
                f"entry {index} was removed; the log starts after {self.base.index}"
            )
            return self.base.term
        # The reader has to read a whole entry to get its term, and each turn asks for the same few terms.
        term = self._terms.get(index)
        if term is None:
            if len(self._terms) >= TERMS_MAX:
                self._terms.clear()
            term = self._terms[index] = self._reader.term(index)
        return term

    def matches(self, index: Index, term: Term) -> bool:
        """Whether this log has an entry with this index and term. If so, both logs are equal up to there.

        Do not ask about entries before the base. They are committed, so no correct log has others there.
        """
        return index <= self.last_index and self.term(index) == term

    def is_up_to_date(self, last_index: Index, last_term: Term) -> bool:
        """Whether a log that ends like this has at least as much as this one: first by term, then by length.

        Raft paper, section 5.4.1. A longer log of an older term may lack committed entries.
        """
        if last_term != self.last_term:
            return last_term > self.last_term
        return last_index >= self.last_index

    def last_of_term_at_most(self, index: Index, term: Term) -> Index:
        """The highest index up to `index` whose entry has at most this term.

        Terms never decrease, so a binary search finds it. A result before the base means: this entry or an
        earlier one, all of which were removed.
        """
        if index < self.base.index or self.term(index) <= term:
            return index
        if self.base.term > term:
            return self.base.index - 1
        low, high = self.base.index, index  # The entry at low qualifies, the one at high does not.
        while high - low > 1:
            middle = (low + high) // 2
            if self.term(middle) <= term:
                low = middle
            else:
                high = middle
        return low

    def entries(self, low: Index, high: Index, bytes_max: int) -> list[Entry]:
        """The entries from `low` up to, but not including, `high`.

        Stops before the payloads exceed `bytes_max`, but returns at least one entry.
        """
        assert self.first_index <= low < high <= self.last_index + 1, f"no entries {low}..{high - 1} here"
        offset = self._cache_low
        if low >= offset:
            return self._cached(low, high, bytes_max)
        entries = self._reader.entries(low, min(high, offset), bytes_max)
        if len(entries) == offset - low and high > offset:
            left = bytes_max - sum([len(entry.payload) for entry in entries])
            if left >= len(self._cache[0].payload):
                entries = entries + self._cached(offset, high, left)
        return entries

    def iterate(self, low: Index) -> Iterator[Entry]:
        """All entries from `low` to the end, read in pieces. The log must not change meanwhile."""
        while low <= self.last_index:
            for entry in self.entries(low, self.last_index + 1, ITERATE_BYTES):
                yield entry
                low = entry.index + 1

    # Growing

    def append(self, entry: Entry) -> None:
        """Append an entry that this node has created."""
        assert entry.index == self.last_index + 1, "a leader appends at the end of its log"
        self._cache.append(entry)
        self._cache_bytes += len(entry.payload) + ENTRY_OVERHEAD_BYTES
        self._ends_with(entry)

    def splice(self, entries: list[Entry]) -> tuple[Index, int]:
        """Take a leader's entries. Both logs are equal up to the entry before the first one.

        Entries that this log already has stay, and so does everything after them. Only a *conflict* removes
        entries. A message that ends before this log does is no conflict: it may be late (Raft paper, figure
        2, step 3).

        Returns:
            The first index that was removed (0: none), and how many of `entries` this log already had.
        """
        known = 0
        if entries[0].index <= self.last_index:
            for entry in entries:
                if not self.matches(entry.index, entry.term):
                    break
                known += 1
        if known == len(entries):
            return 0, known
        fresh = entries[known:] if known else entries
        cut = fresh[0].index if fresh[0].index <= self.last_index else 0
        if cut:
            self._truncate(cut)
        assert fresh[0].index == self._cache_low + len(self._cache), (
            "a leader's entries must continue the log without a gap"
        )
        self._cache += fresh
        self._cache_bytes += sum([len(entry.payload) for entry in fresh])
        self._cache_bytes += len(fresh) * ENTRY_OVERHEAD_BYTES
        self._ends_with(fresh[-1])
        return cut, known

    def commit_to(self, index: Index) -> bool:
        """Note that everything up to `index` is committed. Return whether this was unknown."""
        if index <= self.commit_index:
            return False
        assert index <= self.last_index, f"entry {index} is committed, but the log ends at {self.last_index}"
        self.commit_index = index
        return True

    # The base

    def compact_to(self, index: Index) -> None:
        """Remove the entries up to `index`. They are applied, and the state on disk contains them.

        The next write removes them on disk.
        """
        assert self.base.index <= index <= self.applied_index, (
            f"entry {index} cannot be removed: it is not applied, or was removed before"
        )
        if index == self.base.index:
            return
        last = self.entries(index, index + 1, 0)[0]
        self.base = SnapshotPoint(last.index, last.term, last.time_ms)
        self.first_index = index + 1
        if self._cache_low <= index:
            drop = index + 1 - self._cache_low
            self._cache_bytes -= sum([len(e.payload) + ENTRY_OVERHEAD_BYTES for e in self._cache[:drop]])
            del self._cache[:drop]
            self._cache_low = index + 1
        self._terms.clear()

    def restore(self, point: SnapshotPoint) -> None:
        """Replace the whole log by a snapshot that ends at `point`.

        The log must end before this point or have another entry there.
        """
        assert point.index > self.commit_index, f"entry {point.index} is known to be committed"
        self.base = point
        self.first_index = self._cache_low = point.index + 1
        self.durable_first_index = self.first_index  # Set by the write that names the snapshot.
        self._cache.clear()
        self._cache_bytes = 0
        self._terms.clear()
        self.last_index, self.last_term, self.last_time_ms = point.index, point.term, point.time_ms
        self.commit_index = self.handed_index = self.applied_index = point.index
        self.inherited_index = min(self.inherited_index, point.index)
        self.stable_index = 0  # Not even the base is durable.
        if self._write_high is not None:
            self._write_high = 0  # The log no longer has any entry of the write in flight.

    @property
    def restoring(self) -> bool:
        """Whether a snapshot has replaced the log and is not written yet."""
        return self.stable_index < self.base.index

    # Persisting and applying

    def take_unstable(self) -> list[Entry]:
        """Return the entries for the next write. No write may be in flight."""
        assert self._write_high is None, "one write at a time"
        assert not self.restoring, "the write that names a snapshot must have no entries"
        self._write_high = self.last_index
        self.durable_first_index = self.first_index
        return self._cache[self.stable_index + 1 - self._cache_low :]

    def take_base(self) -> SnapshotPoint:
        """Return the end of the snapshot that the next write names. No write may be in flight."""
        assert self._write_high is None, "one write at a time"
        assert self.restoring, "no snapshot has replaced the log"
        self._write_high = self.base.index
        return self.base

    def write_done(self) -> None:
        """Note that the write is durable. Entries that were replaced meanwhile do not count."""
        assert self._write_high is not None, "no write is in flight"
        self.stable_index = max(self.stable_index, self._write_high)
        self._write_high = None
        if self._cache_bytes > self._cache_bytes_max:
            self._shrink_cache()

    def take_committed(self, bytes_max: int) -> list[Entry]:
        """Return the next entries that are committed and durable here.

        Each entry is returned once, unless it is handed back. Stops before the state machine would see more
        than `bytes_max`, but returns at least one entry.
        """
        high = min(self.commit_index, self.stable_index)
        if high <= self.handed_index:
            return []
        entries = self.entries(self.handed_index + 1, high + 1, bytes_max)
        left = bytes_max
        for place, entry in enumerate(entries):
            left -= self.size_of(entry.payload)
            if left < 0 and place:
                del entries[place:]
                break
        self.handed_index += len(entries)
        return entries

    @property
    def unwritten_bytes(self) -> int:
        """How many bytes are in memory beyond the cache limit, because they wait for this node's disk."""
        return max(0, self._cache_bytes - self._cache_bytes_max)

    def has_backlog(self) -> bool:
        """Whether a committed entry waits to be applied that is too old for the cache."""
        return self.applied_index < min(self.commit_index, self.stable_index, self._cache_low - 1)

    def has_committed(self) -> bool:
        """Whether `take_committed()` would return entries."""
        return self.handed_index < min(self.commit_index, self.stable_index)

    def applied_to(self, index: Index) -> None:
        """Note that the state machine has applied everything up to `index`."""
        assert self.applied_index <= index <= self.handed_index, (
            f"entry {index} was applied twice or never handed out"
        )
        self.applied_index = index

    def hand_back(self) -> None:
        """Note that the state machine has stopped early. `take_committed()` returns the rest again."""
        self.handed_index = self.applied_index

    def hand_out_again(self) -> None:
        """Note that the state machine takes the first entry that it has handed back. It has kept a copy."""
        assert self.has_committed(), "no entry was handed back"
        self.handed_index += 1

    def switch_state(self, index: Index) -> None:
        """Note that another state has replaced the present one. It contains all entries up to `index`."""
        assert (
            self.applied_index == self.handed_index <= index <= min(self.commit_index, self.stable_index)
        ), f"a state of entry {index} cannot replace that of entry {self.applied_index}"
        self.applied_index = self.handed_index = index

    def _ends_with(self, entry: Entry) -> None:
        assert entry.term >= self.last_term, "terms never decrease along the log"
        self.last_index = entry.index
        self.last_term = entry.term
        self.last_time_ms = entry.time_ms

    def _truncate(self, index: Index) -> None:
        """Remove `index` and everything after it. The caller then appends other entries there."""
        assert index > self.commit_index, f"entry {index} is committed and must not be replaced"
        keep = max(index - self._cache_low, 0)
        self._cache_bytes -= sum([len(e.payload) + ENTRY_OVERHEAD_BYTES for e in self._cache[keep:]])
        del self._cache[keep:]
        self._cache_low = min(self._cache_low, index)
        self._terms.clear()
        self.last_term = self.term(index - 1)
        self.last_index = index - 1
        self.inherited_index = min(self.inherited_index, index - 1)
        self.stable_index = min(self.stable_index, index - 1)
        if self._write_high is not None:
            # The write in flight holds entries that were just replaced. They do not count when it completes.
            self._write_high = min(self._write_high, index - 1)

    def _cached(self, low: Index, high: Index, bytes_max: int) -> list[Entry]:
        """Like `entries()`, for entries that are all cached."""
        cache = self._cache
        start, end, stop = low - self._cache_low, low - self._cache_low + 1, high - self._cache_low
        left = bytes_max - len(cache[start].payload)
        while end < stop:
            left -= len(cache[end].payload)
            if left < 0:
                break
            end += 1
        return cache[start:end]

    def _shrink_cache(self) -> None:
        """Drop the oldest stable entries. Drop a quarter more than necessary, so that this runs rarely."""
        bytes_aim = self._cache_bytes_max * 3 // 4
        drop_max = self.stable_index + 1 - self._cache_low
        size = self._cache_bytes
        drop = 0
        while drop < drop_max and size > bytes_aim:
            size -= len(self._cache[drop].payload) + ENTRY_OVERHEAD_BYTES
            drop += 1
        del self._cache[:drop]
        self._cache_low += drop
        self._cache_bytes = size
