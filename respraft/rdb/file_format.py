"""The bytes that begin each part of an RDB file. Lower numbers are forms of values (`values.Form`)."""

from enum import IntEnum


class Code(IntEnum):
    """What follows."""

    SLOTS = 244
    LIBRARY = 245
    """A library of functions."""
    OLD_LIBRARY = 246
    """The same in release candidates of Redis 7.0."""
    MODULE = 247
    """Data of a module."""
    IDLE = 248
    FREQUENCY = 249
    """How long the next key was not used, or how often it was. Redis needs this to evict keys."""
    FIELD = 250
    """A fact about the file."""
    SIZES = 251
    """How many keys the database has."""
    EXPIRETIME_MS = 252
    DEADLINE_S = 253
    """When the next key expires."""
    DATABASE = 254
    END = 255
