"""The opcodes of an RDB file. Lower numbers are value types (`values.Form`)."""

from enum import IntEnum
from typing import Final

SHARD_FIELD: Final = b"respraft-shard"
"""An auxiliary field: the file has only the keys of this group of a sharded cluster."""


class Code(IntEnum):
    """An opcode: what follows in the file."""

    KEY_METADATA = 243
    """In Redis: what modules have attached to the next key. In Valkey: slots that are being imported."""
    SLOTS = 244
    """The number of keys in a slot of Redis Cluster."""
    LIBRARY = 245
    """A library of functions."""
    OLD_LIBRARY = 246
    """The same in release candidates of Redis 7.0."""
    MODULE = 247
    """Data of a module."""
    IDLE = 248
    FREQUENCY = 249
    """The LRU idle time or the LFU frequency of the next key. Redis needs them for eviction."""
    FIELD = 250
    """An auxiliary field: metadata of the file."""
    SIZES = 251
    """How many keys the database has."""
    EXPIRETIME_MS = 252
    EXPIRETIME_S = 253
    """When the next key expires."""
    DATABASE = 254
    END = 255
