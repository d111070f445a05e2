"""The records of proxied connections: the epoch of each, and the replies to its last bundle of writes.

They are the rows of two *generations*, in a database that clients cannot select. A change goes to the present
generation. When that is old or full, the previous one is deleted in one step, and a new one begins. No
deleted record has changed after the revision `horizon`.

    record = epoch | position | weight | MessagePack: the replies       8 bytes each, big-endian
"""

import struct
from typing import Final, TypeAlias

import msgspec

from respraft.byte_strings import uint64_at
from respraft.keyspace.database import Database
from respraft.keyspace.generations import ROW_OVERHEAD_BYTES
from respraft.keyspace.rows.record import CONNECTIONS, ELEMENTS, prefix_of, refer

META_CONNECTIONS: Final = b"keyspace/connections"

ROWS_PREFIX: Final = prefix_of(ELEMENTS, CONNECTIONS)

GENERATION_MS: Final = 120_000
"""So a record is deleted two to four minutes after its last change."""

GENERATION_BYTES_MAX: Final = 512 << 20

OVERDUE_MS: Final = 10_000
"""If no entry has come for so long after a generation was due, the log has stood still. Then proxies get half
a generation more to resume."""

Stored: TypeAlias = bytes | list[bytes] | None
"""A reply as it is sent, or those inside EXEC. b"" is the count of PUBLISH. None: it was too large."""

_HEADER: Final = struct.Struct(">QQQ")
_META: Final = struct.Struct(">QQQQQQQ")
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(list[bytes | list[bytes] | None]).decode


def encode_record(epoch: int, position: int, weight: int, replies: list[Stored]) -> bytes:
    """`weight` is about the size of the replies, and the same in all releases."""
    return _HEADER.pack(epoch, position, weight) + _encode(replies)


def epoch_of(record: bytes) -> int:
    return uint64_at(record, 0)


def position_of(record: bytes) -> int:
    return uint64_at(record, 8)


def weight_of(record: bytes) -> int:
    return uint64_at(record, 16)


def replies_in(record: bytes) -> list[Stored]:
    replies: list[Stored] = _decode(record[_HEADER.size :])
    return replies


class ConnectionRecords:
    """No change can be undone."""

    def __init__(self, data: Database, stored: bytes | None) -> None:
        """Continue from what `encode` has returned."""
        fields = _META.unpack(stored or bytes(_META.size))
        self._data = data
        self._generation: int = fields[0]  # 0: there has never been a record.
        self._bytes: int = fields[1]
        self._present: int = fields[2]  # Rows.
        self._previous: int = fields[3]
        self._began: int = fields[4]  # The revision at which the previous generation has ended.
        self.horizon: int = fields[5]
        self.due_ms: int = fields[6]
        """The log time at which `rotate` has work. 0: there is no record."""

    def __len__(self) -> int:
        """A connection counts twice if both generations have it."""
        return self._present + self._previous

    def encode(self) -> bytes | None:
        """Return what a state must keep. None: nothing."""
        counts = self._generation, self._bytes, self._present, self._previous
        return _META.pack(*counts, self._began, self.horizon, self.due_ms) if self._generation else None

    def get(self, connection: bytes) -> bytes | None:
        record = self._data.rows(self._generation).get(connection) if self._present else None
        if record is None and self._previous:
            return self._data.rows(self._generation - 1).get(connection)
        return record

    def put(self, connection: bytes, record: bytes, time_ms: int) -> None:
        if not self.due_ms:
            self._generation += 1
            self.due_ms = time_ms + GENERATION_MS
        rows = self._data.rows(self._generation)
        before = rows.get(connection)
        rows.put(connection, record)
        if before is None:
            self._present += 1
            self._bytes += ROW_OVERHEAD_BYTES + len(connection) + weight_of(record)
        else:
            self._bytes += weight_of(record) - weight_of(before)
        if self._bytes >= GENERATION_BYTES_MAX:
            self.due_ms = max(1, time_ms)

    def rotate(self, time_ms: int, revision: int) -> None:
        """Begin the next generation, after the writes of an entry that has reached `due_ms`."""
        if time_ms > self.due_ms + OVERDUE_MS:
            self.due_ms = time_ms + GENERATION_MS // 2
            return
        if self._previous:
            self._data.drop(refer(ELEMENTS, self._generation - 1))
            self.horizon = self._began
        self._generation += 1
        self._previous, self._present, self._bytes, self._began = self._present, 0, 0, revision
        self.due_ms = time_ms + GENERATION_MS if self._previous else 0
