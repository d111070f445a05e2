"""Hash slots: that of a key, and which group owns it. `engine/slot_check.py` admits commands by this."""

from binascii import crc_hqx
from typing import Final

from msgspec import msgpack

from respraft.keyspace.shard_map import SLOTS, ShardMap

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


class Slots:
    """The map of a group, ready for look-ups. A change replaces the object."""

    def __init__(self, shard_map: ShardMap, earlier: "Slots | None" = None) -> None:
        """Take a map without a `mistake`."""
        self.map: Final = shard_map
        self.group: Final[int] = shard_map.group
        if earlier is not None and earlier.map.ranges is shard_map.ranges:
            owners = earlier.owners
        else:
            owners = b"".join([bytes((r.group,)) * (r.last + 1 - r.first) for r in shard_map.ranges])
        self.owners: Final[bytes] = owners
        """The group of each slot."""

    def serves(self, key: bytes) -> bool:
        """Tell whether a key belongs to this group."""
        return self.owners[slot_of(key)] == self.group

    def address_of(self, slot: int) -> str:
        """Return where the clients of a slot should go."""
        return self.map.cards[self.owners[slot]].leader_first()[0].client

    def encode(self) -> bytes:
        """Return what a state must keep."""
        return msgpack.encode(self.map)


def stored_slots(stored: bytes | None) -> Slots | None:
    """Return what `Slots.encode` has stored. None: the cluster is not sharded."""
    return None if stored is None else Slots(msgpack.decode(stored, type=ShardMap))
