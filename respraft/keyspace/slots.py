"""Hash slots: that of a key, and which group owns it. `engine/slot_check.py` admits commands by this."""

from binascii import crc_hqx
from typing import Final

from msgspec import msgpack

from respraft.keyspace.shard_map import SLOTS, Phase, ShardMap

META_SLOTS: Final = b"keyspace/slots"

_MASK: Final = SLOTS - 1


def slot_of(key: bytes) -> int:
    """Return the slot of a key. If it has a hash tag, only the tag counts."""
    start = key.find(b"{") + 1
    if start:
        end = key.find(b"}", start)
        if end > start:
            key = key[start:end]
    crc: int = crc_hqx(key, 0)
    return crc & _MASK


def slot_prefix(slot: int) -> bytes:
    """Return what the rows of a slot begin with in the slot index."""
    return slot.to_bytes(2, "big")


def by_slot(key: bytes) -> bytes:
    """Return the row of a key in the slot index."""
    return slot_prefix(slot_of(key)) + key


def slot_at(row: bytes) -> int:
    """Return the slot in front of a row."""
    return row[0] << 8 | row[1]


def without_slot(row: bytes) -> bytes:
    """Return the key that `by_slot` got."""
    return row[2:]


class Slots:
    """The map of a group, ready for look-ups. A change replaces the object."""

    def __init__(self, shard_map: ShardMap, earlier: Slots | None = None) -> None:
        """Take a map without a `mistake`."""
        self.map: Final = shard_map
        self.group: Final[int] = shard_map.group
        if earlier is not None and earlier.map.ranges is shard_map.ranges:
            owners = earlier.owners
        else:
            owners = b"".join([bytes((r.group,)) * (r.last + 1 - r.first) for r in shard_map.ranges])
        self.owners: Final[bytes] = owners
        """The group of each slot."""
        move = shard_map.move
        phase = None if move is None else move.phase
        self.shelves_reads: Final[bool] = phase in (Phase.STAGED, Phase.UNPACKING)
        is_shelved = self.shelves_reads or phase is Phase.FROZEN
        self.first_shelved: Final[int] = move.first if move is not None and is_shelved else SLOTS
        self.last_shelved: Final[int] = move.last if move is not None and is_shelved else -1
        """Writes to these slots wait, and reads too if `shelves_reads`."""
        self.is_frozen: Final[bool] = phase is Phase.FROZEN
        """No key may change by expiry, or with its whole database."""
        self.has_strays: Final[bool] = phase in (Phase.GIVEN, Phase.PURGING, Phase.UNPACKING)
        """The database has keys of slots that the group does not serve."""
        self.hides_strays: Final[bool] = phase is Phase.GIVEN and move is not None and move.hides_keys is True
        """They are those of `map.move`, and scans pass over them: the target may be down for long."""
        self.has_all: Final[bool] = owners.count(self.group) == SLOTS
        """No other group has a slot."""

    def serves(self, key: bytes) -> bool:
        """Tell whether a key belongs to this group."""
        return self.owners[slot_of(key)] == self.group

    def runs_all(self, keys: list[bytes]) -> bool:
        """Tell whether any command on each of these keys may run now."""
        for key in keys:
            slot = slot_of(key)
            if self.owners[slot] != self.group or self.first_shelved <= slot <= self.last_shelved:
                return False
        return True

    def revision_index(self, index: int) -> int:
        """Return what the revisions of a log entry have in place of its index, up to feature level 4."""
        for start, base in reversed(self.map.bases):
            if start <= index:
                return index + base
        return index

    def address_of(self, slot: int) -> str:
        """Return where the clients of a slot should go."""
        return self.map.cards[self.owners[slot]].leader_first()[0].client

    def encode(self) -> bytes:
        """Return what a state must keep."""
        return msgpack.encode(self.map)


def stored_slots(stored: bytes | None) -> Slots | None:
    """Return what `Slots.encode` has stored. None: the cluster is not sharded."""
    return None if stored is None else Slots(msgpack.decode(stored, type=ShardMap))
