"""The protocol of collections: a hash, list, set, sorted set or stream that is opened from its record."""

from typing import ClassVar, Protocol

from respraft.keyspace.database import Database


class Value(Protocol):
    """A value that has elements."""

    TYPE: ClassVar[int]
    """The record's type."""
    collection: int
    """Number of its rows; 0 while the record holds everything."""
    record: bytes | None
    """The key's record as it is stored, expired or not; None if there is none. Set and used by the caller."""

    def __init__(self, database: Database, collection: int, value: bytes) -> None:
        """Open a collection; 0 and b"" for a new one."""
        ...

    @property
    def value(self) -> bytes:
        """Return what the record must have now."""
        ...

    @property
    def extent(self) -> tuple[int, int]:
        """Return the element count and the approximate bytes. Streams do not know their bytes: 0."""
        ...

    @property
    def empty(self) -> bool:
        """Whether it has no element, so that its key must be deleted."""
        ...
