"""What one effect is (`effects.py`)."""

from typing import TypeAlias

import msgspec


class KeyEffect(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=0):
    """Something has happened to a key."""

    kind: int
    """One of the constants of `effects.py`."""
    event: str
    """What has happened, as Redis names it: "set", "del", "expired"."""
    key: bytes
    """Empty for DATABASE_CHANGED."""
    database: int
    revision: int
    """Of the command: (log index << 20) | its position in the entry. The record that it wrote has it, too."""


class Message(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=1):
    """A message was published."""

    kind: int
    """MESSAGE or SHARD_MESSAGE of `effects.py`."""
    channel: bytes
    text: bytes
    revision: int
    """As in `KeyEffect`."""


Effect: TypeAlias = KeyEffect | Message
