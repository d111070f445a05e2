"""The latest deletions of keys, in order. They tell EXEC exactly whether an absent key came and went.

They are a part of the replicated state. Full chunks are the rows of a ring, in a database that clients cannot
select, and the rest is in memory. `removals.py` has the summary that is left of older ones.

    deletion = hash of database and key | revision of its log entry | expire time      8 bytes each

An expired key may be deleted much later. Its expire time shows whether a client could still see it.
"""

import struct
from collections.abc import Callable, Iterator
from typing import Final, TypeAlias

from xxhash import xxh64_digest

from respraft.byte_strings import uint64_at
from respraft.keyspace.revision_clock import RevisionClock
from respraft.keyspace.rows.ordered_map import Journal, Rows

META_DELETIONS: Final = b"keyspace/deletions"

CHUNK_DELETIONS: Final = 1024
CHUNKS_MAX: Final = 1024
"""So the last million deletions are known. They take 24 MiB of disk."""

FEW_KEYS: Final = 8
"""Searching a chunk for each of so many keys is faster than decoding it."""

_DELETION: Final = struct.Struct(">8sQQ")
_digest: Final = xxh64_digest  # Compiled code looks up an imported name at each call.

Absences: TypeAlias = dict[bytes, tuple[int, int]]
"""For each `name_of` a key: the first revision, and the log's time, from which on it must not have lived."""


def name_of(database: int, key: bytes) -> bytes:
    """Return what stands for a key. Two keys share it once in 2^64 times."""
    name: bytes = _digest(key, database)
    return name


class _Added:
    """Undoes the last `Deletions.add`."""

    __slots__ = ("_deletions",)

    def __init__(self, deletions: Deletions) -> None:
        self._deletions = deletions

    def undo(self) -> None:
        self._deletions.newest.pop()


class _Sealed:
    """The newest deletions before they have become a chunk."""

    __slots__ = ("_deletions", "_newest")

    def __init__(self, deletions: Deletions) -> None:
        self._deletions = deletions
        self._newest = deletions.newest

    def undo(self) -> None:
        self._deletions.newest = self._newest
        self._deletions.chunks -= 1


class Deletions:
    def __init__(
        self, stored: bytes | None, rows: Callable[[], Rows], revisions: RevisionClock, journal: Journal
    ) -> None:
        """Continue from what `encode` has returned. `rows` returns the ring."""
        stored, size = stored or bytes(8), _DELETION.size
        self.chunks = uint64_at(stored, 0)
        """How many there have ever been."""
        self.newest = [stored[at : at + size] for at in range(8, len(stored), size)]
        self._rows = rows
        self._revisions = revisions
        self._journal = journal
        self._added = _Added(self)

    def encode(self) -> bytes | None:
        """Return what a state must keep. None: nothing."""
        return self.chunks.to_bytes(8, "big") + b"".join(self.newest) if self.newest else None

    def add(self, database: int, key: bytes, end_ms: int) -> None:
        """Note that the present log entry deletes a key, which would have lived until this time."""
        if len(self.newest) >= CHUNK_DELETIONS:
            self._rows().put(_row_of(self.chunks), b"".join(self.newest))
            self._journal.append(_Sealed(self))
            self.chunks, self.newest = self.chunks + 1, []
        self.newest.append(_DELETION.pack(name_of(database, key), self._revisions.last, end_ms))
        self._journal.append(self._added)

    def has_any(self, absences: Absences, charge: Callable[[], None]) -> bool | None:
        """Tell whether one of these keys has lived, and was deleted. None: that is forgotten.

        `charge` is called for each chunk that is searched.
        """
        first = min([revision for revision, _ in absences.values()])
        for chunk in self._from_the_newest():
            charge()
            if len(absences) > FEW_KEYS or any(name in chunk for name in absences):
                for name, revision, end_ms in _DELETION.iter_unpack(chunk):
                    absence = absences.get(name)
                    if absence is not None and revision >= absence[0] and end_ms > absence[1]:
                        return True
            if chunk and uint64_at(chunk, 8) < first:
                return False
        return None if self.chunks > CHUNKS_MAX else False

    def _from_the_newest(self) -> Iterator[bytes]:
        yield b"".join(self.newest)
        for age in range(1, min(self.chunks, CHUNKS_MAX) + 1):
            chunk = self._rows().get(_row_of(self.chunks - age))
            assert chunk is not None, "a chunk stays until a newer one takes its row"
            yield chunk


def _row_of(chunk: int) -> bytes:
    return (chunk % CHUNKS_MAX).to_bytes(4, "big")
