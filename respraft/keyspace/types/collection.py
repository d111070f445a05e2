"""The base of collections: a hash, list, set, sorted set or stream that is opened from its record."""

from typing import ClassVar

from respraft.keyspace.database import Database


class Value:
    """A value that has elements. It is no protocol, because compiled code would look up each name."""

    TYPE: ClassVar[int]
    """The record's type."""

    __slots__ = ("_database", "collection", "record")

    def __init__(self, database: Database, collection: int, _value: bytes) -> None:
        """Open a collection.

        Args:
            database: The database of the key.
            collection: The number of its rows, or 0.
            _value: What the record has; b"" for a new one.
        """
        self._database = database
        self.collection = collection
        """The number of its rows; 0 while the record has everything."""
        self.record: bytes | None = None
        """The key's record as it is stored, expired or not, or None. The caller sets and uses it."""

    @property
    def value(self) -> bytes:
        """Return what the record must have now. Every change of the collection changes this."""
        raise NotImplementedError

    @property
    def extent(self) -> tuple[int, int]:
        """Return the element count and the approximate bytes. Streams do not know their bytes: 0."""
        raise NotImplementedError

    @property
    def empty(self) -> bool:
        """Whether it has no element, so that its key must be deleted."""
        raise NotImplementedError
