"""Stores the newest snapshot of a user's state machine in a state store, with the replica's own values.

    g                           number of the current snapshot, 8 bytes; missing before the first one
    m | name                    values of the replica as of the snapshot: applied index, sessions...
                                and of the adapter: `code`, `initial`
    s | number | place          a piece of a snapshot; both numbers have 8 bytes, big-endian

A snapshot may be too large for one write. So its pieces are written in several steps, under the next number.
The last step is one atomic write: it makes that number the current one, stores the replica's values, and
deletes the old snapshot. After a crash or an exception, the unfinished pieces stay until the next snapshot
deletes them. Opening the store writes nothing.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from respraft.storage.state_interface import StateStore

META: Final = b"m"
"""The same as in the store of the keyspace."""
PIECES: Final = b"s"
NUMBER: Final = b"g"
PAST_PIECES: Final = b"t"

STEP_BYTES: Final = 4 << 20
"""Size of the pieces in one write."""


class SnapshotStore:
    """Holds one snapshot. `write` replaces it as a whole."""

    def __init__(self, store: StateStore) -> None:
        """Use the snapshot in `store`, if there is one. The caller closes the store."""
        self._store = store
        number = store.get(NUMBER)
        self._number = 0 if number is None else int.from_bytes(number, "big")

    @property
    def exists(self) -> bool:
        """Whether there is a snapshot."""
        return self._number > 0

    def pieces(self) -> Iterator[bytes]:
        """Yield the pieces of the snapshot in their order."""
        return (piece for _, piece in self._store.iterate(*_range_of(self._number)))

    def meta(self, key: bytes) -> bytes | None:
        """Return a value of the replica, as of the snapshot."""
        return self._store.get(META + key)

    def write(self, pieces: Iterable[bytes], meta: Mapping[bytes, bytes]) -> int:
        """Replace the snapshot. Return its size in bytes. It is durable after the next flush of the store.

        If `pieces` raises an exception, the old snapshot stays.
        """
        low = _range_of(self._number + 1)[0]
        self._store.write({}, [(low, PAST_PIECES)])
        puts: dict[bytes, bytes | None] = {}
        gathered = total = 0
        for place, piece in enumerate(pieces):
            puts[low + place.to_bytes(8, "big")] = piece
            gathered += len(piece)
            total += len(piece)
            if gathered >= STEP_BYTES:
                self._store.write(puts)
                puts, gathered = {}, 0
        for name, value in meta.items():
            puts[META + name] = value
        puts[NUMBER] = (self._number + 1).to_bytes(8, "big")
        self._store.write(puts, [_range_of(self._number)])
        self._number += 1
        return total


def _range_of(number: int) -> tuple[bytes, bytes]:
    """Return the range of keys with the pieces of a snapshot."""
    return PIECES + number.to_bytes(8, "big"), PIECES + (number + 1).to_bytes(8, "big")
