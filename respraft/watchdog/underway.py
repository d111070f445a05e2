"""The work of a node that its log does not name: the read on the event loop, and what its workers run.

Like the activity record, this is in a mapped file. So the next start knows in which work the process has died
(`replica/bad_entries/deaths.py`). A read is known by its kind and the digest of its first key
(`engine/quarantine.py`).
"""

import struct
from collections.abc import Sequence
from typing import Any, Final

LONG_READS: Final = 2
"""As many as run at the same time."""

_READ: Final = struct.Struct("<100sI")
_ENTRY: Final = struct.Struct("<QQ")
_ENTRY_AT: Final = (1 + LONG_READS) * _READ.size

UNDERWAY_BYTES: Final = _ENTRY_AT + _ENTRY.size


class Underway:
    def __init__(self, left: bytes = b"") -> None:
        """Begin with a record that only this process sees: an empty one, or what another has left."""
        self.record: Any = bytearray(left.ljust(UNDERWAY_BYTES, b"\0"))
        """Any writable buffer of this size."""

    def begin_read(self, kind: bytes, key: int) -> None:
        _READ.pack_into(self.record, 0, kind, key)

    def end_read(self) -> None:
        self.record[0] = 0

    def set_long_reads(self, reads: Sequence[tuple[str, int]]) -> None:
        """Note the reads that have a worker."""
        for place in range(LONG_READS):
            kind, key = reads[place] if place < len(reads) else ("", 0)
            _READ.pack_into(self.record, (1 + place) * _READ.size, kind.encode("latin-1"), key)

    def set_entry(self, index: int, term: int) -> None:
        """Note the long or suspect entry that has a worker; 0: none."""
        _ENTRY.pack_into(self.record, _ENTRY_AT, index, term)

    def reads(self, *, in_worker: bool) -> dict[str, int]:
        """Return the key of each kind of read that is running."""
        found = {}
        for place in range(1, 1 + LONG_READS) if in_worker else range(1):
            kind, key = _READ.unpack_from(self.record, place * _READ.size)
            if kind[0]:
                found[kind.rstrip(b"\0").decode("latin-1")] = key
        return found

    def entry(self) -> tuple[int, int]:
        index, term = _ENTRY.unpack_from(self.record, _ENTRY_AT)
        return index, term
