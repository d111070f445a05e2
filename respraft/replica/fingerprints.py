"""The fingerprint of a state: a running checksum of what applying the log has produced.

Nodes that apply the same entries to the same state have the same fingerprint after each entry. Once a write
has another result on one node, the fingerprints of that node differ from then on.
`services/integrity/fingerprint_check.py` compares them.

A *series* of fingerprints begins at the entry that turns on `Compat.fingerprints`, and again
at each entry after which the nodes compare all their rows. The newest fingerprint is a part of the state, so
a series continues over restarts and snapshots. Another version of respraft may word a reply differently. So
a node does not continue the series of another version, and has no fingerprint until the next series begins.
"""

from typing import Final

from respraft.raft.message import Index

ENTRIES_KEPT: Final = 16_384
"""A node knows its fingerprints after at least this many of its last entries, for peers that are behind."""

INCOMPARABLE: Final = -1
"""A checksum that ends the series on this node, because its code gives results another form."""


def encode_fingerprint(version: str, since: Index, value: int) -> bytes:
    """Return a fingerprint as the state stores it."""
    return b"%b %d %d" % (version.encode(), since, value)


class Fingerprints:
    """The fingerprints of one node after its last entries."""

    def __init__(self, version: str) -> None:
        """Begin without a series. `version` is that of respraft."""
        self.version: Final = version
        self.since: Index = 0
        """The entry that began the series. 0: this node has no fingerprints."""
        self.value = 0
        """The checksum so far. The applier changes it."""
        self.closed: tuple[Index, Index, int] = (0, 0, 0)
        """The first entry, the last entry and the last value of the previous series, if this node has it."""
        self._first: Index = 0
        self._values: list[int] = []  # After entry `_first`, and after each later one.

    def load(self, stored: bytes | None, index: Index) -> None:
        """Continue from what `encode` has returned. `index` is the last entry of that state."""
        self.end()
        parts = (stored or b"").split()
        if parts[:1] == [self.version.encode()]:
            self.since, self.value = int(parts[1]), int(parts[2])
        self._first, self._values = index, [self.value]

    def encode(self) -> bytes:
        """Return the newest fingerprint as the state stores it."""
        return encode_fingerprint(self.version, self.since, self.value)

    def begin(self, index: Index) -> None:
        """Begin a series at the entry that is being applied."""
        self.closed = (self.since, index - 1, self.value) if self.since else (0, 0, 0)
        self.since, self.value = index, 0
        self._first, self._values = index, []

    def end(self) -> None:
        """Have no fingerprints until the next series begins."""
        self.since = self.value = 0
        self.closed = (0, 0, 0)

    def series_at(self, index: Index) -> Index:
        """Return the first entry of the series from which `at` answers."""
        return self.closed[0] if index == self.closed[1] else self.since

    def entry_applied(self) -> None:
        """Remember `value` as the fingerprint after the next entry."""
        self._values.append(self.value)
        if len(self._values) > 2 * ENTRIES_KEPT:
            del self._values[:ENTRIES_KEPT]
            self._first += ENTRIES_KEPT

    def at(self, index: Index) -> int | None:
        """Return the fingerprint after an entry of the present series, or the one before. None: unknown."""
        if index and index == self.closed[1]:
            return self.closed[2]
        known = self.since and self._first <= index < self._first + len(self._values)
        return self._values[index - self._first] if known else None
