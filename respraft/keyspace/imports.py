"""The imports that are running. As in a replica of Redis, only the source of an import expires its keys.

A record that an importer writes has the bit IMPORTED if it expires, and so has its entry in the expiry index.
It is *reprieved* while an import runs that began before that write. Clients do not see a reprieved key after
its expire time, but the keyspace does not remove it, and the importer's commands see it. A write of another
client makes it an ordinary key.

Reprieved keys stay in the expiry index, where scans look for expired keys. So active expiry keeps its place
in the index of each database, and passes each reprieved key once. It begins again when an import ends. A list
of reprieved keys would be a second index, and a far later TTL would be wrong if the importer died.
"""

from typing import Final

from msgspec import msgpack

from respraft.keyspace.rows.ordered_map import Journal, Tally
from respraft.keyspace.rows.record import NEVER, index_expiry

META_IMPORTS: Final = b"keyspace/imports"

LEASE_MS: Final = 60_000
"""An import ends so long after its importer has last renewed it, by the log's time."""


class Imports:
    """A part of the replicated state. All databases of a keyspace share this object."""

    def __init__(self, stored: bytes | None, journal: Journal, tally: Tally) -> None:
        """Take what `encode` has returned. `journal` gets each change that may have to be undone."""
        self._journal = journal
        self._tally = tally
        self.is_stored = stored is not None
        self.leases: dict[int, int] = {}
        """When each import ends, by its id: the revision at which it has begun."""
        self.passed: dict[int, bytes] = {}
        """By the number of a database in store keys: its expiry index is reprieved before this entry."""
        self.is_writing = False
        """A command of an importer is running. Nothing expires for it."""
        if stored is not None:
            leases, passed = msgpack.decode(stored)
            self.leases, self.passed = dict(leases), dict(passed)
        self._due_ms = {number: index_expiry(entry) for number, entry in self.passed.items()}

    def encode(self) -> bytes | None:
        """Return what a state must keep. None: there has never been an import."""
        if not self.is_stored:
            return None
        return msgpack.encode([sorted(self.leases.items()), sorted(self.passed.items())])

    def renew(self, import_id: int, time_ms: int) -> None:
        """Begin an import, or let it go on."""
        self._remember()
        self.leases[import_id] = time_ms + LEASE_MS
        self.is_stored = True

    def end(self, import_id: int) -> None:
        """End an import. Its keys expire, unless an earlier import is still running."""
        self._remember()
        del self.leases[import_id]
        self.passed = {}

    def end_lapsed(self, time_ms: int) -> bool:
        """End the imports whose lease is over. Tell whether there were any."""
        lapsed = [import_id for import_id, end_ms in self.leases.items() if end_ms <= time_ms]
        for import_id in lapsed:
            self.end(import_id)
        return bool(lapsed)

    def first_reprieved(self) -> int:
        """Return the lowest revision of a reprieved record."""
        return min(self.leases) if self.leases else NEVER

    # The place of active expiry.

    def due_ms(self, database: int, first_expiry: int) -> int:
        """Return a lower bound of the expire times that active expiry has not passed in a database."""
        return self._due_ms[database] if database in self.passed else first_expiry

    def advance(self, database: int, passed: bytes, following: bytes | None) -> None:
        """Note that the entries before `passed` are reprieved. `following` is the next one. This is final."""
        self.passed[database] = passed
        self._due_ms[database] = NEVER if following is None else index_expiry(following)

    def note(self, database: int, entry: bytes, *, is_reprieved: bool) -> None:
        """Note a new or changed entry of an expiry index."""
        passed = self.passed.get(database)
        if passed is None or (is_reprieved and entry < passed):
            return
        if entry < passed:
            self._remember()
            self.passed[database] = entry
        self._due_ms[database] = min(self._due_ms[database], index_expiry(entry))

    def restore(self, leases: dict[int, int], passed: dict[int, bytes], *, is_stored: bool) -> None:
        """Undo a change."""
        self.leases, self.passed, self.is_stored = leases, passed, is_stored
        self._due_ms = {number: index_expiry(entry) for number, entry in passed.items()}

    def _remember(self) -> None:
        self._tally.check_writable()
        self._journal.append(_Before(self))


class _Before:
    """The imports before a change."""

    __slots__ = ("_imports", "_is_stored", "_leases", "_passed")

    def __init__(self, imports: Imports) -> None:
        self._imports = imports
        self._leases = dict(imports.leases)
        self._passed = dict(imports.passed)
        self._is_stored = imports.is_stored

    def undo(self) -> None:
        self._imports.restore(self._leases, self._passed, is_stored=self._is_stored)
