"""A summary of deleted keys, so that EXEC can tell whether a watched key was created and deleted again.

Keys are hashed into slots. A slot has the highest revision that one of its deleted keys had. So
deleting old keys shows nothing. Keys share slots: there may be false positives, but no false negatives.

This is a part of the replicated state. Every way to delete a key must note the same.
"""

import struct
from typing import Final
from zlib import crc32

from respraft.keyspace.rows.ordered_map import Journal
from respraft.keyspace.rows.record import DATABASES

SLOTS: Final = 4096
"""A key that is written and deleted while EXEC is under way aborts it by mistake once in this many times."""

_FORMAT: Final = f">{SLOTS + DATABASES}Q"


class _Raised:
    """A slot before a change."""

    __slots__ = ("_revision", "_revisions", "_slot")

    def __init__(self, revisions: list[int], slot: int) -> None:
        self._revisions = revisions
        self._slot = slot
        self._revision = revisions[slot]

    def undo(self) -> None:
        self._revisions[self._slot] = self._revision


class Removals:
    """Databases have the numbers of store keys here."""

    __slots__ = ("_journal", "_revisions", "active")

    def __init__(self, stored: bytes, journal: Journal) -> None:
        """Begin with what `encode` has returned."""
        # After the slots of keys, each database has one for all its keys.
        self._revisions: list[int] = (
            list(struct.unpack(_FORMAT, stored)) if stored else [0] * (SLOTS + DATABASES)
        )
        self._journal = journal
        self.active = False
        """False: nothing is noted, because the cluster has a lower feature level."""

    def encode(self) -> bytes:
        """Return the stored form; b"" if nothing was ever noted."""
        return struct.pack(_FORMAT, *self._revisions) if any(self._revisions) else b""

    def note(self, database: int, key: bytes, revision: int) -> None:
        """Note that a key is deleted. It had this revision, or a lower one."""
        if self.active and database < DATABASES:
            self._raise(crc32(key, database) % SLOTS, revision)

    def note_many(self, database: int, keys: list[bytes], revision: int) -> None:
        """Do what `note` does for each key. This cannot be undone."""
        if self.active and database < DATABASES:
            revisions = self._revisions
            for key in keys:
                slot: int = crc32(key, database) % SLOTS
                revisions[slot] = max(revisions[slot], revision)

    def note_all(self, database: int, revision: int) -> None:
        """Note that all keys of a database are deleted at a revision."""
        if self.active:
            self._raise(SLOTS + database, revision)

    def may_have_existed(self, database: int, key: bytes, since: int) -> bool:
        """Tell whether a key may have had this revision or a higher one, and was deleted."""
        return max(self._revisions[crc32(key, database) % SLOTS], self._revisions[SLOTS + database]) >= since

    def _raise(self, slot: int, revision: int) -> None:
        if revision > self._revisions[slot]:
            self._journal.append(_Raised(self._revisions, slot))
            self._revisions[slot] = revision
