"""The last request of each client of RAFT.ONCE, and its reply.

They are stored in a database that clients cannot select. So FLUSHALL keeps them, and snapshots and digests
contain them.

The record of a client has the sequence of its last request. It is never deleted: 23 bytes and the client's
id. Without it, a request that comes again would be executed again. Replies take a limited space
(`generations.py`). Those of the most recently active clients are kept.
"""

from typing import Final

from respraft.keyspace.database import Database
from respraft.keyspace.generations import Generations
from respraft.keyspace.record import STRING, VALUE_AT, plain_header

GENERATION_BYTES_MAX: Final = 16 << 20
"""Two generations take up to 32 MiB on disk, and have the replies to at least the last 100,000 clients if ids
and replies are short."""

_SEQUENCE_BYTES: Final = 8


class OnceReplies:
    """A request is known by its client and its sequence: 1, 2, 3 and so on."""

    def __init__(self, data: Database, generation_bytes_max: int = GENERATION_BYTES_MAX) -> None:
        """Open the replies in their database. All nodes must have the same limit."""
        self._data = data
        self._replies = Generations(data, generation_bytes_max)

    def last(self, client: bytes) -> int:
        """Return the sequence of the client's last request; 0 if it had none."""
        record = self._data.get(client)
        return 0 if record is None else int.from_bytes(record[VALUE_AT:], "big")

    def reply(self, client: bytes, sequence: int) -> bytes | None:
        """Return the reply to a request, or None if it is not kept any more."""
        for stored in self._replies.values(client):
            if stored.startswith(_encode(sequence)):
                return stored[_SEQUENCE_BYTES:]
        return None

    def add(self, client: bytes, sequence: int, reply: bytes | None, revision: int) -> None:
        """Note that a request was executed.

        Args:
            client: At least one byte.
            sequence: The sequence number of the request.
            reply: None: it is not to be kept.
            revision: The revision of the command.
        """
        record = plain_header(STRING, revision) + _encode(sequence)
        self._data.put(client, record, self._data.get(client))
        if reply is not None:
            self._replies.put(client, _encode(sequence) + reply, revision)


def _encode(sequence: int) -> bytes:
    return sequence.to_bytes(_SEQUENCE_BYTES, "big")
