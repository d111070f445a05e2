"""System tables: named texts outside the keys, such as function libraries and ACL users.

They are stored in databases that clients cannot select. So FLUSHALL keeps them, and snapshots and digests
contain them.
"""

from collections.abc import Iterator

from respraft.keyspace.database import Database
from respraft.keyspace.rows.record import (
    INLINE_BYTES_MAX,
    NO_EXPIRE_TIME,
    STRING,
    decode_record,
    encode_length,
    encode_record,
    without_place,
)
from respraft.keyspace.types import strings


class SystemTable:
    """One table, which maps names to texts."""

    def __init__(self, data: Database) -> None:
        """Open the table in its database."""
        self._data = data
        self.changes = 0
        """Grows with each change that this process has seen. It is not a part of the state."""

    def __len__(self) -> int:
        return self._data.count

    def __contains__(self, name: bytes) -> bool:
        return self._data.get(name) is not None

    def get(self, name: bytes) -> bytes | None:
        """Return a text, or None."""
        record = self._data.get(name)
        return None if record is None else strings.read(self._data, decode_record(record))

    def revision_of(self, name: bytes) -> int:
        """Return the revision at which a text was stored; 0 if there is none."""
        record = self._data.get(name)
        return 0 if record is None else decode_record(record).revision

    def put(self, name: bytes, text: bytes, revision: int) -> None:
        """Store a text. It may replace another one."""
        self.changes += 1
        value, reference = text, b""
        if len(text) > INLINE_BYTES_MAX:
            value, reference = encode_length(len(text)), self._data.create_value(text)
        record = encode_record(STRING, NO_EXPIRE_TIME, revision, value, reference)
        self._data.put(name, record, self._data.get(name))

    def delete(self, name: bytes) -> None:
        """Delete a text, if it is there."""
        self.changes += 1
        self._data.put(name, None, self._data.get(name))

    def clear(self) -> None:
        """Delete all texts, in one step."""
        self.changes += 1
        if self._data.count:
            self._data.clear()

    def names(self) -> Iterator[bytes]:
        """Yield all names, in an order that is the same on every node."""
        return map(without_place, self._data.keys_from(0))
