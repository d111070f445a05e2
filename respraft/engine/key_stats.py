"""Statistics on the keys that commands use: hits and misses for INFO, and large collections for
`monitoring/large_keys.py`.

A small collection is stored in the record of its key, and is never looked at. This module looks at each other
collection about once a second, when a command uses it.
"""

from typing import Final, NamedTuple

from respraft.keyspace.types.collection import Value

KEYS_MAX: Final = 20
"""Maximum number of collections that are noted between two calls of `take`."""

SEEN_MAX: Final = 1000
"""Maximum size of `seen`. If commands use more collections in a second, some of them are looked at twice."""

NO_LIMIT: Final = 1 << 62


class Extent(NamedTuple):
    """How large a collection is."""

    type: int
    elements: int
    size: int
    """Bytes of all elements, about."""


class LargeCollections:
    def __init__(self) -> None:
        """Note nothing until there are limits."""
        self.elements_max = NO_LIMIT
        """A collection with more elements is large."""
        self.bytes_max = NO_LIMIT
        """A collection with more bytes is large."""
        self.seen: set[int] = set()
        """Numbers of the collections that need no look until the next call of `take`."""
        self._used: dict[tuple[int, bytes], Extent] = {}

    def look(self, database: int, key: bytes, collection: Value) -> None:
        """Note the collection of a key if it is large. A command has just opened it."""
        if len(self.seen) == SEEN_MAX:
            self.seen.clear()
        self.seen.add(collection.collection)
        elements, size = collection.extent
        if elements <= self.elements_max and size <= self.bytes_max:
            return
        self.note((database, key), Extent(collection.TYPE, elements, size))

    def note(self, place: tuple[int, bytes], extent: Extent) -> None:
        """Note a large collection by its database and key."""
        if len(self._used) < KEYS_MAX or place in self._used:
            self._used[place] = extent

    def take(self) -> dict[tuple[int, bytes], Extent]:
        """Return what was noted since the last call, by database and key. Call this once a second."""
        self.seen.clear()
        used, self._used = self._used, {}
        return used


class Lookups:
    """Keyspace hits and misses. Only reads count, so `begin` and `end` enclose them: writes look for keys
    with the same functions."""

    def __init__(self) -> None:
        self.hits = 0
        """Keys that reads have found."""
        self.misses = 0
        """Keys that reads have not found."""
        self.found = 0
        """Since `begin`."""
        self.missing = 0
        """Since `begin`."""

    def begin(self) -> None:
        """Forget what was counted since the last `end`."""
        self.found = self.missing = 0

    def end(self) -> None:
        """Count what the reads have looked for since `begin`."""
        self.hits += self.found
        self.misses += self.missing
