"""The versions of the RDB format. Redis and Valkey share those up to 11, and count apart from there."""

from typing import Final

REDIS_7_0: Final = 10
REDIS_7_2: Final = 11
"""Consumers have an active-time."""
REDIS_7_4: Final = 12
"""Hash fields have TTLs."""
REDIS_8_6: Final = 13
"""Streams have idempotent producers."""
REDIS_8_8: Final = 14
"""Pending entries may have no consumer (XNACK)."""
VALKEY_9: Final = 80
"""Hash fields have TTLs, in a form of Valkey's own."""


def is_valkey(version: int) -> bool:
    """Tell whether the types and opcodes beyond version 11 have Valkey's meaning."""
    return version >= VALKEY_9


def is_known(version: int) -> bool:
    """Tell whether all types of a version are known. A newer version is read up to one that is not."""
    return version <= REDIS_8_8 or version == VALKEY_9


def holds(version: int, needed: int) -> bool:
    """Tell whether a version has the forms that Redis added with the version `needed`."""
    return needed <= (REDIS_7_0 if is_valkey(version) else version)
