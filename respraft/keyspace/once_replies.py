"""The last request of each client of RAFT.ONCE, and its reply.

They are stored in a database that clients cannot select. So FLUSHALL keeps them, and snapshots and digests
contain them.

The record of a client has the sequence of its last request. It is never deleted: 23 bytes and the client's
id. Without it, a request that comes again would be executed again. Replies take a limited space
(`generations.py`). Those of the most recently active clients are kept.

In a sharded cluster, the records are rows by slot and client id, so that they can move with their slots. The
records from before the sharding are its *history*.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from respraft.keyspace.database import Database
from respraft.keyspace.generations import Generations
from respraft.keyspace.rows.record import STRING, VALUE_AT, plain_header, without_place
from respraft.keyspace.slots import slot_prefix

GENERATION_BYTES_MAX: Final = 16 << 20
"""Two generations take up to 32 MiB on disk, and have the replies to at least the last 100,000 clients if ids
and replies are short."""

_SEQUENCE_BYTES: Final = 8

_BY_SLOT: Final = 1 << 62
"""The collection of the rows. No generation gets this number."""

_OF_SLOT: Final = b"\xff\0"
"""In front of a row's name among the replies. No client id in UTF-8 begins like this."""


class OnceReplies:
    """A request is known by its client and its sequence: 1, 2, 3 and so on."""

    def __init__(self, data: Database, generation_bytes_max: int = GENERATION_BYTES_MAX) -> None:
        """Open the replies in their database. All nodes must have the same limit."""
        self._data = data
        self._replies = Generations(data, generation_bytes_max)

    def last(self, client: bytes, slot: int = -1) -> int:
        """Return the sequence of the client's last request; 0 if it had none. -1: it is not sharded."""
        if slot >= 0:
            return int.from_bytes(self._data.rows(_BY_SLOT).get(slot_prefix(slot) + client) or b"", "big")
        record = self._data.get(client)
        return 0 if record is None else int.from_bytes(record[VALUE_AT:], "big")

    def reply(self, client: bytes, sequence: int, slot: int = -1) -> bytes | None:
        """Return the reply to a request, or None if it is not kept any more."""
        name = client if slot < 0 else _OF_SLOT + slot_prefix(slot) + client
        return self._with_reply(name, _encode(sequence))[_SEQUENCE_BYTES:] or None

    def add(self, client: bytes, sequence: int, reply: bytes | None, revision: int, slot: int = -1) -> None:
        """Note that a request was executed.

        Args:
            client: At least one byte.
            sequence: The sequence number of the request.
            reply: None: it is not to be kept.
            revision: The revision of the command.
            slot: Of its keys, in a sharded cluster.
        """
        exported = _encode(sequence) + (reply or b"")
        if slot >= 0:
            self.take_over(slot_prefix(slot) + client, exported, revision)
        else:
            self.recall(client, exported, revision)

    # For moves of slots. A request is *exported* as its sequence, and its reply if that is kept.

    def exported(self, low: bytes, high: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the requests of a range of names. A name is the slot and the client id."""
        for name, sequence in self._data.rows(_BY_SLOT).items(low, high):
            yield name, self._with_reply(_OF_SLOT + name, sequence)

    def take_over(self, name: bytes, exported: bytes, revision: int) -> None:
        """Store what `exported` has yielded."""
        self._data.rows(_BY_SLOT).put(name, exported[:_SEQUENCE_BYTES])
        if len(exported) > _SEQUENCE_BYTES:
            self._replies.put(_OF_SLOT + name, exported, revision)

    def forget(self, first: int, last: int, most: int) -> int:
        """Delete up to so many records of a range of slots. Return their number."""
        rows = self._data.rows(_BY_SLOT)
        names = list(islice(rows.keys(slot_prefix(first), slot_prefix(last + 1)), most))
        for name in names:
            rows.delete(name)
        return len(names)

    def history(self, start: bytes, rows_max: int, bytes_max: int) -> tuple[dict[bytes, bytes], bytes]:
        """Return requests from before the sharding by client id, and the `start` of more; b"" at the end."""
        found: dict[bytes, bytes] = {}
        for key, record in self._data.records.items(start):
            if len(found) >= rows_max or bytes_max <= 0:
                return found, key
            if client := without_place(key):
                found[client] = self._with_reply(client, record[VALUE_AT:])
                bytes_max -= len(found[client])
        return found, b""

    def recall(self, client: bytes, exported: bytes, revision: int) -> None:
        """Store a request of `history`."""
        record = plain_header(STRING, revision) + exported[:_SEQUENCE_BYTES]
        self._data.put(client, record, self._data.get(client))
        if len(exported) > _SEQUENCE_BYTES:
            self._replies.put(client, exported, revision)

    def _with_reply(self, name: bytes, sequence: bytes) -> bytes:
        return next(
            (stored for stored in self._replies.values(name) if stored.startswith(sequence)), sequence
        )


def _encode(sequence: int) -> bytes:
    return sequence.to_bytes(_SEQUENCE_BYTES, "big")
