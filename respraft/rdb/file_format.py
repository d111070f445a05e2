"""The opcodes of an RDB file. Lower numbers are value types (`values.Form`)."""

from typing import Final

SHARD_FIELD: Final = b"respraft-shard"
"""An auxiliary field: the file has only the keys of this group of a sharded cluster."""

NARROW_FIELD: Final = b"respraft-narrow"
"""An auxiliary field, and a meta row of a state that was loaded from such a file: the server that had the
data reads narrow back-lengths (`listpack.py`)."""


class Code:
    """An opcode: what follows in the file. It is no enum, so that compiled code compares integers."""

    KEY_METADATA: Final = 243
    """In Redis: what modules have attached to the next key. In Valkey: slots that are being imported."""
    SLOTS: Final = 244
    """The number of keys in a slot of Redis Cluster."""
    LIBRARY: Final = 245
    """A library of functions."""
    OLD_LIBRARY: Final = 246
    """The same in release candidates of Redis 7.0."""
    MODULE: Final = 247
    """Data of a module."""
    IDLE: Final = 248
    FREQUENCY: Final = 249
    """The LRU idle time or the LFU frequency of the next key. Redis needs them for eviction."""
    FIELD: Final = 250
    """An auxiliary field: metadata of the file."""
    SIZES: Final = 251
    """How many keys the database has."""
    EXPIRETIME_MS: Final = 252
    EXPIRETIME_S: Final = 253
    """When the next key expires."""
    DATABASE: Final = 254
    END: Final = 255
