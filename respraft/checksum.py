"""The CRC-32 of zlib, for frames between nodes and for the Raft log."""

import zlib
from typing import Final

import anycrc

_LONG_BYTES: Final = 4 << 10
"""From this size on, anycrc is faster, by up to six times. And it keeps the GIL, which zlib releases."""

_of_short: Final = zlib.crc32
_of_long: Final = anycrc.Model("CRC32").calc


def crc32(data: bytes | bytearray | memoryview, before: int = 0) -> int:
    """Return the checksum of `data`. `before` is that of the bytes in front of it."""
    if len(data) < _LONG_BYTES:
        return _of_short(data, before)
    crc: int = _of_long(data, before)
    return crc
